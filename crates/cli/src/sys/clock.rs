//! The CLI's clock.
//!
//! It counts suspended time, as lock validity does. All processes of a host share it, so a deadline
//! can be sent to the warden as plain nanoseconds.

use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
// The closest equivalent on macOS and the BSDs. On macOS it counts sleep.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Nanoseconds since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(u64);

impl Instant {
    pub(crate) fn now() -> Self {
        let now = clock_gettime(CLOCK);
        let secs = u64::try_from(now.tv_sec).unwrap_or(0);
        let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
        Instant(secs.saturating_mul(1_000_000_000).saturating_add(nanos))
    }

    /// An instant that another process of this host sent.
    pub(crate) fn from_nanos(nanos: u64) -> Self {
        Instant(nanos)
    }

    pub(crate) fn as_nanos(self) -> u64 {
        self.0
    }

    /// Saturating addition.
    pub(crate) fn after(self, duration: Duration) -> Self {
        Instant(self.0.saturating_add(nanos(duration)))
    }

    /// Saturating subtraction.
    pub(crate) fn before(self, duration: Duration) -> Self {
        Instant(self.0.saturating_sub(nanos(duration)))
    }

    /// Time remaining until this instant; zero once it has passed.
    pub(crate) fn left(self) -> Duration {
        self.since(Instant::now())
    }

    /// How long it has been since `earlier`; zero if that is later.
    pub(crate) fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    pub(crate) fn has_passed(self) -> bool {
        Instant::now() >= self
    }
}

/// Time since the Unix epoch. It selects a job's period, and is compared with the masters' clocks.
#[expect(clippy::disallowed_methods, reason = "no deadline depends on it")]
pub(crate) fn wall() -> Duration {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default()
}

/// Maximum sleep between clock reads. Tokio's timers stop during suspend, so this bounds how late a
/// deadline is noticed after resuming.
const SLICE: Duration = Duration::from_millis(200);

/// Sleeps until `instant`.
pub(crate) async fn until(instant: Instant) {
    loop {
        let left = instant.left();
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(SLICE)).await;
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
