//! Decides when a sole server may grant an *external* lock: one that the caller sets through its own
//! connection, as Python's `compat` does.
//!
//! Admission decides, with two exceptions: like redis-py's lock, such a lock waits neither for a roll
//! call, nor after a flush or an eviction. These two are called *erasures* here.
//!
//! Suppose that the quarantine lasts 60 s, and a server starts at 0 s and is flushed at 20 s.
//! Admission makes it wait until 80 s. External locks wait until 60 s, as they would without the
//! flush, and not at all if a client had cleared that process before. The tests list the cases.
//!
//! Invariants:
//! 1. A judgement is about one process, and is never later than admission's.
//! 2. An erasure neither shortens nor lengthens a known restart's quarantine.

#[cfg(test)]
mod tests;

use super::{AdmissionConfig, Marker, MarkerState, Origin, RestartPolicy, RunId, ServerTime};
use crate::quorum::Moment;
use std::time::Duration;

/// A server process during one term as primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    run_id: RunId,
    /// Its replication ID, if that replaced another. Otherwise the ID also changes harmlessly.
    lineage: Option<RunId>,
}

impl Process {
    pub(crate) fn new(run_id: RunId, lineage: Option<&str>) -> Self {
        let lineage = lineage.and_then(|id| id.parse().ok());
        Self { run_id, lineage }
    }

    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        self.run_id == earlier.run_id && self.lineage.is_none_or(|id| Some(id) == earlier.lineage)
    }
}

/// When a process may grant external locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Judgement {
    pub(crate) process: Process,
    pub(crate) from: Moment,
    /// Whether the wait until then is certainly not due to an erasure.
    pub(crate) is_restart: bool,
    /// The latest marker that admission has accepted.
    pub(crate) marker: Option<Marker>,
    /// How many erasures the process had counted when that marker was first judged.
    pub(crate) erasures: u64,
}

/// What shows whether an erasure began a quarantine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErasureEvidence {
    /// The client that began it found the marker missing.
    pub(crate) marker_was_lost: bool,
    /// That client knew of an earlier process.
    pub(crate) had_predecessor: bool,
    /// When a quarantine since the start of the process ends, unless it was promoted later.
    pub(crate) after_start: Option<Moment>,
    /// The judgement in the flush record, from a client that knew the process before.
    pub(crate) recorded: Option<Moment>,
}

impl Marker {
    /// The marker as external locks see it: for them, a roll call is an admission from its start.
    pub(crate) fn as_granting(self) -> Self {
        match self.state {
            MarkerState::Fresh => Self {
                state: MarkerState::Member,
                by_roll_call: true,
                ..self
            },
            MarkerState::Seen | MarkerState::Member => self,
        }
    }

    /// Whether `stored` shows that this marker was lost, and that no quarantine or operator has
    /// dealt with that.
    pub(crate) fn was_lost(&self, stored: Option<Self>, quarantine: Duration) -> bool {
        stored.is_none_or(|stored| {
            let is_same = (stored.state, stored.since) == (self.state, self.since);
            // A roll call's result is dated at least one quarantine before its start.
            let is_its_result = self.state == MarkerState::Fresh
                && stored.origin() == Origin::RollCall
                && stored.since <= self.since.minus(quarantine);

            let continues = stored.run_id == self.run_id && (is_same || is_its_result);
            stored.is_open_to_objection() && !continues
        })
    }
}

impl Judgement {
    /// The marker that shows that `process` must not be treated as a new server.
    pub(crate) fn marker_to_remember(&self, process: &Process, now: Moment) -> Option<Marker> {
        let is_waiting = self.is_restart && self.from > now;
        // A process that never had a marker may have granted locks all the same.
        let mut marker = self.marker.unwrap_or(Marker {
            state: MarkerState::Member,
            run_id: self.process.run_id,
            since: ServerTime::LONG_AGO,
            max_ttl: Duration::ZERO,
            by_roll_call: false,
        });
        if marker.run_id == RunId::HIDDEN {
            marker.run_id = self.process.run_id;
        }
        (is_waiting || marker.run_id != process.run_id).then_some(marker.as_granting())
    }

    /// The marker of the roll call during which external locks were cleared, if they were.
    pub(crate) fn roll_call(&self, now: Moment) -> Option<Marker> {
        self.marker
            .filter(|marker| marker.state == MarkerState::Fresh && self.from <= now)
    }

    /// Whether the process has lost the marker of this judgement, given the `stored` one.
    pub(crate) fn has_lost_marker(&self, stored: Option<Marker>, quarantine: Duration) -> bool {
        self.marker
            .is_some_and(|marker| marker.was_lost(stored, quarantine))
    }

    /// Keeps the count of erasures while the marker stays: a disregarded one still explains the next.
    pub(crate) fn following(self, earlier: Option<Self>) -> Self {
        let first = earlier.filter(|earlier| earlier.marker == self.marker);
        let erasures = first.unwrap_or(self).erasures;
        Self { erasures, ..self }
    }

    /// Takes any erasure's part out of admission's judgement. Also returns whether the result should
    /// go into the flush record, because other clients could not derive it.
    pub(crate) fn waive(
        self,
        earlier: Option<Self>,
        evidence: ErasureEvidence,
        now: Moment,
    ) -> (Self, bool) {
        // Never later than admission's judgement (invariant 1).
        let waiting_until = |from: Moment, is_restart| Self {
            from: from.min(self.from),
            is_restart,
            ..self
        };

        if let Some(earlier) = earlier {
            // Another process or term is a restart, of which nothing is waived.
            if !self.process.continues(&earlier.process) {
                return (waiting_until(self.from, true), false);
            }

            // A known restart's quarantine keeps its end, even under a new marker (invariant 2).
            if earlier.is_restart && earlier.from > now {
                return (
                    waiting_until(earlier.from, true),
                    self.marker != earlier.marker,
                );
            }
        }

        if let Some(recorded) = evidence.recorded {
            return (waiting_until(recorded, false), false);
        }

        let erased_since =
            |count| evidence.marker_was_lost || self.erasures > count && !evidence.had_predecessor;
        // Without an erasure, a new marker corrects a restart that looked like a first start.
        let still_valid = earlier
            .filter(|earlier| earlier.marker == self.marker || erased_since(earlier.erasures));

        // The wait ends when it would have without the erasure: by this client's earlier judgement,
        // or a quarantine after the start of the process.
        let by_earlier = still_valid.map(|earlier| earlier.from);
        let by_uptime = evidence.after_start.filter(|_| erased_since(0));
        let from = by_earlier.into_iter().chain(by_uptime).min();

        let should_record = by_earlier.is_some_and(|from| from <= now);
        (
            waiting_until(from.unwrap_or(self.from), !erased_since(0)),
            should_record,
        )
    }

    /// The judgement while admission has none of `process`, whose marker is `stored`.
    ///
    /// Whatever may have lost locks waits for a whole quarantine, which needs no evidence. With
    /// `ignores_marker`, only another process ends the earlier judgement.
    pub(crate) fn without_admission(
        process: Process,
        stored: Option<Marker>,
        earlier: Option<Self>,
        ignores_marker: bool,
        config: &AdmissionConfig,
        now: Moment,
    ) -> Self {
        let has_lost_nothing = |marker: Marker| {
            let looks_new = marker.state == MarkerState::Fresh;
            marker.run_id == process.run_id && (marker.origin() != Origin::Loss || looks_new)
        };
        let may_be_new = config.policy == RestartPolicy::Usual && earlier.is_none();
        let is_new = may_be_new && stored.is_none_or(has_lost_nothing);
        let quarantine = config.quarantine();

        let still_holds = |earlier: &Self| {
            process.continues(&earlier.process) && (ignores_marker || earlier.marker == stored)
        };
        earlier.filter(still_holds).unwrap_or(Self {
            process,
            from: if is_new { now } else { now.plus(quarantine) },
            is_restart: earlier.is_some(),
            marker: earlier.map_or(stored, |earlier| earlier.marker),
            erasures: 0,
        })
    }
}
