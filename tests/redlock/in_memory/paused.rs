//! In-memory masters that follow Tokio's paused time.

use crate::support::secs;
use quorumlock::{InMemory, Loss, Redlock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

async fn masters() -> InMemory {
    Redlock::builder().in_memory_paused(3).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_timeout_does_not_fire_on_a_free_lock() {
    let masters = masters().await;
    for number in 0..100 {
        let work = masters.lock(number.to_string()).while_held(|_| async {});
        timeout(secs(30), work).await.unwrap().unwrap();
    }
    assert!(masters.close(secs(1)).await.is_empty() && masters.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn waits_extensions_and_expiry_follow_paused_time() {
    let masters = masters().await;
    let other = masters.another().await.unwrap();
    let (guard, began) = (masters.lock("a").acquire().await.unwrap(), Instant::now());
    let refused = other.lock("a").wait(secs(100)).acquire().await.unwrap_err();
    assert!(refused.is_held() && guard.is_held(), "{refused}");
    assert!((secs(99)..secs(101)).contains(&began.elapsed()));

    let _abandoned = guard.into_parts();
    let next = other.lock("a").wait(secs(31)).acquire().await.unwrap();
    (0..3).for_each(|master| masters.hang(master));
    assert_eq!(timeout(secs(30), next.lost()).await, Ok(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn tasks_of_two_handles_take_turns() {
    let masters = masters().await;
    let handles = [masters.handle(), masters.another().await.unwrap()];
    let turn = |number: usize| {
        let lock = handles[number % 2].lock("a").wait(secs(25));
        lock.while_held(|_| sleep(secs(1)))
    };
    let results = (0..40).map(turn).collect::<JoinSet<_>>().join_all().await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert_eq!(errors.len(), 15);
    assert!(errors.iter().all(quorumlock::Error::is_held), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_multi_threaded_runtime_is_refused() {
    let error = Redlock::builder().in_memory_paused(3).await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
}
