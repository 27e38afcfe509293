//! Jobs that run once per period: an ordinary lock, and a row that outlives it.
//!
//! The row is written on the session that holds the lock. So a holder that has lost its session
//! cannot write, and the next holder sees every earlier record.

mod history;
mod lookup;
mod record;
mod table;

pub(super) use lookup::Lookups;

use super::lock::guard::{Guard, Held};
use super::request::Lock;
use crate::error::Error;
use crate::error::names::Resources;
use crate::lock::{
    Job, JobGuard, Period, PeriodRun, PeriodState, RunError, check_job, run_job, try_run_job,
};
use crate::quorum::{Kind, Options};
use crate::sys::fork::leak_on_fork;
use crate::telemetry::JobOutcome;
use record::{Record, lost_error};
use std::time::SystemTime;

/// # Once per period
impl Lock {
    /// As [`while_held`](Self::while_held), but returns `None` without running the work if this
    /// `period` or a later one is recorded; see [`Lock::while_held_once`](crate::Lock::while_held_once).
    ///
    /// Each lock leaves one permanent row in `quorumlock_jobs.periods`. The first use creates that
    /// table if the role may, unless the database has a publication `FOR ALL TABLES`.
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// The outer error is the lock's, as in [`while_held`](Self::while_held) and
    /// [`Guard::begin_period`]. The inner one is the work's, and may be of any type.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background, like a failure.
    pub async fn while_held_once<F, Fut, T, E>(
        self,
        period: Period,
        work: F,
    ) -> Result<Result<Option<PeriodRun<T>>, E>, Error>
    where
        F: FnOnce(Held) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        let job = self.acquire_if_due(period).await?;
        run_job(job, period, |guard| work(guard.held())).await
    }

    /// As [`while_held_once`](Self::while_held_once), but converts the lock's error to the work's
    /// error type, as [`try_run`](Self::try_run) does.
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// As [`try_run`](Self::try_run). [`RunError::NotAcquired`] also carries the errors of
    /// [`Guard::begin_period`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background, like a failure.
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
        let job = self.acquire_if_due(period).await;
        let job = job.map_err(RunError::NotAcquired)?;
        try_run_job(job, period, |guard| work(guard.held())).await
    }

    /// Acquires the lock and checks `period`, for work that does not fit a closure.
    ///
    /// A recorded period is [done](Job::Done) even if the wait ends with another client holding the
    /// lock, since that client is probably just checking too.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire) and [`Guard::begin_period`].
    ///
    /// # Cancel safety
    /// Dropping the future releases in the background. An at-most-once period may still be recorded.
    pub async fn acquire_if_due(self, period: Period) -> Result<Job<Guard>, Error> {
        check_exclusive(self.request.shared)?;
        match self.clone().acquire().await {
            Ok(guard) => check_job(guard, period).await,
            Err(error) if error.is_held() && self.is_recorded(period).await => {
                let telemetry = &self.request.pool.telemetry;
                telemetry.count_job(&self.request.key.resources(), JobOutcome::Skipped);
                Ok(Job::Done { released: None })
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the job's record under its lock, so that the job is due again.
    ///
    /// Returns the start of the period that was recorded, if any.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire) and [`Guard::begin_period`]. The call can be retried.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record may still be deleted.
    pub async fn forget_period(self) -> Result<Option<SystemTime>, Error> {
        check_exclusive(self.request.shared)?;
        let guard = self.acquire().await?;
        let forgotten = Record::run(&guard.state, Record::forget).await;
        drop(guard.release().await);
        forgotten
    }

    /// Reads the record without the lock. One that cannot be read does not count.
    async fn is_recorded(&self, period: Period) -> bool {
        let request = &self.request;
        let id = request.key.on_server(&request.pool.prefix).id;
        let recorded = leak_on_fork(self.periods.last_period(&request.pool, id)).await;
        recorded.is_ok_and(|recorded| period.is_done_by(recorded))
    }
}

/// # Once per period
impl Guard {
    /// Finds out whether `period` or a later one is recorded for this lock. If the period is
    /// [at most once](Period::at_most_once), it is also recorded.
    ///
    /// A period is due only after a trial write has succeeded, and is never
    /// [unknown](PeriodState::Unknown). Each statement may take half of the remaining validity.
    ///
    /// # Errors
    /// - [`BadInput`](crate::ErrorKind::BadInput): the lock is shared.
    /// - [`BadConfiguration`](crate::ErrorKind::BadConfiguration): the session is read-only, the
    ///   period starts more than 90 s ahead of the server's clock, or the table cannot be created or
    ///   used. The message then has the SQL for an administrator.
    /// - [`Unreachable`](crate::ErrorKind::Unreachable): a statement failed or took too long, or a
    ///   synchronous standby did not confirm the record. An at-most-once period may be recorded.
    /// - [`Lost`](crate::ErrorKind::Lost): the lock was lost or released, before or during the check.
    ///
    /// # Cancel safety
    /// If the future is dropped, an at-most-once period may still be recorded.
    pub async fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        check_exclusive(self.state.shared)?;
        self.state.trace.job_began();
        let state = Record::run(&self.state, |record| record.begin(period)).await?;
        if state == PeriodState::Done {
            self.state.trace.job_done(JobOutcome::Skipped);
            return Ok(state);
        }

        // After a pause, the reply may predate another client's whole run.
        if self.is_held() {
            return Ok(state);
        }
        let note = period
            .at_most_once
            .then_some("the job did not run, but its period is recorded");
        Err(lost_error(&self.state).with_notes(note.as_slice()))
    }

    /// Records `period` as done. Call it after the job has succeeded, and before the release.
    ///
    /// It sends nothing for an at-most-once period, which [`begin_period`](Self::begin_period) records.
    /// Without the call, the metrics still count the job as failed.
    ///
    /// # Errors
    /// As [`begin_period`](Self::begin_period). Unlike on Redis, the lock must still be held: after
    /// a loss or a release, the call fails and sends nothing.
    ///
    /// # Cancel safety
    /// If the future is dropped, the period may still be recorded.
    pub async fn complete_period(&self, period: Period) -> Result<(), Error> {
        self.state.trace.job_done(JobOutcome::Succeeded);
        if period.at_most_once {
            return Ok(());
        }
        check_exclusive(self.state.shared)?;
        Record::run(&self.state, |record| record.complete(period)).await
    }
}

impl JobGuard for Guard {
    async fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        self.begin_period(period).await
    }

    async fn complete_period(&self, period: Period) -> Result<(), Error> {
        self.complete_period(period).await
    }

    fn names(&self) -> Resources {
        self.state.resources.clone()
    }

    fn explain<T>(&self, error: RunError<T>) -> Error {
        error.into_error(Some(self.names()), self.state.last_answers())
    }
}

/// Readers would run the job side by side.
fn check_exclusive(is_shared: bool) -> Result<(), Error> {
    let kind = match is_shared {
        true => Kind::Shared,
        false => Kind::Exclusive,
    };
    kind.check_periodic(Options::default())
        .map_err(Error::bad_input)
}
