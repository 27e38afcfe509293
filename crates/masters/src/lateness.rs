//! Measures the host's scheduling latency while tests run.
//!
//! Nothing in this workspace uses it, but it is a released item. Its thread runs only once it is called.

use crate::clock::{Stopwatch, pause};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long the meter sleeps at a time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);
/// The time that one slot covers.
const SLOT: Duration = Duration::from_secs(2);
/// The window length in slots. It exceeds any single wait that a test asserts on.
const SLOTS: usize = 8;

struct Meter {
    since: Stopwatch,
    /// Per slot: its number in the high 32 bits, its worst latency in µs in the low 32.
    worst: [AtomicU64; SLOTS],
}

/// The worst wake-up latency of a sleeping thread in about the last 16 seconds.
///
/// The first call starts a measuring thread that runs until the process exits, so call this once
/// before the timed operation.
pub fn lateness() -> Duration {
    static METER: OnceLock<&'static Meter> = OnceLock::new();
    METER.get_or_init(start).worst()
}

fn start() -> &'static Meter {
    let meter: &'static Meter = Box::leak(Box::new(Meter {
        since: Stopwatch::start(),
        worst: [const { AtomicU64::new(0) }; SLOTS],
    }));
    let run = move || {
        loop {
            let watch = Stopwatch::start();
            pause(SAMPLE_INTERVAL);
            meter.record(watch.elapsed().saturating_sub(SAMPLE_INTERVAL));
        }
    };
    // Without the thread the latency stays zero, which gives the tightest limits.
    drop(
        std::thread::Builder::new()
            .name("lateness".to_owned())
            .spawn(run),
    );
    meter
}

impl Meter {
    /// The current slot's sequence number.
    fn slot(&self) -> u64 {
        self.since.elapsed().as_secs() / SLOT.as_secs()
    }

    fn record(&self, late: Duration) {
        let slot = self.slot();
        let late = u64::from(u32::try_from(late.as_micros()).unwrap_or(u32::MAX));
        self.entry(slot)
            .fetch_max(slot << 32 | late, Ordering::Relaxed);
    }

    fn worst(&self) -> Duration {
        let oldest = self
            .slot()
            .saturating_sub(u64::try_from(SLOTS).unwrap_or_default());
        let values = self.worst.iter().map(|slot| slot.load(Ordering::Relaxed));
        let recent = values.filter(|value| value >> 32 >= oldest);
        let worst = recent.map(|value| value & u64::from(u32::MAX)).max();
        Duration::from_micros(worst.unwrap_or_default())
    }

    fn entry(&self, slot: u64) -> &AtomicU64 {
        let index = usize::try_from(slot).unwrap_or_default() % SLOTS;
        &self.worst[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_is_remembered() {
        let meter = Meter {
            since: Stopwatch::start(),
            worst: [const { AtomicU64::new(0) }; SLOTS],
        };
        meter.record(Duration::from_millis(3));
        meter.record(Duration::from_millis(70));
        meter.record(Duration::from_millis(5));
        assert_eq!(meter.worst(), Duration::from_millis(70));
    }

    #[test]
    fn the_meter_runs() {
        lateness();
        assert!(crate::eventually(Duration::from_secs(5), || lateness() > Duration::ZERO));
    }
}
