//! A held lock and its view, for code without async.

use super::executor::{wait, wait_until};
use crate::sys::clock;
use crate::{Error, Loss, Parts, Released};
use std::fmt;
use std::ops::Deref;
use std::time::Duration;

/// A held lock; see [`quorumlock::Guard`](crate::Guard).
///
/// Dropping it releases in the background. What it knows of the lock is that of its
/// [view](Self::held), which it derefs to.
#[must_use = "a guard that is dropped at once releases at once"]
pub struct Guard {
    held: Held,
    guard: crate::Guard,
}

/// A view of a held lock, for the work that runs under it; see [`quorumlock::Held`](crate::Held).
///
/// Work that blocks cannot be cancelled: it has to ask.
#[derive(Clone)]
pub struct Held {
    held: crate::Held,
}

impl Guard {
    pub(super) fn new(guard: crate::Guard) -> Self {
        Self {
            held: Held { held: guard.held() },
            guard,
        }
    }

    /// A view for the work that runs under the lock.
    pub fn held(&self) -> &Held {
        &self.held
    }

    /// As [`Guard::is_held`](crate::Guard::is_held).
    pub fn is_held(&self) -> bool {
        self.guard.is_held()
    }

    /// As [`Guard::remaining`](crate::Guard::remaining).
    pub fn remaining(&self) -> Duration {
        self.guard.remaining()
    }

    /// As [`Guard::grants`](crate::Guard::grants).
    pub fn grants(&self) -> usize {
        self.guard.grants()
    }

    /// As [`Guard::extend`](crate::Guard::extend).
    ///
    /// # Errors
    /// As there, and [`ErrorKind::Closed`](crate::ErrorKind::Closed) if the handle's thread has
    /// died.
    pub fn extend(&self, span: Duration) -> Result<Duration, Error> {
        wait(self.guard.extend(span))
    }

    /// As [`Guard::release`](crate::Guard::release).
    ///
    /// # Errors
    /// As there, and [`ErrorKind::Closed`](crate::ErrorKind::Closed) if the handle's thread has
    /// died.
    #[must_use = "a release can find that the lock was no longer ours"]
    pub fn release(&self) -> Result<Released, Error> {
        wait(self.guard.release())
    }

    /// As [`Guard::into_parts`](crate::Guard::into_parts).
    pub fn into_parts(self) -> Parts {
        self.guard.into_parts()
    }
}

impl Deref for Guard {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl Held {
    /// Blocks until the lock is lost, and says why; `None` once it is let go.
    pub fn lost(&self) -> Option<Loss> {
        wait(self.held.over())
    }

    /// Blocks until the lock is lost, at most so long; `None` if it is not, or is let go.
    ///
    /// A pause of the work that ends when there is nothing more to work for.
    pub fn lost_within(&self, at_most: Duration) -> Option<Loss> {
        let deadline = clock::now().plus(at_most);
        wait_until(self.held.over(), deadline).flatten()
    }

    /// Blocks until the validity has moved, the lock is lost, or it is let go.
    pub fn changed(&self) {
        wait(self.held.changed());
    }
}

impl Deref for Held {
    type Target = crate::Held;

    fn deref(&self) -> &crate::Held {
        &self.held
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guard.fmt(f)
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.held.fmt(f)
    }
}
