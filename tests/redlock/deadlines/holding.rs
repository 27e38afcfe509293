//! The exact moments at which a held lock is extended, recreated and lost, in virtual time.
//!
//! The modules `holding` and `sets` inject the same faults into real servers.

use crate::fixture::{ROUNDING, paused, steal_in_memory, stored, takes, within};
use crate::support::ms;
use futures_util::FutureExt;
use quorumlock::{ErrorKind, InMemory, Lock, Loss, Redlock};
use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

const TTL: Duration = ms(3_000);
/// The time between extensions.
const PERIOD: Duration = ms(1_000);
/// The per-master timeout that follows from the TTL.
const TIMEOUT: Duration = ms(300);
/// The TTL less the drift (1 % and 2 ms) and the 5 ms by which a loss precedes the deadline.
const LOST_AFTER: Duration = ms(3_000 - 32 - 5);

const LOCKS: [fn(&Redlock) -> Lock; 3] = [
    |redlock| redlock.lock("a").ttl(TTL),
    |redlock| redlock.lock_all(["a", "b"]).ttl(TTL),
    |redlock| redlock.lock_all(["a", "b"]).ttl(TTL).fenced(),
];

/// Injects a fault halfway to the first extension, and times the loss of a guard and of work.
async fn assert_lost_after(
    expected: Duration,
    fault: impl Fn(&InMemory),
    is_right: fn(Loss) -> bool,
) {
    let inject = async |masters: &InMemory| {
        sleep(PERIOD / 2).await;
        fault(masters);
    };
    for lock in LOCKS {
        let masters = paused().await;
        let guard = lock(&masters).acquire().await.unwrap();
        let (loss, ()) = tokio::join!(takes(expected, guard.lost()), inject(&masters));
        assert!(is_right(loss), "{loss:?}");

        let masters = paused().await;
        let (working, cancelled) = tokio::sync::oneshot::channel::<()>();
        let run = tokio::spawn(lock(&masters).run(|_| async {
            let _working = working;
            pending::<()>().await;
        }));
        let (_closed, ()) = tokio::join!(takes(expected, cancelled), inject(&masters));
        let result = within(TIMEOUT + ROUNDING, "the release", run).await;
        assert!(result.unwrap().unwrap_err().is_lost());
    }
}

#[tokio::test(start_paused = true)]
async fn case_12_an_absent_majority_is_a_loss_just_before_the_deadline() {
    for fault in [InMemory::hang, InMemory::fail] {
        let on_two = |masters: &InMemory| (0..2).for_each(|master| fault(masters, master));
        assert_lost_after(LOST_AFTER, on_two, |loss| loss == Loss::Expired).await;
    }
}

#[tokio::test(start_paused = true)]
async fn case_13_the_next_extension_reports_stolen_or_deleted_keys() {
    let steal = |masters: &InMemory| steal_in_memory(masters, 2, "a");
    let delete = |masters: &InMemory| {
        for master in 0..2 {
            masters.command(master, &["DEL", "a"]).unwrap();
        }
    };
    let is_proved = |loss| matches!(loss, Loss::NotOurs { .. });
    assert_lost_after(PERIOD, steal, is_proved).await;
    assert_lost_after(PERIOD, delete, is_proved).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_key_is_recreated_in_the_round_of_the_next_extension() {
    let masters = paused().await;
    let guard = masters.lock("a").ttl(TTL).acquire().await.unwrap();
    sleep(PERIOD / 2).await;
    masters.command(2, &["DEL", "a"]).unwrap();
    sleep((PERIOD / 2).saturating_sub(ROUNDING)).await;
    assert_eq!(stored(&masters, 2, "a"), None);
    sleep(ROUNDING * 2).await;
    assert_eq!(stored(&masters, 2, "a").unwrap(), guard.token());
}

#[tokio::test(start_paused = true)]
async fn case_10_a_failed_extension_is_repeated_after_a_twentieth_of_the_ttl() {
    let masters = paused().await;
    let guard = masters.lock("a").ttl(TTL).acquire().await.unwrap();
    let outage = async {
        sleep(PERIOD / 2).await;
        (0..2).for_each(|master| masters.hang(master));
        sleep(PERIOD / 2 + TIMEOUT + ROUNDING).await;
        (0..2).for_each(|master| masters.recover(master));
    };
    let held = guard.held();
    tokio::join!(takes(PERIOD + TIMEOUT + TTL / 20, held.changed()), outage);
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_release_fails_at_the_timeout() {
    let masters = paused().await;
    let guard = masters.lock("a").ttl(TTL).acquire().await.unwrap();
    (0..3).for_each(|master| masters.hang(master));
    let error = takes(TIMEOUT, guard.release()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_view_reports_an_extension_a_loss_and_a_release_at_once() {
    let masters = paused().await;
    let guard = masters.lock("a").ttl(TTL).acquire().await.unwrap();
    let held = guard.held();
    takes(PERIOD, held.changed()).await;

    steal_in_memory(&masters, 2, "a");
    takes(PERIOD, held.changed()).await;
    assert!(held.loss().is_some());

    let guard = masters.lock("b").ttl(TTL).acquire().await.unwrap();
    let held = guard.held();
    let watcher = tokio::spawn(async move { tokio::join!(held.changed(), held.ended()).1 });
    sleep(ROUNDING).await;
    drop(guard);
    assert_eq!(takes(Duration::ZERO, watcher).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_manual_extension_cannot_prolong_a_lock_beyond_its_maximum_hold() {
    let masters = paused().await;
    let lock = masters.lock("a").ttl(TTL).max_hold(PERIOD / 2);
    let guard = lock.acquire().await.unwrap();
    sleep(PERIOD).await;

    let refused = guard.extend(TTL).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::BadInput, "{refused}");
    let loss = takes(LOST_AFTER.saturating_sub(PERIOD), guard.lost()).await;
    assert_eq!(loss, Loss::HeldTooLong);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_marked_as_released_is_neither_extended_nor_deleted() {
    let masters = paused().await;
    let owner = masters.owner();
    let outer = owner.lock("a").ttl(TTL).acquire().await.unwrap();
    let inner = owner.lock("a").acquire().await.unwrap();

    inner.mark_released();
    inner.mark_released();
    drop(inner.into_parts());
    assert!(outer.is_held(), "a nested guard has ended the owner's lock");

    outer.mark_released();
    assert!(!outer.held().is_held());
    drop(outer);
    sleep(TTL.saturating_sub(ROUNDING)).await;
    assert!(stored(&masters, 0, "a").is_some());
    sleep(2 * ROUNDING).await;
    assert_eq!(stored(&masters, 0, "a"), None);
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_its_caller_never_takes_leaves_no_holder_record() {
    let masters = paused().await;
    let mut attempt = Box::pin(masters.lock("a").label("backup").try_acquire());
    assert!(attempt.as_mut().now_or_never().is_none());
    sleep(TIMEOUT).await;
    assert!(stored(&masters, 0, "quorumlock:holder:a").is_some());

    drop(attempt);
    sleep(TIMEOUT).await;
    assert!(masters.keys().is_empty(), "{:?}", masters.keys());
}
