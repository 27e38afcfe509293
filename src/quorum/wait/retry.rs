//! Exponential backoff with full jitter (R11).
//!
//! Invariant: a pause is never zero and never above its cap.

use std::time::Duration;

/// The minimum delay, so that a waiter never spins.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// The backoff cap while subscribed to releases on a quorum.
///
/// It bounds the delay after a lost notification. Fifty waiting processes then make about twenty
/// attempts per second.
const LONG_CAP: Duration = Duration::from_secs(5);

/// The maximum jitter for waiters that all wake at the same known moment.
const MAX_JITTER: Duration = Duration::from_millis(250);

/// Exponential backoff with full jitter.
///
/// Jitter desynchronizes contenders, and growth limits their load. The default of 10 ms to 250 ms
/// leaves a free lock idle for at most 250 ms, at eight attempts per second per waiter. With
/// release notifications the cap is 5 s, since a release interrupts the delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    first: Duration,
    cap: Duration,
    long_cap: Duration,
    probing: bool,
}

impl Retry {
    /// Pauses up to `first` after the first refusal, doubling up to `cap`.
    ///
    /// Bounds below one millisecond count as one millisecond, and a cap below `first` as `first`.
    pub fn new(first: Duration, cap: Duration) -> Self {
        let first = first.max(MIN_PAUSE);
        let cap = cap.max(first);
        Self {
            first,
            cap,
            long_cap: cap.max(LONG_CAP),
            probing: true,
        }
    }

    /// Sets the cap that applies while subscribed to releases on a quorum.
    ///
    /// It is raised to at least the ordinary cap.
    #[must_use]
    pub fn with_long_cap(mut self, long_cap: Duration) -> Self {
        self.long_cap = long_cap.max(self.cap);
        self
    }

    /// Sets whether retries probe one master first; on by default.
    #[must_use]
    pub fn with_probing(mut self, probing: bool) -> Self {
        self.probing = probing;
        self
    }

    /// Whether retries probe one master first.
    pub fn probes(&self) -> bool {
        self.probing
    }

    /// The delay after `refusals` refusals. `draw` is a uniformly random `u64`.
    pub fn pause(&self, refusals: u32, draw: u64) -> Duration {
        self.backoff(refusals, self.cap, draw)
    }

    /// As [`pause`](Self::pause), while subscribed to releases on a quorum.
    pub fn long_pause(&self, refusals: u32, draw: u64) -> Duration {
        // The bound grows fourfold per refusal, or two doublings: the first retry resolves split
        // votes, and later ones are only a fallback.
        let doublings = refusals.saturating_mul(2).saturating_sub(1);
        self.backoff(doublings, self.long_cap, draw)
    }

    /// The jitter to add to a moment that all waiters know, such as an expiry.
    pub fn jitter(&self, draw: u64) -> Duration {
        self.backoff(1, self.cap.min(MAX_JITTER), draw)
    }

    fn backoff(&self, refusals: u32, cap: Duration, draw: u64) -> Duration {
        let factor = 1_u32
            .checked_shl(refusals.saturating_sub(1))
            .unwrap_or(u32::MAX);
        let bound = self.first.saturating_mul(factor).min(cap);
        let span = bound.saturating_sub(MIN_PAUSE);
        // span × draw / 2^64, in whole nanoseconds: at most the span.
        let share = (span.as_nanos().min(u128::from(u64::MAX)) * u128::from(draw)) >> 64;
        MIN_PAUSE.saturating_add(Duration::from_nanos(
            u64::try_from(share).unwrap_or(u64::MAX),
        ))
    }
}

impl Default for Retry {
    fn default() -> Self {
        Self::new(Duration::from_millis(10), Duration::from_millis(250))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_settings_are_legal() {
        for (first, cap) in [
            (Duration::ZERO, Duration::ZERO),
            (Duration::from_secs(1), Duration::ZERO),
            (Duration::MAX, Duration::MAX),
        ] {
            let retry = Retry::new(first, cap);
            for refusals in [0, 1, 2, 31, 32, 33, u32::MAX] {
                for draw in [0, 1, u64::MAX / 2, u64::MAX] {
                    let pause = retry.pause(refusals, draw);
                    assert!(pause >= MIN_PAUSE && pause <= cap.max(first).max(MIN_PAUSE));
                    assert!((MIN_PAUSE..=MAX_JITTER).contains(&retry.jitter(draw)));
                }
            }
        }
    }

    #[test]
    fn the_long_cap_is_reached_and_kept_and_never_below_the_other() {
        let ms = Duration::from_millis;
        let retry = Retry::new(ms(10), ms(250)).with_long_cap(ms(1_000));
        assert!(retry.long_pause(20, u64::MAX) <= ms(1_000));
        assert!(retry.long_pause(20, u64::MAX) > ms(999));
        assert!(retry.long_pause(1, u64::MAX) <= ms(10), "it grows as well");
        assert!(retry.long_pause(2, u64::MAX) <= ms(40));
        let odd = Retry::new(ms(10), ms(250)).with_long_cap(ms(5));
        assert!(odd.long_pause(20, u64::MAX) > ms(249));
    }
}
