//! Counts the guards of each lock that a reentrant owner holds (R19).
//!
//! This module does no I/O. It tells the last guard of a lock to release it.
//!
//! Invariants:
//! 1. A key belongs to at most one of an owner's locks. A lock is registered exactly while it has
//!    guards and has not been handed over.
//! 2. A guard leaves once. Exactly one guard gets [`Left::Last`], unless the lock was handed over.
//! 3. No request nests in a lost lock.

use crate::engine::{AcquireRequest, LockState};
use crate::error::{Error, ErrorKind};
use crate::master::Key;
use crate::quorum::BadInput;
use crate::sys::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The locks of one owner.
#[derive(Default)]
pub(crate) struct Nesting {
    state: Mutex<State>,
    /// Notified when the owner acquires a lock or is closed.
    changed: Notify,
}

#[derive(Default)]
struct State {
    closed: bool,
    /// By the lock's number.
    outers: BTreeMap<u64, Outer>,
    by_key: BTreeMap<Key, u64>,
}

/// A lock that the owner holds, or has lost.
struct Outer {
    lock: Arc<LockState>,
    guards: usize,
}

/// One guard's reference to an owner's lock.
pub(crate) struct Share {
    nesting: Arc<Nesting>,
    outer: u64,
    /// Set once it has left.
    left: OnceLock<Left>,
}

/// The state of a lock after one guard has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Left {
    /// This was the last guard, and must release the lock.
    Last,
    /// Other guards still hold the lock.
    Others,
    /// The lock was handed over by `into_parts`.
    HandedOver,
}

impl Nesting {
    /// Nests in a lock that the owner holds; `None` if it holds none of these resources.
    ///
    /// # Errors
    /// The owner is closed, or the outer lock is lost or does not satisfy the request and its explicit `ttl`.
    pub(crate) fn enter(
        self: &Arc<Self>,
        request: &AcquireRequest,
        ttl: Option<Duration>,
    ) -> Result<Option<(Arc<LockState>, Share)>, Error> {
        let mut state = lock(&self.state);
        if state.closed {
            return Err(Error::closed("the owner was closed"));
        }

        let State { outers, by_key, .. } = &mut *state;
        let known = |key| Some((key, *by_key.get(key)?));
        let Some((key, number)) = request.keys.iter().find_map(known) else {
            return Ok(None);
        };
        let Some(outer) = outers.get_mut(&number) else {
            unreachable!("a key is known only with its lock");
        };

        if let Some(loss) = outer.lock.loss() {
            return Err(Error::lost_by_owner(loss, &request.resources));
        }
        let is_covered = |key| by_key.get(key) == Some(&number);
        if !request.keys.iter().all(is_covered) {
            let key = key.to_vec();
            return Err(Error::bad_input(BadInput::NestedInPart { key }));
        }
        check(request, ttl, &outer.lock)?;

        outer.guards = outer.guards.saturating_add(1);
        Ok(Some((Arc::clone(&outer.lock), self.share(number))))
    }

    /// Registers a newly acquired lock.
    ///
    /// `None` if the owner is closed, or another of its tasks registered one of the keys first.
    pub(crate) fn register(self: &Arc<Self>, new: &Arc<LockState>) -> Option<Share> {
        let mut state = lock(&self.state);
        let keys = &new.claim.keys;
        let number = new.trace.number();
        if state.closed || keys.iter().any(|key| state.by_key.contains_key(key)) {
            return None;
        }

        for key in keys.iter() {
            state.by_key.insert(Arc::clone(key), number);
        }
        let lock = Arc::clone(new);
        state.outers.insert(number, Outer { lock, guards: 1 });
        drop(state);
        self.changed.notify_waiters();
        Some(self.share(number))
    }

    /// Rejects all further requests, including those that are waiting.
    pub(crate) fn close(&self) {
        lock(&self.state).closed = true;
        self.changed.notify_waiters();
    }

    /// Resolves when the owner acquires a lock or is closed.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn share(self: &Arc<Self>, outer: u64) -> Share {
        Share {
            nesting: Arc::clone(self),
            outer,
            left: OnceLock::new(),
        }
    }

    fn leave(&self, number: u64) -> Left {
        let mut state = lock(&self.state);
        let Some(outer) = state.outers.get_mut(&number) else {
            return Left::HandedOver;
        };
        outer.guards = outer.guards.saturating_sub(1);
        if outer.guards > 0 {
            return Left::Others;
        }
        state.forget(number);
        Left::Last
    }
}

impl State {
    fn forget(&mut self, number: u64) -> Option<Outer> {
        let outer = self.outers.remove(&number)?;
        for key in outer.lock.claim.keys.iter() {
            self.by_key.remove(key);
        }
        Some(outer)
    }
}

/// Checks that the `outer` lock satisfies a request.
fn check(request: &AcquireRequest, ttl: Option<Duration>, outer: &LockState) -> Result<(), Error> {
    let least = request.min_validity;
    let lease = outer.lease();
    let bad = if request.kind.owns_keys() && !outer.claim.kind.owns_keys() {
        BadInput::NestedUpgrade
    } else if request.fenced && outer.fences.is_empty() {
        BadInput::NestedFence
    } else if least >= lease.max_validity() {
        let most = lease.max_validity();
        BadInput::ValidityOutOfReach { least, most }
    } else if let Some(ttl) = ttl.filter(|ttl| *ttl > lease.ttl()) {
        let outer = lease.ttl();
        BadInput::NestedTtl { ttl, outer }
    } else if outer.has_more_than(least) {
        return Ok(());
    } else {
        // Too little validity is left until the next extension.
        let kind = ErrorKind::TooSlow;
        let resources = &request.resources;
        return Err(Error::of_masters(kind, resources, Vec::new()));
    };
    Err(Error::bad_input(bad))
}

impl Share {
    /// Decrements the guard count. Repeated calls return the first result.
    pub(crate) fn leave(&self) -> Left {
        *self.left.get_or_init(|| self.nesting.leave(self.outer))
    }

    /// Unregisters the lock so that no guard releases it, and reports whether it had other guards.
    pub(crate) fn hand_over(&self) -> Left {
        match lock(&self.nesting.state).forget(self.outer) {
            Some(outer) if outer.guards > 1 => Left::Others,
            Some(_) => Left::Last,
            None => Left::HandedOver,
        }
    }
}

impl fmt::Debug for Nesting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = lock(&self.state);
        f.debug_struct("Nesting")
            .field("closed", &state.closed)
            .field("locks", &state.outers.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Redlock, Released};
    use quorumlock_masters::Fleet;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_release_that_is_overtaken_by_the_last_one_was_ours_too() {
        let fleet = Fleet::start(1);
        let redlock = Redlock::connect(fleet.urls()).await.unwrap();
        let owner = redlock.owner();
        let acquire = || async { owner.lock("a").acquire().await.unwrap() };
        let (one, two, three) = (acquire().await, acquire().await, acquire().await);
        // Both guards leave before either checks the lock's state.
        assert_eq!(one.leave(), Left::Others);
        assert_eq!(two.leave(), Left::Others);
        assert_eq!(three.leave(), Left::Last);
        assert_eq!(three.release().await.unwrap(), Released::WasOurs);
        assert_eq!(two.release().await.unwrap(), Released::WasOurs);
        assert_eq!(one.leave(), Left::Others, "asked again, it is the same");
        drop(one);
        drop(owner.lock("a").acquire().await.unwrap());
        fleet.assert_no_key("a", Duration::from_secs(3));
    }
}
