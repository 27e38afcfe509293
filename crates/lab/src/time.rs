//! True time and imperfect clocks.
//!
//! Verdicts use true time. Participants can only read their own `Clock`.

use std::fmt;
use std::time::Duration;

/// True time since the start of the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

impl Time {
    /// The beginning of the history.
    pub const ZERO: Self = Self(0);
    /// Beyond the end of every history.
    pub const NEVER: Self = Self(u64::MAX);

    /// The time `nanos` nanoseconds after the start.
    pub(crate) const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// The time `millis` milliseconds after the start.
    pub(crate) const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Nanoseconds since the beginning.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time `span` later, at most [`Time::NEVER`].
    #[must_use]
    pub(crate) fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }

    /// How long after `earlier` this is; zero if it is not after it.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Time {
    /// Formats as milliseconds with three decimals.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0 / 1_000;
        f.pad(&format!("{}.{:03} ms", micros / 1_000, micros % 1_000))
    }
}

/// Converts to nanoseconds, saturating.
pub(crate) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// A participant's clock, which maps true time to a reading in nanoseconds.
///
/// It has its own origin and rate, and can be stepped or frozen. The arithmetic is valid for
/// histories of up to five hours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The reading at `from`.
    reading: u64,
    from: Time,
    /// Clock microseconds per true second.
    rate: u64,
}

const MILLION: u64 = 1_000_000;

impl Clock {
    /// A clock that starts at `reading` and runs fast by `ppm` parts per million.
    pub(crate) fn new(reading: u64, ppm: i32) -> Self {
        Self {
            reading,
            from: Time::ZERO,
            rate: MILLION.saturating_add_signed(ppm.into()),
        }
    }

    /// The reading at a true time.
    pub(crate) fn at(&self, time: Time) -> u64 {
        let passed = time.0.saturating_sub(self.from.0);
        self.reading + passed.saturating_mul(self.rate) / MILLION
    }

    /// The first true time at which the clock shows `reading`, unless it is changed before.
    pub(crate) fn when(&self, reading: u64) -> Time {
        let left = reading.saturating_sub(self.reading);
        Time((left.saturating_mul(MILLION).div_ceil(self.rate)).saturating_add(self.from.0))
    }

    /// Steps the clock by `by_ms` milliseconds.
    pub(crate) fn step(&mut self, now: Time, by_ms: i64) {
        let reading = self.at(now);
        self.reading = reading.saturating_add_signed(by_ms.saturating_mul(1_000_000));
        self.from = now;
    }

    /// Freezes the clock until the true time `until`.
    pub(crate) fn stand_still(&mut self, now: Time, until: Time) {
        self.reading = self.at(now);
        self.from = until;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_clock_reaches_a_reading_early_and_never_before_it_shows_it() {
        for ppm in [-10_000, -3, 0, 7, 10_000] {
            let clock = Clock::new(5_000, ppm);
            for reading in [5_000, 5_001, 1_000_000_000, 30_000_000_007] {
                let when = clock.when(reading);
                assert!(clock.at(when) >= reading, "{ppm} {reading}");
                let before = Time::from_nanos(when.as_nanos().saturating_sub(2));
                assert!(
                    when <= Time::from_nanos(2) || clock.at(before) < reading,
                    "{ppm} {reading}"
                );
            }
        }
    }

    #[test]
    fn a_clock_that_stands_still_goes_on_where_it_was() {
        let mut clock = Clock::new(0, 0);
        clock.stand_still(Time::from_millis(10), Time::from_millis(50));
        assert_eq!(clock.at(Time::from_millis(30)), 10_000_000);
        assert_eq!(clock.at(Time::from_millis(60)), 20_000_000);
        clock.step(Time::from_millis(60), -5);
        assert_eq!(clock.at(Time::from_millis(61)), 16_000_000);
    }
}
