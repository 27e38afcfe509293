//! A request for a lock of either backend, and work under it.

use super::guard::{Guard, Held};
use crate::error::Error;
use crate::{Job, Period, PeriodRun, RunError};
use std::time::{Duration, SystemTime};

/// A request for a lock of either backend; created by [`Locks::lock`](super::Locks::lock).
///
/// The methods are those of [`quorumlock::Lock`](crate::Lock).
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use = "a request does nothing until it is run or acquired"]
pub enum Lock {
    /// On Redis or Valkey masters.
    Redlock(crate::Lock),
    /// In a PostgreSQL database.
    #[cfg(feature = "postgres")]
    Postgres(crate::postgres::Lock),
}

impl Lock {
    /// Sets how long the lock outlives a holder that is unreachable; 30 s by default.
    pub fn ttl(self, ttl: Duration) -> Self {
        each!(self, lock => lock.ttl(ttl))
    }

    /// Sets the maximum time to wait for the lock; zero tries once.
    ///
    /// This locks nothing yet: it returns the request, to [`acquire`](Self::acquire) or run.
    pub fn wait(self, at_most: Duration) -> Self {
        each!(self, lock => lock.wait(at_most))
    }

    /// Requires more than this much validity when the guard is returned; zero by default.
    pub fn min_validity(self, min_validity: Duration) -> Self {
        each!(self, lock => lock.min_validity(min_validity))
    }

    /// Stops extending the lock after this time, so it is lost when its validity ends.
    pub fn max_hold(self, longest: Duration) -> Self {
        each!(self, lock => lock.max_hold(longest))
    }

    /// Records this process as the holder. On PostgreSQL the request fails as bad input.
    pub fn label(self, label: impl AsRef<str>) -> Self {
        match self {
            Self::Redlock(lock) => Self::Redlock(lock.label(label)),
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => Self::Postgres(lock.unsupported("a label")),
        }
    }

    /// Asks for a fencing token with the lock.
    pub fn fenced(self) -> Self {
        each!(self, lock => lock.fenced())
    }

    /// Requests a read lock, which conflicts only with exclusive locks.
    pub fn shared(self) -> Self {
        each!(self, lock => lock.shared())
    }

    /// Requests one of a semaphore's permits. On PostgreSQL the request fails as bad input.
    pub fn permits(self, permits: usize) -> Self {
        match self {
            Self::Redlock(lock) => Self::Redlock(lock.permits(permits)),
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => Self::Postgres(lock.unsupported("a semaphore")),
        }
    }

    /// Calls `callback` with the error of each refused attempt.
    pub fn on_refusal(self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        each!(self, lock => lock.on_refusal(callback))
    }

    /// Waits for the lock and returns its guard.
    ///
    /// Bind the guard to a name, such as `_guard`. `let _ = …` releases it at once.
    ///
    /// # Errors
    /// As [`Lock::acquire`](crate::Lock::acquire) of its backend.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the wait; the lock is not taken later.
    pub async fn acquire(self) -> Result<Guard, Error> {
        match self {
            Self::Redlock(lock) => lock.acquire().await.map(Guard::Redlock),
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => lock.acquire().await.map(Guard::Postgres),
        }
    }

    /// Tries once, without waiting for a holder.
    ///
    /// Match on `Ok(_guard)`. `if lock.try_acquire().await.is_ok()` releases before its body runs.
    ///
    /// # Errors
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire) of its backend.
    ///
    /// # Cancel safety
    /// Dropping the future releases anything granted.
    pub async fn try_acquire(self) -> Result<Guard, Error> {
        match self {
            Self::Redlock(lock) => lock.try_acquire().await.map(Guard::Redlock),
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => lock.try_acquire().await.map(Guard::Postgres),
        }
    }

    /// Acquires the lock, runs the work under it, and releases.
    ///
    /// The work's own error is inside the `Ok`, so `if let Err(…)` misses it. Check both, as with `??`.
    ///
    /// A task or thread that the work spawns [can outlive the lock](crate::Lock::while_held).
    ///
    /// # Errors
    /// As [`Lock::while_held`](crate::Lock::while_held).
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases in the background.
    pub async fn while_held<F, Fut, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        match self {
            Self::Redlock(lock) => lock.while_held(|held| work(Held::Redlock(held))).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => lock.while_held(|held| work(Held::Postgres(held))).await,
        }
    }

    /// As [`while_held`](Self::while_held), but keeps the output of work that finished although the lock was lost.
    ///
    /// A task or thread that the work spawns [can outlive the lock](crate::Lock::while_held).
    ///
    /// # Errors
    /// As [`Lock::run`](crate::Lock::run).
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases in the background.
    pub async fn run<F, Fut, T>(self, work: F) -> Result<T, RunError<T>>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        match self {
            Self::Redlock(lock) => lock.run(|held| work(Held::Redlock(held))).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => lock.run(|held| work(Held::Postgres(held))).await,
        }
    }

    /// As [`run`](Self::run), for fallible work: one `?` propagates both kinds of error.
    ///
    /// # Errors
    /// The work's error, or a [`RunError`] converted with `From`.
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    pub async fn try_run<F, Fut, T, E>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<RunError<T>>,
    {
        match self {
            Self::Redlock(lock) => lock.try_run(|held| work(Held::Redlock(held))).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => lock.try_run(|held| work(Held::Postgres(held))).await,
        }
    }

    /// Turns this into a request for a fenced PostgreSQL transaction under the lock.
    #[cfg(feature = "postgres")]
    pub fn transaction(self) -> crate::postgres::barriers::TransactionRequest {
        either!(self, lock => lock.transaction())
    }

    /// As [`while_held`](Self::while_held), but skips work that was completed in this `period`.
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// As [`Lock::while_held_once`](crate::Lock::while_held_once) of its backend.
    ///
    /// # Cancel safety
    /// As [`while_held`](Self::while_held).
    pub async fn while_held_once<F, Fut, T, E>(
        self,
        period: Period,
        work: F,
    ) -> Result<Result<Option<PeriodRun<T>>, E>, Error>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        match self {
            Self::Redlock(lock) => {
                lock.while_held_once(period, |held| work(Held::Redlock(held)))
                    .await
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => {
                lock.while_held_once(period, |held| work(Held::Postgres(held)))
                    .await
            }
        }
    }

    /// As [`try_run`](Self::try_run), but skips work that was completed in this `period`.
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// As [`Lock::run_once`](crate::Lock::run_once) of its backend.
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    pub async fn run_once<F, Fut, T, E>(
        self,
        period: Period,
        work: F,
    ) -> Result<Option<PeriodRun<T>>, E>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<RunError<T>>,
    {
        match self {
            Self::Redlock(lock) => {
                lock.run_once(period, |held| work(Held::Redlock(held)))
                    .await
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => {
                lock.run_once(period, |held| work(Held::Postgres(held)))
                    .await
            }
        }
    }

    /// Acquires the lock and finds out whether its job is due in `period`.
    ///
    /// # Errors
    /// As [`Lock::acquire_if_due`](crate::Lock::acquire_if_due) of its backend.
    ///
    /// # Cancel safety
    /// As [`Lock::acquire_if_due`](crate::Lock::acquire_if_due).
    pub async fn acquire_if_due(self, period: Period) -> Result<Job<Guard>, Error> {
        match self {
            Self::Redlock(lock) => Ok(lock.acquire_if_due(period).await?.map(Guard::Redlock)),
            #[cfg(feature = "postgres")]
            Self::Postgres(lock) => Ok(lock.acquire_if_due(period).await?.map(Guard::Postgres)),
        }
    }

    /// Deletes the job's record, and returns the start of the period that was recorded.
    ///
    /// # Errors
    /// As [`Lock::forget_period`](crate::Lock::forget_period) of its backend.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record may still be deleted.
    pub async fn forget_period(self) -> Result<Option<SystemTime>, Error> {
        either!(self, lock => lock.forget_period().await)
    }
}

impl From<crate::Lock> for Lock {
    fn from(lock: crate::Lock) -> Self {
        Self::Redlock(lock)
    }
}

#[cfg(feature = "postgres")]
impl From<crate::postgres::Lock> for Lock {
    fn from(lock: crate::postgres::Lock) -> Self {
        Self::Postgres(lock)
    }
}
