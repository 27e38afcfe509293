//! One reading of a master's restart marker: what the replies say, and what an edit would store.
//!
//! `marker.rs` explains the marker and the lineage.

use super::{Fault, ServerReport};
use crate::quorum::{GroupEvidence, Marker, Observation};
use std::time::Duration;

/// A master's marker and the evidence for judging it.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) report: ServerReport,
    /// The marker's text, and the replication ID that was recorded with it.
    pub(crate) stored: [Vec<u8>; 2],
    /// Where a promoted server records its replication ID, or why it cannot.
    pub(crate) lineage_key: Result<Option<Vec<u8>>, Fault>,
    /// What the statistics of a replicated group show, if they were read.
    pub(crate) group: Option<GroupEvidence>,
}

impl Snapshot {
    pub(crate) fn observation(&self) -> Observation {
        let mut seen = Observation::new(self.report.facts, Marker::parse(&self.stored[0]).ok());
        seen.never_deleted = self.report.never_deleted;
        seen.has_expiring_keys = self.report.has_expiring_keys;
        seen.lineage_changed =
            matches!(self.lineage_key, Ok(Some(_))) && self.stored[1] != self.replication_id();
        seen.group = self.group;
        seen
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
        Self {
            stored: [marker.to_string().into(), self.replication_id().into()],
            ..self.clone()
        }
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
