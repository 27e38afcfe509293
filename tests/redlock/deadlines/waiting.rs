//! Waits meet their deadline and report the conflict (case 25).

use crate::fixture::{PROMPTLY, ROUNDING, assert_emptied, within};
use crate::support::{block_on, connect_all, ms};
use quorumlock::{Builder, ErrorKind, InMemory, Redlock};
use quorumlock_masters::{Fleet, Stopwatch, pause};
use std::time::Duration;
use tokio::time::Instant;

const WAIT_LIMIT: Duration = ms(300);

/// Masters in virtual time, whose clients pause between attempts for far longer than the wait limit.
async fn slow_retries(builder: Builder) -> InMemory {
    let day = Duration::from_secs(86_400);
    builder.retry(day, day).in_memory_paused(3).await.unwrap()
}

/// Checks that a wait ends between its last try, 10 ms before the limit, and the limit.
async fn gives_up_in_time(redlock: &Redlock) -> quorumlock::Error {
    let (began, wait) = (Instant::now(), redlock.lock("a").wait(WAIT_LIMIT).acquire());
    let error = within(WAIT_LIMIT + ROUNDING, "the wait", wait).await;
    let took = began.elapsed();
    assert!(took + ms(10) >= WAIT_LIMIT, "back too early: {took:?}");
    error.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn case_25_wait_ends_at_its_deadline_and_names_the_conflict() {
    let masters = slow_retries(Redlock::builder()).await;
    let guard = masters.lock("a").acquire().await.unwrap();
    let redlock = masters.another().await.unwrap();
    let error = gives_up_in_time(&redlock).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_wait_timeout() && error.is_held() && !error.is_unreachable());
    assert!(error.denied() >= 2, "{error}");
    assert!(error.to_string().contains("timed out waiting"), "{error}");
    guard.release().await.unwrap();
    assert_emptied(&masters).await;
}

/// Silent and dead masters are reported differently from a held lock.
#[tokio::test(start_paused = true)]
async fn case_25_a_wait_for_masters_that_are_away() {
    let masters = slow_retries(Redlock::builder()).await;
    (1..3).for_each(|master| masters.fail(master));
    let error = gives_up_in_time(&masters).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    assert_eq!(error.failed(), 2, "{error}");
    for master in 1..3 {
        masters.recover(master);
        masters.hang(master);
    }
    let error = gives_up_in_time(&masters).await;
    assert_eq!(error.kind(), ErrorKind::GaveUp, "{error}");
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    (1..3).for_each(|master| masters.recover(master));
    assert_emptied(&masters).await;
}

/// The last try is made shortly before the deadline, and wins what became free meanwhile.
#[tokio::test(start_paused = true)]
async fn case_25_the_last_try_wins_what_became_free() {
    let masters = slow_retries(Redlock::builder().without_wake_ups()).await;
    let redlock = masters.another().await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    let waiter = tokio::spawn(redlock.lock("a").wait(WAIT_LIMIT).acquire());
    tokio::time::sleep(WAIT_LIMIT.saturating_sub(ms(20))).await;
    drop(guard);
    drop(
        within(ms(20), "the last try", waiter)
            .await
            .unwrap()
            .unwrap(),
    );
    assert_emptied(&masters).await;
}

/// A cancelled wait leaves nothing running that could acquire the lock later.
#[test]
fn case_25_a_cancelled_wait_wins_nothing_later() {
    block_on(async {
        let fleet = Fleet::start(3);
        let holder = connect_all(fleet.urls()).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        fleet.assert_key_on_all("a", PROMPTLY);
        let waiter = connect_all(fleet.urls()).await;
        let cancelled = tokio::time::timeout(ms(100), waiter.lock("a").acquire()).await;
        assert!(cancelled.is_err());
        guard.release().await.unwrap();
        fleet.assert_no_key("a", PROMPTLY);
        let watch = Stopwatch::start();
        while watch.elapsed() < ms(700) {
            assert!(fleet.holders("a").is_empty(), "the cancelled wait went on");
            pause(ms(5));
        }
    });
}
