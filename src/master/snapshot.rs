//! One reading of a master's restart marker: what the replies say, and what an edit would store.
//!
//! `marker.rs` explains the marker and the lineage.

use super::{Fault, QuarantineCause, ServerReport, Syncs};
use crate::quorum::{GroupEvidence, Marker, Observation};
use std::time::Duration;

/// A master's marker and the evidence for judging it.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) report: ServerReport,
    /// The marker's text, and the replication ID and count of synchronizations recorded with it.
    pub(crate) stored: [Vec<u8>; 3],
    /// Where a promoted server records its replication ID, or why it cannot.
    pub(crate) lineage_key: Result<Option<Vec<u8>>, Fault>,
    /// Whether its URL has `replicas`.
    pub(crate) is_group: bool,
    /// Set in a group whose primary can be replaced without learning it.
    pub(crate) syncs: Option<Syncs>,
    /// Why it is quarantined, once that was determined or looked up.
    pub(crate) cause: Option<QuarantineCause>,
}

impl Snapshot {
    pub(crate) fn observation(&self) -> Observation {
        let mut seen = Observation::new(self.report.facts, Marker::parse(&self.stored[0]).ok());
        seen.never_deleted = self.report.never_deleted;
        seen.has_expiring_keys = self.report.has_expiring_keys;
        let may_be_replaced = self.unrecorded_syncs() > Some(0);
        seen.lineage_changed = may_be_replaced
            || matches!(self.lineage_key, Ok(Some(_))) && self.stored[1] != self.replication_id();
        // With `replicas=0`, a server that shows no replication is like any single server.
        let is_plain = matches!(self.lineage_key, Ok(None)) && !self.report.replicated;
        seen.group = self.is_group.then_some(GroupEvidence {
            may_be_new: is_plain || self.is_declared_new() && !may_be_replaced,
        });
        seen
    }

    /// Whether `masters start` has started this primary, and no client has given it a marker since.
    fn is_declared_new(&self) -> bool {
        self.stored[1].strip_prefix(b"new ") == Some(self.replication_id())
    }

    /// The full synchronizations since this primary's record; `None` if it has none.
    pub(crate) fn unrecorded_syncs(&self) -> Option<u64> {
        let is_own = self.stored[1] == self.replication_id() || self.is_declared_new();
        let syncs = self.syncs.as_ref().filter(|_| is_own)?;
        syncs.since(&self.stored[2])
    }

    /// The snapshot as it would be after recording all synchronizations.
    pub(crate) fn with_recorded_syncs(&self) -> Self {
        let mut recorded = self.clone();
        if let Some(syncs) = &self.syncs {
            recorded.stored[2] = syncs.record();
        }
        recorded
    }

    /// The maximum TTL in a valid marker.
    pub(crate) fn max_ttl(&self) -> Option<Duration> {
        Some(self.observation().marker?.longest_ttl)
    }

    /// Whether the key holds something other than a marker.
    pub(crate) fn is_invalid(&self) -> bool {
        !self.stored[0].is_empty() && Marker::parse(&self.stored[0]).is_err()
    }

    /// Why a failover back to this server would go undetected, if it was promoted.
    pub(crate) fn lineage_fault(&self) -> Option<Fault> {
        let fault = self.lineage_key.as_ref().err()?;
        let consequence = "failovers are not detected without the key quorumlock:lineage";
        Some(fault.clone().explained(consequence))
    }

    /// The snapshot as it would be after storing `marker`.
    pub(crate) fn with_marker(&self, marker: Marker) -> Self {
        let mut changed = self.with_recorded_syncs();
        changed.stored[0] = marker.to_string().into();
        changed.stored[1] = self.replication_id().into();
        changed
    }

    /// The snapshot with only the marker's maximum TTL changed. Unlike `with_marker`, this keeps the
    /// recorded replication ID, so it does not hide a promotion.
    pub(crate) fn with_max_ttl(&self, longest_ttl: Duration) -> Option<Self> {
        let mut changed = self.clone();
        changed.stored[0] = Marker {
            longest_ttl,
            ..self.observation().marker?
        }
        .to_string()
        .into();
        Some(changed)
    }

    fn replication_id(&self) -> &[u8] {
        self.report
            .replication_id
            .as_deref()
            .unwrap_or_default()
            .as_bytes()
    }
}
