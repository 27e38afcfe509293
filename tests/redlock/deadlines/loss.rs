//! A loss is signalled before the validity ends, or soon after a stopped process resumes (R15).

use crate::fixture::{PROMPTLY, SOON, assert_emptied, connect_with, paused};
use crate::support::{ms, patient};
use quorumlock::Loss;
use quorumlock_masters::{ClientProcess, Fleet, Server, Stopwatch, eventually, hear, pause, say};
use std::env;
use tokio::time::Instant;

/// The signal is scheduled before the validity ends, so that the holder has time to stop.
#[tokio::test(start_paused = true)]
async fn lost_resolves_before_the_validity_ends() {
    let masters = paused().await;
    let hold = async |number: u64| {
        let lock = masters
            .lock(format!("a{number}"))
            .ttl(ms(300 + 20 * number));
        let guard = lock.without_watchdog().acquire().await.unwrap();
        let (began, left) = (Instant::now(), guard.remaining());
        assert_eq!(guard.lost().await, Loss::Expired);
        let took = began.elapsed();
        assert!(took < left && took + ms(5) >= left, "{took:?} of {left:?}");
        assert!(!guard.is_held());
    };
    crate::support::completes(futures_util::future::join_all((0..20).map(hold))).await;
    assert_emptied(&masters).await;
}

const THIS_TEST: &str = "deadlines::loss::stopped_process_detects_loss_soon_after_resuming";
/// Set in the child process, which runs this same test: the URLs of the masters.
const MASTERS: &str = "QUORUMLOCK_TEST_STOPPED_WITH";

#[test]
fn stopped_process_detects_loss_soon_after_resuming() {
    match env::var(MASTERS) {
        Ok(masters) => holds_until_lost(&masters),
        Err(_) => stops_and_continues(),
    }
}

fn stops_and_continues() {
    let fleet = Fleet::start(3);
    let mut child = ClientProcess::start(THIS_TEST, &[(MASTERS, &fleet.urls().join(","))]);
    assert_eq!(child.line().unwrap(), "held");
    let everywhere = || fleet.holders("a").len() == 3;
    assert!(eventually(PROMPTLY, everywhere));
    pause(ms(1_000));
    assert!(everywhere(), "its watchdog does not extend");
    child.pause();
    fleet.assert_no_key("a", SOON);
    let other = fleet[0].command(&["SET", "a", "other", "PX", "30000"]);
    other.unwrap();
    pause(ms(300));
    // A child that asked the masters first would wait for its long timeout.
    fleet.iter().for_each(Server::pause);
    child.tell("go on");
    child.resume();
    let watch = Stopwatch::start();
    let mut said = [child.line().unwrap(), child.line().unwrap()];
    let took = watch.elapsed();
    fleet.iter().for_each(Server::resume);
    said.sort();
    assert_eq!(said, ["lost: Expired", "went on: is_held false"]);
    assert!(took < SOON, "reported {took:?} after it went on");
    assert_eq!(child.line().unwrap(), "dropped");
    assert_eq!(fleet[0].get("a").unwrap(), b"other");
    assert_eq!(fleet.holders("a"), [0]);
}

/// The child process: holds a lock and prints its loss.
fn holds_until_lost(masters: &str) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let redlock = connect_with(patient().masters(masters.split(','))).await;
        let guard = redlock.lock("a").ttl(ms(900)).acquire().await.unwrap();
        say("held");
        let held = guard.held();
        let notices = std::thread::spawn(move || {
            assert_eq!(hear().unwrap(), "go on");
            say(&format!("went on: is_held {}", held.is_held()));
        });
        let loss = guard.lost().await;
        say(&format!("lost: {loss:?}"));
        notices.join().unwrap();
        drop(guard);
        drop(redlock);
        say("dropped");
    });
}
