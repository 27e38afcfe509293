//! The options that select a kind of lock.

use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorumlock::any::Lock;
use quorumlock::quorum::MAX_PERMITS;

use crate::durations;

/// Options for a lock with several holders.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Sharing {
    /// Take a read lock: readers exclude writers, but not each other
    #[arg(short, long, conflicts_with_all = ["fenced", "label", "permits"])]
    pub(crate) shared: bool,
    /// Allow N holders at a time, each in its own slot from 0 to N-1
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = RangedU64ValueParser::<usize>::from(1..=MAX_PERMITS as u64))]
    pub(crate) permits: Option<usize>,
}

impl Sharing {
    pub(crate) fn apply(self, lock: Lock) -> Lock {
        match self.permits {
            Some(permits) => lock.permits(permits),
            None if self.shared => lock.shared(),
            None => lock,
        }
    }
}

/// Options for a job that runs once per period.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Periodic {
    /// Skip COMMAND, with exit status 0, if it has succeeded on any host in this period, such as 1d
    ///
    /// Periods are counted in UTC. A start up to 30s early, or a quarter of the period if that is less,
    /// belongs to the next period. A COMMAND that fails or crashes runs again.
    #[arg(long, value_name = "D", conflicts_with_all = ["shared", "permits"], allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) once_per: Option<Duration>,
    /// Start each period this much later: with 1d, 3h means 03:00 UTC
    #[arg(long, value_name = "D", requires = "once_per", conflicts_with_all = ["shared", "permits"], allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) offset: Option<Duration>,
    /// Record the period before COMMAND starts, so that not even a failure or crash repeats it
    ///
    /// Exits with 69 if too many masters have restarted in this period to tell whether COMMAND has run.
    #[arg(long, requires = "once_per", conflicts_with_all = ["shared", "permits"])]
    pub(crate) at_most_once: bool,
}
