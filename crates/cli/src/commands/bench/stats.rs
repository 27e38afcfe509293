//! Latency histograms with 0.1% precision.

use std::time::Duration;

use hdrhistogram::Histogram;
use quorumlock::Error;

/// Larger samples are clamped to this.
const MAX_US: u64 = 600_000_000;
/// Significant digits per sample.
const DIGITS: u8 = 3;

/// A latency distribution.
#[derive(Clone, Debug)]
pub(super) struct Latencies(Option<Histogram<u64>>);

impl Latencies {
    pub(super) fn new() -> Self {
        // Fails only for invalid bounds, and these are valid constants.
        Latencies(Histogram::new_with_bounds(1, MAX_US, DIGITS).ok())
    }

    pub(super) fn record(&mut self, time: Duration) {
        if let Some(histogram) = &mut self.0 {
            histogram.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        }
    }

    pub(super) fn add(&mut self, other: &Latencies) {
        if let (Some(histogram), Some(other)) = (&mut self.0, &other.0) {
            // Both have the same bounds.
            let _ = histogram.add(other);
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.0.as_ref().map_or(0, Histogram::len)
    }

    pub(super) fn percentile(&self, percent: u32) -> Duration {
        let value = self
            .0
            .as_ref()
            .map_or(0, |histogram| histogram.value_at_percentile(percent.into()));
        Duration::from_micros(value)
    }

    pub(super) fn max(&self) -> Duration {
        Duration::from_micros(self.0.as_ref().map_or(0, Histogram::max))
    }

    /// Counts the samples in `from..to`.
    pub(super) fn between(&self, from: Duration, to: Duration) -> u64 {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let Some(histogram) = &self.0 else { return 0 };
        let counts = histogram.iter_recorded();
        let inside = counts.filter(|at| (us(from)..us(to)).contains(&at.value_iterated_to()));
        inside.map(|at| at.count_at_value()).sum()
    }
}

/// Results of uncontended lock cycles.
#[derive(Clone, Debug)]
pub(super) struct CycleStats {
    pub(super) acquire: Latencies,
    pub(super) extend: Latencies,
    pub(super) release: Latencies,
    pub(super) failed: u64,
    pub(super) last_error: Option<Error>,
}

impl CycleStats {
    pub(super) fn new() -> Self {
        CycleStats {
            acquire: Latencies::new(),
            extend: Latencies::new(),
            release: Latencies::new(),
            failed: 0,
            last_error: None,
        }
    }

    pub(super) fn fail(&mut self, error: Error) {
        self.failed += 1;
        self.last_error = Some(error);
    }

    pub(super) fn add(&mut self, other: &CycleStats) {
        self.acquire.add(&other.acquire);
        self.extend.add(&other.extend);
        self.release.add(&other.release);
        self.failed += other.failed;
        self.last_error = other.last_error.clone().or(self.last_error.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_counted_where_they_belong() {
        let ms = Duration::from_millis;
        let mut times = Latencies::new();
        (1..=100).for_each(|time| times.record(ms(time)));
        assert_eq!(
            (
                times.count(),
                times.between(ms(0), ms(11)),
                times.between(ms(90), ms(200))
            ),
            (100, 10, 11)
        );
        let near = |time: Duration, expected| time.abs_diff(expected) <= expected / 500;
        assert!(near(times.percentile(50), ms(50)) && near(times.max(), ms(100)));
        times.record(Duration::MAX);
        assert_eq!(times.count(), 101);
    }
}
