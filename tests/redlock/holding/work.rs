//! Work under a lock: cancelled on loss, its output never lost, its own error first (R18).

use super::support::{DropFlag, ms, release_with_retry};
use crate::fixture::{
    PROMPTLY, SOON, assert_emptied, connect_relayed, paused, steal, takes, within,
};
use quorumlock::{ErrorKind, Loss, Redlock, RunError};
use quorumlock_masters::{Network, pause};
use std::assert_matches;
use std::fmt;
use std::time::Duration;

const TTL: Duration = ms(1_500);

/// The thief's keys remain, and ours is gone from the third master.
fn only_the_thief_is_left(network: &Network) {
    let left = quorumlock_masters::eventually(PROMPTLY, || network.holders("a") == [0, 1]);
    assert!(left, "on {:?}", network.holders("a"));
    for server in &network[..2] {
        assert_eq!(server.get("a").unwrap(), b"thief");
    }
}

async fn start() -> (Network, Redlock) {
    let network = Network::start(3);
    let redlock = connect_relayed(&network).await;
    (network, redlock)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_is_cancelled_when_the_lock_is_lost() {
    let (network, redlock) = start().await;
    let cancelled = DropFlag::default();
    let result = redlock.lock("a").ttl(TTL).run(|held| {
        let (network, cancelled) = (&network, &cancelled);
        async move {
            let _cancelled = cancelled.on_drop();
            assert!(held.is_held());
            steal(&network[..2], "a");
            std::future::pending::<()>().await;
        }
    });
    let error = within(SOON, "the work", result).await.unwrap_err();
    assert!(cancelled.is_set());
    let RunError::Lost { loss, output: None } = error else {
        panic!("{error:?}");
    };
    let stolen = Loss::NotOurs {
        missing: 0,
        foreign: 2,
    };
    assert_eq!(loss, Some(stolen));
    only_the_thief_is_left(&network);
}

/// Work that does not yield cannot be cancelled; what it made is handed over inside the error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_that_came_too_late_is_inside_the_error() {
    let (network, redlock) = start().await;
    let lock = redlock.lock("a").ttl(TTL).without_watchdog();
    let result = lock.run(|held| async move {
        pause(TTL);
        assert!(!held.is_held());
        42
    });
    let error = result.await.unwrap_err();
    assert_matches!(
        error,
        RunError::Lost {
            loss: Some(Loss::Expired),
            output: Some(42)
        }
    );
    assert_eq!(error.into_output(), Some(42));
    network.assert_no_key("a", PROMPTLY);
}

/// The loss goes unnoticed during the work, and the release reveals it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_finds_it_not_ours_makes_it_lost() {
    let (network, redlock) = start().await;
    let result = redlock.lock("a").ttl(ms(30_000)).run(|_| async {
        steal(&network[..2], "a");
        "done"
    });
    let error = result.await.unwrap_err();
    assert_matches!(
        error,
        RunError::Lost {
            loss: None,
            output: Some("done")
        }
    );
    only_the_thief_is_left(&network);
}

#[derive(Debug)]
enum Failure {
    Own(&'static str),
    Lock(RunError<u8>),
}

impl From<RunError<u8>> for Failure {
    fn from(error: RunError<u8>) -> Self {
        Self::Lock(error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_works_own_error_comes_first() {
    let (network, redlock) = start().await;
    let lock = || redlock.lock("a").ttl(ms(30_000));
    // Its own error, and the lock lost as well, whether by the release or by the clock.
    let stolen = lock().try_run(|_| async {
        steal(&network[..2], "a");
        Err::<u8, _>(Failure::Own("stolen"))
    });
    assert_matches!(stolen.await.unwrap_err(), Failure::Own("stolen"));
    for server in &network[..2] {
        server.command(&["DEL", "a"]).unwrap();
    }
    network.assert_no_key("a", PROMPTLY);
    let expired = lock().ttl(ms(200)).without_watchdog().try_run(|_| async {
        pause(ms(200));
        Err::<u8, _>(Failure::Own("expired"))
    });
    assert_matches!(expired.await.unwrap_err(), Failure::Own("expired"));
    // The work succeeded, so the error is the loss and carries the output.
    let lost = lock().ttl(ms(200)).without_watchdog().try_run(|_| async {
        pause(ms(200));
        Ok::<_, Failure>(7)
    });
    let Failure::Lock(RunError::Lost {
        loss: Some(Loss::Expired),
        output: Some(7),
    }) = lost.await.unwrap_err()
    else {
        panic!("the loss was hidden");
    };
    assert_eq!(
        lock()
            .try_run(|_| async { Ok::<_, Failure>(8) })
            .await
            .unwrap(),
        8
    );
    network.assert_no_key("a", PROMPTLY);
}

/// An unanswered release masks neither output nor error, and continues in the background.
#[tokio::test(start_paused = true)]
async fn a_release_that_fails_hides_nothing() {
    let masters = paused().await;
    // The per-master timeout is a tenth of the TTL.
    let (lock, timeout) = (masters.lock("a").ttl(ms(2_000)), ms(200));
    let result = lock.clone().run(|_| async {
        (0..3).for_each(|master| masters.hang(master));
        9
    });
    assert_eq!(takes(timeout, result).await.unwrap(), 9);
    (0..3).for_each(|master| masters.recover(master));
    assert_emptied(&masters).await;
    let failed = lock.try_run(|_| async {
        (0..3).for_each(|master| masters.hang(master));
        Err::<u8, _>(Failure::Own("mine"))
    });
    let error = takes(timeout, failed).await.unwrap_err();
    assert_matches!(error, Failure::Own("mine"));
    (0..3).for_each(|master| masters.recover(master));
    assert_emptied(&masters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_is_not_begun_without_the_lock() {
    let (network, redlock) = start().await;
    let other = connect_relayed(&network).await;
    let holder = other.lock("a").acquire().await.unwrap();
    let begun = DropFlag::default();
    let lock = redlock.lock("a").wait(ms(500));
    let error = lock.run(|_| async { drop(begun.on_drop()) }).await;
    let error = error.unwrap_err();
    let refused = error.not_acquired().unwrap();
    assert_eq!(refused.kind(), ErrorKind::GaveUp, "{refused}");
    assert!(refused.is_held() && !begun.is_set());
    release_with_retry(&holder).await;
    network.assert_no_key("a", PROMPTLY);
}

/// The future of `run` is dropped in the middle of the work: work dropped, lock released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_run_drops_the_work_and_releases() {
    let (network, redlock) = start().await;
    let (begun, dropped) = (tokio::sync::Notify::new(), DropFlag::default());
    let run = redlock.lock("a").run(|_| async {
        let _dropped = dropped.on_drop();
        begun.notify_one();
        std::future::pending::<()>().await;
    });
    tokio::select! {
        result = run => panic!("the work ended: {result:?}"),
        () = begun.notified() => {}
    }
    assert!(dropped.is_set());
    network.assert_no_key("a", SOON);
    assert!(!network.sent(super::support::is_delete).is_empty());
    let again = redlock.lock("a").try_acquire().await.unwrap();
    assert!(again.remaining() > Duration::ZERO);
    release_with_retry(&again).await;
    network.assert_no_key("a", PROMPTLY);
}
