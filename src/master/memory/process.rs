//! An in-memory master's identity and clock, for restart detection.
//!
//! Invariant: an in-memory master never restarts, and injected outages lose no data.

use crate::quorum::{Moment, RunId, ServerFacts, ServerTime};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The wall clock's offset from the monotonic clock. It makes a zero timestamp older than any
/// realistic TTL, even on a host that has just booted.
const WALL_CLOCK: Duration = Duration::from_secs(1_767_225_600);

/// The simulated server process, for restart detection.
pub(super) struct Process {
    run_id: RunId,
    /// The start time.
    began: Moment,
}

impl Process {
    /// Creates a process with a unique `run_id`.
    pub(super) fn new(began: Moment) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let id = LAST.fetch_add(1, Ordering::Relaxed);
        let number = u128::from(std::process::id()) << 64 | u128::from(id);
        let Ok(run_id) = format!("{number:040x}").parse() else {
            unreachable!("forty digits are a run_id");
        };
        Self { run_id, began }
    }

    pub(super) fn facts(&self, now: Moment) -> ServerFacts {
        let millis = u64::try_from(wall_clock(now).as_millis()).unwrap_or(u64::MAX);
        let uptime = u64::try_from(now.since(self.began).as_millis()).unwrap_or(u64::MAX);
        ServerFacts {
            run_id: self.run_id,
            time: ServerTime::from_millis(millis),
            uptime: Duration::from_millis(uptime),
            promoted: false,
        }
    }
}

/// The time since 1970 on the wall clock of an in-process master.
pub(super) fn wall_clock(now: Moment) -> Duration {
    WALL_CLOCK.saturating_add(Duration::from_nanos(now.as_nanos()))
}
