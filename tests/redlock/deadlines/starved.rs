//! Tasks that are not polled for a while, and so learn of an outcome that is no longer true.

use crate::fixture::{ROUNDING, assert_emptied, paused};
use crate::support::{ms, secs};
use futures_util::FutureExt;
use quorumlock::ErrorKind;
use std::pin::pin;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_grant_is_refused_if_too_little_validity_is_left_when_its_task_runs() {
    for (starved, is_granted) in [(ms(900), true), (ms(1_100), false)] {
        let masters = paused().await;
        let lock = masters.lock("a").ttl(secs(3)).min_validity(secs(2));
        let mut attempt = pin!(lock.try_acquire());
        assert!(attempt.as_mut().now_or_never().is_none());
        sleep(starved).await;

        let refusal = attempt.await.err().map(|error| error.kind());
        assert_eq!(refusal, (!is_granted).then_some(ErrorKind::TooSlow));
        assert_emptied(&masters).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_is_a_loss_if_it_has_run_out_when_its_task_runs() {
    let masters = paused().await;
    let lock = masters.lock("a").ttl(secs(1)).without_watchdog();
    let guard = lock.acquire().await.unwrap();

    let mut extension = pin!(guard.extend(secs(2)));
    assert!(extension.as_mut().now_or_never().is_none());
    sleep(secs(3)).await;
    assert!(extension.await.unwrap_err().is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_an_owner_caused_itself_becomes_a_nested_lock() {
    let masters = paused().await;
    let owner = masters.owner();

    // A random choice between the refusal and the owner's lock would be right in half of the rounds.
    for _ in 0..40 {
        let mut first = pin!(owner.lock("a").try_acquire());
        let mut second = pin!(owner.lock("a").try_acquire());
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());

        // The second is refused, and asks who has the lock.
        sleep(ROUNDING).await;
        assert!(second.as_mut().now_or_never().is_none());

        let outer = first.await.unwrap();
        sleep(ROUNDING).await;

        assert_eq!(second.await.unwrap().token(), outer.token());
        outer.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_is_ready_is_not_polled_after_a_loss() {
    let masters = paused().await;
    let other = masters.another().await.unwrap();

    // A random choice between the loss and the work would be right in half of the rounds.
    for _ in 0..40 {
        let lock = masters.lock("a").ttl(secs(1)).without_watchdog();
        let mut run = Box::pin(lock.while_held(async |_| {
            sleep(ms(500)).await;
            panic!("the work goes on beside the next holder");
        }));

        // The task is starved from here until the next holder has the lock.
        timeout(ms(100), &mut run).await.unwrap_err();
        let next = other.lock("a").acquire().await.unwrap();

        assert!(run.await.unwrap_err().is_lost());
        next.release().await.unwrap();
    }
}
