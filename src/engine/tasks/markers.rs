//! Reads and writes one master's restart marker.
//!
//! A failover changes a server's replication ID, but not its `run_id`. So a promoted server also
//! stores its *lineage*: the replication ID that it had when the marker was written.

use super::admission::AdmissionDriver;
use crate::master::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, LINEAGE_KEY, ServerReport, swap, swapped};
use crate::quorum::GroupEvidence;
use futures_util::future::try_join;

impl AdmissionDriver {
    /// Reads the marker. With `statistics`, also reads the `INFO` sections that show whether a
    /// server without a marker may have been flushed.
    pub(super) async fn read_marker(
        &self,
        master: usize,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        if !self.engine.group(master).confirms() {
            return self.read_with_lineage(master, statistics).await;
        }
        // A replicated master is read twice (R31). Its replicas confirm the first reading before
        // the second is taken, and a replication ID is never reused. So if the ID is unchanged, the
        // server led its group before the second reading, and a quarantine may start at that time.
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
        // A plain server that forbids these commands votes without restart detection. A replicated
        // master must not, so the fault is changed to one that keeps it out.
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
        // Not every server is checked, because a replication ID also changes harmlessly, as when a
        // backup tool attaches as the first replica. A group always is: a promoted replica that was
        // never in sync loses the trace of its promotion when its own first replica attaches.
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

    /// Reads with the compare-and-set script, which also shows whether the ACL would allow a write.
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
        // The expected marker, the new marker and, if there is a second key, the new lineage.
        let arguments = [&*old.stored[0], &new.stored[0], &new.stored[1]];
        let write = swap(&keys, &arguments[..=keys.len()]);
        Ok(swapped(&self.engine.query(master, write).await?)?.0)
    }

    fn keys(&self, master: usize, lineage_key: Option<&Vec<u8>>) -> Vec<Vec<u8>> {
        let marker = self.engine.group(master).marker_key();
        [marker].into_iter().chain(lineage_key.cloned()).collect()
    }
}
