//! Masters that fail and hang, a minority and a majority of them.

use super::is_empty;
use crate::fixture::{SOON, soon, within};
use crate::support::patient;
use quorumlock::{Answer, ErrorKind, FaultKind, Membership, Redlock, Released};
use quorumlock_masters::Stopwatch;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(2);

#[tokio::test]
async fn failed_minority_blocks_no_lock() {
    let masters = Redlock::in_memory(5).await.unwrap();
    let before = masters.lock("before").acquire().await.unwrap();
    masters.fail(1);
    masters.fail(4);
    let guard = masters.lock("a").ttl(TTL).try_acquire().await.unwrap();
    guard.extend(TTL).await.unwrap();
    before.extend(TTL).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_eq!(before.release().await.unwrap(), Released::WasOurs);
    // Their keys are rolled back once they recover.
    masters.recover(1);
    masters.recover(4);
    assert!(is_empty(&masters).await, "{:?}", masters.keys());
}

#[tokio::test]
async fn failed_majority_is_reported_and_recovers() {
    let masters = Redlock::in_memory(3).await.unwrap();
    masters.fail(0);
    masters.fail(1);
    let error = masters.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let faults = error
        .masters()
        .iter()
        .filter_map(|master| match master.answer() {
            Answer::Failed(fault) => Some(fault.kind()),
            _ => None,
        });
    let down = [FaultKind::Unreachable, FaultKind::ConnectionLost];
    let faults: Vec<_> = faults.collect();
    assert!(
        faults.len() >= 2 && faults.iter().all(|it| down.contains(it)),
        "{error}"
    );
    masters.recover(1);
    let guard = within(SOON, "the wait", masters.lock("a").acquire())
        .await
        .unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

/// The holder is notified before its validity ends.
#[tokio::test]
async fn a_lock_whose_majority_fails_is_lost_when_its_validity_ends() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let request = masters.lock("a").ttl(Duration::from_millis(500));
    let guard = request.acquire().await.unwrap();
    masters.fail(0);
    masters.fail(1);
    within(SOON, "the loss", guard.lost()).await;
    assert!(!guard.is_held());
}

#[tokio::test]
async fn a_minority_that_hangs_delays_nobody() {
    let masters = patient().in_memory(3).await.unwrap();
    masters.hang(2);
    let watch = Stopwatch::start();
    let guard = masters.lock("a").try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert!(watch.elapsed() < SOON, "{:?}", watch.elapsed());
    masters.recover(2);
    assert!(is_empty(&masters).await, "{:?}", masters.keys());
}

/// When the masters resume, they execute the queued SETs and then the deletes.
#[tokio::test]
async fn hung_majority_is_reported_as_silent_and_leaves_nothing() {
    let masters = Redlock::in_memory(3).await.unwrap();
    masters.hang(0);
    masters.hang(2);
    let error = masters.lock("a").ttl(TTL).try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    masters.recover(0);
    masters.recover(2);
    assert!(is_empty(&masters).await, "{:?}", masters.keys());
    let guard = within(SOON, "the wait", masters.lock("a").acquire())
        .await
        .unwrap();
    drop(guard);
    assert!(is_empty(&masters).await, "{:?}", masters.keys());
}

/// A master that fails while it hangs ends the connections that wait for it.
#[tokio::test]
async fn hung_master_can_fail_and_recover() {
    let masters = Redlock::in_memory(1).await.unwrap();
    masters.hang(0);
    let pending = masters.lock("a").ttl(Duration::from_secs(10));
    let failing = async {
        masters.fail(0);
    };
    let (tried, ()) = tokio::join!(pending.try_acquire(), failing);
    masters.recover(0);
    let error = tried.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    let guard = within(SOON, "the wait", masters.lock("a").acquire())
        .await
        .unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

/// A failure simulates a partition, so the master votes as soon as it is reachable again.
#[tokio::test]
async fn recovered_master_is_still_a_member() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let members = || {
        let is_member = |membership: &Membership| *membership == Membership::Member;
        masters.memberships().iter().all(is_member)
    };
    assert!(members(), "{:?}", masters.memberships());
    masters.fail(0);
    assert!(soon(|| !members()).await, "it is away");
    masters.recover(0);
    assert!(soon(members).await, "{:?}", masters.memberships());
    let guard = masters.lock("a").acquire().await.unwrap();
    assert!(soon(|| guard.grants() == 3).await, "{guard:?}");
}

/// A flushed master is quarantined on reconnect, like a server that restarted empty.
#[tokio::test]
async fn master_that_lost_its_data_is_quarantined() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let held = masters.lock("a").acquire().await.unwrap();
    masters.command(1, &["FLUSHDB"]).unwrap();
    masters.fail(1);
    masters.recover(1);
    let kept_out = || matches!(masters.memberships()[1], Membership::Quarantined { .. });
    assert!(soon(kept_out).await, "{:?}", masters.memberships());
    let guard = masters.lock("b").acquire().await.unwrap();
    let marker = masters.command(1, &["KEYS", "*"]).unwrap();
    assert!(format!("{marker:?}").contains("member"), "{marker:?}");
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    assert_eq!(held.release().await.unwrap(), Released::WasOurs);
    assert!(is_empty(&masters).await, "{:?}", masters.keys());
}

/// A new handle waits for those that answer, not for those that do not.
#[tokio::test]
async fn a_handle_is_made_while_a_minority_is_gone() {
    let masters = Redlock::in_memory(5).await.unwrap();
    masters.fail(0);
    masters.hang(1);
    let another = within(SOON, "the new handle", masters.another())
        .await
        .unwrap();
    let guard = another.lock("a").try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    for gone in [2, 3] {
        masters.fail(gone);
    }
    let lonely = within(SOON, "the lonely handle", masters.another())
        .await
        .unwrap();
    let error = lonely.lock("a").try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
}
