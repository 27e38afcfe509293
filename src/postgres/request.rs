//! The public builder of a lock request.

use super::key::Key;
use super::limit::callers::Caller;
use super::lock::acquire::Request;
use super::lock::guard::{Guard, Held};
use super::periods::Lookups;
use super::pool::Pool;
use crate::engine::OnRefusal;
use crate::error::Error;
use crate::lock::{RunError, run_under};
use crate::sys::fork::{LeakOnFork, leak_on_fork};
use std::sync::Arc;
use std::time::Duration;

/// A request for a PostgreSQL lock, created by [`Locks::lock`](super::Locks::lock).
///
/// By default the lock is exclusive and the request waits indefinitely.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run or acquired"]
pub struct Lock {
    pub(super) request: Request,
    pub(super) periods: Arc<Lookups>,
}

impl Lock {
    pub(super) fn new(pool: Arc<Pool>, periods: Arc<Lookups>, key: Key) -> Self {
        let request = Request {
            pool: LeakOnFork::new(pool),
            key,
            shared: false,
            unsupported: None,
            fenced: false,
            ttl: Duration::from_secs(30),
            wait: Duration::MAX,
            may_fail_early: true,
            min_validity: Duration::ZERO,
            max_hold: None,
            on_refusal: None,
            caller: None,
        };
        Self { request, periods }
    }

    /// Makes the request fail, because advisory locks lack this option.
    pub(crate) fn unsupported(mut self, option: &'static str) -> Self {
        self.request.unsupported = Some(option);
        self
    }

    /// Makes the request use all of its wait, even if a quarantine will outlast that.
    pub(crate) fn forbid_early_failure(&mut self) {
        self.request.may_fail_early = false;
    }

    /// Names the requesting task or thread, for a binding that polls with wakers of its own.
    ///
    /// If that caller holds a lock of this handle, the request is nested and gets a connection first.
    #[doc(hidden)]
    pub fn caller(mut self, id: usize) -> Self {
        self.request.caller = Some(Caller::Named(id));
        self
    }

    /// Requests a shared lock, which conflicts only with exclusive ones.
    ///
    /// It cannot be [fenced](Self::fenced): each holder's token would make the others stale.
    pub fn shared(mut self) -> Self {
        self.request.shared = true;
        self
    }

    /// Sets how long the server keeps the lock of an unreachable holder; 30 s by default.
    ///
    /// This matters when the network or host fails silently; a closed session releases at once.
    /// The holder pings the server every third of the TTL, and without a response reports the lock
    /// [lost](Guard::lost) before the TTL ends.
    ///
    /// The TTL is capped at the server's `quorumlock.longest_ttl`, 30 s by default.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request.ttl = ttl;
        self
    }

    /// Limits the wait for the lock; zero tries once.
    ///
    /// A wait of at most 15 s fails after about a second if the server's restart quarantine will
    /// outlast it. [`Error::retry_after`] then says when that ends.
    ///
    /// This locks nothing yet: it returns the request, to [`acquire`](Self::acquire) or run.
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.request.wait = at_most;
        self
    }

    /// Requires more than this much validity when the guard is returned; zero by default.
    pub fn min_validity(mut self, least: Duration) -> Self {
        self.request.min_validity = least;
        self
    }

    /// Stops extending after this time, so that the lock is lost and released within another TTL.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.request.max_hold = Some(longest);
        self
    }

    /// Requests a fencing token with the lock, at the cost of one WAL flush.
    ///
    /// The token exceeds all earlier ones of this cluster, even across a crash. Restoring a backup
    /// or promoting a lagging standby can repeat tokens.
    ///
    /// [Present it](super::barriers::fence) before you read what decides a write, and with every write.
    pub fn fenced(mut self) -> Self {
        self.request.fenced = true;
        self
    }

    /// Calls `callback` with the error of each refused attempt.
    ///
    /// The callback runs in the waiting task and delays it.
    pub fn on_refusal(mut self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.request.on_refusal = Some(OnRefusal::new(callback));
        self
    }

    /// Waits for the lock and returns its guard.
    ///
    /// Tasks exclude each other just as processes do. Those that share a handle queue locally, and
    /// only the first waits on the server.
    ///
    /// Bind the guard to a name, such as `_guard`. `let _ = …` releases it at once.
    ///
    /// # Errors
    /// - [`GaveUp`](crate::ErrorKind::GaveUp): the limit set by [`wait`](Self::wait) passed, or
    ///   the quarantine would outlast it.
    /// - [`Held`](crate::ErrorKind::Held): the wait is zero and the lock is taken.
    /// - [`Unreachable`](crate::ErrorKind::Unreachable): the server rejects the login, database or
    ///   statement; or the wait is zero and the server cannot be reached.
    /// - [`BadConfiguration`](crate::ErrorKind::BadConfiguration): a pooler, a server older than
    ///   PostgreSQL 13, or a standby. If the handle has reached a primary before, a standby is an
    ///   outage instead, and the wait goes on.
    /// - [`BadInput`](crate::ErrorKind::BadInput): an invalid name or TTL.
    /// - [`Closed`](crate::ErrorKind::Closed): the handle was closed.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the wait and releases anything granted.
    pub async fn acquire(self) -> Result<Guard, Error> {
        leak_on_fork(self.request.acquire()).await
    }

    /// Tries once, without waiting for a holder.
    ///
    /// Match on `Ok(_guard)`. `if lock.try_acquire().await.is_ok()` releases before its body runs.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire) with a wait of zero.
    ///
    /// # Cancel safety
    /// Dropping the future releases anything granted.
    pub async fn try_acquire(self) -> Result<Guard, Error> {
        self.wait(Duration::ZERO).acquire().await
    }

    /// Acquires the lock, runs the work, and releases, like [`Lock::while_held`](crate::Lock::while_held).
    ///
    /// The work's own error is inside the `Ok`, so `if let Err(…)` misses it. Check both, as with `??`.
    ///
    /// A task or thread that the work spawns [can outlive the lock](crate::Lock::while_held).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), or [`Lost`](crate::ErrorKind::Lost): the work was dropped, or
    /// had finished.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background.
    pub async fn while_held<F, Fut, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        let guard = self.acquire().await?;
        let outcome = run_under(&guard, || work(guard.held())).await;
        outcome.map_err(|error| {
            let resource = guard.state.resources.clone();
            error.into_error(Some(resource), guard.state.last_answers())
        })
    }

    /// Acquires the lock, runs the work, and releases, like [`Lock::run`](crate::Lock::run).
    ///
    /// If the lock is lost, the work's future is dropped.
    ///
    /// A task or thread that the work spawns [can outlive the lock](crate::Lock::while_held).
    ///
    /// # Errors
    /// - [`RunError::NotAcquired`]: as [`acquire`](Self::acquire); the work did not start.
    /// - [`RunError::Lost`]: the lock was lost; includes the output if the work had finished.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background.
    pub async fn run<F, Fut, T>(self, work: F) -> Result<T, RunError<T>>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        let guard = self.acquire().await.map_err(RunError::NotAcquired)?;
        run_under(&guard, || work(guard.held())).await
    }

    /// Like [`run`](Self::run) for fallible work, with both errors merged into one type.
    ///
    /// # Errors
    /// The work's own error, or a [`RunError`] converted by `From`.
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    pub async fn try_run<F, Fut, T, E>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<RunError<T>>,
    {
        let guard = self.acquire().await.map_err(RunError::NotAcquired)?;
        let resource = guard.state.resources.clone();
        RunError::flatten(resource, run_under(&guard, || work(guard.held())).await)
    }
}
