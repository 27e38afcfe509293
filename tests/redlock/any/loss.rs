//! Steps: long holds, loss, waits that are dropped, closed handles.

use super::backend::{Backend, ms};
use crate::fixture::{GENEROUS, within};
use quorumlock::any::Guard;
use quorumlock::{Loss, Released, RunError};
use std::future::pending;
use tokio::time::timeout;

pub(crate) async fn outlives_its_ttl(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let guard = one.lock("long").ttl(ms(1_400)).acquire().await.unwrap();
    let lost = timeout(ms(1_500), guard.lost()).await;
    assert!(lost.is_err() && guard.is_held(), "{lost:?}");
    let refused = other.lock("long").try_acquire().await.unwrap_err();
    assert!(refused.is_held(), "{refused}");
    // Only Redlock guards can be extended manually.
    if let Guard::Redlock(guard) = &guard {
        guard.extend(ms(5_000)).await.unwrap();
        assert!(guard.remaining() > ms(4_000));
    }
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn reports_a_loss_and_cancels_work(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let guard = one.lock("lost").ttl(ms(900)).acquire().await.unwrap();
    backend.take_away("lost");
    let loss = within(GENEROUS, "the news of a loss", guard.lost()).await;
    assert_eq!(guard.loss(), Some(loss));
    assert!(!guard.is_held() && guard.remaining().is_zero());
    let next = within(GENEROUS, "the next holder", other.lock("lost").acquire()).await;
    let next = next.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    drop(guard);
    assert!(next.is_held());
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);

    let work = one.lock("lost").ttl(ms(900)).run(|held| async move {
        assert!(held.is_held());
        backend.take_away("lost");
        pending::<()>().await;
    });
    match within(GENEROUS, "work whose lock is lost", work)
        .await
        .unwrap_err()
    {
        RunError::Lost { output: None, loss } => assert!(loss.is_some()),
        other => panic!("{other}"),
    }
}

/// A late release or drop does not affect the next holder.
pub(crate) async fn spares_the_successor(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    for explicit_release in [true, false] {
        let late = one.lock("passed on").ttl(ms(900)).acquire().await.unwrap();
        backend.take_away("passed on");
        let next = within(
            GENEROUS,
            "the next holder",
            other.lock("passed on").acquire(),
        )
        .await;
        let next = next.unwrap();
        if explicit_release {
            assert_eq!(late.release().await.unwrap(), Released::NoLongerOurs);
        }
        drop(late);
        // This follows the late guard's deletes on the same connections.
        drop(one.lock("another").acquire().await.unwrap());
        let refused = one.lock("passed on").try_acquire().await.unwrap_err();
        assert!(refused.is_held() && next.is_held(), "{refused}");
        assert_eq!(next.release().await.unwrap(), Released::WasOurs);
    }
}

/// A dropped wait leaves the lock free, even if it was about to be granted.
pub(crate) async fn takes_nothing_after_a_wait_was_dropped(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    for round in 0..30 {
        let guard = one.lock("dropped wait").acquire().await.unwrap();
        let waits = other.lock("dropped wait").acquire();
        let cut_short = timeout(ms(round % 10), waits).await;
        assert!(cut_short.is_err(), "two holders");
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        // Dropped while it is being granted.
        let at_once = std::time::Duration::from_micros(50 * round);
        drop(timeout(at_once, other.lock("dropped wait").acquire()).await);
    }
    let next = one
        .lock("dropped wait")
        .wait(GENEROUS)
        .acquire()
        .await
        .unwrap();
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn ends_work_at_the_maximum_hold(backend: &Backend) {
    let client = backend.client().await;
    let hangs = client.lock("hung").ttl(ms(600)).max_hold(ms(100));
    let error = within(GENEROUS, "hung work", hangs.while_held(|_| pending::<()>())).await;
    let error = error.unwrap_err();
    assert_eq!(error.loss(), Some(Loss::HeldTooLong));
    assert!(error.to_string().contains("\"hung\""), "{error}");
    client
        .lock("hung")
        .wait(GENEROUS)
        .run(async |_| ())
        .await
        .unwrap();
}

pub(crate) async fn reports_both_ends_to_its_view(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let guard = one.lock("viewed").acquire().await.unwrap();
    let held = guard.held();
    let (ended, ()) = tokio::join!(biased; held.ended(), async { drop(guard) });
    assert_eq!(ended, None);
    assert!(held.loss_error().is_none());
    within(GENEROUS, "an earlier release", held.changed()).await;

    let guard = one.lock("viewed").ttl(ms(900)).acquire().await.unwrap();
    let held = guard.held();
    backend.take_away("viewed");
    let loss = within(GENEROUS, "a loss", held.ended()).await.unwrap();
    within(GENEROUS, "an earlier loss", held.changed()).await;
    for error in [guard.loss_error(), held.loss_error()] {
        assert_eq!(error.unwrap().loss(), Some(loss));
    }
    let _next = other.lock("viewed").wait(GENEROUS).acquire().await.unwrap();
    let error = one.lock("viewed").try_acquire().await.unwrap_err();
    assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
}

pub(crate) async fn closes(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let kept = one.lock("kept").acquire().await.unwrap();
    drop(one.lock("closed").acquire().await.unwrap());
    let left = one.close(GENEROUS).await;
    assert!(left.is_empty(), "{left:?}");
    let refused = one.lock("closed").try_acquire().await.unwrap_err();
    assert!(refused.is_closed(), "{refused}");
    let next = other.lock("closed").try_acquire().await.unwrap();
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
    assert!(kept.is_held(), "a guard outlives the closing");
    assert_eq!(kept.release().await.unwrap(), Released::WasOurs);
}
