//! The published client ACL is sufficient, and removing any permission breaks a named feature.

use crate::support::{WAIT_LIMIT, bare, on_urls, output, run, words};
use quorumlock::{Membership, Redlock, Verdict, WakeUps};
use quorumlock_masters::{Flavour, Fleet, Reply, Server, Stopwatch, Wire, eventually};
use std::collections::BTreeSet;
use std::time::Duration;

/// The file that operators include in their servers' configuration.
const PUBLISHED: &str = include_str!("../../../../../docker/masters/users.conf");
const PASSWORD: &str = "change-me";
const PREFIX: &str = "locks:";

/// A client operation that can be tested in isolation.
#[derive(Clone, Copy, Debug)]
enum Operation {
    Acquire,
    ReadStatus,
    Extend,
    Release,
    Fence,
    DetectRestarts,
    RecordRestoredCounter,
    PublishRelease,
    Subscribe,
    Unsubscribe,
    Queue,
    OncePer,
    Identify,
    NameConnections,
}
use Operation::{
    Acquire, DetectRestarts, Extend, Fence, PublishRelease, ReadStatus, RecordRestoredCounter,
    Release, Subscribe, Unsubscribe,
};

const OPERATIONS: &[Operation] = &[
    Operation::Queue,
    Operation::OncePer,
    Operation::Identify,
    Operation::NameConnections,
    Acquire,
    ReadStatus,
    Extend,
    Release,
    Fence,
    DetectRestarts,
    RecordRestoredCounter,
    PublishRelease,
    Subscribe,
    Unsubscribe,
];

/// Each permission, and what fails without it.
const NEEDED_FOR: &[(&str, Operation)] = &[
    ("~quorumlock:queue:locks:*", Operation::Queue),
    ("~quorumlock:holder:locks:*", Operation::Identify),
    ("+client|setname", Operation::NameConnections),
    ("~quorumlock:done:locks:*", Operation::OncePer),
    ("+set", Acquire),
    ("+get", ReadStatus),
    ("+del", Release),
    ("+pttl", ReadStatus),
    ("+pexpire", Extend),
    ("+eval", Acquire),
    ("+incr", Fence),
    ("+info", DetectRestarts),
    ("+time", Operation::OncePer),
    ("+publish", PublishRelease),
    ("+subscribe", Subscribe),
    ("+unsubscribe", Unsubscribe),
    ("~locks:*", Acquire),
    ("~quorumlock:member", Acquire),
    ("~quorumlock:fence:locks:*", Fence),
    (
        "~quorumlock:fence:quorumlock:locks:*",
        RecordRestoredCounter,
    ),
    ("&quorumlock:free:locks:*", Subscribe),
    ("&quorumlock:free:locks:*", PublishRelease),
];

/// Rights that have a fallback, or that only a master that can evict needs. These tests leave them out.
const WITH_FALLBACK: [&str; 12] = [
    "+hget",
    "+hset",
    "+hdel",
    "+hscan",
    "~quorumlock:ledger",
    "+setrange",
    "~quorumlock:floor:*",
    "+script|load",
    "+script|exists",
    "~quorumlock:script",
    "+pubsub|numsub",
    "&quorumlock:roll:*",
];
/// Rights that matter only after a restart or failover, where other tests remove them.
const FOR_RECOVERY: [&str; 4] = [
    "~quorumlock:cause",
    "~quorumlock:periods",
    "~quorumlock:lineage",
    "~quorumlock:repair",
];

/// The ACL rules of a published user.
pub(crate) fn published(name: &str) -> Vec<&'static str> {
    let users = PUBLISHED
        .lines()
        .filter_map(|line| line.strip_prefix("user "));
    let mut line = users.filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.next().unwrap().split(' ').collect()
}

/// Creates the published service user minus one permission, and returns its login.
fn user(server: &Server, name: &str, without: &str) -> String {
    let mut rights = published("quorumlock");
    rights.retain(|permission| !WITH_FALLBACK.contains(permission));
    create_user(server, name, &rights, without)
}

/// Creates the published service user without these permissions, and returns its login.
pub(crate) fn user_without(server: &Server, missing: &[&str]) -> String {
    let mut rights = published("quorumlock");
    rights.retain(|permission| !missing.contains(permission));
    create_user(server, "limited", &rights, "")
}

/// Creates a user with all these permissions but one, and returns its login.
pub(crate) fn create_user(server: &Server, name: &str, rights: &[&str], without: &str) -> String {
    let rights = rights
        .iter()
        .copied()
        .filter(|permission| *permission != without);
    let words: Vec<_> = ["ACL", "SETUSER", name, "reset"]
        .into_iter()
        .chain(rights)
        .collect();
    server.command(&words).unwrap();
    format!("redis://{name}:{PASSWORD}@{}", server.address())
}

/// A client that lacks this permission on every master.
async fn client(fleet: &Fleet, without: &str, max_ttl: Duration) -> Redlock {
    let urls = fleet.iter().map(|server| user(server, "tried", without));
    let builder = Redlock::builder().masters(urls.collect::<Vec<_>>());
    // A long timeout for slow machines. It costs nothing, since an ACL refusal comes at once.
    let builder = builder.attempt_timeout(Duration::from_secs(10));
    let builder = builder.prefix(PREFIX).max_ttl(max_ttl);
    builder.connect().await.unwrap()
}

/// Polls until `ask` returns a value, without blocking the runtime.
async fn poll_until<T>(mut ask: impl FnMut() -> Option<T>) -> T {
    let watch = Stopwatch::start();
    loop {
        if let Some(reported) = ask() {
            return reported;
        }
        assert!(watch.elapsed() < WAIT_LIMIT, "nothing happens");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the client has heard from every master.
async fn memberships(client: &Redlock) -> Vec<Membership> {
    let open = |of: &Membership| matches!(of, Membership::Unknown | Membership::Undecided { .. });
    poll_until(|| Some(client.memberships()).filter(|all| !all.iter().any(open))).await
}

async fn records_a_period(lock: quorumlock::Lock) -> bool {
    let period = quorumlock::Period::current(Duration::from_secs(60), Duration::ZERO).unwrap();
    lock.acquire()
        .await
        .unwrap()
        .complete_period(period)
        .await
        .is_ok()
}

/// Whether the operation works without this permission. Each trial uses its own lock.
async fn can(operation: Operation, fleet: &Fleet, without: &str) -> bool {
    let client = client(fleet, without, Duration::from_secs(60)).await;
    let name = format!("{operation:?}{without}");
    let key = format!("{PREFIX}{name}");
    let holders = || fleet.holders(&key).len();
    let on_all = |words: &[&str]| {
        for server in fleet.iter() {
            server.command(words).unwrap();
        }
    };
    let lock = client.lock(&name).without_watchdog().wait(WAIT_LIMIT);
    match operation {
        Acquire => lock.acquire().await.is_ok(),
        Fence => lock.fenced().acquire().await.is_ok(),
        ReadStatus => {
            on_all(&["SET", &key, "somebody", "PX", "60000"]);
            let seen = client.status(&name).await.unwrap();
            matches!(seen.verdict(), Verdict::Held { .. })
        }
        Release | Extend | PublishRelease => {
            memberships(&client).await;
            let guard = lock.acquire().await.unwrap();
            poll_until(|| (holders() == fleet.len()).then_some(())).await;
            match operation {
                Release => guard.release().await.is_ok(),
                Extend => {
                    on_all(&["PEXPIRE", &key, "9000"]);
                    guard.extend(Duration::from_secs(30)).await.is_ok()
                }
                _ => {
                    let mut subscriber = subscriber(&fleet[0], &name);
                    guard.release().await.unwrap();
                    poll_until(|| (holders() == 0).then_some(())).await;
                    // Any published message arrives before the reply to this PING.
                    subscriber.send(b"PING\r\n").unwrap();
                    first_word(&subscriber.receive().unwrap()) == "message"
                }
            }
        }
        Operation::Identify => {
            let _guard = lock.label("x").acquire().await.unwrap();
            client.status(&name).await.unwrap().holder().is_some()
        }
        Operation::NameConnections => {
            memberships(&client).await;
            let list = fleet[0].command(&["CLIENT", "LIST"]).unwrap().text();
            let newest = list.lines().rfind(|line| line.contains("user=tried"));
            newest.unwrap().contains("name=quorumlock:")
        }
        Operation::Queue => {
            on_all(&["SET", &key, "somebody", "PX", "60000"]);
            let waiter = tokio::spawn(lock.acquire());
            let queued = || !fleet.holders(format!("quorumlock:queue:{key}")).is_empty();
            poll_until(|| (queued() || !client.disabled_features().is_empty()).then_some(())).await;
            let works = queued();
            waiter.abort();
            works
        }
        Operation::OncePer => records_a_period(lock).await,
        DetectRestarts => memberships(&client).await == vec![Membership::Member; fleet.len()],
        Subscribe | Unsubscribe => can_subscribe(operation, fleet, &client, &name).await,
        RecordRestoredCounter => records_restored_counter(without).await,
    }
}

/// A connection subscribed to this lock's release notifications.
fn subscriber(server: &Server, name: &str) -> Wire {
    let mut wire = Wire::connect(server.address(), WAIT_LIMIT).unwrap();
    let channel = format!("quorumlock:free:{PREFIX}{name}");
    let confirmed = wire.call(&["SUBSCRIBE", &channel]).unwrap();
    assert_eq!(first_word(&confirmed), "subscribe");
    wire
}

fn first_word(reply: &Reply) -> String {
    match reply {
        Reply::Array(words) => words[0].text(),
        other => other.text(),
    }
}

/// Whether a waiter can subscribe, or unsubscribe while another waiter of the same client remains.
async fn can_subscribe(operation: Operation, fleet: &Fleet, client: &Redlock, name: &str) -> bool {
    let (stays, goes) = (format!("{name} stays"), format!("{name} goes"));
    let holder = Redlock::builder().masters(fleet.urls()).prefix(PREFIX);
    let holder = holder.connect().await.unwrap();
    let _first = holder.lock(&stays).acquire().await.unwrap();
    let _second = holder.lock(&goes).acquire().await.unwrap();
    let waits = tokio::spawn(client.lock(&stays).acquire());
    let gives_up = tokio::spawn(client.lock(&goes).acquire());
    let allowed = poll_until(|| match client.wake_ups()[0] {
        WakeUps::On => Some(true),
        WakeUps::Off(_) => Some(false),
        _ => None,
    });
    let mut works = allowed.await;
    if let Unsubscribe = operation {
        let listeners = || {
            let channel = format!("quorumlock:free:{PREFIX}{goes}");
            let reported = fleet[0].command(&["PUBSUB", "NUMSUB", &channel]).unwrap();
            let Reply::Array(reported) = reported else {
                unreachable!("a list of channels and counts")
            };
            reported[1].as_int().unwrap()
        };
        poll_until(|| (listeners() == 1).then_some(())).await;
        fleet[0].command(&["ACL", "LOG", "RESET"]).unwrap();
        gives_up.abort();
        let refused = || refusals(&fleet[0]).contains(&"unsubscribe".to_owned());
        works = poll_until(|| {
            (listeners() == 0)
                .then_some(true)
                .or(refused().then_some(false))
        })
        .await;
    }
    waits.abort();
    works
}

/// The commands, keys and channels that users of this server were refused.
pub(crate) fn refusals(server: &Server) -> Vec<String> {
    let list = |reply| match reply {
        Reply::Array(items) => items,
        other => unreachable!("{other:?} is no list"),
    };
    let entries = list(server.command(&["ACL", "LOG"]).unwrap());
    let object = |entry| {
        let entry = list(entry);
        let at = entry.iter().position(|field| field.text() == "object");
        entry[at.unwrap() + 1].text()
    };
    entries.into_iter().map(object).collect()
}

/// Whether a client records on a restarted master that it has restored a fencing counter, which
/// spares other clients that work.
async fn records_restored_counter(without: &str) -> bool {
    let longest = Duration::from_secs(1);
    let fleet = Fleet::start(3);
    let lock = |client: &Redlock| client.lock("a").ttl(longest).wait(WAIT_LIMIT).fenced();
    let before = client(&fleet, "", longest).await;
    drop(lock(&before).acquire().await.unwrap());
    fleet[0].restart();
    let after = client(&fleet, without, longest).await;
    poll_until(|| (after.memberships()[0] == Membership::Member).then_some(())).await;
    let note = format!("quorumlock:fence:quorumlock:{PREFIX}a");
    let refused = || refusals(&fleet[0]).contains(&note);
    loop {
        drop(lock(&after).acquire().await.unwrap());
        if fleet[0].exists(&note) || refused() {
            return fleet[0].exists(&note);
        }
    }
}

#[tokio::test]
async fn each_published_permission_is_needed_by_an_operation() {
    let fleet = Fleet::start(3);
    let account_rules = ["on", "resetchannels", "-@all"];
    let is_permission = |word: &&str| !account_rules.contains(word) && !word.starts_with('#');
    let rights: BTreeSet<_> = published("quorumlock")
        .into_iter()
        .filter(is_permission)
        .collect();
    assert_eq!(
        rights,
        NEEDED_FOR
            .iter()
            .map(|(permission, _)| *permission)
            .chain(WITH_FALLBACK)
            .chain(FOR_RECOVERY)
            .collect()
    );
    for &operation in OPERATIONS {
        assert!(can(operation, &fleet, "").await, "{operation:?} needs more");
    }
    for &(permission, operation) in NEEDED_FOR {
        assert!(
            !can(operation, &fleet, permission).await,
            "{operation:?} needs no {permission}"
        );
    }
}

/// Each subcommand that contacts masters, with a command line that must succeed.
const SUBCOMMANDS: [(&str, &str); 8] = [
    ("run", "k --fenced --no-wait"),
    ("acquire", "acquire k --ttl 30s --fenced"),
    ("status", "status k"),
    ("release", "release k --force"),
    ("forget", "forget job --no-wait"),
    ("raise-fence", "raise-fence k --seen 7"),
    ("masters", "masters admit"),
    ("bench", "bench"),
];
/// Subcommands that are tested separately, or contact no master.
const OTHERS: [&str; 5] = ["extend", "doctor", "study", "completions", "help"];

#[test]
#[ignore = "slow"]
fn every_subcommand_works_with_the_published_permissions() {
    let fleet = Fleet::start(3);
    let urls: Vec<_> = fleet.iter().map(|of| user_without(of, &[])).collect();
    let command = || {
        let mut command = on_urls(&urls);
        command.env("QUORUMLOCK_PREFIX", PREFIX);
        command
    };
    let help = output(bare(), ["--help"]).out;
    let (_, verbs) = help.split_once("Commands:\n").unwrap();
    let verbs = verbs.lines().take_while(|line| !line.is_empty());
    let verbs: Vec<_> = verbs
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    for verb in &verbs {
        let tried = SUBCOMMANDS.iter().find(|(name, _)| name == verb);
        match tried {
            Some(("run", options)) => drop(output(command(), run(options, &["true"])).expect(0)),
            Some((_, line)) => drop(output(command(), words(line)).expect(0)),
            None => assert!(
                OTHERS.contains(verb),
                "nobody knows which rights {verb} needs"
            ),
        }
    }
    let token = output(command(), words("acquire k --ttl 20s --json")).json();
    let token = token["token"].as_str().unwrap().to_owned();
    output(
        command(),
        words(&format!("extend k --ttl 30s --token {token}")),
    )
    .expect(0);
    output(command(), words(&format!("release k --token {token}"))).expect(0);
    assert!(eventually(WAIT_LIMIT, || fleet
        .holders("locks:k")
        .is_empty()));
    // These are optional: the published ACL cannot name them, because older servers would not start.
    let mut refused = refusals(&fleet[0]);
    refused.retain(|what| what != "delex" && what != "delifeq");
    assert!(refused.is_empty(), "{refused:?}");
}

/// If the server has a native compare-and-delete and the ACL allows it, a release uses that.
#[test]
#[ignore = "needs valkey-9"]
fn a_release_is_one_command_once_that_is_allowed() {
    let fleet = Fleet::with(1, |_| Server::builder().flavour(Flavour::Valkey9)).unwrap();
    let rights = [published("quorumlock"), vec!["+delifeq"]].concat();
    let url = create_user(&fleet[0], "tried", &rights, "");
    let monitor = fleet[0].monitor().unwrap();
    let mut command = on_urls(&[url]);
    command.env("QUORUMLOCK_PREFIX", PREFIX);
    output(command, run("k", &["true"])).expect(0);
    let of_the_lock = |line: &String| line.contains("\"locks:k\"");
    assert!(monitor.lines_of("DELIFEQ").iter().any(of_the_lock));
    let refused = refusals(&fleet[0]).into_iter();
    let refused: Vec<_> = refused.filter(|what| !what.starts_with("client")).collect();
    assert!(refused.is_empty(), "{refused:?}");
}
