//! The results of a soak test.

use super::Usage;
use crate::claims::Claim;
use crate::history::EventKind;
use crate::plan::FaultKind;
use crate::scenario::Outcome;
use std::collections::BTreeMap;
use std::time::Duration;

/// The interim or final results of a soak test.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The elapsed time.
    pub length: Duration,
    /// The number of completed parts. A part is one period of faults, followed by the checks.
    pub parts: u64,
    /// The number of acquisitions.
    pub holds: u64,
    /// The number of acquisitions whose previous holder was another client.
    pub hand_overs: u64,
    /// The number of lock requests sent to masters.
    pub requests: u64,
    /// The number of injected faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The acquisition latencies, sorted.
    pub(crate) waits: Vec<Duration>,
    claims: [Counts; Claim::ALL.len()],
    stalled: [u64; Claim::ALL.len()],
    /// The resource usage of the client that is never killed, after the first and the last part.
    pub usage: Option<(Usage, Usage)>,
    /// The failure that ended the test, if any.
    pub broke: Option<Failure>,
}

impl Report {
    /// The counts for one claim.
    pub fn of(&self, claim: Claim) -> Counts {
        self.claims[claim as usize]
    }

    /// The number of parts in which `claim` is unknown, because a stall of the host can explain a
    /// missed deadline. They count as neither tested nor broken.
    pub fn stalled(&self, claim: Claim) -> u64 {
        self.stalled[claim as usize]
    }

    /// Whether nothing failed, resource usage stayed steady, and stalls left no claim unknown
    /// throughout.
    pub fn is_good(&self) -> bool {
        let is_steady = |(first, last): &(Usage, Usage)| last.is_steady_since(first);
        let is_known = |claim| self.stalled(claim) == 0 || self.of(claim).tested > 0;
        self.broke.is_none()
            && Claim::ALL.into_iter().all(is_known)
            && self.usage.as_ref().is_none_or(is_steady)
    }

    /// The given percentile (0 to 100) of the acquisition latency.
    pub fn wait(&self, percentile: usize) -> Duration {
        let rank = (self.waits.len() * percentile).div_ceil(100);
        let wait = self.waits.get(rank.saturating_sub(1));
        wait.copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, part: &Outcome, waits: &[Duration]) {
        self.parts += 1;
        self.waits.extend(waits);
        self.waits.sort_unstable();
        let mut last = None;
        for event in &part.history.events {
            match event.what {
                EventKind::Holds { token, .. } => {
                    self.holds += 1;
                    let former = last.replace(token.client);
                    self.hand_overs += u64::from(former.is_some_and(|of| of != token.client));
                }
                EventKind::Sent(_) => self.requests += 1,
                EventKind::FaultBegins(fault) => {
                    let fault_kind = part.plan.faults[usize::from(fault)].kind;
                    *self.faults.entry(kind(fault_kind)).or_default() += 1;
                }
                _ => {}
            }
        }
        for claim in Claim::ALL {
            let counts = &mut self.claims[claim as usize];
            counts.tested += u64::from(part.findings.is_tested(claim));
            counts.broken += u64::from(part.findings.broken(claim).is_some());
            self.stalled[claim as usize] += u64::from(part.findings.is_stalled(claim));
        }
    }

    pub(super) fn note_usage(&mut self, usage: Option<Usage>) {
        self.usage = match (self.usage, usage) {
            (Some((first, _)), Some(last)) => Some((first, last)),
            (None, Some(first)) => Some((first, first)),
            (known, None) => known,
        };
    }
}

/// The label of a fault. The labels are keys in the command's JSON output and must stay stable.
fn kind(fault_kind: FaultKind) -> &'static str {
    match fault_kind {
        FaultKind::Pause(..) => "a client was stopped for a while",
        FaultKind::Crash(_) => "a client was killed",
        FaultKind::Restart(..) => "a master was killed, and came back empty",
        FaultKind::SetClock(..) => "a master's clock was set",
        FaultKind::Cut { .. } => "a client and a master did not reach each other",
        FaultKind::Strand(..) => "a connection broke, and what it carried arrived late",
        FaultKind::Part { clients: 0, .. } => "a master was stopped for a while",
        FaultKind::Part { .. } => "the network fell in two",
        FaultKind::Suspend(..)
        | FaultKind::Freeze(..)
        | FaultKind::Block(..)
        | FaultKind::Failover(..)
        | FaultKind::ReplicaReturns(_)
        | FaultKind::Flush(_)
        | FaultKind::Evict(_)
        | FaultKind::Full(..)
        | FaultKind::Break(..)
        | FaultKind::DelayWrites(..) => "something else",
    }
}

/// Per-claim counts over the parts of a soak test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The parts in which the claim was threatened.
    pub tested: u64,
    /// The parts in which it was violated.
    pub broken: u64,
}

/// The failure that ended a soak test.
#[derive(Clone, Debug)]
pub struct Failure {
    /// A description.
    pub why: String,
    /// The part that failed.
    pub part: Outcome,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_that_is_unknown_throughout_is_no_success() {
        let (mut report, claim) = (Report::default(), Claim::ALL[0] as usize);
        report.stalled[claim] = 1;
        assert!(!report.is_good());
        report.claims[claim].tested = 1;
        assert!(report.is_good());
    }
}
