//! Guards and work notice a stolen or lost lock at once.

use super::is_empty;
use crate::fixture::within;
use quorumlock::{Loss, Redlock, Released, RunError};
use std::assert_matches;
use std::time::Duration;

/// Shorter than the watchdog's retry delay, a twentieth of the default TTL, so a loss must be
/// noticed without a retry.
const AT_ONCE: Duration = Duration::from_millis(1_200);

/// With the default TTL the watchdog would extend, and so find out, after ten seconds.
#[tokio::test]
async fn stolen_lock_is_lost_at_once_and_stays_taken() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    let token = masters.steal("a").unwrap();
    let loss = within(AT_ONCE, "the loss", guard.lost()).await;
    assert_matches!(loss, Loss::NotOurs { foreign: 2.., .. });
    assert!(!guard.is_held());
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    let error = masters.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_held(), "{error}");
    assert_eq!(
        masters.release("a", &token).await.unwrap(),
        Released::WasOurs
    );
    assert!(masters.lock("a").try_acquire().await.is_ok());
}

#[tokio::test]
async fn work_under_a_stolen_lock_is_cancelled() {
    let masters = Redlock::in_memory(5).await.unwrap();
    let work = masters.lock("a").run(|_held| async {
        masters.steal("a").unwrap();
        std::future::pending::<()>().await;
    });
    let error = within(AT_ONCE, "the work", work).await.unwrap_err();
    let RunError::Lost { loss, output: None } = error else {
        panic!("{error:?}");
    };
    assert_matches!(loss, Some(Loss::NotOurs { .. }));
}

/// Without a watchdog, only a manual extension detects the theft.
#[tokio::test]
async fn guard_without_a_watchdog_detects_loss_on_extension() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let request = masters.lock("a").without_watchdog();
    let guard = request.acquire().await.unwrap();
    masters.steal("a").unwrap();
    let early = tokio::time::timeout(Duration::from_millis(100), guard.lost()).await;
    assert!(early.is_err(), "{early:?}");
    let error = guard.extend(Duration::from_secs(1)).await.unwrap_err();
    assert!(error.is_lost(), "{error}");
}

/// A theft of one resource is no loss of another.
#[tokio::test]
async fn only_the_stolen_lock_is_lost() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let kept = masters.lock("kept").acquire().await.unwrap();
    let set = masters.lock_all(["b", "c"]).acquire().await.unwrap();
    masters.steal("c").unwrap();
    within(AT_ONCE, "the loss", set.lost()).await;
    assert!(kept.is_held());
    kept.extend(Duration::from_secs(30)).await.unwrap();
    assert_eq!(kept.release().await.unwrap(), Released::WasOurs);
}

#[tokio::test]
async fn lost_guard_reports_the_loss() {
    let masters = Redlock::in_memory(3).await.unwrap();
    for request in [
        masters.lock("a"),
        masters.lock("a").without_watchdog(),
        masters.lock_all(["a", "b"]),
    ] {
        let guard = request.acquire().await.unwrap();
        let loss = within(AT_ONCE, "the loss", masters.lose(&guard))
            .await
            .unwrap();
        assert_matches!(
            loss,
            Loss::NotOurs {
                foreign: 0,
                missing: 2..
            }
        );
        assert!(!guard.is_held() && masters.keys().is_empty());
        // It is free for the next.
        let next = masters.lock("a").try_acquire().await.unwrap();
        assert_eq!(next.release().await.unwrap(), Released::WasOurs);
        let error = masters.lose(&next).await.unwrap_err();
        assert!(error.is_lost(), "a guard that was let go: {error}");
        assert!(is_empty(&masters).await);
    }
}

#[tokio::test]
async fn lose_also_deletes_a_key_that_was_still_in_flight() {
    let masters = Redlock::in_memory(3).await.unwrap();
    masters.hang(2);
    let guard = masters.lock("a").acquire().await.unwrap();
    masters.fail(0);
    let (loss, ()) = tokio::join!(biased; masters.lose(&guard), async { masters.recover(2) });
    assert_matches!(loss, Ok(Loss::NotOurs { .. }));
}
