//! Reads and writes one master's restart marker.

use super::admission::AdmissionDriver;
use crate::master::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, LINEAGE_KEY, ServerReport, swap, swapped};
use crate::quorum::GroupEvidence;
use futures_util::future::try_join;

impl AdmissionDriver {
    /// Reads the marker, with the `statistics` that can date a missing one.
    pub(super) async fn read_marker(
        &self,
        master: usize,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        if !self.engine.group(master).confirms() {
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
        if snapshot.report.has_lineage || self.engine.group(master).confirms() {
            let prefix = &self.engine.core.settings.prefix;
            for key in self.engine.group(master).record_keys(LINEAGE_KEY, prefix) {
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
        let keys = self.keys(master, lineage_key.as_ref());
        let stored = self.engine.query(master, swap(&keys, &[]));
        let commands = ServerReport::commands(statistics);
        let report = self.engine.query_many(master, commands);
        let (stored, report) = try_join(stored, report).await?;
        let report = ServerReport::parse(&report)?;
        let has_foreign_replica = report.has_foreign_replica;
        let is_group = statistics && self.engine.group(master).can_fail_over();
        Ok(Snapshot {
            group: is_group.then_some(GroupEvidence {
                has_foreign_replica,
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
        let lineage_key = old.lineage_key.as_ref().ok().and_then(Option::as_ref);
        let keys = self.keys(master, lineage_key);
        let arguments = [&*old.stored[0], &new.stored[0], &new.stored[1]];
        let write = swap(&keys, &arguments[..=keys.len()]);
        Ok(swapped(&self.engine.query(master, write).await?)?.0)
    }

    fn keys(&self, master: usize, lineage_key: Option<&Vec<u8>>) -> Vec<Vec<u8>> {
        let marker = self.engine.group(master).marker_key();
        [marker].into_iter().chain(lineage_key.cloned()).collect()
    }
}
