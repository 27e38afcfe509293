//! In a forked child, guards are lost, handles are closed, and neither sends anything (R30).
//!
//! The test runs alone in a subprocess, so that the fork does not cut off other tests' threads.
#![cfg(unix)]

use crate::fixture::{SHORTLY, default_timeouts};
use fork::Fork;
use quorumlock::{ErrorKind, Guard, Loss, Owner, Redlock, Released, blocking};
use quorumlock_masters::{Fleet, Relay, eventually};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::process::exit;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(20);

#[test]
fn r30_a_forked_child_holds_nothing_and_sends_nothing() {
    if crate::support::passed_in_subprocess() {
        return;
    }
    let fleet = Fleet::start(3);
    let relays: Vec<_> = fleet.iter().map(|of| Relay::to(of.address())).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let (redlock, guard) = runtime.block_on(async {
        let redlock = default_timeouts::connect_all(relays.iter().map(Relay::url)).await;
        let guard = redlock.lock("a").ttl(LONG).acquire().await.unwrap();
        (redlock, guard)
    });
    let nested = {
        let owner = redlock.owner();
        let acquire = || owner.lock("n").ttl(LONG).acquire();
        let guards = runtime.block_on(async { (acquire().await, acquire().await) });
        (owner, guards.0.unwrap(), guards.1.unwrap())
    };
    let waiting = blocking::Redlock::connect(relays.iter().map(Relay::url)).unwrap();
    await_all_votes(&waiting, &fleet);
    let blocked = waiting.lock("c").ttl(LONG).acquire().unwrap();
    for key in ["a", "n", "c"] {
        assert!(eventually(SHORTLY, || fleet.holders(key) == [0, 1, 2]));
    }
    // Once every connection is made nothing is sent until the first extension, a third of the
    // TTL later.
    let sent = || relays.iter().map(|relay| relay.log().len()).sum::<usize>();
    assert!(eventually(SHORTLY, || {
        let before = sent();
        quorumlock_masters::pause(Duration::from_millis(200));
        before == sent()
    }));
    relays.iter().for_each(Relay::clear_log);
    let child = match fork::fork().unwrap() {
        Fork::Child => in_the_child(|| {
            check_in_the_child(redlock, guard);
            check_an_owner(nested);
            check_blocking(waiting, blocked);
        }),
        Fork::Parent(child) => child,
    };
    let mut status = None;
    let ended = eventually(LONG / 4, || {
        status = fork::waitpid_nohang(child).unwrap();
        status.is_some()
    });
    assert!(ended, "the child hangs");
    assert_eq!(status, Some(0), "the child's status");
    for relay in &relays {
        let sent: Vec<_> = relay.log().iter().map(|request| request.text()).collect();
        assert!(sent.is_empty(), "{sent:?}");
        assert!(relay.connections().open >= 1, "a connection was closed");
    }
    assert!(guard.is_held());
    runtime.block_on(async {
        guard.extend(LONG).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        let next = redlock.lock("b").acquire().await.unwrap();
        assert_eq!(next.release().await.unwrap(), Released::WasOurs);
    });
    let (_, one, other) = nested;
    drop(one);
    assert!(other.is_held());
    drop(other);
    assert_eq!(blocked.release().unwrap(), Released::WasOurs);
    drop(waiting);
    for key in ["a", "b", "c", "n"] {
        fleet.assert_no_key(key, SHORTLY);
    }
}

#[test]
fn a_forked_child_drops_a_pending_request_without_waiting() {
    if crate::support::passed_in_subprocess() {
        return;
    }
    let fleet = Fleet::start(1);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let redlock = runtime.block_on(crate::support::connect_all(fleet.urls()));
    let guard = runtime.block_on(redlock.lock("a").acquire()).unwrap();

    let request = move || redlock.lock("a").acquire();
    let pending = crate::support::forks::drop_in_children(&runtime, request);

    // The parent's request has kept its place.
    drop(guard);
    assert!(runtime.block_on(pending).unwrap().is_held());
}

/// Checks everything, then ends this process without running what belongs to the parent.
fn in_the_child(check: impl FnOnce()) -> ! {
    let checked = catch_unwind(AssertUnwindSafe(check));
    exit(i32::from(checked.is_err()));
}

fn check_in_the_child(redlock: Redlock, guard: Guard) {
    assert!(!guard.is_held());
    assert_eq!(guard.remaining(), Duration::ZERO);
    assert_eq!((guard.loss(), guard.grants()), (Some(Loss::Forked), 0));
    assert_eq!(poll_once(guard.lost()), Loss::Forked);
    let held = guard.held();
    assert!(!held.is_held());
    assert_eq!(poll_once(held.lost()), Loss::Forked);
    for _ in 0..2 {
        let error = poll_once(guard.release()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
        assert_eq!(error.loss(), Some(Loss::Forked));
    }
    let error = poll_once(guard.extend(SHORTLY)).unwrap_err();
    assert!(error.is_lost(), "{error}");
    let error = poll_once(redlock.lock("b").acquire()).unwrap_err();
    assert!(error.is_closed(), "{error}");
    let run = poll_once(redlock.lock("b").run(|_| async {})).unwrap_err();
    assert!(run.not_acquired().unwrap().is_closed(), "{run}");
    let error = poll_once(redlock.release("a", guard.token())).unwrap_err();
    assert!(error.is_closed(), "{error}");
    let error = poll_once(redlock.force_release("a")).unwrap_err();
    assert!(error.is_closed(), "{error}");
    assert!(poll_once(redlock.close(LONG)).is_empty());
    drop(held);
    drop(guard);
    drop(redlock);
}

fn check_an_owner((owner, one, other): (Owner, Guard, Guard)) {
    assert!(!one.is_held() && other.loss() == Some(Loss::Forked));
    let error = poll_once(owner.lock("n").try_acquire()).unwrap_err();
    assert!(error.is_closed(), "{error}");
    assert!(poll_once(one.release()).unwrap_err().is_lost());
    drop((one, other));
}

/// The background thread exists only in the parent, so the child must not wait for it.
fn check_blocking(redlock: blocking::Redlock, guard: blocking::Guard) {
    assert!(!guard.is_held() && guard.remaining().is_zero());
    assert_eq!(guard.lost(), Some(Loss::Forked));
    assert_eq!(guard.held().lost_within(LONG), Some(Loss::Forked));
    assert_eq!(guard.release().unwrap_err().loss(), Some(Loss::Forked));
    assert!(guard.extend(SHORTLY).unwrap_err().is_lost());
    assert!(redlock.lock("b").acquire().unwrap_err().is_closed());
    assert!(redlock.status("b").unwrap_err().is_closed());
    assert!(redlock.close(LONG).is_empty());
    drop(guard);
    drop(redlock);
}

/// The result of a future that must not wait for anything: there is no runtime here.
fn poll_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("it waits for something"),
    }
}

/// Locks repeatedly until all three masters grant, which shows that all are admitted.
fn await_all_votes(redlock: &blocking::Redlock, fleet: &Fleet) {
    let on_all = || {
        let warm = redlock.lock("warm").acquire().unwrap();
        eventually(SHORTLY / 10, || warm.grants() == 3)
    };
    assert!(eventually(LONG, on_all), "a master is not admitted");
    fleet.assert_no_key("warm", SHORTLY);
}
