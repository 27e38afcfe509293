//! The options that select a kind of lock.

use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorumlock::Schedule;
use quorumlock::any::Lock;
use quorumlock::quorum::MAX_PERMITS;

use crate::output::durations;

// Headings of options in the help.
const SHARING: &str = "Sharing the lock";
const PERIODIC: &str = "Once per period";

/// Options for a lock with several holders.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Sharing {
    /// Take a read lock: readers exclude writers, but not each other
    #[arg(short, long, conflicts_with_all = ["fenced", "label", "permits"], help_heading = SHARING)]
    pub(crate) shared: bool,
    /// Take an exclusive lock (default); the last of -s and -x counts
    #[arg(
        short = 'x',
        short_alias = 'e',
        long,
        overrides_with = "shared",
        conflicts_with = "permits",
        help_heading = SHARING
    )]
    exclusive: bool,
    /// Allow N holders at a time, each in its own slot from 0 to N-1
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = RangedU64ValueParser::<usize>::from(1..=MAX_PERMITS as u64), help_heading = SHARING)]
    pub(crate) permits: Option<usize>,
}

impl Sharing {
    pub(crate) fn apply(self, lock: Lock) -> Lock {
        match self.permits {
            Some(permits) => lock.permits(permits),
            None if self.shared && !self.exclusive => lock.shared(),
            None => lock,
        }
    }
}

/// Options for a job that runs once per period.
#[derive(Args, Clone, Debug)]
pub(crate) struct Periodic {
    /// Skip COMMAND if it has succeeded in this day, week, month or duration
    ///
    /// A success on any host counts, and a skipped run exits with 0. PERIOD is hour, day, week, month
    /// (or hourly, daily and so on), or a duration such as 6h. Weeks start on Monday. A start up to 30s
    /// early, or a quarter of the period if that is less, belongs to the next period. A COMMAND that
    /// fails, crashes or is signalled runs again. Without --time-zone or --offset, a start that is
    /// probably meant for the next period exits with 69.
    #[arg(long, value_name = "PERIOD", conflicts_with_all = ["shared", "permits"], allow_hyphen_values = true, help_heading = PERIODIC)]
    pub(crate) once_per: Option<Schedule>,
    /// Time zone of day, week or month (default: UTC, never the host's)
    ///
    /// An IANA name, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE", requires = "once_per", conflicts_with_all = ["shared", "permits"], help_heading = PERIODIC)]
    pub(crate) time_zone: Option<String>,
    /// Start each period later: with day, 03:00 or 3h in --time-zone
    #[arg(long, value_name = "D", requires = "once_per", conflicts_with_all = ["shared", "permits"], allow_hyphen_values = true, value_parser = durations::parse_offset, help_heading = PERIODIC)]
    pub(crate) offset: Option<Duration>,
    /// Record the period first, so that not even a crash repeats COMMAND
    ///
    /// Neither does a failure. Exits with 69 if too many masters were started or emptied in this period
    /// to tell whether COMMAND has run, or if the record is not confirmed.
    #[arg(long, requires = "once_per", conflicts_with_all = ["shared", "permits"], help_heading = PERIODIC)]
    pub(crate) at_most_once: bool,
}
