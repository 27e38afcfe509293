//! Work under a lock in PostgreSQL: acquire, run, cancel on loss, release (R18).

use super::guard::{Guard, Held};
use super::request::Lock;
use crate::lock::{Released, RunError, RunGuard, run_under};
use crate::{Error, Loss};

impl RunGuard for Guard {
    fn loss(&self) -> Option<Loss> {
        self.loss()
    }

    fn lost(&self) -> impl Future<Output = Loss> + Send {
        self.lost()
    }

    fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send {
        self.release()
    }
}

impl Lock {
    /// Acquires the lock, runs the work under it, and releases.
    ///
    /// If the lock is lost, the work is cancelled: its future is dropped at the await where it
    /// stands. Results are told as by [`Lock::run`](crate::Lock::run) over Redis.
    ///
    /// # Errors
    /// - [`RunError::NotAcquired`]: as [`acquire`](Self::acquire); the work was not begun.
    /// - [`RunError::Lost`]: the lock was lost; an output that was finished is inside.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases in the background.
    pub async fn run<F, Fut, T>(self, work: F) -> Result<T, RunError<T>>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        let guard = self.acquire().await.map_err(RunError::NotAcquired)?;
        run_under(&guard, || work(guard.held())).await
    }

    /// As [`run`](Self::run), for work that can fail: one `?` tells both kinds of errors apart.
    ///
    /// # Errors
    /// The work's own error, or a [`RunError`] turned into it by `From`.
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    pub async fn try_run<F, Fut, T, E>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<RunError<T>>,
    {
        RunError::flatten(self.run(work).await)
    }
}
