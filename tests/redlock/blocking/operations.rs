//! Each blocking method behaves like its async counterpart.

use crate::fixture::{SOON, assert_no_keys, connect_blocking, steal};
use crate::support::ms;
use quorumlock::blocking::{Guard, Held, Lock, Owner, Redlock};
use quorumlock::{ErrorKind, Loss, Parts, Released, RunError, Verdict};
use quorumlock_masters::{Fleet, Stopwatch};
use std::assert_matches;
use std::fmt;
use std::sync::mpsc;
use std::thread;

const TTL: std::time::Duration = ms(900);

fn is_shared<T: 'static + Send + Sync + fmt::Debug>() {}

#[test]
fn all_that_users_touch_is_static_send_and_sync() {
    is_shared::<(Redlock, Lock, Guard, Held, Owner)>();
}

#[test]
fn a_lock_is_acquired_extended_looked_at_and_released() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let request = redlock.lock("a").ttl(ms(5_000)).min_validity(ms(100));
    let guard = request.clone().acquire().unwrap();
    assert!(guard.is_held() && guard.remaining() <= ms(5_000));
    assert_eq!((guard.resource(), guard.grants() >= 2), (&b"a"[..], true));
    assert!(guard.extend(ms(20_000)).unwrap() >= ms(20_000));
    let Verdict::Held { token, .. } = redlock.status("a").unwrap().verdict() else {
        panic!("{:?}", redlock.status("a"));
    };
    assert_eq!(token, guard.token().as_bytes());

    let denied = request.clone().try_acquire().unwrap_err();
    assert_eq!(denied.kind(), ErrorKind::Held);
    assert!(denied.held_by_this_handle());
    let gave_up = request.clone().wait(ms(60)).acquire().unwrap_err();
    assert_eq!(gave_up.kind(), ErrorKind::GaveUp);

    assert_eq!(guard.release().unwrap(), Released::WasOurs);
    assert_eq!(guard.release().unwrap(), Released::WasOurs);
    assert!(!guard.is_held() && guard.extend(ms(100)).unwrap_err().is_lost());
    assert_no_keys(&fleet);
}

#[test]
fn the_limits_of_a_request_apply() {
    let fleet = Fleet::start(1);
    let redlock = connect_blocking(&fleet);
    let lock = |name| redlock.lock(name).ttl(TTL);
    let refused = lock("a").min_validity(TTL).try_acquire().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::BadInput, "{refused}");

    let unwatched = lock("a").without_watchdog().acquire().unwrap();
    let bounded = lock("b").max_hold(ms(1)).acquire().unwrap();
    assert_eq!(unwatched.held().lost_within(SOON), Some(Loss::Expired));
    assert_eq!(bounded.held().lost_within(SOON), Some(Loss::HeldTooLong));
}

#[test]
fn sets_fences_and_owners_are_there_too() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let owner = redlock.owner();
    let set = owner.lock_all(["b", "a"]).fenced().acquire().unwrap();
    let fences: Vec<_> = set.fences().collect();
    let nested = owner.lock("a").fenced().try_acquire().unwrap();
    assert_eq!(nested.fence(), Some(fences[1]));
    assert_eq!(nested.token(), set.token());
    drop(set);
    assert!(nested.is_held());
    let both = redlock.status_all(["a", "b"]).unwrap();
    assert!(
        both.iter()
            .all(|one| matches!(one.verdict(), Verdict::Held { .. }))
    );
    assert_eq!(nested.release().unwrap(), Released::WasOurs);
    redlock.raise_fence("a", fences[1]).unwrap();
    owner.close();
    assert!(owner.lock("a").acquire().unwrap_err().is_closed());
    drop(redlock.lock_all(["a", "b"]).wait(SOON).acquire().unwrap());
    for key in ["a", "b"] {
        fleet.assert_no_key(key, SOON);
    }
}

#[test]
fn a_lock_is_given_up_adopted_and_released_by_its_token() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let parts = redlock.lock("a").acquire().unwrap().into_parts();
    let adopted = connect_blocking(&fleet).adopt(parts).unwrap();
    let token = adopted.token().to_owned();
    assert_eq!(adopted.into_parts().token(), token);
    assert_eq!(redlock.release("a", &token).unwrap(), Released::WasOurs);
    let gone = redlock.adopt(Parts::new("a", token)).unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::Lost);

    let left = redlock.lock("a").acquire().unwrap().into_parts();
    drop(redlock.force_release("a").unwrap());
    let by_token = redlock.release_all(["a"], left.token());
    assert_eq!(by_token.unwrap(), Released::NoLongerOurs);
    assert!(redlock.close(SOON).is_empty());
    assert!(redlock.lock("a").acquire().unwrap_err().is_closed());
    assert_no_keys(&fleet);
}

/// The work runs on the calling thread, so it may borrow locals and return a value that is not
/// `Send`.
#[test]
fn work_runs_on_the_callers_thread_and_is_released_after_it() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let mut seen = Vec::new();
    let here = thread::current().id();
    let lock = redlock.lock("a").ttl(TTL).wait(SOON);
    let output = lock.clone().run(|held| {
        // Longer than the TTL: it is extended while this thread does nothing.
        assert_eq!(held.lost_within(TTL * 2), None);
        assert!(held.is_held());
        seen.push(thread::current().id());
        std::rc::Rc::new(4)
    });
    assert_eq!(*output.unwrap(), 4);
    assert_eq!(seen, [here]);
    assert_no_keys(&fleet);

    let panicked = thread::spawn(move || lock.run(|_| panic!("the work's own")));
    assert!(panicked.join().is_err());
    assert_no_keys(&fleet);
}

#[derive(Debug, PartialEq)]
enum Failure {
    Own,
    Lost(Option<u32>),
    NotAcquired,
}

impl From<RunError<u32>> for Failure {
    fn from(error: RunError<u32>) -> Self {
        match error.is_lost() {
            true => Self::Lost(error.into_output()),
            false => Self::NotAcquired,
        }
    }
}

/// Blocking work cannot be cancelled, but its result is an error if the lock was lost.
#[test]
fn work_continues_after_loss_until_it_checks_and_then_fails() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let request = || {
        for server in fleet.iter() {
            server.command(&["DEL", "a"]).unwrap();
        }
        redlock.lock("a").ttl(TTL)
    };
    let outcome = request().run(|held| {
        steal(&fleet, "a");
        let loss = held.lost_within(SOON);
        assert_matches!(loss, Some(Loss::NotOurs { .. }));
        assert_eq!(
            (held.is_held(), held.loss(), held.lost()),
            (false, loss, loss)
        );
        assert_eq!(held.lost_within(SOON), loss);
        5
    });
    let Err(RunError::Lost {
        loss: Some(_),
        output: Some(5),
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    // The work ends before the next extension, so only the release detects the loss.
    let outcome = request().run(|_| {
        steal(&fleet, "a");
        6
    });
    let Err(RunError::Lost {
        loss: None,
        output: Some(6),
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    let work = |outcome: Result<u32, Failure>| {
        request().try_run(|_| {
            steal(&fleet, "a");
            outcome
        })
    };
    assert_eq!(work(Ok(7)).unwrap_err(), Failure::Lost(Some(7)));
    assert_eq!(work(Err(Failure::Own)).unwrap_err(), Failure::Own);
    let taken: Result<u32, Failure> = redlock.lock("a").wait(ms(0)).try_run(|_| Ok(8));
    assert_eq!(taken.unwrap_err(), Failure::NotAcquired);
}

/// A release wakes a thread that is waiting for a loss.
#[test]
fn release_wakes_a_waiter_for_loss() {
    let fleet = Fleet::start(3);
    let redlock = connect_blocking(&fleet);
    let guard = redlock.lock("a").acquire().unwrap();
    let view = guard.held().clone();
    let (sender, heard) = mpsc::channel();
    let waiting = thread::spawn(move || sender.send((view.lost(), view.is_held())).unwrap());
    let watch = Stopwatch::start();
    assert!(heard.recv_timeout(ms(100)).is_err());
    guard.release().unwrap();
    assert_eq!(heard.recv_timeout(SOON).unwrap(), (None, false));
    assert!(watch.elapsed() < SOON);
    waiting.join().unwrap();
    assert_no_keys(&fleet);
}
