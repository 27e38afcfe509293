//! The crate's only access to the clock and to sleeping.
//!
//! It uses the host's monotonic clock, which does not count suspension.

use std::time::{Duration, Instant};

/// Measures elapsed time.
#[derive(Debug, Clone, Copy)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// Starts measuring now.
    #[must_use]
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place of this crate that reads the clock"
    )]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// The time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Sleeps. Use it only where the delay is a test's input, never for synchronization.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place of this crate that sleeps"
)]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// The current time for a relay's timers.
pub(crate) fn timer_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Polls until the condition holds. Returns `false` on timeout.
#[must_use]
pub fn eventually(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    poll(within, || condition().then_some(())).is_some()
}

/// Polls until there is a value, at least once and a last time after the timeout.
pub(crate) fn poll<T>(within: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let watch = Stopwatch::start();
    let mut step = Duration::from_millis(1);
    loop {
        let last = watch.elapsed() >= within;
        if let Some(found) = ask() {
            return Some(found);
        }
        if last {
            return None;
        }
        pause(step);
        step = (step * 2).min(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_asked_at_least_once_and_not_for_ever() {
        let mut asked = 0;
        assert!(!eventually(Duration::ZERO, || {
            asked += 1;
            false
        }));
        assert_eq!(asked, 1);
        assert!(eventually(Duration::from_secs(5), || {
            asked += 1;
            asked == 4
        }));
    }
}
