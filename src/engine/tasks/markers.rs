//! Reads and writes one master's restart marker.

use super::admission::AdmissionDriver;
use crate::engine::client::Command;
use crate::master::{Fault, FaultKind, LINEAGE_KEY, ServerReport, swap, swapped};
use crate::quorum::{GroupEvidence, Marker, Observation};
use futures_util::future::try_join;

/// A master's marker and the evidence for judging it.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) report: ServerReport,
    /// The marker's text, and the replication ID that was recorded with it.
    stored: [Vec<u8>; 2],
    /// Where a promoted server records its replication ID, or why it cannot.
    lineage_key: Result<Option<Vec<u8>>, Fault>,
    /// What the statistics of a replicated group show, if they were read.
    group: Option<GroupEvidence>,
}

impl Snapshot {
    pub(super) fn observation(&self) -> Observation {
        let mut seen = Observation::new(self.report.facts, Marker::parse(&self.stored[0]).ok());
        seen.never_deleted = self.report.never_deleted;
        seen.has_expiring_keys = self.report.has_expiring_keys;
        seen.lineage_changed =
            matches!(self.lineage_key, Ok(Some(_))) && self.stored[1] != self.replication_id();
        seen.group = self.group;
        seen
    }

    /// Whether the key holds something other than a marker.
    pub(super) fn is_invalid(&self) -> bool {
        !self.stored[0].is_empty() && Marker::parse(&self.stored[0]).is_err()
    }

    /// Why a failover back to this server would go undetected, if it was promoted.
    pub(super) fn lineage_fault(&self) -> Option<Fault> {
        let fault = self.lineage_key.as_ref().err()?;
        Some(
            fault
                .clone()
                .explained("failovers are not detected without the key quorumlock:lineage"),
        )
    }

    /// The snapshot as it would be after storing `marker`.
    pub(super) fn with_marker(&self, marker: Marker) -> Self {
        Self {
            stored: [marker.to_string().into(), self.replication_id().into()],
            ..self.clone()
        }
    }

    /// The same with only the maximum TTL changed, which vouches for nothing.
    pub(super) fn with_max_ttl(&self, longest_ttl: std::time::Duration) -> Option<Self> {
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

impl AdmissionDriver {
    /// Reads the marker, with the `statistics` that can date a missing one.
    pub(super) async fn read_marker(
        &self,
        master: usize,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        if !self.group(master).confirms() {
            return self.read_with_lineage(master, statistics).await;
        }
        // A quarantine may start at the second reading's time, since the first one was confirmed
        // before that, and a replication ID never comes back (R31).
        let read = async {
            let first = self.read_with_lineage(master, false).await?;
            first.lineage_key.clone()?;
            if !statistics {
                return Ok(first);
            }
            let second = self.read_with_lineage(master, true).await?;
            let same = first.report.replication_id == second.report.replication_id;
            let detail = "its replication ID has just changed";
            same.then_some(second)
                .ok_or_else(|| Fault::with_detail(FaultKind::Unconfirmed, detail))
        };
        // Unlike an independent master, it must not vote unwatched.
        read.await
            .map_err(|fault: Fault| match fault.is_unsupported() {
                true => Fault::with_detail(
                    FaultKind::NotAdmitted,
                    format!("failovers cannot be detected: {fault}"),
                ),
                false => fault,
            })
    }

    async fn read_with_lineage(&self, master: usize, statistics: bool) -> Result<Snapshot, Fault> {
        let mut snapshot = self.read_with(master, None, statistics).await?;
        // Other servers also change their replication ID, as when a backup tool attaches. In a group,
        // a promoted replica that was never in sync forgets its promotion at that point.
        if snapshot.report.has_lineage || self.group(master).confirms() {
            let prefix = &self.engine.core.settings.prefix;
            for key in self.group(master).record_keys(LINEAGE_KEY, prefix) {
                match self.read_with(master, Some(key), statistics).await {
                    Err(fault) if fault.is_unsupported() => snapshot.lineage_key = Err(fault),
                    result => return result,
                }
            }
        }
        Ok(snapshot)
    }

    /// Reading through the script that writes shows whether a later write would be allowed.
    async fn read_with(
        &self,
        master: usize,
        lineage_key: Option<Vec<u8>>,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        let (stored, report) = try_join(
            self.engine.query(
                master,
                Command::one(swap(&self.keys(master, lineage_key.as_ref()), &[])),
            ),
            self.engine
                .query_many(master, ServerReport::commands(statistics)),
        )
        .await?;
        let report = ServerReport::parse(&report)?;
        Ok(Snapshot {
            group: (statistics && self.group(master).can_fail_over()).then_some(GroupEvidence {
                has_foreign_replica: report.has_foreign_replica,
            }),
            report,
            stored: swapped(&stored)?.1,
            lineage_key: Ok(lineage_key),
        })
    }

    /// Replaces `old` with `new`. Returns `false` if another client has changed the marker since.
    pub(super) async fn write_marker(
        &self,
        master: usize,
        old: &Snapshot,
        new: &Snapshot,
    ) -> Result<bool, Fault> {
        let keys = self.keys(
            master,
            old.lineage_key.as_ref().ok().and_then(Option::as_ref),
        );
        let arguments = [&*old.stored[0], &new.stored[0], &new.stored[1]];
        let reply = self
            .engine
            .query(master, Command::one(swap(&keys, &arguments[..=keys.len()])))
            .await?;
        Ok(swapped(&reply)?.0)
    }

    fn keys(&self, master: usize, lineage_key: Option<&Vec<u8>>) -> Vec<Vec<u8>> {
        let marker = self.group(master).marker_key();
        [marker].into_iter().chain(lineage_key.cloned()).collect()
    }
}
