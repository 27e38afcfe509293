//! What the clients observed. The safety checks run as it is recorded.

use super::checks::{Check, Violation};
use super::plan::{FOREVER, Job, Millis};
use super::time::now;
use crate::lock::Held;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

#[derive(Default)]
pub(super) struct History {
    pub(super) holds: Vec<Hold>,
    pub(super) demands: Vec<Demand>,
    pub(super) outages: Vec<Outage>,
    /// When each later primary of the group took over.
    pub(super) primaries: Vec<(Millis, usize)>,
    /// `(time, node, primary)`: the node began to replicate from that primary.
    pub(super) followers: Vec<(Millis, usize, usize)>,
    /// When `masters repair` began, for each run that succeeded.
    pub(super) repairs: Vec<Millis>,
    /// The maximum TTL, once `set-max-ttl` has succeeded.
    pub(super) changed_max_ttl: Option<Millis>,
    pub(super) procedure_done: bool,
    /// The operator is giving up lost fencing tokens.
    pub(super) accepts_loss: bool,
    pub(super) violations: Vec<Violation>,
    /// The holds that have not ended, by index.
    pub(super) open: BTreeMap<usize, Held>,
    /// The largest fencing token of each resource that was not flagged with `fence_may_repeat`.
    pub(super) fences: BTreeMap<Vec<u8>, u64>,
    /// The periods in which each job must not run again.
    pub(super) periods: BTreeSet<(Job, SystemTime)>,
}

/// What a task asks for.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) client: usize,
    pub(super) job: Job,
    pub(super) names: Vec<String>,
    /// The masters of its handle.
    pub(super) list: Vec<usize>,
}

/// The interval in which a task waits for a lock, over any number of failed calls.
#[derive(Debug)]
pub(super) struct Demand {
    pub(super) request: Request,
    pub(super) from: Millis,
    pub(super) until: Millis,
}

#[derive(Debug)]
pub(super) struct Hold {
    pub(super) request: Request,
    pub(super) from: Millis,
    pub(super) until: Millis,
}

#[derive(Debug)]
pub(super) struct Outage {
    pub(super) master: usize,
    pub(super) from: Millis,
    pub(super) until: Millis,
    pub(super) restarts: bool,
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

    /// Records a grant, and returns its index.
    pub(super) fn begin_hold(&mut self, request: &Request, held: Held) -> usize {
        if held.is_held() {
            self.check_limit(request, &held);
            self.check_fences(request, &held);
        }
        self.open.insert(self.holds.len(), held);
        self.holds.push(Hold {
            request: request.clone(),
            from: now(),
            until: FOREVER,
        });
        self.holds.len() - 1
    }

    pub(super) fn end_hold(&mut self, index: usize) {
        self.open.remove(&index);
        self.holds[index].until = now();
    }

    /// Checks the number of valid holders. Doing so at each grant suffices, since only a grant adds one.
    fn check_limit(&mut self, request: &Request, held: &Held) {
        let valid = self.open.iter().filter(|(_, other)| other.is_held());
        let rivals = Vec::from_iter(
            valid.filter(|(index, _)| request.competes_with(&self.holds[**index].request)),
        );
        let same_slot =
            |(_, other): &(_, &Held)| held.slot().is_some() && other.slot() == held.slot();
        if rivals.len() >= request.limit() || rivals.iter().any(same_slot) {
            let rivals = Vec::from_iter(rivals.iter().map(|(index, _)| &self.holds[**index]));
            let detail = format!("{request:?} was granted beside {rivals:?}");
            self.fail(Check::Holders, detail);
        }
    }

    fn check_fences(&mut self, request: &Request, held: &Held) {
        if held.fence_may_repeat() || self.accepts_loss {
            return;
        }
        for (name, fence) in held.resources().zip(held.fences()) {
            let fence = fence.number();
            if let Some(earlier) = self
                .fences
                .insert(name.to_vec(), fence)
                .filter(|earlier| *earlier >= fence)
            {
                self.fail(
                    Check::Fences,
                    format!("{request:?} got {fence} after {earlier}"),
                );
            }
        }
    }
}
