//! Jobs that run once per period: an ordinary lock, and a record that outlives it.

use super::guard::Guard;
use super::handle::NOMINAL_TTL;
use super::held::Held;
use super::request::Lock;
use super::run::{RunError, run_while_held};
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::master::{Fault, FaultKind};
use crate::quorum::{PeriodCheck, PeriodReply, PeriodVerdict, ServerTime, period_start};
use crate::sys::clock;
use std::time::{Duration, SystemTime};

/// One period of a recurring job, such as today; see [`Lock::run_once`].
///
/// Periods are counted in UTC from Thursday, 1 January 1970, plus an offset. A job that starts up to
/// 30 s early, or a quarter of the period if that is less, belongs to the next period. Hosts that are
/// started at a boundary therefore agree even if their clocks differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    start: ServerTime,
    at_most_once: bool,
}

impl Period {
    /// The period of a job that starts now, by this host's wall clock.
    ///
    /// Call it for each run, and before waiting for the lock, since the wait may cross a boundary.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`]: `length` is below a millisecond, or `offset` is not below `length`.
    pub fn current(length: Duration, offset: Duration) -> Result<Self, Error> {
        Self::at(clock::wall(), length, offset)
    }

    /// The period of a job that starts at `time`, such as the time for which it was scheduled.
    ///
    /// Masters refuse a period that starts more than 90 s in their future. In-memory masters accept
    /// any, so that a test can step through days.
    ///
    /// # Errors
    /// As [`current`](Self::current).
    pub fn at(time: SystemTime, length: Duration, offset: Duration) -> Result<Self, Error> {
        let now = time
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        Ok(Self {
            start: period_start(now, length, offset).map_err(Error::bad_input)?,
            at_most_once: false,
        })
    }

    /// Records the period before the job instead of after its success, so that a job that fails or
    /// crashes is not repeated. [`PeriodState::Unknown`] becomes an error.
    #[must_use]
    pub fn at_most_once(mut self) -> Self {
        self.at_most_once = true;
        self
    }

    /// When the period starts. All hosts agree on it, so it can serve as an idempotency key.
    pub fn start(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.start.as_millis())
    }
}

/// Whether a job has run in a period; returned by [`Guard::begin_period`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the job must be skipped if the period is done"]
pub enum PeriodState {
    /// This period or a later one is recorded: skip the job.
    Done,
    /// The period was never recorded on a quorum: run the job.
    Due,
    /// No record was found, but masters that restarted or are down may have had one.
    Unknown,
}

/// A run of a periodic job; returned by [`Lock::run_once`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeriodRun<T> {
    /// The work's output.
    pub output: T,
    /// Whether the job may have run before, because the period's state was
    /// [unknown](PeriodState::Unknown).
    pub may_repeat: bool,
    /// Why no quorum confirmed the record, if so. Another client may then run the job again.
    pub record_error: Option<Error>,
}

impl Lock {
    /// As [`try_run`](Self::try_run), but returns `None` without running the work if any client has
    /// completed it in this `period`.
    ///
    /// Work that fails, crashes or loses its lock runs again at the next call, unless the period is
    /// [at most once](Period::at_most_once). Each resource leaves one permanent record on each master.
    ///
    /// # Errors
    /// As [`try_run`](Self::try_run). [`RunError::NotAcquired`] also carries the errors of
    /// [`Guard::begin_period`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases in the background, like a failure.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn backup() -> Result<(), Box<dyn std::error::Error>> { Ok(()) }
    /// # async fn example(redlock: quorumlock::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// let today = quorumlock::Period::current(Duration::from_secs(86_400), Duration::ZERO)?;
    /// if redlock.lock("nightly").run_once(today, |_held| backup()).await?.is_none() {
    ///     println!("already done today");
    /// }
    /// # Ok(())
    /// # }
    /// ```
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
        let due = self.acquire_if_due(period).await;
        let Some((guard, state)) = due.map_err(RunError::NotAcquired)? else {
            return Ok(None);
        };
        let output = RunError::flatten(run_while_held(&guard, || work(guard.held())).await)?;
        Ok(Some(guard.finish_period(period, state, output).await?))
    }

    /// Acquires the lock, and releases it again if the period is done.
    pub(crate) async fn acquire_if_due(
        self,
        period: Period,
    ) -> Result<Option<(Guard, PeriodState)>, Error> {
        self.options().check_periodic()?;
        let guard = self.acquire().await?;
        let state = guard.begin_period(period).await?;
        if state == PeriodState::Done {
            drop(guard.release().await);
            return Ok(None);
        }
        Ok(Some((guard, state)))
    }
}

impl Guard {
    /// Finds out whether the job under this lock has run in `period`. If that is
    /// [at most once](Period::at_most_once), it is also recorded.
    ///
    /// This is the first step of [`Lock::run_once`], for work that does not fit a closure.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: the lock is shared, a permit, a set or reentrant.
    /// - [`ErrorKind::BadConfiguration`]: the ACL forbids the record, or the period starts more than
    ///   90 s ahead of the masters' clocks.
    /// - [`ErrorKind::Unreachable`]: no quorum answered or, for at most once, no quorum has kept its
    ///   data throughout the period.
    /// - [`ErrorKind::Lost`]: the lock was lost or released.
    ///
    /// # Cancel safety
    /// If the future is dropped, an at-most-once period may still be recorded.
    pub async fn begin_period(&self, period: Period) -> Result<PeriodState, Error> {
        let (mut check, mut writes) = (PeriodCheck::begin(period.at_most_once), false);
        loop {
            if !self.is_held() {
                return Err(self.state().lost_error());
            }
            let round = self.period_round(period, writes).await?;
            match check.handle_replies(&round.replies()) {
                None => writes = true,
                Some(PeriodVerdict::Done) => return Ok(PeriodState::Done),
                Some(PeriodVerdict::Due) => return Ok(PeriodState::Due),
                Some(PeriodVerdict::Unknown) => return Ok(PeriodState::Unknown),
                Some(PeriodVerdict::Refused) => {
                    return Err(round.error("cannot tell whether the job has run in this period"));
                }
                Some(PeriodVerdict::Unconfirmed) => {
                    return Err(round.error("the job did not run, but some masters may have recorded the period as done"));
                }
            }
        }
    }

    /// Records `period` as done. Call it after the job has succeeded, and before the release.
    ///
    /// It sends nothing for an at-most-once period, which [`begin_period`](Self::begin_period) records.
    ///
    /// # Errors
    /// As [`begin_period`](Self::begin_period), but the lock need not be held. The call can be retried.
    ///
    /// # Cancel safety
    /// If the future is dropped, the period may still be recorded.
    pub async fn complete_period(&self, period: Period) -> Result<(), Error> {
        if period.at_most_once {
            return Ok(());
        }
        let mut round = self.period_round(period, true).await?;
        // The first round may have found sockets that broke during the job.
        if !PeriodReply::is_quorum(&round.replies()) {
            round = self.period_round(period, true).await?;
        }
        match PeriodReply::is_quorum(&round.replies()) {
            true => Ok(()),
            false => Err(round.error("the period was not recorded, so the job may run again")),
        }
    }

    /// Records the period of work that has succeeded, and releases.
    pub(crate) async fn finish_period<T>(
        &self,
        period: Period,
        state: PeriodState,
        output: T,
    ) -> Result<PeriodRun<T>, RunError<T>> {
        let record_error = self.complete_period(period).await.err();
        Ok(PeriodRun {
            output: RunError::judge(self.release().await, output)?,
            may_repeat: state == PeriodState::Unknown,
            record_error,
        })
    }

    async fn period_round(&self, period: Period, writes: bool) -> Result<Round<'_>, Error> {
        self.options().check_periodic()?;
        let state = self.state();
        let keys = state.claim.keys.clone();
        let timeout = state.core.settings.terms.timeout_for(NOMINAL_TTL);
        let results = state.core.call(async move |engine| {
            engine
                .period_round(keys.first(), period.start, writes, timeout)
                .await
        });
        Ok(Round {
            guard: self,
            results: results.await?,
        })
    }
}

/// Each master's reply to one read or write of the record.
struct Round<'a> {
    guard: &'a Guard,
    results: Vec<Result<PeriodReply, Fault>>,
}

impl Round<'_> {
    fn replies(&self) -> Vec<PeriodReply> {
        let results = self.results.iter();
        results
            .map(|result| *result.as_ref().unwrap_or(&PeriodReply::Failed))
            .collect()
    }

    fn error(self, consequence: &str) -> Error {
        let core = &self.guard.state().core;
        let prevents_quorum = |kind| {
            let faults = self
                .results
                .iter()
                .filter_map(|result| result.as_ref().err());
            faults.filter(|fault| fault.kind() == kind).count() + core.settings.terms.quorum()
                > self.results.len()
        };
        let (kind, text) = if prevents_quorum(FaultKind::NoPermission) {
            let prefix = core.settings.prefix.escape_ascii();
            (
                ErrorKind::BadConfiguration,
                format!(
                    "once per period needs the permissions ~quorumlock:done:{prefix}* and +time"
                ),
            )
        } else if prevents_quorum(FaultKind::ClockSkew) {
            (
                ErrorKind::BadConfiguration,
                "this host's clock is ahead of the masters' clocks".to_owned(),
            )
        } else {
            (ErrorKind::Unreachable, consequence.to_owned())
        };
        let answers = self.results.into_iter().map(|result| match result {
            Ok(PeriodReply::Unsure) => Answer::Failed(Fault::new(FaultKind::RecordLost)),
            Ok(_) => Answer::Granted,
            Err(fault) => Answer::Failed(fault),
        });
        Error::of_masters(kind, self.guard.names(), core.label(answers.collect())).because(&text)
    }
}
