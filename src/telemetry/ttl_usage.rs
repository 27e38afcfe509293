//! A fixed-size, decaying histogram of hold time divided by TTL.
//!
//! Buckets are log-linear, eight per power of two, for a relative error of at most 12.5%. Counts
//! are halved periodically, so the last few thousand holds dominate.

use crate::quorum::Moment;
use std::time::Duration;

/// Covers 0 to 2^21 per mille, about two thousand TTLs.
const BUCKETS: usize = 152;
/// All counts are halved when the total reaches this.
const HALVED_AT: u32 = 4_096;
/// A p99 needs at least this many samples.
const MIN_SAMPLES: u32 = 100;
/// Rate limit of the warning.
const WARN_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct TtlUsageHistogram {
    counts: [u32; BUCKETS],
    total: u32,
    /// Time of the last warning.
    warned: Option<Moment>,
}

impl TtlUsageHistogram {
    pub(super) fn new() -> Self {
        Self {
            counts: [0; BUCKETS],
            total: 0,
            warned: None,
        }
    }

    /// Records a hold. Returns the p99 percentage if it exceeds `warn_percent` and a warning is
    /// due. Zero disables warnings.
    pub(super) fn record(
        &mut self,
        held: Duration,
        ttl: Duration,
        warn_percent: u32,
        now: Moment,
    ) -> Option<u32> {
        let ratio = per_mille(held, ttl);
        self.count(ratio);
        // Fast path: a hold below the threshold cannot push the p99 above it.
        if warn_percent == 0 || ratio <= u64::from(warn_percent).saturating_mul(10) {
            return None;
        }
        let warned_recently = self
            .warned
            .is_some_and(|warned| now.since(warned) < WARN_EVERY);
        if warned_recently || self.total < MIN_SAMPLES {
            return None;
        }
        let p99 = self.p99_percent().filter(|p99| *p99 > warn_percent)?;
        self.warned = Some(now);
        Some(p99)
    }

    /// The p99 as a percentage of the TTL, rounded up to its bucket's bound; `None` if empty.
    pub(super) fn p99_percent(&self) -> Option<u32> {
        let rank = self.total - self.total / 100;
        let mut seen = 0;
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank.max(1)
        })?;
        let percent = upper_bound(bucket).div_ceil(10);
        Some(u32::try_from(percent).unwrap_or(u32::MAX))
    }

    fn count(&mut self, ratio: u64) {
        if self.total >= HALVED_AT {
            self.counts.iter_mut().for_each(|count| *count /= 2);
            self.total = self.counts.iter().sum();
        }
        self.counts[bucket_of(ratio)] += 1;
        self.total += 1;
    }
}

fn per_mille(held: Duration, ttl: Duration) -> u64 {
    let ratio = held.as_nanos().saturating_mul(1_000) / ttl.as_nanos().max(1);
    u64::try_from(ratio).unwrap_or(u64::MAX)
}

/// Values below eight have their own bucket; larger ones use the three bits after the leading one.
fn bucket_of(ratio: u64) -> usize {
    let Ok(small) = usize::try_from(ratio.min(1 << 21)) else {
        return BUCKETS - 1;
    };
    match small.checked_ilog2() {
        Some(power @ 3..) => {
            let eighth = (small >> (power - 3)) & 7;
            let doubling = usize::try_from(power - 2).unwrap_or(BUCKETS);
            (doubling * 8 + eighth).min(BUCKETS - 1)
        }
        Some(_) | None => small,
    }
}

/// A bucket's inclusive upper bound.
fn upper_bound(bucket: usize) -> u64 {
    let (doubling, eighth) = (bucket / 8, bucket as u64 % 8);
    match doubling {
        0 => eighth,
        _ => ((8 + eighth + 1) << (doubling - 1)) - 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(1);

    fn at(secs: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_secs(secs))
    }

    fn histogram_of(holds: impl IntoIterator<Item = u64>) -> TtlUsageHistogram {
        let mut histogram = TtlUsageHistogram::new();
        for ms in holds {
            histogram.record(Duration::from_millis(ms), TTL, 0, at(0));
        }
        histogram
    }

    #[test]
    fn a_bucket_overestimates_by_at_most_an_eighth() {
        let mut last = 0;
        for ratio in (0..5_000).chain((5_000..1 << 20).step_by(997)) {
            let bucket = bucket_of(ratio);
            let step = if ratio < 5_000 { 1 } else { BUCKETS };
            assert!(bucket >= last && bucket - last <= step, "{ratio}: {bucket}");
            last = bucket;
            let most = upper_bound(bucket);
            assert!(
                ratio <= most && most <= ratio + ratio / 8,
                "{ratio}: {most}"
            );
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn p99_ignores_only_the_longest_hold_in_a_hundred() {
        assert_eq!(histogram_of([]).p99_percent(), None);
        assert_eq!(histogram_of([7]).p99_percent(), Some(1));
        let short = || std::iter::repeat_n(10, 99);
        assert_eq!(histogram_of(short().chain([900])).p99_percent(), Some(1));
        let two_long = short().chain([900, 900]);
        let p99 = histogram_of(two_long).p99_percent().unwrap();
        assert!((90..=101).contains(&p99), "{p99}");
    }

    #[test]
    fn old_holds_decay() {
        let long = std::iter::repeat_n(2_000, 500);
        let short = std::iter::repeat_n(10, 30_000);
        let p99 = histogram_of(long.chain(short)).p99_percent().unwrap();
        assert!(p99 <= 2, "{p99}");
    }

    #[test]
    fn warns_only_above_the_threshold_and_once_a_minute() {
        let mut histogram = histogram_of(std::iter::repeat_n(10, 97));
        let long = Duration::from_millis(800);
        let mut warned = |span, percent, secs| histogram.record(span, TTL, percent, at(secs));
        assert_eq!(warned(long, 50, 1), None, "98 holds are too few");
        assert_eq!(warned(long, 50, 1), None, "99 holds are too few");
        assert_eq!(warned(long, 0, 1), None, "zero never warns");
        assert_eq!(warned(long, 90, 1), None, "below the bound");
        let p99 = warned(long, 50, 2);
        assert!(p99.is_some_and(|p99| (80..=90).contains(&p99)), "{p99:?}");
        assert_eq!(warned(long, 50, 61), None, "a minute has not passed");
        assert_eq!(
            warned(Duration::ZERO, 50, 62),
            None,
            "a short hold warns of nothing"
        );
        assert!(warned(long, 50, 62).is_some());
    }
}
