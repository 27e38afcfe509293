//! Which shares of their TTL locks were held for, in a small fixed memory that forgets.
//!
//! Shares are counted in buckets that grow with them, eight to a doubling, so that a share is known
//! to an eighth of itself. Once enough are counted all counts are halved: the latest some thousand
//! holds outweigh what was before. It reads no clock.

use crate::quorum::Moment;
use std::time::Duration;

/// Shares from 0 to 2^20 per mille (a thousand TTLs), eight buckets a doubling.
const BUCKETS: usize = 152;
/// Counts are halved at this many: a burst of long holds is forgotten after some thousand short ones.
const HALVED_AT: u32 = 4_096;
/// Fewer holds than these have no hundredth to speak of.
const LEAST_TO_WARN: u32 = 100;
/// The least time from one warning to the next: one line a minute is read, thousands are not.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// How long locks were held, as shares of their TTL.
#[derive(Debug)]
pub(super) struct TtlUsageHistogram {
    counts: [u32; BUCKETS],
    total: u32,
    /// When a warning was due last.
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

    /// Counts a hold; says the share that the longest hundredth exceeds, in percent, if a
    /// warning of it is due: it is above `warn_percent`, which is not zero.
    pub(super) fn note(
        &mut self,
        held: Duration,
        ttl: Duration,
        warn_percent: u32,
        now: Moment,
    ) -> Option<u32> {
        let share = per_mille(held, ttl);
        self.count(share);
        // A hold below the bound moves nothing above it, so most holds cost no more than this.
        if warn_percent == 0 || share <= u64::from(warn_percent).saturating_mul(10) {
            return None;
        }
        let rests = self
            .warned
            .is_some_and(|warned| now.since(warned) < WARN_EVERY);
        if rests || self.total < LEAST_TO_WARN {
            return None;
        }
        let p99 = self.p99_percent().filter(|p99| *p99 > warn_percent)?;
        self.warned = Some(now);
        Some(p99)
    }

    /// The share of the TTL that 99 of 100 holds do not exceed, in percent, at most an eighth too
    /// great; none before the first hold.
    pub(super) fn p99_percent(&self) -> Option<u32> {
        let rank = self.total - self.total / 100;
        let mut seen = 0;
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank.max(1)
        })?;
        let percent = most_of(bucket).div_ceil(10);
        Some(u32::try_from(percent).unwrap_or(u32::MAX))
    }

    fn count(&mut self, share: u64) {
        if self.total >= HALVED_AT {
            self.counts.iter_mut().for_each(|count| *count /= 2);
            self.total = self.counts.iter().sum();
        }
        self.counts[bucket_of(share)] += 1;
        self.total += 1;
    }
}

fn per_mille(held: Duration, ttl: Duration) -> u64 {
    let share = held.as_nanos().saturating_mul(1_000) / ttl.as_nanos().max(1);
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// Below eight each share has its bucket; above, the three bits after the first choose it.
fn bucket_of(share: u64) -> usize {
    let Ok(small) = usize::try_from(share.min(1 << 21)) else {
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

/// The greatest share that a bucket holds.
fn most_of(bucket: usize) -> u64 {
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

    fn noted(holds: impl IntoIterator<Item = u64>) -> TtlUsageHistogram {
        let mut shares = TtlUsageHistogram::new();
        for ms in holds {
            shares.note(Duration::from_millis(ms), TTL, 0, at(0));
        }
        shares
    }

    #[test]
    fn every_share_is_in_a_bucket_that_is_at_most_an_eighth_too_great() {
        let mut last = 0;
        for share in (0..5_000).chain((5_000..1 << 20).step_by(997)) {
            let bucket = bucket_of(share);
            let step = if share < 5_000 { 1 } else { BUCKETS };
            assert!(bucket >= last && bucket - last <= step, "{share}: {bucket}");
            last = bucket;
            let most = most_of(bucket);
            assert!(
                share <= most && most <= share + share / 8,
                "{share}: {most}"
            );
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn one_hold_in_a_hundred_is_told() {
        assert_eq!(noted([]).p99_percent(), None);
        assert_eq!(noted([7]).p99_percent(), Some(1));
        let short = || std::iter::repeat_n(10, 99);
        assert_eq!(noted(short().chain([900])).p99_percent(), Some(1));
        let two_long = short().chain([900, 900]);
        let p99 = noted(two_long).p99_percent().unwrap();
        assert!((90..=101).contains(&p99), "{p99}");
    }

    #[test]
    fn what_was_long_ago_is_forgotten() {
        let long = std::iter::repeat_n(2_000, 500);
        let short = std::iter::repeat_n(10, 30_000);
        let p99 = noted(long.chain(short)).p99_percent().unwrap();
        assert!(p99 <= 2, "{p99}");
    }

    #[test]
    fn a_warning_is_due_once_a_minute_and_above_the_bound_alone() {
        let mut shares = noted(std::iter::repeat_n(10, 97));
        let long = Duration::from_millis(800);
        let mut warned = |span, percent, secs| shares.note(span, TTL, percent, at(secs));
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
