//! A job that runs once per period on Redis: an ordinary lock, and a record that outlives it.
//!
//! Invariants:
//! 1. A job is reported as due only if its lock is still held after the check.
//! 2. A record is copied to the masters that lack it, or deleted, only under the lock. So a deleted
//!    one is not copied back, except from a master that missed the delete.

use super::guard::Guard;
use super::held::Held;
use super::job_steps::{JobGuard, check_job, run_job, try_run_job};
use super::period::{Period, PeriodState, recorded_start};
use super::request::Lock;
use super::run::RunError;
use crate::answer::Answer;
use crate::engine::{Core, period_replies};
use crate::error::names::Resources;
use crate::error::{Error, ErrorKind};
use crate::master::{Fault, FaultKind, Key, Keys, Reason, Text};
use crate::quorum::{PeriodCheck, PeriodReply, PeriodVerdict};
use crate::telemetry::JobOutcome;
use std::time::SystemTime;

/// Whether to run a periodic job; returned by [`Lock::acquire_if_due`].
#[derive(Debug)]
#[must_use = "dropping it releases the lock immediately"]
pub enum Job<G = Guard> {
    /// Run the job. If it finishes before the lock is lost, call [`Guard::complete_period`].
    #[non_exhaustive]
    Due {
        /// The lock, which was still held after the check.
        guard: G,
        /// Whether the job may have run before; see [`PeriodState::Unknown`].
        may_repeat: bool,
    },
    /// Skip the job: this period or a later one is recorded.
    #[non_exhaustive]
    Done {
        /// The lock of the check, already released; `None` if another client held it.
        released: Option<G>,
    },
}

impl<G> Job<G> {
    pub(crate) fn map<T>(self, wrap: impl FnOnce(G) -> T) -> Job<T> {
        match self {
            Self::Due { guard, may_repeat } => Job::Due {
                guard: wrap(guard),
                may_repeat,
            },
            Self::Done { released } => Job::Done {
                released: released.map(wrap),
            },
        }
    }
}

/// A run of a periodic job; returned by [`Lock::while_held_once`] and [`Lock::run_once`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeriodRun<T> {
    /// The work's output.
    pub output: T,
    /// Whether the job may have run before, because the period's state was
    /// [unknown](PeriodState::Unknown).
    pub may_repeat: bool,
    /// Why the record was not confirmed, if so. Another client may then run the job again.
    pub record_error: Option<Error>,
}

/// # Once per period
impl Lock {
    /// As [`while_held`](Self::while_held), but returns `None` without running the work if this
    /// `period` or a later one is recorded. Work that returns `Ok` records its period.
    ///
    /// **`Ok(Err(_))` records it too**, and that is what `timeout` and `spawn` return for a failed job.
    /// Flatten their result inside the work, as in the example.
    ///
    /// Only the last period is stored, so `None` does not prove that an earlier one ran: once this
    /// hour's job has succeeded, a retry of last hour's failed job is skipped too. To catch up on
    /// periods out of order, give each its own resource name.
    ///
    /// Work that fails, crashes or loses its lock runs again at the next call, unless the period is
    /// [at most once](Period::at_most_once). Each resource leaves one permanent record on each master.
    ///
    /// # Errors
    /// The outer error is the lock's, as in [`while_held`](Self::while_held) and
    /// [`Guard::begin_period`]. The inner one is the work's, and may be of any type.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background, like a failure. A task or
    /// thread that the work has spawned [goes on](Self::while_held).
    ///
    /// # Examples
    /// ```no_run
    /// # async fn backup() -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// use std::time::Duration;
    /// let today = quorumlock::Period::current(Duration::from_secs(86_400), Duration::ZERO)?;
    /// let job = async |_held| tokio::time::timeout(Duration::from_secs(600), backup()).await?;
    /// let run = redlock.lock("nightly").while_held_once(today, job).await??;
    /// if run.is_none() {
    ///     println!("already done today");
    /// }
    /// # Ok(())
    /// # }
    /// ```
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
    /// Dropping the future drops the work and releases in the background, like a failure. A task or
    /// thread that the work has spawned [goes on](Self::while_held).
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

    /// Acquires the lock and checks `period`: the first half of
    /// [`while_held_once`](Self::while_held_once), for work that does not fit a closure.
    ///
    /// A recorded period is [done](Job::Done) even if the wait ends with another client holding the
    /// lock, since that client is probably just checking too.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire) and [`Guard::begin_period`].
    ///
    /// # Cancel safety
    /// Dropping the future releases in the background. An at-most-once period may still be recorded.
    pub async fn acquire_if_due(self, period: Period) -> Result<Job, Error> {
        self.check_periodic()?;
        match self.clone().acquire().await {
            Ok(guard) => check_job(guard, period).await,
            Err(error) if error.is_held() && self.is_recorded(period).await? => {
                let telemetry = &self.engine().core().telemetry;
                telemetry.count_job(&self.resources().into(), JobOutcome::Skipped);
                Ok(Job::Done { released: None })
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the job's record under its lock, so that the job is due again. That also ends the
    /// refusal of an at-most-once job whose record the masters may have lost, until their next loss.
    ///
    /// Returns the start of the period that was recorded, if any.
    ///
    /// It needs a quorum. A master that is away keeps its copy, which is logged as a warning. If that
    /// master returns before the job has run, the job is skipped.
    ///
    /// **Do not retry it blindly**: once the job has run again, another call deletes the new record.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), and:
    /// - [`ErrorKind::BadInput`]: the lock is shared, a permit, a set or reentrant.
    /// - [`ErrorKind::BadConfiguration`]: the ACL forbids the record.
    /// - [`ErrorKind::Lost`]: the lock was lost before the delete; nothing was changed.
    /// - [`ErrorKind::Unreachable`]: no quorum answered, and nothing was changed. If the quorum failed
    ///   during the delete, the record is written back, but the job may be due while the masters that
    ///   have it are away. The error's text says which.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record may still be deleted.
    pub async fn forget_period(self) -> Result<Option<SystemTime>, Error> {
        self.check_periodic()?;
        let guard = self.acquire().await?;
        let forgotten = guard.forget_period().await;
        drop(guard.release().await);
        forgotten
    }

    /// Reads the record without the lock.
    async fn is_recorded(&self, period: Period) -> Result<bool, Error> {
        let core = self.engine().core();
        let key = core.key_of(&self.resources().first().into())?;
        let check = PeriodCheck::begin(false);
        let results = core.period_round(key, period.start, check).await?;
        Ok(period_replies(&results).contains(&PeriodReply::Recorded))
    }
}

/// # Once per period
impl Guard {
    /// Finds out whether `period` or a later one is recorded for this lock. If the period is
    /// [at most once](Period::at_most_once), it is also recorded.
    ///
    /// [`Lock::acquire_if_due`] combines this with the acquisition.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: the lock is shared, a permit, a set or reentrant.
    /// - [`ErrorKind::BadConfiguration`]: the ACL forbids the record, or the period starts more than
    ///   90 s ahead of the masters' clocks.
    /// - [`ErrorKind::Unreachable`]: no quorum answered or, for at most once, no quorum has kept its
    ///   data throughout the period, as after a restart or an eviction. [`Error::may_have_run`]
    ///   tells them apart.
    /// - [`ErrorKind::Lost`]: the lock was lost or released, before or during the check.
    ///
    /// # Cancel safety
    /// If the future is dropped, an at-most-once period may still be recorded.
    pub async fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        self.state().trace.job_began();
        let mut check = PeriodCheck::begin(period.at_most_once);
        let state = loop {
            if !self.is_held() {
                return Err(self.state().lost_error());
            }

            let results = self.period_round(period, check).await?;
            let replies = period_replies(&results);
            let consequence = match check.handle_replies(&replies) {
                None => continue,
                Some(PeriodVerdict::Done) => {
                    self.state().trace.job_done(JobOutcome::Skipped);
                    return Ok(PeriodState::Done);
                }
                Some(PeriodVerdict::Due) => break PeriodState::Due,
                Some(PeriodVerdict::Unknown) => break PeriodState::Unknown,
                Some(PeriodVerdict::Refused) => {
                    let consequence = "cannot tell whether the job has run in this period";
                    let error = self.period_error(results, consequence);
                    return Err(error.refused_for_period(check.is_refusal_final(&replies)));
                }
                Some(PeriodVerdict::Unconfirmed) => {
                    "the job did not run, but some masters may have recorded the period as done"
                }
            };
            return Err(self.period_error(results, consequence));
        };

        // After a pause, the replies may predate another client's whole run.
        if self.is_held() {
            return Ok(state);
        }
        let note = period
            .at_most_once
            .then_some("the job did not run, but its period is recorded");
        Err(self.state().lost_error().with_notes(note.as_slice()))
    }

    /// Records `period` as done. Call it after the job has succeeded, and before the release.
    ///
    /// It sends nothing for an at-most-once period, which [`begin_period`](Self::begin_period) records.
    /// Without the call, the metrics still count the job as failed.
    ///
    /// # Errors
    /// As [`begin_period`](Self::begin_period), but the lock need not be held. The call can be retried.
    ///
    /// # Cancel safety
    /// If the future is dropped, the period may still be recorded.
    pub async fn complete_period(&self, period: Period) -> Result<(), Error> {
        self.state().trace.job_done(JobOutcome::Succeeded);
        if period.at_most_once {
            return Ok(());
        }
        let is_quorum = |results: &Results| PeriodReply::is_quorum(&period_replies(results));
        let mut results = self.period_round(period, PeriodCheck::WRITE).await?;
        // The first round may have found sockets that broke during the job.
        if !is_quorum(&results) {
            results = self.period_round(period, PeriodCheck::WRITE).await?;
        }
        if is_quorum(&results) {
            return Ok(());
        }
        let consequence = "the period was not recorded, so the job may run again";
        Err(self.period_error(results, consequence))
    }

    async fn forget_period(&self) -> Result<Option<SystemTime>, Error> {
        let (core, names) = (&self.state().core, self.view.names());
        let has_quorum = |answers: &[Answer]| {
            answers.iter().filter(|answer| answer.is_granted()).count() >= core.quorum()
        };

        // Read first, so that a call that cannot succeed changes nothing.
        let read = core.read_period(self.key()).await?;
        let answers = Vec::from_iter(read.iter().cloned().map(Answer::of));
        if !has_quorum(&answers) {
            return Err(failure(core, names, answers, "nothing was changed"));
        }

        // After a pause, the record may be that of another client's run.
        if !self.is_held() {
            let error = self.state().lost_error();
            return Err(error.with_notes(&["nothing was changed"]));
        }

        let records = read.iter().flatten().flatten();
        let start = records.filter_map(|record| recorded_start(record)).max();
        let answers = core.delete_period(self.key(), read).await?;
        if !has_quorum(&answers) {
            let consequence = "the delete was not confirmed, and any record was written back where \
                possible; the job may still be due while the masters that have it are away";
            return Err(failure(core, names, answers, consequence));
        }

        for master in core.label(answers) {
            if let Answer::Failed(fault) = master.answer() {
                core.telemetry.notice(format!(
                    "warning: master {} ({}) may keep its record of {:?}: {fault}. If it answers \
                     again before the job has run, the job may be skipped",
                    master.index() + 1,
                    master.address(),
                    Text(names.first()),
                ));
            }
        }
        Ok(start)
    }

    fn key(&self) -> Key {
        self.state().claim.keys.first().into()
    }

    async fn period_round(&self, period: Period, check: PeriodCheck) -> Result<Results, Error> {
        self.check_periodic()?;
        let core = &self.state().core;
        core.period_round(self.key(), period.start, check).await
    }

    fn period_error(&self, results: Results, consequence: &str) -> Error {
        let core = &self.state().core;
        let answers = results.into_iter().map(|result| match result {
            Ok(PeriodReply::Unsure) => Answer::Failed(Fault::new(FaultKind::RecordLost)),
            Ok(PeriodReply::Evicted) => Answer::Failed(evicted_record()),
            Ok(_) => Answer::Granted,
            Err(fault) => Answer::Failed(fault),
        });
        failure(core, self.view.names(), answers.collect(), consequence)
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
        self.view.names().into()
    }

    fn explain<T>(&self, error: RunError<T>) -> Error {
        self.view.explain(error)
    }
}

/// Each master's reply to one read or write of the record.
type Results = Vec<Result<PeriodReply, Fault>>;

fn evicted_record() -> Fault {
    let detail = "it has evicted keys under an allkeys policy, and has no record of this job from \
                  before the period";
    Fault::with_detail(FaultKind::RecordLost, detail).because(Reason::EvictedRecord)
}

/// Names a misconfiguration if it rules out a quorum, and otherwise the `consequence`.
fn failure(core: &Core, resources: &Keys, answers: Vec<Answer>, consequence: &str) -> Error {
    let prevents_quorum = |kind| {
        let has_kind = |answer: &&Answer| answer.fault_kind() == Some(kind);
        answers.iter().filter(has_kind).count() + core.quorum() > answers.len()
    };
    let error = |kind, text: &str| core.error(kind, resources, answers.clone()).because(text);
    if prevents_quorum(FaultKind::NoPermission) {
        let prefix = core.settings.prefix.escape_ascii();
        let text =
            format!("once per period needs the permissions ~quorumlock:done:{prefix}* and +time");
        error(ErrorKind::BadConfiguration, &text)
    } else if prevents_quorum(FaultKind::ClockSkew) {
        let text = "this host's clock is ahead of the masters' clocks";
        error(ErrorKind::BadConfiguration, text)
    } else {
        error(ErrorKind::Unreachable, consequence)
    }
}
