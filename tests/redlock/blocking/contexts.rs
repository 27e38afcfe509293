//! The contexts from which blocking methods may be called, and their cleanup.

use crate::fixture::{SOON, assert_no_keys, connect_blocking, default_timeouts};
use crate::support::ms;
use quorumlock::ErrorKind;
use quorumlock::blocking::Redlock;
use quorumlock_masters::{Fleet, eventually};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

/// Everything from building to dropping, in one go.
fn whole_life(fleet: &Fleet) {
    let redlock = default_timeouts::connect_blocking(fleet);
    let guard = redlock.lock("a").wait(SOON).acquire().unwrap();
    assert!(guard.extend(ms(1_000)).is_ok() && guard.held().loss().is_none());
    drop(redlock);
    guard.release().unwrap();
    drop(guard);
}

#[tokio::test(flavor = "current_thread")]
async fn inside_a_runtime_of_one_thread_it_neither_panics_nor_hangs() {
    let fleet = Fleet::start(3);
    whole_life(&fleet);
    assert_no_keys(&fleet);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn inside_a_worker_and_where_blocking_is_meant_to_be() {
    let fleet = std::sync::Arc::new(Fleet::start(3));
    let here = std::sync::Arc::clone(&fleet);
    tokio::spawn(async move { whole_life(&here) })
        .await
        .unwrap();
    let there = std::sync::Arc::clone(&fleet);
    tokio::task::spawn_blocking(move || whole_life(&there))
        .await
        .unwrap();
    assert_no_keys(&fleet);
}

/// A blocking wait meets its deadline, even on the only thread of the runtime whose task holds the
/// lock.
#[tokio::test(flavor = "current_thread")]
async fn a_bounded_wait_for_the_runtimes_own_task_ends() {
    let fleet = Fleet::start(3);
    let async_one = quorumlock::Redlock::connect(fleet.urls()).await.unwrap();
    let held = async_one.lock("a").acquire().await.unwrap();
    let redlock = connect_blocking(&fleet);
    let error = redlock.lock("a").wait(ms(500)).acquire().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::GaveUp);
    assert!(error.is_held() && held.is_held());
    drop(held);
    let guard = redlock.lock("a").wait(SOON).acquire().unwrap();
    drop(guard);
    assert_no_keys(&fleet);
}

/// Threads that share a handle exclude each other.
#[test]
fn threads_take_turns() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let inside = AtomicU32::new(0);
    let total = thread::scope(|scope| {
        let threads: Vec<_> = (0..6)
            .map(|_| {
                scope.spawn(|| {
                    for _ in 0..25 {
                        let turn = redlock.lock("a").run(|held| {
                            let before = inside.fetch_add(1, Ordering::SeqCst);
                            thread::yield_now();
                            inside.fetch_sub(1, Ordering::SeqCst);
                            (before, held.is_held())
                        });
                        assert_eq!(turn.unwrap(), (0, true));
                    }
                    25
                })
            })
            .collect();
        threads
            .into_iter()
            .map(|one| one.join().unwrap())
            .sum::<u32>()
    });
    assert_eq!(total, 150);
    assert_no_keys(&fleet);
}

/// How many threads of this process have this name.
fn threads_named(name: &str) -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    tasks
        .filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok())
        .filter(|found| found.trim_end() == name)
        .count()
}

/// Runs in a subprocess, because other tests also have threads named `quorumlock`.
#[test]
#[cfg(target_os = "linux")]
fn the_thread_ends_with_the_last_of_a_handle() {
    if crate::support::passed_in_subprocess() {
        return;
    }
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    assert_eq!(threads_named("quorumlock"), 1);
    let guard = redlock.clone().lock("a").acquire().unwrap();
    let request = redlock.lock("b");
    drop(redlock);
    // The engine thread starts the events thread, which briefly inherits its name.
    assert!(eventually(SOON, || threads_named("quorumlock") == 1));
    drop(guard);
    // A request keeps the engine alive, even without a handle.
    drop(request.acquire().unwrap());

    assert!(eventually(SOON, || threads_named("quorumlock") == 0));
    assert_no_keys(&fleet);
}

/// Bad settings are an error when building. An unreachable master is one only when locking.
#[test]
fn bad_configuration_is_reported() {
    let none: [&str; 0] = [];
    assert!(Redlock::connect(none).unwrap_err().is_bad_configuration());
    let settings = Redlock::builder().connect_timeout(Duration::ZERO);
    let refused = Redlock::build_with(settings.master("redis://127.0.0.1:1"));
    assert!(refused.unwrap_err().is_bad_configuration());
    let settings = Redlock::builder().connect_timeout(ms(50));
    let nobody = Redlock::connect_with(settings.master("redis://127.0.0.1:1")).unwrap();
    let error = nobody.lock("a").try_acquire().unwrap_err();
    assert!(error.is_unreachable(), "{error}");
}
