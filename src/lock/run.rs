//! Work under a lock: acquire, run, cancel on loss, release (R18).

use super::guard::{Guard, Released};
use super::held::Held;
use super::request::Lock;
use crate::error::Error;
use crate::quorum::Loss;
use std::error::Error as StdError;
use std::fmt;

/// Why work under a lock has no plain result.
#[derive(Clone)]
#[non_exhaustive]
pub enum RunError<T> {
    /// The lock was not acquired; the work was not begun.
    NotAcquired(Error),
    /// The lock was lost before the work was known to be complete under it.
    Lost {
        /// Why the lock was lost; `None` where only the release found it no longer ours.
        loss: Option<Loss>,
        /// What the work had finished all the same; `None` where it was cancelled or not begun.
        output: Option<T>,
    },
}

impl<T> RunError<T> {
    /// Whether the lock was lost.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Why the lock was not acquired, if it was not.
    pub fn not_acquired(&self) -> Option<&Error> {
        match self {
            Self::NotAcquired(error) => Some(error),
            Self::Lost { .. } => None,
        }
    }

    /// What the work had finished although the lock was lost.
    pub fn into_output(self) -> Option<T> {
        match self {
            Self::NotAcquired(_) => None,
            Self::Lost { output, .. } => output,
        }
    }

    /// What a release makes of work that was complete in time (R18).
    pub(crate) fn judge(released: Result<Released, Error>, output: T) -> Result<T, Self> {
        match released {
            Ok(Released::NoLongerOurs) => Err(Self::Lost {
                loss: None,
                output: Some(output),
            }),
            // A release that could not be confirmed goes on in the background.
            Ok(Released::WasOurs) | Err(_) => Ok(output),
        }
    }

    /// One error of two: the work's own comes first.
    pub(crate) fn flatten<E>(outcome: Result<Result<T, E>, RunError<Result<T, E>>>) -> Result<T, E>
    where
        E: From<Self>,
    {
        match outcome {
            Ok(result) => result,
            Err(RunError::NotAcquired(error)) => Err(Self::NotAcquired(error).into()),
            Err(RunError::Lost { loss, output }) => {
                let output = output.transpose()?;
                Err(Self::Lost { loss, output }.into())
            }
        }
    }
}

impl<T> fmt::Display for RunError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAcquired(error) => write!(f, "{error}"),
            Self::Lost { loss, output } => {
                f.write_str("the lock was lost while the work ran")?;
                match loss {
                    Some(loss) => write!(f, ": {loss}")?,
                    None => f.write_str(": the release found that it was no longer ours")?,
                }
                f.write_str(if output.is_some() {
                    " (the work had finished)"
                } else {
                    " (the work was not finished)"
                })
            }
        }
    }
}

/// As displayed, with a finished output behind it: `main` and `unwrap` print this one.
impl<T: fmt::Debug> fmt::Debug for RunError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)?;
        match self {
            Self::Lost {
                output: Some(output),
                ..
            } => write!(f, ": {output:?}"),
            Self::Lost { output: None, .. } | Self::NotAcquired(_) => Ok(()),
        }
    }
}

impl<T: fmt::Debug> StdError for RunError<T> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.not_acquired().map(|error| error as _)
    }
}

impl Lock {
    /// Acquires the lock, runs the work under it, and releases.
    ///
    /// The lock is extended while the work runs. If it is lost, the work is cancelled: its future
    /// is dropped at the await where it stands. `Ok` means that the work was complete while the
    /// validity still lasted, and that the release did not find the lock somebody else's; a
    /// release that could not be confirmed in time hides no result.
    ///
    /// The work's own result is handed through as it is; [`try_run`](Self::try_run) flattens it.
    ///
    /// # Errors
    /// - [`RunError::NotAcquired`]: as [`acquire`](Self::acquire); the work was not begun.
    /// - [`RunError::Lost`]: the lock was lost; an output that was finished is inside.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases in the background.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// let total = redlock
    ///     .lock("report:monthly")
    ///     .wait(Duration::from_secs(5))
    ///     .run(|held| async move {
    ///         assert!(held.is_held());
    ///         42
    ///     })
    ///     .await?;
    /// assert_eq!(total, 42);
    /// # Ok(())
    /// # }
    /// ```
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
    /// The work's own error comes first: it is returned even if the lock was lost as well.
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

/// What [`run_under`] needs from a guard; the methods are those of [`Guard`].
pub(crate) trait RunGuard {
    fn loss(&self) -> Option<Loss>;
    fn lost(&self) -> impl Future<Output = Loss> + Send;
    fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send;
}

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

/// Runs the work while the lock is held, then releases. A loss drops the work.
pub(crate) async fn run_under<T, Fut: Future<Output = T>>(
    guard: &impl RunGuard,
    work: impl FnOnce() -> Fut,
) -> Result<T, RunError<T>> {
    let lost = |loss, output| RunError::Lost {
        loss: Some(loss),
        output,
    };
    if let Some(loss) = guard.loss() {
        return Err(lost(loss, None));
    }
    let output = tokio::select! {
        // The work must not be polled again after a loss.
        biased;
        loss = guard.lost() => return Err(lost(loss, None)),
        output = work() => output,
    };
    match guard.loss() {
        Some(loss) => Err(lost(loss, Some(output))),
        None => RunError::judge(guard.release().await, output),
    }
}
