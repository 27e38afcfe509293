//! Integer arithmetic for TTL, clock drift and validity (R8).
//!
//! Invariants:
//! 1. A [`Lease`] that exists leaves some validity: its TTL is above its drift.
//! 2. The end of the validity is never later than `began + TTL − drift`.

use super::{BadInput, Moment, quorum_of};
use std::time::Duration;

/// The upper limit for any TTL: a hundred years.
///
/// Servers store expiries as signed 64-bit milliseconds since 1970 and refuse a sum that
/// overflows; a hundred years is far inside that for any clock setting that makes sense.
pub const MAX_TTL: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The lower bound of the default per-master timeout.
pub const MIN_TIMEOUT: Duration = Duration::from_millis(50);
/// The upper bound of the default per-master timeout.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// The allowance for clocks that run at different rates: a share of the TTL plus a constant.
///
/// The default is 1% + 2 ms, as in other Redlock clients. The fraction covers clock rates, which
/// really differ by parts per million, and the constant covers the servers' millisecond resolution.
/// Neither covers a clock that *jumps*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drift {
    /// The share of the TTL, in parts per million.
    ppm: u32,
    /// The part that is independent of the TTL.
    constant: Duration,
}

impl Drift {
    /// An allowance of `ppm` parts per million of the TTL, plus 2 ms.
    pub const fn from_ppm(ppm: u32) -> Self {
        Self {
            ppm,
            constant: Duration::from_millis(2),
        }
    }

    /// The allowance for this TTL, rounded up to the next nanosecond.
    pub fn of(self, ttl: Duration) -> Duration {
        let share = (ttl.as_nanos().saturating_mul(u128::from(self.ppm))).div_ceil(1_000_000);
        let share = Duration::from_nanos(u64::try_from(share).unwrap_or(u64::MAX));
        share.saturating_add(self.constant)
    }
}

impl Default for Drift {
    fn default() -> Self {
        Self::from_ppm(10_000)
    }
}

/// A validated TTL and its drift allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    ttl_ms: u64,
    drift: Duration,
}

impl Lease {
    /// Checks a TTL: whole milliseconds (rounded down), above its drift, not over `longest`.
    ///
    /// # Errors
    /// - [`BadInput::TtlBelowMillisecond`] if it rounds down to zero.
    /// - [`BadInput::TtlWithinDrift`] if the drift allowance leaves no validity.
    /// - [`BadInput::TtlTooLong`] above `longest` or [`MAX_TTL`].
    pub fn new(ttl: Duration, drift: Drift, longest: Duration) -> Result<Self, BadInput> {
        let longest = longest.min(MAX_TTL);
        if ttl > longest {
            return Err(BadInput::TtlTooLong { ttl, longest });
        }

        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        if ttl_ms == 0 {
            return Err(BadInput::TtlBelowMillisecond { ttl });
        }

        let whole = Duration::from_millis(ttl_ms);
        let drift = drift.of(whole);
        if drift >= whole {
            return Err(BadInput::TtlWithinDrift { ttl, drift });
        }
        Ok(Self { ttl_ms, drift })
    }

    /// The TTL in milliseconds, as it is sent.
    pub fn ttl_ms(&self) -> u64 {
        self.ttl_ms
    }

    /// The TTL.
    pub fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The allowance for clock drift.
    pub fn drift(&self) -> Duration {
        self.drift
    }

    /// The validity if no time at all were spent: TTL − drift.
    pub fn max_validity(&self) -> Duration {
        self.ttl().saturating_sub(self.drift)
    }

    /// The end of the validity for a round that started at `began`.
    pub fn valid_until(&self, began: Moment) -> Moment {
        began.plus(self.max_validity())
    }
}

/// The settings shared by all rounds of a handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// How many masters are configured. The quorum depends only on this.
    pub masters: usize,
    /// The per-master timeout; `None` chooses TTL/10 within 50 ms and 1 s.
    pub timeout: Option<Duration>,
}

impl QuorumConfig {
    /// The quorum of the configured masters, ⌊N/2⌋ + 1.
    pub fn quorum(&self) -> usize {
        quorum_of(self.masters)
    }

    /// How long a round under this TTL waits for a master's answer.
    pub fn timeout_for(&self, ttl: Duration) -> Duration {
        self.timeout
            .unwrap_or_else(|| (ttl / 10).clamp(MIN_TIMEOUT, MAX_TIMEOUT))
    }

    /// The smallest TTL, capped at `longest`, that leaves `span` of validity even after the slowest
    /// round.
    ///
    /// Drift and timeout grow with the TTL, so this iterates to a fixed point in whole
    /// milliseconds.
    pub fn ttl_to_leave(&self, span: Duration, drift: Drift, longest: Duration) -> Duration {
        let mut ttl = span;
        while ttl < longest {
            let spent = drift.of(ttl).saturating_add(self.timeout_for(ttl));
            let needed = span.saturating_add(spent);
            if needed <= ttl {
                return ttl;
            }
            let millis = needed.as_nanos().div_ceil(1_000_000);
            ttl = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn lease(ttl: Duration) -> Result<Lease, BadInput> {
        Lease::new(ttl, Drift::default(), MAX_TTL)
    }

    #[test]
    fn drift_is_a_hundredth_and_two_milliseconds() {
        let check = |ttl_ms, drift_us| {
            assert_eq!(
                Drift::default().of(Duration::from_millis(ttl_ms)),
                Duration::from_micros(drift_us)
            );
        };
        check(30_000, 302_000);
        check(400, 6_000);
        check(1, 2_010);
        check(10_000, 102_000);
    }

    #[test]
    fn ttls_that_leave_nothing_are_refused() {
        for (ttl, ok) in [
            (Duration::ZERO, false),
            (Duration::from_micros(900), false),
            (Duration::from_millis(1), false),
            (Duration::from_millis(2), false),
            (Duration::from_millis(3), true),
            (Duration::from_millis(10), true),
            (MAX_TTL, true),
            (MAX_TTL + Duration::from_nanos(1), false),
            (Duration::from_millis(u64::MAX), false),
            (Duration::MAX, false),
        ] {
            assert_eq!(lease(ttl).is_ok(), ok, "{ttl:?}");
        }
    }

    #[test]
    fn the_max_ttl_is_a_setting() {
        let longest = Duration::from_secs(60);
        assert!(Lease::new(longest, Drift::default(), longest).is_ok());
        assert_matches!(
            Lease::new(
                longest + Duration::from_millis(1),
                Drift::default(),
                longest
            ),
            Err(BadInput::TtlTooLong { .. })
        );
    }

    #[test]
    fn ttl_to_leave_is_the_smallest_ttl_that_covers_the_slowest_round() {
        let check = |span: Duration, ppm, timeout| {
            let (drift, config) = (
                Drift::from_ppm(ppm),
                QuorumConfig {
                    masters: 3,
                    timeout,
                },
            );
            let left = |ttl| {
                let lease = Lease::new(ttl, drift, MAX_TTL).unwrap();
                let spent = config.timeout_for(lease.ttl());
                lease.max_validity().saturating_sub(spent)
            };
            let ttl = config.ttl_to_leave(span, drift, MAX_TTL);
            assert!(left(ttl) >= span, "{span:?} {ppm} {timeout:?}: {ttl:?}");
            let less = ttl.saturating_sub(Duration::from_millis(1));
            assert!(left(less) < span, "{span:?}: {ttl:?} is more than needed");
        };
        let timeouts = [None, Some(Duration::from_millis(7)), Some(MAX_TIMEOUT)];
        for span_us in [10_000, 400_000, 5_000_000, 5_000_001, 60_000_000] {
            for ppm in [0, 10_000, 500_000] {
                for timeout in timeouts {
                    check(Duration::from_micros(span_us), ppm, timeout);
                }
            }
        }
        let config = QuorumConfig {
            masters: 3,
            timeout: Some(Duration::MAX),
        };
        let longest = Duration::from_secs(60);
        let ttl = config.ttl_to_leave(Duration::from_secs(5), Drift::default(), longest);
        assert_eq!(ttl, longest, "no TTL outlasts it");
    }

    #[test]
    fn the_default_timeout_is_a_tenth_within_bounds() {
        let config = QuorumConfig {
            masters: 5,
            timeout: None,
        };
        for (ttl_ms, timeout_ms) in [(10, 50), (1_000, 100), (5_000, 500), (30_000, 1_000)] {
            let ttl = Duration::from_millis(ttl_ms);
            assert_eq!(config.timeout_for(ttl), Duration::from_millis(timeout_ms));
        }
        let set = QuorumConfig {
            timeout: Some(Duration::from_millis(7)),
            ..config
        };
        assert_eq!(
            set.timeout_for(Duration::from_secs(30)),
            Duration::from_millis(7)
        );
    }
}
