//! The only file that reads a clock: monotonic, and counting the time the host was suspended.
//!
//! `std::time::Instant` stops during suspension on Linux and macOS; a holder that slept through
//! its TTL would believe that it still holds. Wall-clock time never decides who holds a lock
//! (rule R5 in `VERIFICATION.md`).

use crate::quorum::Moment;

/// The present moment on this host's suspend-counting clock.
pub(crate) fn now() -> Moment {
    #[cfg(test)]
    if let Some(now) = super::simulated::now() {
        return now;
    }
    #[cfg(feature = "testing")]
    if let Some(now) = super::runtime_time::now() {
        return now;
    }
    monotonic()
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn monotonic() -> Moment {
    nanos(rustix::time::ClockId::Boottime)
}

/// `CLOCK_MONOTONIC` counts suspended time on macOS.
#[cfg(target_vendor = "apple")]
fn monotonic() -> Moment {
    nanos(rustix::time::ClockId::Monotonic)
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn nanos(clock: rustix::time::ClockId) -> Moment {
    let time = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let rest = u64::try_from(time.tv_nsec).unwrap_or_default();
    Moment::from_nanos(seconds.saturating_mul(1_000_000_000).saturating_add(rest))
}

/// The current time from `Instant`, which on Windows includes suspension.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the clock"
)]
fn monotonic() -> Moment {
    use std::sync::OnceLock;
    use std::time::Instant;
    static START: OnceLock<Instant> = OnceLock::new();
    let start = *START.get_or_init(Instant::now);
    // Offset by an hour, so that moments shortly before the start are representable.
    Moment::from_nanos(3_600_000_000_000).plus(start.elapsed())
}

/// The wall-clock time.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the clock"
)]
pub(crate) fn wall() -> std::time::SystemTime {
    #[cfg(all(test, feature = "testing"))]
    if let Some(now) = super::simulated::now() {
        return std::time::UNIX_EPOCH + wall_clock(now);
    }
    std::time::SystemTime::now()
}

/// The time since 1970 on the wall clock of an in-process master, and of a simulated client.
#[cfg(feature = "testing")]
pub(crate) fn wall_clock(now: Moment) -> std::time::Duration {
    use std::sync::LazyLock;
    use std::time::{Duration, UNIX_EPOCH};

    /// The wall clock's time at the origin of the monotonic clock.
    static ORIGIN: LazyLock<Duration> = LazyLock::new(|| {
        let since_1970 = wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        since_1970.saturating_sub(monotonic().since(Moment::ZERO))
    });

    // A simulation starts on 2026-01-01, so that a seed gives the same history on any day.
    #[cfg(test)]
    if super::simulated::now().is_some() {
        return Duration::from_secs(1_767_225_600).saturating_add(now.since(Moment::ZERO));
    }
    ORIGIN.saturating_add(now.since(Moment::ZERO))
}

#[cfg(test)]
mod tests {
    use super::now;

    #[test]
    fn never_goes_back() {
        let mut last = now();
        for _ in 0..10_000 {
            let next = now();
            assert!(next >= last);
            last = next;
        }
    }
}
