//! Work under a lock: acquire, run, cancel on loss, release (R18).

use super::guard::{Guard, Released};
use super::held::Held;
use super::request::Lock;
use crate::answer::MasterAnswer;
use crate::error::Error;
use crate::error::names::Resources;
use crate::quorum::Loss;
use std::error::Error as StdError;
use std::fmt;

tokio::task_local! {
    /// The lock whose [`RunError`] is being converted to the work's error type. Programs construct
    /// and destructure `RunError::Lost`, so it cannot gain a field for that.
    static CONVERTING: Resources;
}

/// The error of [`Lock::run`], which keeps the output of work that finished despite a loss.
///
/// If that output is of no use, [`Lock::while_held`] returns a plain [`Error`] with more detail.
#[derive(Clone)]
#[non_exhaustive]
pub enum RunError<T> {
    /// The lock was not acquired, so the work did not start.
    NotAcquired(Error),
    /// The lock was lost, possibly before the work finished.
    Lost {
        /// Why the lock was lost; `None` if only the release detected it.
        loss: Option<Loss>,
        /// The work's output; `None` if it was cancelled or never started.
        output: Option<T>,
    },
}

impl<T> RunError<T> {
    /// Whether the lock was lost.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Returns the error if the lock was not acquired.
    pub fn not_acquired(&self) -> Option<&Error> {
        match self {
            Self::NotAcquired(error) => Some(error),
            Self::Lost { .. } => None,
        }
    }

    /// Returns the work's output if it finished despite the loss.
    pub fn into_output(self) -> Option<T> {
        match self {
            Self::NotAcquired(_) => None,
            Self::Lost { output, .. } => output,
        }
    }

    /// Combines the output of work that finished in time with the result of the release (R18).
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

    /// Drops the output. A loss gets the lock's `resources` and the `masters`' last answers.
    pub(crate) fn into_error(
        self,
        resources: Option<Resources>,
        masters: Vec<MasterAnswer>,
    ) -> Error {
        match self {
            Self::NotAcquired(error) => error,
            Self::Lost { loss, output } => Error::lost_during_work(loss, resources, masters)
                .with_notes(&[progress(output.as_ref())]),
        }
    }

    /// Converts to the work's error type. If that is or wraps an [`Error`], it names `resources`.
    pub(crate) fn convert<E: From<Self>>(self, resources: Resources) -> E {
        CONVERTING.sync_scope(resources, || self.into())
    }

    /// Merges the work's error and the lock's. The work's takes precedence.
    pub(crate) fn flatten<E>(
        resources: impl Into<Resources>,
        outcome: Result<Result<T, E>, RunError<Result<T, E>>>,
    ) -> Result<T, E>
    where
        E: From<Self>,
    {
        match outcome {
            Ok(result) => result,
            Err(RunError::NotAcquired(error)) => Err(Self::NotAcquired(error).into()),
            Err(RunError::Lost { loss, output }) => {
                let output = output.transpose()?;
                Err(Self::Lost { loss, output }.convert(resources.into()))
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
                    None => f.write_str(": the loss was detected on release")?,
                }
                write!(f, " ({})", progress(output.as_ref()))
            }
        }
    }
}

fn progress<T>(output: Option<&T>) -> &'static str {
    output.map_or("the work was not finished", |_| "the work had finished")
}

/// Matches `Display`, because `main` and `unwrap` print this form.
impl<T> fmt::Debug for RunError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<T> StdError for RunError<T> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.not_acquired().map(|error| error.as_source() as _)
    }
}

/// Drops the output.
impl<T> From<RunError<T>> for Error {
    fn from(error: RunError<T>) -> Self {
        error.into_error(CONVERTING.try_with(Resources::clone).ok(), Vec::new())
    }
}

/// # Running work under the lock
impl Lock {
    /// Acquires the lock, runs the work under it, and releases.
    ///
    /// The lock is extended while the work runs. If it is lost, the work's future is dropped at its
    /// current await point. `Ok` means that the work finished within the validity and that the
    /// release did not detect a loss. A release that times out still yields `Ok`.
    ///
    /// If extensions fail, the work is dropped before the lock expires. But it can overlap the next
    /// holder's work if the process is paused, if it blocks without awaiting, or if the keys are
    /// deleted or [lost](crate#guarantees-and-limits), which only the next extension reveals.
    ///
    /// The work's own error is inside the `Ok`, so `if let Err(…)` misses it. Check both, as with `??`.
    ///
    /// # Errors
    /// - As [`acquire`](Self::acquire); the work did not start.
    /// - [`ErrorKind::Lost`](crate::ErrorKind::Lost), with the resource and each master's last
    ///   answer. The work may have finished; use [`run`](Self::run) if you then need its output.
    ///
    /// # Cancel safety
    /// Dropping the future, as a timeout or a shutdown does, drops the work and releases in the
    /// background. **A task or thread that the work has spawned then goes on beside the next holder.**
    /// So spawn the whole call, or move a [guard](Self::acquire) into `spawn_blocking`.
    ///
    /// # Examples
    /// Write `async |held|`, since the block of `|held| async {…}` cannot borrow `held`.
    ///
    /// ```no_run
    /// # async fn charge(_: &quorumlock::Held) -> std::io::Result<u64> { Ok(1) }
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let receipt = redlock.lock("order:7").while_held(async |held| {
    ///     let receipt = charge(&held).await?;
    ///     anyhow::Ok(receipt) // names the error type for `?`
    /// }).await??;
    /// # Ok(()) }
    /// ```
    pub async fn while_held<F, Fut, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = T>,
    {
        let guard = self.acquire().await?;
        let outcome = run_under(&guard, || work(guard.held())).await;
        outcome.map_err(|error| guard.view.explain(error))
    }

    /// As [`while_held`](Self::while_held), but keeps the output of work that finished although the lock was lost.
    ///
    /// The work's output is returned unchanged; [`try_run`](Self::try_run) flattens a `Result`.
    ///
    /// # Errors
    /// - [`RunError::NotAcquired`]: as [`acquire`](Self::acquire); the work did not start.
    /// - [`RunError::Lost`]: the lock was lost; contains the output if the work finished.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases in the background. A task or thread that the
    /// work has spawned [goes on](Self::while_held).
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// let total = redlock
    ///     .lock("report:monthly")
    ///     .wait(Duration::from_secs(5))
    ///     .run(async |held| {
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

    /// As [`run`](Self::run), for fallible work: one `?` propagates both kinds of error.
    ///
    /// The work's error takes precedence, even if the lock was also lost. `anyhow` and boxed errors
    /// accept a [`RunError`] only if the output is `Sync`; [`while_held`](Self::while_held) has no such limit.
    ///
    /// # Errors
    /// The work's error, or a [`RunError`] converted with `From`. A loss names its resource if that
    /// conversion makes an [`Error`] of it; a boxed `RunError` does not.
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let read = async |_held| anyhow::Ok(std::fs::read_to_string("report.txt")?);
    /// let report = redlock.lock("report").try_run(read).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// An error type of your own needs this conversion; `From<Error>` is not enough:
    ///
    /// ```no_run
    /// use quorumlock::RunError;
    ///
    /// enum AppError {
    ///     Lock(quorumlock::Error),
    ///     Declined,
    /// }
    ///
    /// impl<T> From<RunError<T>> for AppError {
    ///     fn from(error: RunError<T>) -> Self {
    ///         Self::Lock(error.into())
    ///     }
    /// }
    ///
    /// # async fn charge() -> Result<u64, AppError> { Err(AppError::Declined) }
    /// async fn pay(redlock: &quorumlock::Redlock) -> Result<u64, AppError> {
    ///     redlock.lock("order:7").try_run(|_held| charge()).await
    /// }
    /// ```
    pub async fn try_run<F, Fut, T, E>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: From<RunError<T>>,
    {
        RunError::flatten(self.resources().clone(), self.run(work).await)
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
    let output = run_while_held(guard, work).await?;
    RunError::judge(guard.release().await, output)
}

/// As [`run_under`], without the release.
pub(super) async fn run_while_held<T, Fut: Future<Output = T>>(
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
        None => Ok(output),
    }
}
