//! Names the faults that a search did not try, so that finding nothing is not read as safety.

use crate::plan::{FaultKind, Plan};
use std::collections::BTreeSet;

const NETWORK: &str = "network faults";
const CRASHES: &str = "client crashes";
const RESTARTS: &str = "restarts";
const PAUSES: &str = "pauses";
const UNFENCED_PAUSES: &str = "pauses without fencing";
const CLOCK_JUMPS: &str = "clock jumps";
const DELAYED_WRITES: &str = "delayed writes";
const FAILOVERS: &str = "failovers";
const FLUSHES: &str = "flushes";
const EVICTIONS: &str = "evictions";
const FREEZES: &str = "frozen hosts";
const FULL_MEMORY: &str = "full memory";

/// The kinds of fault that none of `plans` has, as plural nouns such as `clock jumps`.
pub fn not_tried(plans: impl IntoIterator<Item = Plan>) -> Vec<&'static str> {
    let mut tried: BTreeSet<&str> = BTreeSet::new();
    for plan in plans {
        let is_fenced = |client: u8| {
            let client = plan.clients.get(usize::from(client));
            plan.setting.resource.fence && client.is_some_and(|client| client.fenced)
        };
        for fault in &plan.faults {
            tried.extend(match fault.kind {
                FaultKind::Cut { .. }
                | FaultKind::Part { .. }
                | FaultKind::Break(..)
                | FaultKind::Strand(..) => &[NETWORK][..],
                FaultKind::Crash(_) => &[CRASHES],
                FaultKind::Restart(..) => &[RESTARTS],
                FaultKind::Pause(of, _) | FaultKind::Suspend(of, _) if is_fenced(of) => &[PAUSES],
                FaultKind::Pause(..) | FaultKind::Suspend(..) => &[PAUSES, UNFENCED_PAUSES],
                FaultKind::SetClock(..) => &[CLOCK_JUMPS],
                FaultKind::DelayWrites(..) => &[DELAYED_WRITES],
                FaultKind::Failover(..) | FaultKind::ReplicaReturns(_) => &[FAILOVERS],
                FaultKind::Flush(_) => &[FLUSHES],
                FaultKind::Evict(_) => &[EVICTIONS],
                FaultKind::Freeze(..) => &[FREEZES],
                FaultKind::Full(..) => &[FULL_MEMORY],
                // The watchdog may keep running, so this is no test of a pause.
                FaultKind::Block(..) => &[],
            });
        }
    }
    let pauses = match tried.contains(PAUSES) {
        true => UNFENCED_PAUSES,
        false => PAUSES,
    };
    let all = [
        NETWORK,
        CRASHES,
        RESTARTS,
        pauses,
        CLOCK_JUMPS,
        DELAYED_WRITES,
        FAILOVERS,
        FREEZES,
        FULL_MEMORY,
        FLUSHES,
        EVICTIONS,
    ];
    all.into_iter()
        .filter(|name| !tried.contains(name))
        .collect()
}
