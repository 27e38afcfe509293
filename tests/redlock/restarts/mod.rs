//! Restart detection, quarantine and counter restoration on real servers (R25, case 2).

mod absent_clients;
mod bounded;
mod bounded_by_default;
mod detection_off;
mod emptied;
mod evicted;
mod evicted_periods;
mod evicted_records;
mod failover;
mod fences;
mod harmless;
mod hidden_process;
mod idle;
mod markers;
mod max_ttl;
mod mid_attempt;
mod moved_name;
mod new_deployment;
mod one_by_one;
mod presence;
mod put_back;
mod quarantine;
mod reclaim;
mod redis_6;
mod repair;

use crate::fixture::{GENEROUS, builder_for};
use crate::support::{ms, secs};
use quorumlock::{
    Answer, Builder, Error, Fault, FaultKind, Fence, Guard, Lock, MasterAddress, MasterAnswer,
    Membership, QuarantineCause, Redlock, Restarts,
};
use quorumlock_masters::{Fleet, Server, Stopwatch};
use std::time::Duration;

/// A maximum TTL short enough for a test to wait out.
pub(crate) const SHORT_MAX_TTL: Duration = Duration::from_secs(1);

/// The default policy, [`Restarts::Guarded`], with this maximum TTL.
fn settings(urls: impl IntoIterator<Item: Into<MasterAddress>>, max_ttl: Duration) -> Builder {
    builder_for(urls).max_ttl(max_ttl)
}

/// Servers as a user starts them: nobody has said that they are new.
fn undeclared(count: usize) -> Fleet {
    Fleet::with(count, |_| Server::builder().undeclared()).unwrap()
}

/// A client with only its URLs. The timeouts are those of every test, for a busy host.
async fn ordinary(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Redlock {
    builder_for(urls).connect().await.unwrap()
}

fn flush(servers: &[Server]) {
    for server in servers {
        command(server, "FLUSHDB");
    }
}

/// Takes `a`, once every master may vote.
async fn hold_a(redlock: &Redlock, kind: fn(Lock) -> Lock) -> Guard {
    crate::support::await_admission(redlock).await;
    kind(redlock.lock("a")).try_acquire().await.unwrap()
}

/// Asserts that locks are granted long before a quarantine would end, and that `a` has a holder then.
async fn assert_only_a_is_taken(rival: &Redlock) {
    let other = rival.lock("b").wait(GENEROUS).acquire().await.unwrap();
    let error = rival.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_held(), "{error}");
    other.release().await.unwrap();
}

/// Asserts that a single try for `a` meets a quarantine, and returns its cause.
async fn quarantine_of(redlock: &Redlock) -> QuarantineCause {
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    let cause = |master: &MasterAnswer| match master.answer() {
        Answer::Failed(fault) => fault.quarantine_cause(),
        _ => None,
    };
    let found = error.masters().iter().find_map(cause);
    found.unwrap_or_else(|| panic!("{error}"))
}

/// The fault of each master, where it is one.
pub(crate) fn faults(error: &Error) -> Vec<Option<FaultKind>> {
    let kind = |answer: &Answer| match answer {
        Answer::Failed(fault) => Some(Fault::kind(fault)),
        _ => None,
    };
    error.masters().iter().map(|of| kind(of.answer())).collect()
}

/// The fields of a restart marker: state, `run_id`, since, maximum TTL.
pub(crate) fn marker(server: &Server) -> Vec<String> {
    let text = server.get("quorumlock:member").unwrap_or_default();
    let text = String::from_utf8(text).unwrap();
    text.split(' ').map(str::to_owned).collect()
}

/// Waits until the membership of a master satisfies `is`.
pub(crate) async fn until(redlock: &Redlock, master: usize, is: impl Fn(Membership) -> bool) {
    let watch = Stopwatch::start();
    while !is(redlock.memberships()[master]) {
        let reported = redlock.memberships();
        assert!(watch.elapsed() < GENEROUS, "{reported:?}");
        tokio::time::sleep(ms(2)).await;
    }
}

pub(crate) fn is_quarantined(membership: Membership) -> bool {
    matches!(membership, Membership::Quarantined { .. })
}

/// Sets the key `a` on these masters, and deletes it on the others.
pub(crate) fn hold(fleet: &Fleet, masters: &[usize], token: &str, left: Duration) {
    let left = left.as_millis().to_string();
    for (index, server) in fleet.iter().enumerate() {
        server.command(&["DEL", "a"]).unwrap();
        if masters.contains(&index) {
            server.command(&["SET", "a", token, "PX", &left]).unwrap();
        }
    }
}

/// Runs a command whose arguments contain no spaces.
fn command(server: &Server, line: &str) -> quorumlock_masters::Reply {
    server
        .command(&line.split(' ').collect::<Vec<_>>())
        .unwrap()
}

/// Locks `name` briefly and returns its fencing token, asserting that it cannot repeat.
async fn next_token(redlock: &Redlock, name: &str) -> Fence {
    let guard = redlock
        .lock(name)
        .fenced()
        .wait(GENEROUS)
        .acquire()
        .await
        .unwrap();
    assert!(!guard.fence_may_repeat(), "{name}");
    guard.fence().unwrap()
}

/// Connects with the short maximum TTL, and waits until every master has been checked for restarts.
async fn client(fleet: &Fleet) -> Redlock {
    let builder = settings(fleet.urls(), SHORT_MAX_TTL).attempt_timeout(GENEROUS);
    let redlock = builder.connect().await.unwrap();
    redlock.diagnose(Restarts::Guarded).await.unwrap();
    redlock
}

/// The keys without an expiry that start like `pattern`, which ends with `*`.
pub(crate) fn permanent(server: &Server, pattern: &str) -> Vec<String> {
    let keys = server.keys().into_iter();
    let keys = keys.map(|key| String::from_utf8(key).unwrap());
    keys.filter(|key| key.starts_with(pattern.trim_end_matches('*')))
        .filter(|key| server.command(&["PTTL", key]).unwrap().as_int() == Some(-1))
        .collect()
}

/// Stores counters for the names `1` to `count`, each with its name as its value.
fn populate(server: &Server, count: u32) {
    let script = "for i=1,ARGV[1] do redis.call('SET','quorumlock:fence:'..i,i) end";
    server
        .command(&["EVAL", script, "0", &count.to_string()])
        .unwrap();
}
