//! A soak test: real masters and clients under random faults, for any duration.
//!
//! One deployment is used throughout. To bound memory, the test runs in parts. Each part injects
//! faults, clears them, requires every client to finish and every key to disappear, and checks its
//! history. The seed determines the faults, but not how they interleave with the clients.

mod fault_schedule;
mod part;
mod report;
mod stalls;
mod usage;

pub use self::report::{Counts, Failure, Report};
pub use self::usage::Usage;

use self::fault_schedule::FaultSchedule;
use self::stalls::StallMonitor;
use super::RunError;
use super::clock::Timestamp;
use super::scripts::SOON;
use super::testbed::Testbed;
use crate::plan::{Barrier, ClientPlan, Jobs, LockModel, Plan, Setting};
use std::time::Duration;

/// The number of masters.
pub const MASTERS: u8 = 5;
/// The number of competing clients.
pub const CLIENTS: u8 = 4;
/// The TTL of every lock, also used as the maximum TTL.
pub const TTL: Duration = Duration::from_secs(3);

/// The scenario name passed to clients, followed by the seed.
pub(super) const NAME: &str = "soak-";
/// The duration of each part's fault phase.
const PART: Duration = Duration::from_secs(20);

/// The plan of each part, without its faults.
pub(super) fn plan(seed: u64) -> Plan {
    let client = |me: u8| ClientPlan {
        // Jobs are assigned one at a time, each to two clients.
        jobs: Jobs::Shared(u8::MAX),
        // One client runs without a watchdog, so that long work outlasts its lock.
        watchdog: me != 1,
        fenced: true,
        ..ClientPlan::default()
    };
    Plan {
        seed,
        setting: Setting {
            masters: MASTERS.into(),
            ttl: TTL,
            max_ttl: TTL,
            soon: SOON,
            late_sets: true,
            resource: Barrier {
                fence: true,
                ..Barrier::default()
            },
            ..Setting::default()
        },
        clients: (0..CLIENTS).map(client).collect(),
        faults: Vec::new(),
        model: LockModel {
            is_real: true,
            ..LockModel::default()
        },
    }
}

/// Runs for about `span` or until the first failure, calling `callback` with the report after each
/// part.
///
/// # Errors
/// A program is missing or a server did not start. An error is not a verdict on the lock.
pub fn run(
    seed: u64,
    span: Duration,
    mut callback: impl FnMut(&Report),
) -> Result<Report, RunError> {
    let mut schedule = FaultSchedule::new(seed);
    let mut plan = plan(seed);
    // Only servers whose clock the initial plan steps are started with an adjustable clock.
    plan.faults = schedule.set_clocks();
    let mut testbed = Testbed::start(&format!("{NAME}{seed}"), plan)?;
    let mut report = Report::default();
    let monitor = StallMonitor::start()?;
    let began = Timestamp::now();
    while let left = span.saturating_sub(Timestamp::now().since(began))
        && !left.is_zero()
        && report.broke.is_none()
    {
        testbed.run_part(&mut schedule, left.min(PART), &monitor, &mut report)?;
        report.length = Timestamp::now().since(began);
        callback(&report);
    }
    if report.broke.is_none() {
        testbed.end(&mut report);
    }
    report.length = Timestamp::now().since(began);
    Ok(report)
}
