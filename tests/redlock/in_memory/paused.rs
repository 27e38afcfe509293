//! In-memory masters that follow Tokio's paused time.

use crate::support::{ms, secs};
use quorumlock::{Error, InMemory, Loss, Period, Redlock};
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
        // The wait ends during a turn. At a release, the last attempt could win or lose.
        let lock = handles[number % 2].lock("a").wait(ms(24_500));
        lock.while_held(|_| async {
            sleep(secs(1)).await;
            Instant::now()
        })
    };
    let results = (0..40).map(turn).collect::<JoinSet<_>>().join_all().await;
    let ends = Vec::from_iter(results.iter().flatten().copied());
    assert!(ends.is_sorted_by(|a, b| *a + secs(1) <= *b), "{ends:?}");
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert_eq!(errors.len(), 15);
    assert!(errors.iter().all(Error::is_held), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_multi_threaded_runtime_is_refused() {
    let error = Redlock::builder().in_memory_paused(3).await.unwrap_err();
    assert!(error.is_bad_configuration(), "{error}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_wait_ends_after_masters_have_failed_and_recovered() {
    for (is_emptied, pause) in [(false, 0), (false, 100), (true, 0), (true, 100)] {
        for failed in 1..=3 {
            let masters = masters().await;
            masters.lock("a").while_held(|_| async {}).await.unwrap();
            for master in 0..failed {
                if is_emptied {
                    masters.command(master, &["FLUSHDB"]).unwrap();
                }
                masters.fail(master);
                if pause > 0 {
                    sleep(ms(pause)).await;
                }
                masters.recover(master);
            }
            let lock = masters.lock("a").wait(secs(100));
            assert!(lock.acquire().await.unwrap().is_held());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_blames_masters_only_after_the_attempt_timeout() {
    let masters = masters().await;
    (0..3).for_each(|master| masters.hang(master));
    let lock = masters.lock("a").wait(ms(60));
    for is_overdue in [false, true] {
        for lock in [
            lock.clone(),
            lock.clone().shared(),
            lock.clone().fenced(),
            lock.clone().permits(2),
        ] {
            let (head, next) = tokio::join!(lock.clone().acquire(), lock.acquire());
            for error in [head, next].map(Result::unwrap_err) {
                assert!(error.is_wait_timeout() && !error.is_held(), "{error}");
                assert_eq!(error.is_unreachable(), is_overdue, "{error}");
            }
        }
        sleep(secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_that_is_not_polled_does_not_block_the_next() {
    let masters = masters().await;
    let mut stuck = Box::pin(masters.lock("a").permits(2).try_acquire());
    assert!(futures_util::FutureExt::now_or_never(&mut stuck).is_none());
    let next = timeout(secs(5), masters.lock("a").permits(2).try_acquire());
    assert!(next.await.unwrap().unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn lost_fallible_work_names_its_resource() {
    let masters = masters().await;
    let work = async |_| {
        sleep(secs(60)).await;
        Ok::<_, Error>(())
    };
    let lock = masters.lock("nightly").without_watchdog();
    let period = Period::current(secs(3_600), secs(0)).unwrap();
    let periodic = lock.clone().run_once(period, work).await.unwrap_err();
    for error in [periodic, lock.try_run(work).await.unwrap_err()] {
        assert_eq!(error.loss(), Some(Loss::Expired));
        assert!(error.to_string().contains("\"nightly\""), "{error}");
    }
}

/// The advice of "Keeping a guard" in `docs/library.md`.
#[tokio::test(start_paused = true)]
async fn only_max_hold_frees_the_lock_of_a_guard_that_is_never_dropped() {
    let masters = masters().await;
    let _forgotten = masters.lock("a").ttl(secs(3)).acquire().await.unwrap();
    let next = masters.lock("a").wait(secs(30)).acquire().await;
    assert!(next.unwrap_err().is_held());

    let bounded = masters.lock("b").ttl(secs(3)).max_hold(secs(6));
    let forgotten = bounded.acquire().await.unwrap();
    let _next = masters.lock("b").wait(secs(9)).acquire().await.unwrap();
    assert!(!forgotten.is_held());
}
