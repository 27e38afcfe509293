//! The fault matrix: one faulty master of three is tolerated, and two yield an error with the
//! cause.

use super::faulty_masters::{
    FaultyMaster, real_busy, real_demoted, real_killed, real_misconfigured, real_out_of_memory,
    real_password, real_rights, real_stopped, real_without_replicas, relayed, slow,
};
use super::{faults, ms, secs};
use crate::fixture::{SHORTLY, connect, connect_with, default_timeouts};
use crate::support::between_polls;
use quorumlock::{
    Builder, ErrorKind, FaultKind, KeyState, MasterAddress, Redlock, Released, Restarts, Status,
};
use quorumlock_masters::{
    ConnectFault, Fault, FaultRule, Fleet, Reply, Rule, Stopwatch, eventually,
};

const ROUNDS: usize = 15;

/// Settings for masters that may be silent, or down from the start.
fn without_quarantine(urls: impl IntoIterator<Item: Into<MasterAddress>>) -> Builder {
    default_timeouts::builder_for(urls).restarts(Restarts::Off)
}

/// One acquisition and release.
async fn cycle(redlock: &Redlock, resource: &str, expected_grants: usize) {
    let guard = redlock.lock(resource).try_acquire().await.unwrap();
    assert!(guard.grants() >= 2 && guard.grants() <= expected_grants);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

/// Waits until a connection to every master has been attempted.
async fn settle(redlock: &Redlock) {
    let watch = Stopwatch::start();
    let untried = |status: &Status| {
        let not_yet = |state: &KeyState| matches!(state, KeyState::Failed(fault) if fault.kind() == FaultKind::NotConnected);
        status.masters().iter().any(|of| not_yet(of.state()))
    };
    while untried(&redlock.status("a").await.unwrap()) && watch.elapsed() < secs(5) {
        between_polls().await;
    }
}

/// With M3 faulty, the other two grant the lock before M3 times out.
async fn check_one(faulty: &FaultyMaster, grants: usize) {
    let fleet = Fleet::start(2);
    let urls = [&fleet[0].url(), &fleet[1].url(), &faulty.url];
    // A timeout that is never waited for: the faulty master causes no delay.
    let builder = Redlock::builder().masters(urls).attempt_timeout(secs(10));
    let builder = builder.restarts(Restarts::Off);
    let redlock = builder.connect().await.unwrap();
    settle(&redlock).await;
    faulty.fail();
    crate::support::completes(async {
        for _ in 0..ROUNDS {
            cycle(&redlock, "a", grants).await;
        }
    })
    .await;
    faulty.recover();
    assert!(eventually(SHORTLY, || !faulty.has_key("a")));
    fleet.assert_no_key("a", SHORTLY);
}

/// With M2 and M3 faulty, the attempt fails in time, reports both causes and leaves no key on M1.
async fn check_two(faulty: [FaultyMaster; 2], expected: &[FaultKind], permanent: bool) {
    let fleet = Fleet::start(1);
    let redlock = connect_with(without_quarantine([
        &fleet[0].url(),
        &faulty[0].url,
        &faulty[1].url,
    ]))
    .await;
    settle(&redlock).await;
    faulty.iter().for_each(FaultyMaster::fail);
    let watch = Stopwatch::start();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    // The per-master timeout of a TTL of 30 s is one second.
    assert!(watch.elapsed() < secs(2), "{:?}", watch.elapsed());
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    check_reasons(&error, expected);
    fleet.assert_no_key("a", SHORTLY);

    let watch = Stopwatch::start();
    let limit = match (permanent, expected.contains(&FaultKind::Timeout)) {
        (true, _) => secs(20),
        // Silence counts only after the attempt timeout.
        (false, true) => ms(1_500),
        (false, false) => ms(400),
    };
    let error = redlock.lock("a").wait(limit).acquire().await.unwrap_err();
    assert!(watch.elapsed() < secs(3), "{:?}", watch.elapsed());
    let kind = if permanent {
        ErrorKind::Unreachable
    } else {
        ErrorKind::GaveUp
    };
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.is_unreachable(), "{error}");
    check_reasons(&error, expected);
    fleet.assert_no_key("a", SHORTLY);
    faulty.iter().for_each(FaultyMaster::recover);
    for master in &faulty {
        assert!(eventually(SHORTLY, || !master.has_key("a")));
    }
}

fn check_reasons(error: &quorumlock::Error, expected: &[FaultKind]) {
    let paragraph = error
        .to_string()
        .replace("\n  master ", "")
        .replace("\n  hint: ", "");
    assert!(!paragraph.contains(['\r', '\n']), "{paragraph:?}");
    let reported = faults(error);
    assert_eq!(reported[0], None, "M1 is healthy: {error}");
    for fault in &reported[1..] {
        let fault = fault.unwrap_or_else(|| panic!("no cause is reported: {error}"));
        assert!(expected.contains(&fault), "not {expected:?}: {error}");
    }
}

async fn check(make: impl Fn() -> FaultyMaster, expected: &[FaultKind]) {
    check_one(&make(), 2).await;
    check_two([make(), make()], expected, false).await;
}

/// Like `check`, for permanent errors.
async fn check_permanent(make: impl Fn() -> FaultyMaster, expected: &[FaultKind]) {
    check_one(&make(), 2).await;
    check_two([make(), make()], expected, true).await;
}

/// Defines a test from its name, checker, faulty master and expected faults.
macro_rules! behaviours {
    ($($name:ident: $check:ident($make:expr) reports $($fault:ident)|+;)+) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                $check(|| $make, &[$(FaultKind::$fault),+]).await;
            }
        )+
    };
}

behaviours! {
    case_18_closed_port: check(FaultyMaster::closed_port()) reports Unreachable;
    case_18_killed: check(real_killed()) reports Unreachable | ConnectionLost;
    case_18_garbage_as_greeting: check(FaultyMaster::on_connect(ConnectFault::Garbage(http()))) reports Protocol;
    case_18_garbage_as_answer: check(on_set(Fault::Garbage(http()))) reports Protocol | ConnectionLost;
    case_18_garbage_always: check(always(Fault::Garbage(http()))) reports Protocol;
    case_18_another_answer: check(on_set(Fault::Answer(Reply::Int(7)))) reports Protocol;
    case_18_half_an_answer: check(on_set(Fault::HalfThenSilence)) reports Timeout | Unresponsive;
    case_18_cut_in_mid_answer: check(on_set(Fault::HalfThenCut)) reports ConnectionLost;
    case_18_cut_before_the_answer: check(on_set(Fault::Cut)) reports ConnectionLost;
    case_18_done_and_cut: check(
        FaultyMaster::later(FaultRule::on("SET", Fault::Cut).after_effect())
    ) reports ConnectionLost;
    case_18_closes_at_once: check(
        FaultyMaster::on_connect(ConnectFault::Close)
    ) reports ConnectionLost | Unreachable;
    case_18_silent_from_the_start: check(
        FaultyMaster::on_connect(ConnectFault::Silence)
    ) reports Timeout | NotConnected;
    case_18_silent_later: check(on_set(Fault::Silence)) reports Timeout | Unresponsive;
    case_18_stopped: check(real_stopped()) reports Timeout | Unresponsive;
    case_18_black_hole_real: check(
        relayed(|relay| relay.both(Rule::Drop))
    ) reports Timeout | Unresponsive;
    case_18_answers_swallowed_real: check(
        relayed(|relay| relay.answers(Rule::Drop))
    ) reports Timeout | Unresponsive;
    case_18_noauth: check_permanent(always(noauth())) reports Auth;
    case_18_noauth_real: check_permanent(real_password("")) reports Auth;
    case_18_wrongpass_real: check_permanent(real_password(":other@")) reports Auth;
    case_18_noauth_later: check_permanent(on_set(noauth())) reports Auth;
    case_18_noperm: check_permanent(
        FaultyMaster::error("NOPERM User u has no permissions to run the 'set' command")
    ) reports NoPermission;
    case_18_noperm_real: check_permanent(real_rights(&["-set"])) reports NoPermission;
    case_18_noperm_for_the_key_real: check_permanent(
        real_rights(&["resetkeys", "~other:*"])
    ) reports NoPermission;
    case_18_loading: check(FaultyMaster::error("LOADING Redis is loading the dataset in memory")) reports Loading;
    case_18_loading_from_the_start: check(
        always(Fault::error("LOADING Redis is loading the dataset in memory"))
    ) reports Loading;
    case_18_readonly: check(
        FaultyMaster::error("READONLY You can't write against a read only replica.")
    ) reports ReadOnly;
    case_18_readonly_real: check(real_demoted()) reports ReadOnly | Replica;
    case_18_oom: check(
        FaultyMaster::error("OOM command not allowed when used memory > 'maxmemory'.")
    ) reports OutOfMemory;
    case_18_oom_real: check(real_out_of_memory()) reports OutOfMemory;
    case_18_misconf: check(
        FaultyMaster::error("MISCONF Redis is configured to save RDB snapshots, but it cannot.")
    ) reports Misconfigured;
    case_18_misconf_real: check(real_misconfigured()) reports Misconfigured;
    case_18_busy: check(FaultyMaster::error("BUSY Redis is busy running a script.")) reports Busy;
    case_18_busy_real: check(real_busy()) reports Busy;
    case_18_noreplicas_real: check(real_without_replicas()) reports Server;
    case_18_an_error_of_no_known_kind: check(FaultyMaster::error("NEWCODE something else")) reports Server;
}

fn http() -> Vec<u8> {
    b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()
}

fn noauth() -> Fault {
    Fault::error("NOAUTH Authentication required.")
}

fn on_set(fault: Fault) -> FaultyMaster {
    FaultyMaster::later(FaultRule::on("SET", fault))
}

fn always(fault: Fault) -> FaultyMaster {
    FaultyMaster::from_the_start(FaultRule::any(fault))
}

/// A slow master grants eventually, but no attempt waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_slow() {
    check_one(&slow(), 3).await;
    let expected = [FaultKind::Timeout, FaultKind::Unresponsive];
    check_two([slow(), slow()], &expected, false).await;
}

/// The two unresolvable names must differ, or they would be refused as duplicates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_unknown_host() {
    let unknown = |host: &str| FaultyMaster::absent(format!("redis://{host}.invalid:6379"));
    check_one(&unknown("none"), 2).await;
    // Where a name server is silent, the attempt to connect ends by its own timeout.
    let expected = [
        FaultKind::Unreachable,
        FaultKind::Timeout,
        FaultKind::NotConnected,
    ];
    check_two([unknown("none"), unknown("nobody")], &expected, false).await;
}

/// A key of another type on two masters is a permanent error, not a held lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_wrongtype_real() {
    let fleet = Fleet::start(3);
    let redlock = connect(fleet.urls()).await;
    fleet[2].command(&["RPUSH", "a", "1"]).unwrap();
    cycle(&redlock, "a", 2).await;
    fleet[1].command(&["RPUSH", "a", "1"]).unwrap();
    let watch = Stopwatch::start();
    let lock = redlock.lock("a").wait(secs(20));
    let error = lock.acquire().await.unwrap_err();
    assert!(watch.elapsed() < secs(3), "{:?}", watch.elapsed());
    assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
    assert!(error.is_not_a_lock() && !error.is_held(), "{error}");
    assert!(eventually(SHORTLY, || !fleet[0].exists("a")));
    for server in &fleet[1..] {
        let left = server.command(&["LRANGE", "a", "0", "-1"]).unwrap();
        assert_eq!(left, Reply::Array(vec![Reply::bulk("1")]), "left alone");
    }
}

/// Two masters that answer WRONGTYPE to the SET itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_18_wrongtype_as_an_answer() {
    let fleet = Fleet::start(1);
    let text = "WRONGTYPE Operation against a key holding the wrong kind of value";
    check_one(&FaultyMaster::error(text), 2).await;
    let faulty = [FaultyMaster::error(text), FaultyMaster::error(text)];
    let redlock = connect_with(without_quarantine([
        &fleet[0].url(),
        &faulty[0].url,
        &faulty[1].url,
    ]))
    .await;
    faulty.iter().for_each(FaultyMaster::fail);
    let watch = Stopwatch::start();
    let lock = redlock.lock("a").wait(secs(20));
    let error = lock.acquire().await.unwrap_err();
    assert!(watch.elapsed() < secs(3), "{:?}", watch.elapsed());
    assert_eq!(faults(&error)[1..], [Some(FaultKind::WrongType); 2]);
    assert_eq!(error.kind(), ErrorKind::NotALock, "{error}");
    fleet.assert_no_key("a", SHORTLY);
}
