//! The order of a periodic job's steps on either backend: check, work, record, release.
//!
//! Invariant: a period is recorded only for work that succeeded under the lock, and before the release.

use super::job::{Job, PeriodRun};
use super::period::{Period, PeriodState};
use super::run::{RunError, RunGuard, run_while_held};
use crate::error::Error;
use crate::error::names::Resources;

/// What the steps need from a guard. The first two methods are those of [`Guard`](crate::Guard).
pub(crate) trait JobGuard: RunGuard {
    fn begin_period(
        &self,
        period: Period,
    ) -> impl Future<Output = Result<PeriodState, Error>> + Send;

    fn complete_period(&self, period: Period) -> impl Future<Output = Result<(), Error>> + Send;

    /// The resources, for an error.
    fn names(&self) -> Resources;

    /// Adds the resources and the servers' last answers to a loss.
    fn explain<T>(&self, error: RunError<T>) -> Error;
}

/// Checks the period under a lock that was just acquired, and releases that if the job is done.
pub(crate) async fn check_job<G: JobGuard>(guard: G, period: Period) -> Result<Job<G>, Error> {
    let state = guard.begin_period(period).await?;
    if state == PeriodState::Done {
        drop(guard.release().await);
        return Ok(Job::Done {
            released: Some(guard),
        });
    }

    Ok(Job::Due {
        guard,
        may_repeat: state == PeriodState::Unknown,
    })
}

/// Runs a job that is due, and keeps the lock's error apart from the work's.
pub(crate) async fn run_job<G: JobGuard, Fut, T, E>(
    job: Job<G>,
    period: Period,
    work: impl FnOnce(&G) -> Fut,
) -> Result<Result<Option<PeriodRun<T>>, E>, Error>
where
    Fut: Future<Output = Result<T, E>>,
{
    let Job::Due { guard, may_repeat } = job else {
        return Ok(Ok(None));
    };

    let outcome = run_while_held(&guard, || work(&guard)).await;
    let result = outcome.map_err(|error| guard.explain(error))?;
    finish_job(&guard, period, may_repeat, result).await
}

/// Runs a job that is due, and converts the lock's error to the work's error type.
pub(crate) async fn try_run_job<G: JobGuard, Fut, T, E>(
    job: Job<G>,
    period: Period,
    work: impl FnOnce(&G) -> Fut,
) -> Result<Option<PeriodRun<T>>, E>
where
    Fut: Future<Output = Result<T, E>>,
    E: From<RunError<T>>,
{
    let Job::Due { guard, may_repeat } = job else {
        return Ok(None);
    };

    let outcome = run_while_held(&guard, || work(&guard)).await;
    let output = RunError::flatten(guard.names(), outcome)?;
    finish_period(&guard, period, may_repeat, output)
        .await
        .map(Some)
}

/// Records the period if the work's `result` is a success, and releases in any case.
pub(crate) async fn finish_job<T, E>(
    guard: &impl JobGuard,
    period: Period,
    may_repeat: bool,
    result: Result<T, E>,
) -> Result<Result<Option<PeriodRun<T>>, E>, Error> {
    let record_error = match result.is_ok() {
        true => guard.complete_period(period).await.err(),
        false => None,
    };

    let released = guard.release().await;
    let result = RunError::judge(released, result).map_err(|error| guard.explain(error))?;
    Ok(result.map(|output| {
        Some(PeriodRun {
            output,
            may_repeat,
            record_error,
        })
    }))
}

/// Records the period of work that has succeeded, and releases.
pub(crate) async fn finish_period<T, E: From<RunError<T>>>(
    guard: &impl JobGuard,
    period: Period,
    may_repeat: bool,
    output: T,
) -> Result<PeriodRun<T>, E> {
    let record_error = guard.complete_period(period).await.err();
    Ok(PeriodRun {
        output: RunError::judge(guard.release().await, output)
            .map_err(|error| error.convert::<E>(guard.names()))?,
        may_repeat,
        record_error,
    })
}
