//! Decides when a sole server may grant an *external* lock: one that the caller sets through its own
//! connection, as Python's `compat` does.
//!
//! Admission decides, with one exception: like redis-py's lock, such a lock does not wait after a
//! flush or an eviction, both called *erasures* here.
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

use super::{AdmissionConfig, Marker, MarkerState, RestartPolicy, RunId, ServerTime};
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

impl Judgement {
    /// The marker that shows that `process` must not be treated as a new server.
    pub(crate) fn marker_to_remember(&self, process: &Process, now: Moment) -> Option<Marker> {
        let is_waiting = self.is_restart && self.from > now;
        // A process that never had a marker may have granted locks all the same.
        let marker = self.marker.unwrap_or(Marker {
            state: MarkerState::Member,
            run_id: self.process.run_id,
            since: ServerTime::LONG_AGO,
            longest_ttl: Duration::ZERO,
        });
        (is_waiting || marker.run_id != process.run_id).then_some(marker)
    }

    /// Keeps the count of erasures while the marker stays: a disregarded one still explains the next.
    pub(crate) fn following(self, earlier: Option<Self>) -> Self {
        let first = earlier.filter(|it| it.marker == self.marker);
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
        let at = |from: Moment, is_restart| Self {
            from: from.min(self.from),
            is_restart,
            ..self
        };
        if let Some(earlier) = earlier {
            if !self.process.continues(&earlier.process) {
                return (at(self.from, true), false);
            }
            if earlier.is_restart && earlier.from > now {
                return (at(earlier.from, true), self.marker != earlier.marker);
            }
        }
        if let Some(recorded) = evidence.recorded {
            return (at(recorded, false), false);
        }
        let erased_since =
            |count| evidence.marker_was_lost || self.erasures > count && !evidence.had_predecessor;
        // Without an erasure, a new marker corrects a restart that looked like a first start.
        let own = earlier.filter(|it| it.marker == self.marker || erased_since(it.erasures));
        let by_uptime = evidence.after_start.filter(|_| erased_since(0));
        let from = own.map(|it| it.from).into_iter().chain(by_uptime).min();
        let is_news = own.is_some_and(|it| it.from <= now);
        (at(from.unwrap_or(self.from), !erased_since(0)), is_news)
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
        let still_holds =
            |it: &Self| process.continues(&it.process) && (ignores_marker || it.marker == stored);
        let has_lost_nothing =
            |it: Marker| it.run_id == process.run_id && it.since <= ServerTime::LONG_AGO;
        let may_be_new = config.policy == RestartPolicy::Usual && earlier.is_none();
        let is_new = may_be_new && stored.is_none_or(has_lost_nothing);
        let quarantine = config.quarantine();
        earlier.filter(still_holds).unwrap_or(Self {
            process,
            from: if is_new { now } else { now.plus(quarantine) },
            is_restart: earlier.is_some(),
            marker: earlier.map_or(stored, |it| it.marker),
            erasures: 0,
        })
    }
}
