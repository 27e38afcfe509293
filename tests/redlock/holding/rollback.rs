//! An attempt that yields no guard leaves no key, however late the replies (cases 15, 16, R8–R10).
//!
//! The TTL is far above the time limits, so a key that is gone was deleted.

use super::support::{is_delete, is_set, ms, release_with_retry};
use crate::fixture::{
    PROMPTLY, SOON, connect_relayed, connect_relayed_with, default_timeouts, within,
};
use quorumlock::{ErrorKind, Redlock, RunError};
use quorumlock_masters::{Network, Rule, Stopwatch, eventually, pause};
use std::time::Duration;

const TIMEOUT: Duration = ms(500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_15_the_rollback_outlives_a_caller_that_gave_up() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let servers: Vec<_> = (1..3)
        .map(|index| network[index].monitor().unwrap())
        .collect();
    for relay in &network.relays[1..] {
        relay.requests(Rule::Hold);
    }
    let is_sent = || !network.counts(is_set).contains(&0);
    tokio::select! {
        result = redlock.lock("a").acquire() => panic!("two masters are silent: {result:?}"),
        sent = crate::fixture::soon(is_sent) => assert!(sent),
    }
    network.heal();
    for monitor in &servers {
        let arrived = eventually(PROMPTLY, || !monitor.lines_of("SET").is_empty());
        assert!(arrived, "the late SET never came");
    }
    network.assert_no_key("a", SOON);
    pause(ms(300));
    network.assert_no_key("a", Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_15_the_rollback_outlives_an_aborted_task() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    let monitor = network[2].monitor().unwrap();
    for relay in &network.relays[1..] {
        relay.requests(Rule::Hold);
    }
    let task = tokio::spawn(redlock.lock("a").acquire());
    let sent = network.relays[2].wait_for(PROMPTLY, is_set);
    assert!(sent.is_some());
    task.abort();
    assert!(task.await.unwrap_err().is_cancelled());
    network.heal();
    assert!(eventually(PROMPTLY, || !monitor.lines_of("SET").is_empty()));
    network.assert_no_key("a", SOON);
    pause(ms(300));
    network.assert_no_key("a", Duration::ZERO);
}

/// Granted by two masters, and dropped while the third SET is in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_15_a_set_that_arrives_after_the_release_is_undone() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let monitor = network[2].monitor().unwrap();
    network.relays[2].requests(Rule::Hold);
    let guard = redlock.lock("a").acquire().await.unwrap();
    drop(guard);
    network.heal();
    assert!(eventually(PROMPTLY, || !monitor.lines_of("SET").is_empty()));
    network.assert_no_key("a", SOON);
    pause(ms(300));
    network.assert_no_key("a", Duration::ZERO);
}

/// A grant that comes after the decision counts for the guard that is still held (R10).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_grant_counts_for_the_guard() {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    network.relays[2].answers(Rule::Hold);
    let guard = redlock.lock("a").acquire().await.unwrap();
    assert_eq!(guard.grants(), 2, "decided by the first two");
    network.heal();
    assert!(
        eventually(PROMPTLY, || guard.grants() == 3),
        "never counted"
    );
    release_with_retry(&guard).await;
    network.assert_no_key("a", PROMPTLY);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_16_masters_whose_answer_is_held_are_undone() {
    let network = Network::start(3);
    let redlock = connect_relayed_with(&network, Redlock::builder().attempt_timeout(TIMEOUT)).await;
    for relay in &network.relays[1..] {
        relay.answers(Rule::Hold);
    }
    let attempt = redlock.lock("a").try_acquire();
    let error = within(SOON, "the attempt", attempt).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert_eq!(error.failed(), 2, "{error}");
    network.heal();
    network.assert_no_key("a", SOON);
    for relay in &network.relays {
        let sets = relay.log_of("SET");
        assert_eq!(sets.len(), 1, "{sets:?}");
    }
    assert!(redlock.close(SOON).await.is_empty());
    network.assert_no_key("a", Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_16_a_set_that_is_held_past_its_rollback_does_not_survive() {
    let network = Network::start(3);
    let redlock = connect_relayed_with(&network, Redlock::builder().attempt_timeout(TIMEOUT)).await;
    let monitors: Vec<_> = (1..3)
        .map(|index| network[index].monitor().unwrap())
        .collect();
    for relay in &network.relays[1..] {
        relay.requests(Rule::Hold);
    }
    redlock.lock("a").try_acquire().await.unwrap_err();
    for relay in &network.relays[1..] {
        let undo = relay.wait_for(PROMPTLY, is_delete);
        assert!(undo.is_some(), "the rollback waited for an answer");
    }
    network.assert_no_key("a", SOON);
    network.heal();
    for monitor in &monitors {
        assert!(eventually(PROMPTLY, || !monitor.lines_of("SET").is_empty()));
    }
    network.assert_no_key("a", SOON);
    assert!(redlock.close(SOON).await.is_empty());
    network.assert_no_key("a", Duration::ZERO);
}

/// The SETs were done, the connections broke, and the ports are closed when it is rolled back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_16_a_rollback_waits_for_the_next_connection() {
    let network = Network::start(3);
    let redlock =
        connect_relayed_with(&network, Redlock::builder().attempt_timeout(PROMPTLY)).await;
    network.answers(Rule::Hold);
    let task = tokio::spawn(redlock.lock("a").try_acquire());
    assert!(eventually(PROMPTLY, || network.holders("a").len() == 3));
    // Cut in sequence: the rollback caused by the second cut must not reach the third master.
    for relay in &network.relays {
        relay.requests(Rule::Hold);
        relay.refuse(true);
    }
    network.cut();
    let error = task.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let watch = Stopwatch::start();
    while watch.elapsed() < ms(300) {
        assert_eq!(network.holders("a"), [0, 1, 2], "nobody can delete it");
        pause(ms(20));
    }
    network.heal();
    network.assert_no_key("a", PROMPTLY);
}

/// The validity is checked again when the caller polls for the grant (R8).
#[tokio::test]
async fn a_grant_that_is_looked_at_too_late_is_no_lock() {
    let network = Network::start(3);
    let redlock = default_timeouts::connect_relayed(&network).await;
    let request = || redlock.lock("a").ttl(ms(10_000)).min_validity(ms(9_700));
    let blocks = || async {
        while network.sent(is_set).len() < 3 {
            tokio::task::yield_now().await;
        }
        // The replies arrive while this runtime's only thread is blocked, so the future is not
        // polled.
        network.heal();
        pause(ms(400));
    };
    network.answers(Rule::Hold);
    let (acquired, ()) = tokio::join!(request().try_acquire(), blocks());
    let error = acquired.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooSlow, "{error}");
    tokio::time::sleep(ms(50)).await;
    network.assert_no_key("a", PROMPTLY);

    network.clear_logs();
    network.answers(Rule::Hold);
    let lock = request().wait(Duration::ZERO);
    let (result, ()) = tokio::join!(lock.run(|_| async { panic!("the work began") }), blocks());
    let result: Result<(), RunError<()>> = result;
    let error = result.unwrap_err();
    assert_eq!(
        error.not_acquired().map(quorumlock::Error::kind),
        Some(ErrorKind::TooSlow),
        "{error}"
    );
    tokio::time::sleep(ms(50)).await;
    network.assert_no_key("a", PROMPTLY);
}
