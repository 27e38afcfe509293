//! What an owner holds, and the guards that share each of its locks (R19).
//!
//! It counts, and compares a request with what is held. It sends nothing, waits for nothing, and
//! lets nothing go by itself: the last guard of a lock is told so, and does.
//!
//! Invariants:
//! 1. A key is in at most one lock of an owner, which is known here exactly as long as it has
//!    guards and was not given up.
//! 2. A guard leaves once. Of all guards of a lock one is told that it was the last; none is, if
//!    the lock was given up.
//! 3. Nothing nests in a lock that is lost.

use crate::engine::LockState;
use crate::error::{Error, ErrorKind};
use crate::master::{Key, Keys};
use crate::quorum::BadInput;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The locks of one owner.
#[derive(Default)]
pub(crate) struct Nesting {
    state: Mutex<State>,
    /// Told when the owner got a lock, and when it was closed.
    changed: Notify,
}

#[derive(Default)]
struct State {
    closed: bool,
    outers: BTreeMap<u64, Outer>,
    by_key: BTreeMap<Key, u64>,
    next: u64,
}

/// A lock that the owner holds, or has lost.
struct Outer {
    lock: Arc<LockState>,
    guards: usize,
}

/// What a request asks of the lock that it would nest in.
pub(crate) struct Asked {
    pub(crate) resources: Keys,
    pub(crate) keys: Keys,
    /// None if any TTL will do.
    pub(crate) ttl: Option<Duration>,
    pub(crate) least: Duration,
    pub(crate) fenced: bool,
}

/// One guard's part in a lock of an owner.
pub(crate) struct Share {
    nesting: Arc<Nesting>,
    outer: u64,
    /// Set once it has left.
    left: OnceLock<Left>,
}

/// Whom a guard that leaves leaves behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Left {
    /// Nobody: it lets the lock go.
    Last,
    /// Other guards, which hold on.
    Others,
    /// The lock was given up for all of them.
    GivenUp,
}

impl Nesting {
    /// Nests in a lock that the owner holds; `None` if it holds none of these resources.
    ///
    /// # Errors
    /// The owner was closed, has lost them, or holds them on other terms.
    pub(crate) fn enter(self: &Arc<Self>, asked: &Asked) -> Result<Option<Part>, Error> {
        let mut state = self.lock();
        if state.closed {
            return Err(Error::closed("the owner was closed"));
        }
        let State { outers, by_key, .. } = &mut *state;
        let known = |key| Some((key, *by_key.get(key)?));
        let Some((key, number)) = asked.keys.iter().find_map(known) else {
            return Ok(None);
        };
        let Some(outer) = outers.get_mut(&number) else {
            unreachable!("a key is known only with its lock");
        };
        if let Some(loss) = outer.lock.loss() {
            return Err(Error::lost_by_owner(loss, &asked.resources));
        }
        if asked
            .keys
            .iter()
            .any(|key| by_key.get(key) != Some(&number))
        {
            let key = key.to_vec();
            return Err(Error::bad_input(BadInput::NestedInPart { key }));
        }
        asked.check(&outer.lock)?;
        outer.guards = outer.guards.saturating_add(1);
        Ok(Some((Arc::clone(&outer.lock), self.share(number))))
    }

    /// Takes up a lock that was acquired for the owner.
    ///
    /// `None` if the owner was closed, or another task has got one of the resources for it.
    pub(crate) fn enroll(self: &Arc<Self>, lock: &Arc<LockState>) -> Option<Share> {
        let mut state = self.lock();
        if state.closed
            || lock
                .claim
                .keys
                .iter()
                .any(|key| state.by_key.contains_key(key))
        {
            return None;
        }
        let number = state.next;
        state.next = number.wrapping_add(1);
        for key in lock.claim.keys.iter() {
            state.by_key.insert(Arc::clone(key), number);
        }
        let lock = Arc::clone(lock);
        state.outers.insert(number, Outer { lock, guards: 1 });
        drop(state);
        self.changed.notify_waiters();
        Some(self.share(number))
    }

    /// Refuses all requests from here on, also those that wait.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_waiters();
    }

    /// Resolves once the owner has got a lock or was closed.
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
        let mut state = self.lock();
        let Some(outer) = state.outers.get_mut(&number) else {
            return Left::GivenUp;
        };
        outer.guards = outer.guards.saturating_sub(1);
        if outer.guards > 0 {
            return Left::Others;
        }
        state.forget(number);
        Left::Last
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lock that a request nests in, and its part in it.
pub(crate) type Part = (Arc<LockState>, Share);

impl State {
    fn forget(&mut self, number: u64) -> Option<Outer> {
        let outer = self.outers.remove(&number)?;
        for key in outer.lock.claim.keys.iter() {
            self.by_key.remove(key);
        }
        Some(outer)
    }
}

impl Asked {
    /// Whether the lock that is held is what was asked for.
    fn check(&self, outer: &LockState) -> Result<(), Error> {
        if self.fenced && outer.fences.is_empty() {
            return Err(Error::bad_input(BadInput::NestedFence));
        }
        let of_outer = outer.lease().ttl();
        let most = outer.lease().most_validity();
        if self.least >= most {
            let least = self.least;
            return Err(Error::bad_input(BadInput::ValidityOutOfReach {
                least,
                most,
            }));
        }
        match self.ttl {
            Some(ttl) if ttl > of_outer => Err(Error::bad_input(BadInput::NestedTtl {
                ttl,
                outer: of_outer,
            })),
            Some(_) | None if outer.has_more_than(self.least) => Ok(()),
            // The next extension may give it; until then there is too little.
            Some(_) | None => Err(Error::of_masters(
                ErrorKind::TooSlow,
                &self.resources,
                Vec::new(),
            )),
        }
    }
}

impl Share {
    /// Leaves, and says whom it leaves behind; the same however often it is asked.
    pub(crate) fn leave(&self) -> Left {
        *self.left.get_or_init(|| self.nesting.leave(self.outer))
    }

    /// The lock was given up for all its guards: none of them lets it go. Says whom that concerns.
    pub(crate) fn give_up(&self) -> Left {
        match self.nesting.lock().forget(self.outer) {
            Some(outer) if outer.guards > 1 => Left::Others,
            Some(_) => Left::Last,
            None => Left::GivenUp,
        }
    }
}

impl fmt::Debug for Nesting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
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
        // Each has left by now, and has not looked at the lock yet.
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
