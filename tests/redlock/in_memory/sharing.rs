//! Several handles, several runtimes, paused time, settings, what is left behind.

use super::is_empty;
use crate::fixture::{SOON, soon, within};
use crate::support::patient;
use quorumlock::redis::Value;
use quorumlock::{ErrorKind, Redlock, Released, WakeUps};
use quorumlock_masters::Stopwatch;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// `InMemory` can be shared, so that any task can inject faults.
#[test]
fn it_can_be_shared() {
    fn check<T: Clone + Send + Sync + 'static>() {}
    check::<quorumlock::InMemory>();
}

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

async fn cycle(redlock: &Redlock) {
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

/// Like two processes: one waits, subscribed on every master, until the other releases.
#[tokio::test]
async fn two_handles_exclude_each_other_and_take_turns() {
    let masters = Redlock::in_memory(3).await.unwrap();
    let other = masters.another().await.unwrap();
    let guard = masters.lock("a").acquire().await.unwrap();
    assert!(other.lock("a").try_acquire().await.unwrap_err().is_held());
    let waiter = tokio::spawn({
        let request = other.lock("a");
        async move { request.acquire().await.unwrap() }
    });
    let on = |state: &WakeUps| matches!(state, WakeUps::On);
    let listening = || other.wake_ups().iter().all(on);
    assert!(soon(listening).await, "{:?}", other.wake_ups());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let next = within(SOON, "the waiter", waiter).await.unwrap();
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
    assert!(is_empty(&masters).await);
}

#[tokio::test]
async fn settings_are_those_of_the_builder() {
    let settings = Redlock::builder().prefix("app:").fence_jump(false);
    let masters = settings.in_memory(3).await.unwrap();
    let guard = masters.lock("a").fenced().acquire().await.unwrap();
    assert_eq!(guard.fence().unwrap().number(), 1);
    let keys = [b"app:a".to_vec(), b"quorumlock:fence:app:a".to_vec()];
    assert_eq!(masters.keys(), keys);
    let token = masters.steal("a").unwrap();
    within(SOON, "the loss", guard.lost()).await;
    let kept = masters.command(0, &["GET", "app:a"]).unwrap();
    assert_eq!(kept, Value::BulkString(token.into_bytes()));
    let unknown = masters.command(0, &["EVAL", "return 1", "0"]).unwrap_err();
    assert!(unknown.to_string().contains("own scripts"), "{unknown}");
    for count in [0, 65] {
        let error = Redlock::in_memory(count).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BadConfiguration, "{error}");
    }
    assert_eq!(masters.steal("").unwrap_err().kind(), ErrorKind::BadInput);
}

/// A handle in a `static`, as several tests of one program would share it.
#[test]
fn the_masters_outlive_the_runtime_that_made_them() {
    let first = current_thread();
    let masters = first.block_on(Redlock::in_memory(3)).unwrap();
    let guard = first.block_on(masters.lock("kept").acquire()).unwrap();
    drop(first);
    for _ in 0..3 {
        current_thread().block_on(cycle(&masters));
    }
    assert!(guard.is_held());
    // From a runtime on another thread.
    let other = masters.handle();
    let second = thread::spawn(move || current_thread().block_on(cycle(&other)));
    second.join().unwrap();
    drop(guard);
    let left = current_thread().block_on(masters.close(Duration::from_secs(2)));
    assert!(
        left.is_empty() && masters.keys().is_empty(),
        "{:?}",
        masters.keys()
    );
}

/// The lock is extended even while the caller's runtime is not running.
#[test]
fn a_lock_outlives_a_runtime_that_is_not_run() {
    let runtime = current_thread();
    let masters = runtime.block_on(patient().in_memory(3)).unwrap();
    let request = masters.lock("a").ttl(Duration::from_millis(900));
    let guard = runtime.block_on(request.acquire()).unwrap();
    let watch = Stopwatch::start();
    quorumlock_masters::pause(Duration::from_millis(900));
    assert!(
        guard.is_held(),
        "after {:?}: {:?}",
        watch.elapsed(),
        guard.loss()
    );
}

/// Paused time does not keep masters from being connected to, nor a lock from being valid.
#[tokio::test(start_paused = true)]
async fn locks_are_taken_and_released_while_time_is_paused() {
    let masters = Redlock::in_memory(3).await.unwrap();
    for _ in 0..20 {
        cycle(&masters).await;
    }
    let guard = masters.lock("a").acquire().await.unwrap();
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(guard.is_held(), "real time has hardly passed");
    let left = masters.close(Duration::from_secs(2)).await;
    assert!(left.is_empty());
}

/// A handle waits for every master to be admitted, in a new deployment and in a known one.
async fn every_master_votes() {
    for round in 0..100 {
        let masters = Redlock::in_memory(3).await.unwrap();
        let another = masters.another().await.unwrap();
        // Separate resources: a release does not wait for every master, so the first key could
        // still be on one of them and deny the second handle its third grant.
        for (redlock, resource) in [(masters.handle(), "a"), (another, "b")] {
            let guard = redlock.lock(resource).try_acquire().await.unwrap();
            let all = soon(|| guard.grants() == 3).await;
            assert!(all, "round {round}: {guard:?}, {:?}", redlock.memberships());
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_master_votes_at_the_first_attempt() {
    every_master_votes().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_master_votes_at_the_first_attempt_with_threads() {
    every_master_votes().await;
}

/// Paused time skips ahead to the next timer, which must not cut the wait for admission short.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn every_master_votes_at_the_first_attempt_while_time_is_paused() {
    every_master_votes().await;
}

/// A clone of the handle keeps the masters alive after the [`InMemory`] is dropped.
///
/// [`InMemory`]: quorumlock::InMemory
#[tokio::test]
async fn a_handle_outlives_what_made_it() {
    let redlock = Redlock::in_memory(3).await.unwrap().handle();
    cycle(&redlock).await;
}
