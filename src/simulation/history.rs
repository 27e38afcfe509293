//! What happened in one simulated run: the faults, and what the clients observed.

use super::checks::{Check, Violation};
use super::network::{MarkerChange, Queued, Silence};
use super::plan::{Fault, Job, Millis};
use super::presence::Log;
use super::time::now;
use crate::error::Error;
use crate::lock::Held;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

#[derive(Default)]
pub(super) struct History {
    /// Those of the plan, and those that its triggers have added.
    pub(super) faults: Vec<Fault>,
    pub(super) holds: Vec<Hold>,
    pub(super) demands: Vec<Demand>,
    pub(super) calls: Vec<Call>,
    pub(super) outages: Vec<Outage>,
    /// The network writes these three.
    pub(super) markers: Arc<Mutex<Vec<MarkerChange>>>,
    pub(super) silences: Arc<Mutex<Vec<Silence>>>,
    pub(super) presence: Arc<Mutex<Log>>,
    /// When the history has ended.
    pub(super) ended: Millis,
    /// Filled in when the history ends.
    pub(super) queued: Vec<Queued>,
    /// When clients sent requests that read or change a marker. Also filled in at the end.
    pub(super) admissions: Vec<Millis>,
    /// When each ledger was created, by its master and its ID.
    pub(super) ledgers: BTreeMap<(usize, String), Millis>,
    /// When each later primary of the group took over.
    pub(super) primaries: Vec<(Millis, usize)>,
    /// `(time, node, primary)`: the node began to replicate from that primary.
    pub(super) followers: Vec<(Millis, usize, usize)>,
    /// When `masters repair` began, for each run that succeeded.
    pub(super) repairs: Vec<Millis>,
    /// The maximum TTL, once the operator has replaced it.
    pub(super) changed_max_ttl: Option<Millis>,
    /// When `masters admit` succeeded.
    pub(super) admitted: Option<Millis>,
    pub(super) procedure_done: bool,
    /// The operator is giving up lost fencing tokens.
    pub(super) accepts_loss: bool,
    pub(super) violations: Vec<Violation>,
    /// The holds that have not ended, by index.
    pub(super) open: BTreeMap<usize, Open>,
    /// The tokens that their tasks have handed over and nobody has adopted, with how long they stay.
    pub(super) handed_over: BTreeMap<String, Hold>,
    /// Each lock whose guard was turned into its parts.
    pub(super) detached: Vec<Detached>,
    /// Each token that was handed over, with the masters that its SET may not have reached by then.
    pub(super) unsettled: BTreeMap<String, Vec<usize>>,
    /// The fencing tokens of each resource that were not flagged, each with the time of its grant.
    pub(super) fences: BTreeMap<Vec<u8>, BTreeMap<u64, Millis>>,
    /// The grants whose fencing tokens some master still lacked, in order of time.
    pub(super) spreading: Vec<(Millis, Request, Held)>,
    /// The periods in which each job must not run again.
    pub(super) periods: BTreeSet<(Job, SystemTime)>,
    /// Each run of a job: from its start until its validity ended, if it was recorded, and whether it
    /// was flagged as a possible repeat.
    pub(super) runs: Vec<((Job, SystemTime), Range<Millis>, bool)>,
    /// How many calls may have recorded each period.
    pub(super) recorders: BTreeMap<(Job, SystemTime), usize>,
    /// How often each dangerous situation arose. A check means little if nothing threatened it.
    pub(super) situations: BTreeMap<String, usize>,
}

/// What a task asks for.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) client: usize,
    pub(super) job: Job,
    pub(super) names: Vec<String>,
    /// The masters of its handle.
    pub(super) list: Vec<usize>,
    /// When its handle was built.
    pub(super) built: Millis,
}

/// The interval in which a task waits for a lock, over any number of failed calls.
#[derive(Debug)]
pub(super) struct Demand {
    pub(super) request: Request,
    pub(super) from: Millis,
    pub(super) until: Millis,
    /// When the task itself has slept between two calls.
    pub(super) pauses: Vec<Range<Millis>>,
}

/// One call, until it grants the lock, fails or is cancelled.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) from: Millis,
    pub(super) until: Millis,
    pub(super) error: Option<Error>,
}

#[derive(Debug)]
pub(super) struct Hold {
    pub(super) request: Request,
    pub(super) from: Millis,
    pub(super) until: Millis,
}

/// A lock without a guard. Its hold is the time in which a task works under its parts.
#[derive(Debug)]
pub(super) struct Detached {
    pub(super) hold: Hold,
    pub(super) slot: Option<usize>,
}

/// A hold that has not ended.
pub(super) struct Open {
    pub(super) held: Held,
    /// When the masters granted it, which can be long before a periodic job begins.
    pub(super) granted: Millis,
    /// When each master of its list was last seen with its keys, or else when it began, plus the
    /// time for which rivals have had them there since.
    pub(super) seen: Vec<Millis>,
    /// When a rival's key was last seen in the place of its own.
    pub(super) contested: Option<Millis>,
    /// The masters that its validity may rest on.
    pub(super) backers: BTreeSet<usize>,
}

/// An interval in which a server cannot be relied on.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) master: usize,
    pub(super) from: Millis,
    pub(super) until: Millis,
    /// It answers nothing meanwhile.
    pub(super) is_down: bool,
    /// A quarantine follows.
    pub(super) is_quarantined: bool,
    pub(super) loses_keys: bool,
}

impl Request {
    /// Whether `other` counts against this request's [`limit`](Self::limit).
    pub(super) fn competes_with(&self, other: &Self) -> bool {
        (self.job, other.job) != (Job::Reader, Job::Reader)
            && self.names.iter().any(|name| other.names.contains(name))
    }

    /// How many competing holds leave no room for this request.
    pub(super) fn limit(&self) -> usize {
        match self.job {
            Job::Permit(permits) => permits,
            _ => 1,
        }
    }
}

impl History {
    pub(super) fn fail(&mut self, check: Check, detail: String) {
        let at = now();
        self.violations.push(Violation { check, at, detail });
    }

    pub(super) fn count(&mut self, situation: impl Into<String>) {
        *self.situations.entry(situation.into()).or_default() += 1;
    }

    /// Counts `event` if some lock is valid now.
    pub(super) fn count_holder_at(&mut self, event: &str) {
        if self.open.values().any(|open| open.held.is_held()) {
            self.count(format!("a holder during {event}"));
        }
    }

    /// Records that the hold's validity is over, if it has not ended before.
    pub(super) fn end_validity(&mut self, index: usize) {
        let until = &mut self.holds[index].until;
        *until = now().min(*until);
    }
}
