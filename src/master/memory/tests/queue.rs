//! Tests `queue.lua` on real servers: against its in-memory copy, against the script of version
//! 0.1.8, which rewrites the queue at each call, and by what it writes.
//!
//! The lease outlasts each test. An entry expires only when a test overwrites its time.

use super::{Draw, ask_server, reply_of, words};
use crate::master::commands::queue::{self, Change};
use crate::master::memory::{Memory, answer};
use crate::quorum::Moment;
use quorumlock_masters::{Flavour, Reply, Server, Wire};
use std::time::Duration;

const RELEASED: &str = include_str!("released_queue.lua");
const KEY: &str = "quorumlock:queue:a";
const LEASE_MS: i64 = 600_000;
/// A time in 2001, which has as many digits as the present.
const LONG_AGO: &str = "1000000000000";
const HOUR: Duration = Duration::from_secs(3_600);

/// The positions of the script and of two arguments in a call.
const SCRIPT: usize = 1;
const LEASE: usize = 6;
const LIMIT: usize = 7;

type Words = Vec<Vec<u8>>;
/// A reply, and the messages that the command has published.
type Outcome = (Reply, Vec<answer::Message>);

fn update(id: &str, change: Change) -> Words {
    let mut call = words(&queue::update(b"a", id, change));
    call[LEASE] = LEASE_MS.to_string().into();
    call
}

/// The stored entries, with that of `id` expired.
fn with_expired(stored: &str, id: &str) -> String {
    let expire = |entry: &str| match entry.rsplit_once(':') {
        Some((start, _)) if entry.starts_with(&format!("{id}:")) => format!("{start}:{LONG_AGO}"),
        _ => entry.to_owned(),
    };
    Vec::from_iter(stored.split(' ').map(expire)).join(" ")
}

/// What one call did.
#[derive(Clone, Debug, PartialEq)]
struct Step {
    reply: i64,
    published: Vec<answer::Message>,
    /// The stored IDs, and whether each is alive.
    queue: Vec<(String, bool)>,
}

impl Step {
    /// Without what no client acts on: expired entries, and how many waiters are ahead.
    fn observable(mut self) -> Self {
        self.reply = self.reply.min(1);
        self.queue.retain(|(_, is_alive)| *is_alive);
        self
    }
}

/// Six handles join, renew, leave and die at random, in a queue of at most four entries.
fn random_history(mut send: impl FnMut(Words) -> Outcome) -> Vec<Step> {
    let command = |words: &[&str]| Vec::from_iter(words.iter().map(|word| word.as_bytes().into()));
    let mut draw = Draw(7);
    let mut deaths = [0; 6];
    let mut history = Vec::new();

    for _ in 0..1_000 {
        let handle: u8 = draw.of(&[0, 1, 2, 3, 4, 5]);
        let deaths = &mut deaths[usize::from(handle)];
        let id = queue::entry_id(&format!("{handle}{deaths:03}"), handle != 2);

        if draw.below(6) == 0 {
            if let Reply::Bulk(stored) = send(command(&["GET", KEY])).0 {
                let stored = with_expired(str::from_utf8(&stored).unwrap(), &id);
                send(command(&["SET", KEY, &stored]));
            }
            *deaths += 1;
            continue;
        }

        // Each handle has waited for a time of its own, so that no order depends on the clock.
        let change = match draw.below(8) {
            0 => Change::Leave(0),
            1 => Change::Leave(3),
            _ => Change::Stay(HOUR * handle.into()),
        };
        let mut call = update(&id, change);
        call[LIMIT] = b"4".into();
        let (reply, published) = send(call);

        let stored = send(command(&["GET", KEY])).0.text();
        let entries = stored.split(' ').filter_map(|entry| entry.split_once(':'));
        history.push(Step {
            reply: reply.as_int().unwrap_or_else(|| panic!("{reply:?}")),
            published,
            queue: Vec::from_iter(entries.map(|(id, rest)| (id.into(), !rest.ends_with(LONG_AGO)))),
        });
    }
    history
}

/// The history on a real server, where the calls for which `is_released` holds use the old script.
fn history_on(server: &Server, mut is_released: impl FnMut() -> bool) -> Vec<Step> {
    let mut wire = connect(server);
    let mut subscriber = connect(server);
    subscriber.call(&["PSUBSCRIBE", "*"]).unwrap();
    wire.call(&["DEL", KEY]).unwrap();

    random_history(|mut words| {
        if words[0] != b"EVAL" {
            return (ask_server(&mut wire, &words), Vec::new());
        }
        if is_released() {
            words[SCRIPT] = RELEASED.into();
        }
        let reply = ask_server(&mut wire, &words);
        (reply, received(&mut subscriber, &mut wire))
    })
}

fn connect(server: &Server) -> Wire {
    Wire::connect(server.address(), Duration::from_secs(10)).unwrap()
}

/// The channels and payloads of the messages that a subscriber has received since the last call.
fn received(subscriber: &mut Wire, publisher: &mut Wire) -> Vec<answer::Message> {
    publisher.call(&["PUBLISH", "end", ""]).unwrap();
    let next = || {
        let Reply::Array(parts) = subscriber.receive().unwrap() else {
            panic!("not a message");
        };
        let [name, text] = [2, 3].map(|index| parts[index].as_bytes().unwrap().to_vec());
        (name != b"end").then_some((name, text))
    };
    std::iter::from_fn(next).collect()
}

fn observable(history: &[Step]) -> Vec<Step> {
    history.iter().cloned().map(Step::observable).collect()
}

#[track_caller]
fn assert_same(ours: &[Step], theirs: &[Step], what: &str) {
    assert_eq!(ours.len(), theirs.len());
    for (round, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
        assert_eq!(ours, theirs, "{what}, round {round}");
    }
}

/// The value of a field of `INFO`, if the server lists it.
fn info(server: &Server, field: &str) -> Option<String> {
    let info = server.command(&["INFO", "all"]).unwrap().text();
    let value = |line: &str| Some(line.strip_prefix(field)?.strip_prefix(':')?.to_owned());
    info.lines().find_map(value)
}

#[test]
fn the_queue_orders_and_wakes_waiters_as_on_a_real_server() {
    let memory = Memory::new(1, || Moment::ZERO);
    let state = &mut *memory.lock();
    let ours = random_history(|words| {
        let (store, process) = (&mut state.store, &state.process);
        let mut sent = Vec::new();
        let reply = answer::answer(store, process, Moment::ZERO, &words, &mut sent);
        (reply_of(reply), sent)
    });

    let server = Server::start();
    let theirs = history_on(&server, || false);
    if info(&server, "redis_version").unwrap().starts_with("6.") {
        // It cannot renew in place, and so drops expired entries sooner.
        assert_same(&observable(&ours), &observable(&theirs), "Redis 6");
    } else {
        assert_same(&ours, &theirs, "in memory");
    }

    let count = |wanted: fn(&Step) -> bool| ours.iter().filter(|step| wanted(step)).count();
    let woken_together = count(|step| step.published.iter().any(|(_, text)| text == queue::ROOM));
    let left_expired = count(|step| step.queue.iter().any(|(_, is_alive)| !is_alive));
    assert!(woken_together > 20, "{woken_together}");
    assert!(left_expired > 10, "{left_expired}");
}

#[test]
fn old_and_new_clients_in_one_queue_are_served_as_old_ones_are() {
    let redis_6 = Some(Flavour::redis_6()).filter(|flavour| flavour.available().is_some());
    for flavour in Flavour::all_available().into_iter().chain(redis_6) {
        let server = Server::builder().flavour(flavour.clone()).start().unwrap();
        let released = observable(&history_on(&server, || true));

        let mut draw = Draw(1);
        let mixed = history_on(&server, || draw.of(&[false, true]));
        assert_same(
            &observable(&mixed),
            &released,
            &format!("{flavour:?}, mixed"),
        );

        let new = history_on(&server, || false);
        assert_same(&observable(&new), &released, &format!("{flavour:?}"));
    }
}

#[test]
fn a_server_that_forbids_renewals_in_place_has_nothing_to_refuse() {
    let released = observable(&history_on(&Server::start(), || true));
    let forbidding = |rule| {
        let server = Server::start();
        server
            .command(&["ACL", "SETUSER", "default", rule])
            .unwrap();
        (rule, server)
    };
    let renamed = Server::builder().args(["--rename-command", "SETRANGE", ""]);

    for (what, server) in [
        forbidding("-setrange"),
        forbidding("-pexpire"),
        ("renamed", renamed.start().unwrap()),
    ] {
        assert_same(&history_on(&server, || false), &released, what);
        let log = server.command(&["ACL", "LOG"]).unwrap();
        assert_eq!(log, Reply::Array(Vec::new()), "{what}");
        assert_eq!(info(&server, "errorstat_ERR"), None, "{what}");
    }
}

/// A real server with a queue of the usual limit, whose append-only file shows what it writes.
struct Standbys {
    server: Server,
    wire: Wire,
}

impl Standbys {
    fn start() -> Self {
        let settings = Server::builder().flavour(Flavour::Redis);
        let settings = settings.args(["--appendonly", "yes", "--appendfsync", "no"]);
        let server = settings.start().unwrap();
        let wire = connect(&server);
        Self { server, wire }
    }

    fn id(number: u32, several_holders: bool) -> String {
        queue::entry_id(&format!("{number:016x}"), several_holders)
    }

    /// Joins or renews. Lower numbers have waited longer.
    fn stay(&mut self, number: u32, several_holders: bool) {
        let waited = HOUR * (1_000 - number);
        let call = update(&Self::id(number, several_holders), Change::Stay(waited));
        let reply = ask_server(&mut self.wire, &call);
        assert_eq!(reply, Reply::Int((number > 0).into()));
    }

    fn stored(&self) -> String {
        String::from_utf8(self.server.get(KEY).unwrap()).unwrap()
    }

    fn written(&self) -> u32 {
        let size = info(&self.server, "aof_current_size");
        size.unwrap().parse().unwrap()
    }
}

#[test]
fn what_a_standby_writes_does_not_grow_with_the_queue() {
    let bytes_each = |count: u32| {
        let mut standbys = Standbys::start();
        (0..count).for_each(|number| standbys.stay(number, false));

        let before = standbys.written();
        (0..count).for_each(|number| standbys.stay(number, false));
        (standbys.written() - before) / count
    };

    let [of_10, of_100, of_1000] = [10, 100, 1_000].map(bytes_each);
    assert!(of_10 > 0 && 2 * of_100 <= 3 * of_10, "{of_10}, {of_100}");
    assert!(of_1000 < of_10, "{of_10}, {of_1000}");
}

#[test]
fn a_renewal_in_place_revives_the_entry_and_extends_the_key() {
    let mut standbys = Standbys::start();
    (0..3).for_each(|number| standbys.stay(number, false));
    let before = with_expired(&standbys.stored(), &Standbys::id(1, false));
    standbys.server.command(&["SET", KEY, &before]).unwrap();

    standbys.stay(1, false);
    let after = standbys.stored();
    assert_ne!(after, before);
    assert_eq!(with_expired(&after, &Standbys::id(1, false)), before);
    assert!(standbys.server.pttl(KEY) > Some(Duration::from_secs(60)));
}

/// 127 entries with the longer IDs take more bytes than 128 with the shorter ones.
#[test]
fn a_waiter_is_left_out_only_by_128_live_entries() {
    let mut standbys = Standbys::start();
    let has_place =
        |standbys: &Standbys, number| standbys.stored().contains(&Standbys::id(number, false));

    (0..126).for_each(|number| standbys.stay(number, true));
    (126..128).for_each(|number| standbys.stay(number, false));
    assert!(has_place(&standbys, 127));

    let before = standbys.written();
    standbys.stay(128, false);
    assert_eq!(standbys.written(), before);

    let stored = with_expired(&standbys.stored(), &Standbys::id(60, true));
    standbys.server.command(&["SET", KEY, &stored]).unwrap();
    standbys.stay(128, false);
    assert!(has_place(&standbys, 128));
}
