//! The blocking guard and its view.

use crate::sys::clock;
use crate::sys::executor::{wait, wait_until};
use crate::{Error, Loss, Parts, Period, PeriodState, Released};
use std::fmt;
use std::ops::Deref;
use std::time::Duration;

/// A held lock; see [`quorumlock::Guard`](crate::Guard).
///
/// Dropping it releases the lock in the background. It derefs to its [view](Self::held).
#[must_use = "dropping the guard releases the lock immediately"]
pub struct Guard {
    held: Held,
    pub(super) guard: crate::Guard,
}

/// A view of a held lock, for the work that runs under it; see [`quorumlock::Held`](crate::Held).
///
/// Blocking work cannot be cancelled, so it must check the lock itself.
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

    /// Returns a read-only view to pass to the work that runs under the lock.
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
    /// Those of the async method, and [`ErrorKind::Closed`](crate::ErrorKind::Closed) if the
    /// background thread has failed.
    pub fn extend(&self, span: Duration) -> Result<Duration, Error> {
        wait(self.guard.extend(span))
    }

    /// As [`Guard::release`](crate::Guard::release).
    ///
    /// # Errors
    /// Those of the async method, and [`ErrorKind::Closed`](crate::ErrorKind::Closed) if the
    /// background thread has failed.
    #[must_use = "the release may report that the lock was already lost"]
    pub fn release(&self) -> Result<Released, Error> {
        wait(self.guard.release())
    }

    /// As [`Guard::begin_period`](crate::Guard::begin_period).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        wait(self.guard.begin_period(period))
    }

    /// As [`Guard::complete_period`](crate::Guard::complete_period).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn complete_period(&self, period: Period) -> Result<(), Error> {
        wait(self.guard.complete_period(period))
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
    /// Blocks until the lock is lost and returns the reason, or `None` if it is released.
    pub fn lost(&self) -> Option<Loss> {
        wait(self.held.ended())
    }

    /// As [`lost`](Self::lost), but also returns `None` after `at_most`.
    ///
    /// Use it as a sleep that a loss interrupts.
    pub fn lost_within(&self, at_most: Duration) -> Option<Loss> {
        let deadline = clock::now().plus(at_most);
        wait_until(self.held.ended(), deadline).flatten()
    }

    /// Blocks until the lock is extended, lost or released.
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
