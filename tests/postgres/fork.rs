//! In a forked child, guards are lost, handles are closed, and neither waits for anything (R30).
//!
//! The test runs alone in a subprocess, so that the fork does not cut off other tests' threads.
#![cfg(unix)]

use crate::support::forks::{drop_in_children, succeeds};
use crate::support::{PATIENCE, passed_in_subprocess};
use fork::Fork;
use futures_util::FutureExt;
use quorumlock::postgres::{Guard, Locks};
use quorumlock::{Loss, Released};
use quorumlock_masters::Postgres;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::exit;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

#[test]
#[ignore = "needs postgres"]
fn a_forked_child_holds_nothing_and_leaves_the_parents_lock() {
    if passed_in_subprocess() {
        return;
    }
    let server = Postgres::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let locks = runtime.block_on(Locks::connect(server.url())).unwrap();
    let guard = runtime.block_on(locks.lock("job").acquire()).unwrap();

    // A mutex that this thread has locked at the time of a fork stays locked in that child.
    let is_over = Arc::new(AtomicBool::new(false));
    let observer = thread::spawn({
        let (locks, held, is_over) = (locks.clone(), guard.held(), Arc::clone(&is_over));
        move || {
            while !is_over.load(Relaxed) {
                drop((held.last_answers(), locks.take_notices()));
            }
        }
    });

    for _ in 0..40 {
        match fork::fork().unwrap() {
            Fork::Child => {
                let checked = catch_unwind(AssertUnwindSafe(|| check_in_the_child(&locks, guard)));
                exit(i32::from(checked.is_err()));
            }
            Fork::Parent(child) => assert!(succeeds(child), "the child hangs or has failed"),
        }
    }
    is_over.store(true, Relaxed);
    observer.join().unwrap();

    let released = runtime.block_on(guard.release());
    assert_eq!(released.unwrap(), Released::WasOurs);
}

#[test]
#[ignore = "needs postgres"]
fn a_forked_child_drops_a_pending_request_without_waiting() {
    if passed_in_subprocess() {
        return;
    }
    let server = Postgres::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let locks = runtime.block_on(Locks::connect(server.url())).unwrap();
    let guard = runtime.block_on(locks.lock("job").acquire()).unwrap();

    let request = move || locks.lock("job").acquire();
    let pending = drop_in_children(&runtime, request);

    // The parent's request has kept its place.
    drop(guard);
    assert!(runtime.block_on(pending).unwrap().is_held());
}

/// There is no runtime here, so every future must be ready at once.
fn check_in_the_child(locks: &Locks, guard: Guard) {
    assert!(!guard.is_held());
    assert_eq!(guard.lost().now_or_never(), Some(Loss::Forked));
    assert!(guard.held().last_answers().is_empty());
    let error = guard.release().now_or_never().unwrap().unwrap_err();
    assert_eq!(error.loss(), Some(Loss::Forked));

    let acquired = locks.lock("other").acquire().now_or_never().unwrap();
    assert!(acquired.unwrap_err().is_closed());
    let holders = locks.holders("job").now_or_never().unwrap();
    assert!(holders.unwrap_err().is_closed());
    assert!(locks.take_notices().is_empty());
    assert!(locks.close(PATIENCE).now_or_never().unwrap().is_empty());

    drop(guard);
}
