//! A held lock of either backend, and its view.

use crate::error::Error;
use crate::guarded::Proof;
use crate::{Fence, Loss, Period, PeriodState, Released};
use std::time::Duration;

/// A held lock of either backend; dropping it releases in the background.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "dropping the guard releases the lock immediately"]
pub enum Guard {
    /// On Redis or Valkey masters.
    Redlock(crate::Guard),
    /// In a PostgreSQL database.
    #[cfg(feature = "postgres")]
    Postgres(crate::postgres::Guard),
}

/// A view of a held lock of either backend, for the work that runs under it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Held {
    /// On Redis or Valkey masters.
    Redlock(crate::Held),
    /// In a PostgreSQL database.
    #[cfg(feature = "postgres")]
    Postgres(crate::postgres::Held),
}

impl Guard {
    /// The resource that is locked.
    pub fn resource(&self) -> &[u8] {
        either!(self, guard => guard.resource())
    }

    /// The owner token: the random value that identifies this acquisition.
    pub fn token(&self) -> &str {
        either!(self, guard => guard.token())
    }

    /// The remaining validity: how much longer the holder may rely on the lock.
    pub fn remaining(&self) -> Duration {
        either!(self, guard => guard.remaining())
    }

    /// Whether the lock is still valid. This reads the local clock and does no I/O.
    pub fn is_held(&self) -> bool {
        either!(self, guard => guard.is_held())
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        either!(self, guard => guard.loss())
    }

    /// Returns the loss as an error with each server's last answer, if the lock is lost.
    pub fn loss_error(&self) -> Option<Error> {
        either!(self, guard => guard.loss_error())
    }

    /// Waits until the lock is lost and returns the reason.
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the loss.
    pub async fn lost(&self) -> Loss {
        either!(self, guard => guard.lost().await)
    }

    /// The fencing token of a fenced lock.
    pub fn fence(&self) -> Option<Fence> {
        either!(self, guard => guard.fence())
    }

    /// The name, fencing token and owner token of a fenced lock, for the resource to check.
    pub fn proof(&self) -> Option<Proof> {
        either!(self, guard => guard.proof())
    }

    /// How many masters are known to have granted; always one for PostgreSQL.
    pub fn grants(&self) -> usize {
        match self {
            Self::Redlock(guard) => guard.grants(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => 1,
        }
    }

    /// Whether the fencing token is known to be at risk of repeating an earlier one.
    pub fn fence_may_repeat(&self) -> bool {
        match self {
            Self::Redlock(guard) => guard.fence_may_repeat(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => false,
        }
    }

    /// Whether a partitioned holder may detect its loss only after another client has the lock.
    ///
    /// Always `false` for Redis, whose keys outlive the validity.
    pub fn loss_may_be_late(&self) -> bool {
        match self {
            Self::Redlock(_) => false,
            #[cfg(feature = "postgres")]
            Self::Postgres(guard) => guard.loss_may_be_late(),
        }
    }

    /// Returns a read-only view to pass to the work that runs under the lock.
    pub fn held(&self) -> Held {
        match self {
            Self::Redlock(guard) => Held::Redlock(guard.held()),
            #[cfg(feature = "postgres")]
            Self::Postgres(guard) => Held::Postgres(guard.held()),
        }
    }

    /// Finds out whether `period` or a later one is recorded for this lock.
    ///
    /// # Errors
    /// As [`Guard::begin_period`](crate::Guard::begin_period) of its backend.
    ///
    /// # Cancel safety
    /// As [`Guard::begin_period`](crate::Guard::begin_period).
    pub async fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        either!(self, guard => guard.begin_period(period).await)
    }

    /// Records `period` as done.
    ///
    /// # Errors
    /// As [`Guard::complete_period`](crate::Guard::complete_period) of its backend. On
    /// PostgreSQL, the lock must still be held.
    ///
    /// # Cancel safety
    /// As [`Guard::complete_period`](crate::Guard::complete_period).
    pub async fn complete_period(&self, period: Period) -> Result<(), Error> {
        either!(self, guard => guard.complete_period(period).await)
    }

    /// The slot of a permit, counted from zero.
    pub fn slot(&self) -> Option<usize> {
        self.held().slot()
    }

    /// Releases the lock and reports whether it was still held.
    ///
    /// # Errors
    /// As [`Guard::release`](crate::Guard::release) of its backend.
    ///
    /// # Cancel safety
    /// The lock is released even if the future is dropped.
    pub async fn release(&self) -> Result<Released, Error> {
        either!(self, guard => guard.release().await)
    }
}

impl Held {
    /// The slot of a permit, counted from zero.
    pub fn slot(&self) -> Option<usize> {
        match self {
            Self::Redlock(held) => held.slot(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => None,
        }
    }

    /// As [`Held::last_answers`](crate::Held::last_answers).
    pub fn last_answers(&self) -> Vec<crate::MasterAnswer> {
        match self {
            Self::Redlock(held) => held.last_answers(),
            #[cfg(feature = "postgres")]
            Self::Postgres(held) => held.last_answers(),
        }
    }

    /// The resource that is locked.
    pub fn resource(&self) -> &[u8] {
        either!(self, held => held.resource())
    }

    /// The owner token: the random value that identifies this acquisition.
    pub fn token(&self) -> &str {
        either!(self, held => held.token())
    }

    /// The remaining validity: how much longer the holder may rely on the lock.
    pub fn remaining(&self) -> Duration {
        either!(self, held => held.remaining())
    }

    /// Whether the lock is still valid. This reads the local clock and does no I/O.
    pub fn is_held(&self) -> bool {
        either!(self, held => held.is_held())
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        either!(self, held => held.loss())
    }

    /// Returns the loss as an error with each server's last answer, if the lock is lost.
    pub fn loss_error(&self) -> Option<Error> {
        either!(self, held => held.loss_error())
    }

    /// Waits until the lock is lost and returns the reason.
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the loss.
    pub async fn lost(&self) -> Loss {
        either!(self, held => held.lost().await)
    }

    /// Waits until the lock is lost (`Some`) or released (`None`); see [`Held::ended`](crate::Held::ended).
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the end.
    pub async fn ended(&self) -> Option<Loss> {
        either!(self, held => held.ended().await)
    }

    /// The fencing token of a fenced lock.
    pub fn fence(&self) -> Option<Fence> {
        either!(self, held => held.fence())
    }

    /// The name, fencing token and owner token of a fenced lock, for the resource to check.
    pub fn proof(&self) -> Option<Proof> {
        either!(self, held => held.proof())
    }

    /// Waits until the lock is extended, lost or released.
    ///
    /// # Cancel safety
    /// Cancel safe. An extension between two calls is not signalled, but shows in `remaining`.
    pub async fn changed(&self) {
        either!(self, held => held.changed().await);
    }
}
