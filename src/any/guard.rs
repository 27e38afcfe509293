//! A held lock of either kind, and its view.

use crate::error::Error;
use crate::guarded::Proof;
use crate::{Fence, Loss, Released};
use std::time::Duration;

/// A held lock of either kind; dropping it releases in the background.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "a guard that is dropped at once releases at once"]
pub enum Guard {
    /// On Redis or Valkey masters.
    Redlock(crate::Guard),
    /// In a PostgreSQL database.
    #[cfg(feature = "postgres")]
    Postgres(crate::postgres::Guard),
}

/// A view of a held lock of either kind, for the work that runs under it.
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
        either!(self, of => of.resource())
    }

    /// The random value that names this acquisition.
    pub fn token(&self) -> &str {
        either!(self, of => of.token())
    }

    /// How long the holder may still rely on the lock, by the clock at this call.
    pub fn remaining(&self) -> Duration {
        either!(self, of => of.remaining())
    }

    /// Whether the holder may still rely on the lock, by the clock at this call.
    pub fn is_held(&self) -> bool {
        either!(self, of => of.is_held())
    }

    /// Why the lock is lost, if it is.
    pub fn loss(&self) -> Option<Loss> {
        either!(self, of => of.loss())
    }

    /// Waits until the lock is lost, and says why.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is lost by dropping the future and asking again.
    pub async fn lost(&self) -> Loss {
        either!(self, of => of.lost().await)
    }

    /// The fencing token of a fenced lock.
    pub fn fence(&self) -> Option<Fence> {
        either!(self, of => of.fence())
    }

    /// The name, fencing token and owner token of a fenced lock, for the resource to check.
    pub fn proof(&self) -> Option<Proof> {
        either!(self, of => of.proof())
    }

    /// How many masters are known to have granted; one, where there is one server.
    pub fn grants(&self) -> usize {
        match self {
            Self::Redlock(guard) => guard.grants(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => 1,
        }
    }

    /// Whether the fencing token may have been given before, as far as that is known.
    pub fn fence_may_repeat(&self) -> bool {
        match self {
            Self::Redlock(guard) => guard.fence_may_repeat(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => false,
        }
    }

    /// Whether a holder that is cut off may be told after another one has the lock.
    ///
    /// Never so with masters, whose keys outlive the validity.
    pub fn loss_may_be_late(&self) -> bool {
        match self {
            Self::Redlock(_) => false,
            #[cfg(feature = "postgres")]
            Self::Postgres(guard) => guard.loss_may_be_late(),
        }
    }

    /// A view for the work that runs under the lock.
    pub fn held(&self) -> Held {
        match self {
            Self::Redlock(guard) => Held::Redlock(guard.held()),
            #[cfg(feature = "postgres")]
            Self::Postgres(guard) => Held::Postgres(guard.held()),
        }
    }

    /// Releases the lock and reports whether it was still held.
    ///
    /// # Errors
    /// As [`Guard::release`](crate::Guard::release) of its kind.
    ///
    /// # Cancel safety
    /// The lock is released even if the future is dropped.
    pub async fn release(&self) -> Result<Released, Error> {
        either!(self, guard => guard.release().await)
    }
}

impl Held {
    /// As [`Held::last_answers`](crate::Held::last_answers); always empty for PostgreSQL.
    pub fn last_answers(&self) -> Vec<crate::MasterAnswer> {
        match self {
            Self::Redlock(held) => held.last_answers(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => Vec::new(),
        }
    }

    /// The resource that is locked.
    pub fn resource(&self) -> &[u8] {
        either!(self, of => of.resource())
    }

    /// The random value that names this acquisition.
    pub fn token(&self) -> &str {
        either!(self, of => of.token())
    }

    /// How long the holder may still rely on the lock, by the clock at this call.
    pub fn remaining(&self) -> Duration {
        either!(self, of => of.remaining())
    }

    /// Whether the holder may still rely on the lock, by the clock at this call.
    pub fn is_held(&self) -> bool {
        either!(self, of => of.is_held())
    }

    /// Why the lock is lost, if it is.
    pub fn loss(&self) -> Option<Loss> {
        either!(self, of => of.loss())
    }

    /// Waits until the lock is lost, and says why.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is lost by dropping the future and asking again.
    pub async fn lost(&self) -> Loss {
        either!(self, of => of.lost().await)
    }

    /// The fencing token of a fenced lock.
    pub fn fence(&self) -> Option<Fence> {
        either!(self, of => of.fence())
    }

    /// The name, fencing token and owner token of a fenced lock, for the resource to check.
    pub fn proof(&self) -> Option<Proof> {
        either!(self, of => of.proof())
    }

    /// Waits until the validity has moved, the lock is lost, or it is released.
    ///
    /// # Cancel safety
    /// Cancel safe; a move between two calls is missed, but `remaining` tells it.
    pub async fn changed(&self) {
        either!(self, held => held.changed().await);
    }
}
