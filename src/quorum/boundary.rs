//! Decides whether a start that finds its period done was probably meant for the next period.
//!
//! A scheduler that follows another calendar, or adds a delay, can start a job on either side of a
//! boundary. One period then has two starts, and the next has none. Skipping the second would lose a
//! run, and running it early would repeat one after a late retry. So `quorumlock run` fails instead.
//!
//! The times are those of the hosts' wall clocks, which also select the period. They count from 1970.

use super::period::EARLY_START;
use std::ops::Range;
use std::time::Duration;

/// The longest time before a boundary in which a start can be ambiguous. It covers summer time and
/// the usual random delays.
const MAX_WINDOW: Duration = Duration::from_hours(3);

/// What is stored about a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobHistory {
    /// The start of the recorded period.
    pub period: Option<Duration>,
    /// When `run` last started the job or skipped it. The libraries and 0.2.0 do not store that.
    pub last_start: Option<Duration>,
}

/// A start of a job whose period, or a later one, is recorded.
#[derive(Clone, Debug)]
pub struct Skip {
    /// When the job was started.
    pub time: Duration,
    /// From the start of its period to that of the next.
    pub period: Range<Duration>,
}

impl Skip {
    /// Whether it is so close to the next period that the job's history matters.
    pub fn is_in_window(&self) -> bool {
        self.period.end.saturating_sub(self.time) <= self.window()
    }

    /// How long nobody has started the job, if that makes this start ambiguous.
    ///
    /// Do not store the time of such a start: the next host, or a retry, would then skip the job.
    pub fn ambiguous_after(&self, history: JobHistory) -> Option<Duration> {
        // Otherwise a client that stores no time has run the job, or a later period is done.
        let is_of_this_period = |time: &Duration| {
            history.period == Some(self.period.start)
                && self.period.start.saturating_sub(*time) <= EARLY_START
        };
        let last_start = history.last_start.filter(is_of_this_period)?;
        let idle = self.time.saturating_sub(last_start);

        // The previous start can have been late by a whole window, and the clocks can have changed.
        let shortest = self.length().saturating_sub(self.window() * 4 / 3);
        (self.is_in_window() && idle >= shortest).then_some(idle)
    }

    /// The length of its period.
    pub fn length(&self) -> Duration {
        self.period.end.saturating_sub(self.period.start)
    }

    fn window(&self) -> Duration {
        MAX_WINDOW.min(self.length() / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60;
    const HOUR: i64 = 3_600;
    const DAY: i64 = 86_400;

    /// Counts from the period's start.
    fn at(seconds: i64) -> Duration {
        Duration::from_secs((20_000 * DAY + seconds).cast_unsigned())
    }

    fn is_ambiguous(length: i64, recorded: Option<i64>, last: Option<i64>, time: i64) -> bool {
        let skip = Skip {
            time: at(time),
            period: at(0)..at(length),
        };
        let history = JobHistory {
            period: recorded.map(at),
            last_start: last.map(at),
        };
        skip.ambiguous_after(history).is_some()
    }

    #[test]
    fn a_start_is_ambiguous_in_the_window_and_after_a_long_pause() {
        for (length, window, pause) in [
            (HOUR, 15 * MINUTE, 40 * MINUTE),
            (DAY, 3 * HOUR, 20 * HOUR),
            (31 * DAY, 3 * HOUR, 31 * DAY - 4 * HOUR),
        ] {
            let check = |last, time| is_ambiguous(length, Some(0), Some(last), time);
            let opens = length - window;
            assert!(check(0, opens));
            assert!(!check(0, opens - 1));
            assert!(check(opens - pause, opens));
            assert!(!check(opens - pause + 1, opens));
            assert!(!check(opens + 1, opens), "another host's clock is ahead");
        }
    }

    #[test]
    fn a_time_counts_only_for_the_recorded_period() {
        let check = |recorded, last| is_ambiguous(DAY, recorded, last, 23 * HOUR);
        assert!(check(Some(0), Some(-30)), "an early start");
        assert!(!check(Some(0), Some(-31)));
        assert!(!check(Some(0), None));
        assert!(!check(Some(DAY), Some(0)));
        assert!(!check(None, Some(0)));
    }
}
