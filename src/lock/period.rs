//! The period of a recurring job.

use crate::error::Error;
use crate::master::commands::holder::MAX_DATE_MS;
use crate::quorum::{PeriodStart, ServerTime, next_period_start, period_start};
use crate::sys::clock;
#[cfg(doc)]
use crate::{ErrorKind, Guard, Lock};
use std::time::{Duration, SystemTime};

/// One period of a recurring job, such as today; see [`Lock::while_held_once`].
///
/// Periods are counted in UTC from Thursday, 1 January 1970, plus an offset. A job that starts up to
/// 30 s early, or a quarter of the period if that is less, belongs to the next period. Hosts that are
/// started at a boundary therefore agree even if their clocks differ.
///
/// For days, weeks and months in a time zone, use `Schedule`, from the feature `calendar`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub(crate) start: PeriodStart,
    next_start: NextStart,
    pub(crate) at_most_once: bool,
}

/// Ignored in comparisons: periods of different lengths are equal if they start together, since their
/// records are.
#[derive(Clone, Copy, Debug, Eq)]
struct NextStart(ServerTime);

impl PartialEq for NextStart {
    fn eq(&self, _: &Self) -> bool {
        true
    }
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
    /// A job is skipped if a later period is recorded, whether or not it ran in this one.
    ///
    /// Masters refuse a period that starts more than 90 s in their future. In-memory masters accept
    /// any, so that a test can step through days.
    ///
    /// # Errors
    /// As [`current`](Self::current).
    pub fn at(time: SystemTime, length: Duration, offset: Duration) -> Result<Self, Error> {
        let now = since_1970(time);
        let time = period_start(now, length, offset).map_err(Error::bad_input)?;
        let start = PeriodStart {
            time,
            is_zoned: false,
        };
        Ok(Self::between(
            start,
            next_period_start(time, length, offset),
        ))
    }

    pub(super) fn between(start: PeriodStart, next_start: ServerTime) -> Self {
        Self {
            start,
            next_start: NextStart(next_start),
            at_most_once: false,
        }
    }

    /// Records the period before the job instead of after its success, so that a job that fails or
    /// crashes is not repeated. [`PeriodState::Unknown`] becomes an error.
    #[must_use]
    pub fn at_most_once(mut self) -> Self {
        self.at_most_once = true;
        self
    }

    /// When the period starts. All hosts agree on it, so it can serve as an idempotency key.
    ///
    /// In a time zone, that needs the same rules for the zone on all hosts.
    pub fn start(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.start.time.as_millis())
    }

    /// When the next period starts, so that a job loop can sleep until then.
    ///
    /// It follows the calendar if this period does: a day may have 23 or 25 hours. A time beyond the
    /// year 9999 is reported as the end of that year.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(period: quorumlock::Period) {
    /// let left = period.next_start().duration_since(std::time::SystemTime::now());
    /// tokio::time::sleep(left.unwrap_or_default()).await;
    /// # }
    /// ```
    pub fn next_start(&self) -> SystemTime {
        let millis = self.next_start.0.as_millis().min(MAX_DATE_MS);
        SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
    }

    /// Whether the `recorded` start is that of this period, or of a later one.
    #[cfg(feature = "postgres")]
    pub(crate) fn is_done_by(&self, recorded: Option<SystemTime>) -> bool {
        let lowest = Duration::from_millis(self.start.lowest_record().as_millis());
        let since_epoch =
            recorded.and_then(|start| start.duration_since(SystemTime::UNIX_EPOCH).ok());
        since_epoch.is_some_and(|start| start >= lowest)
    }
}

/// Whether a job is due in a period; returned by [`Guard::begin_period`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the job must be skipped if the period is done"]
pub enum PeriodState {
    /// This period or a later one is recorded: skip the job.
    Done,
    /// The period was never recorded on a quorum: run the job.
    Due,
    /// No record was found, but masters that restarted, evicted keys or are down may have had one.
    Unknown,
}

/// Zero for an earlier time.
pub(crate) fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

/// Parses a stored record.
pub(crate) fn recorded_start(record: &[u8]) -> Option<SystemTime> {
    let millis = str::from_utf8(record).ok()?.parse().ok()?;
    (millis <= MAX_DATE_MS).then(|| SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
}
