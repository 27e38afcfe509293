//! Reads and writes one master's restart marker.
//!
//! A failover changes a server's replication ID, but not its `run_id`. So a promoted server also
//! stores its *lineage*: the replication ID that it had when the marker was written.

use super::admission::AdmissionDriver;
use crate::master::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, LINEAGE_KEY, ServerReport, swap, swapped};
use crate::quorum::RestartPolicy;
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
        // A plain server that forbids these commands votes without restart detection. A replicated
        // master must not, so the fault is changed to one that keeps it out.
        self.read_group(master, statistics)
            .await
            .map_err(|fault: Fault| match fault.is_unsupported() {
                true => Fault::with_detail(
                    FaultKind::NotAdmitted,
                    format!("failovers cannot be detected: {fault}"),
                ),
                false => fault,
            })
    }

    /// Reads a master with confirmed writes (R31), twice if anything is to be decided.
    ///
    /// Its replicas confirm the first reading before the second is taken, and a replication ID is
    /// never reused. So if the ID is unchanged, the server led its group before the second reading,
    /// and a quarantine may start at that time.
    async fn read_group(&self, master: usize, statistics: bool) -> Result<Snapshot, Fault> {
        let group = self.engine.group(master);
        let mut first = self.read_with_lineage(master, false).await?;
        first.lineage_key.clone()?;
        let mut has_waited = false;
        loop {
            let second = match statistics || first.unrecorded_syncs() > Some(0) {
                true => self.read_with_lineage(master, true).await?,
                false => first.clone(),
            };
            if first.report.replication_id != second.report.replication_id {
                let detail = "its replication ID has just changed";
                return Err(Fault::with_detail(FaultKind::Unconfirmed, detail));
            }
            let (Some(earlier), Some(syncs)) = (&first.syncs, &second.syncs) else {
                return Ok(second);
            };
            let wanted = match second.unrecorded_syncs() {
                Some(0) => return Ok(second),
                Some(unrecorded) => unrecorded.saturating_add(group.must_stay()),
                None => return self.record_syncs(master, second).await,
            };
            match syncs.witnesses(earlier, group.must_stay()) {
                None => (first, has_waited) = (second, false),
                Some(it) if it.certain >= wanted => return self.record_syncs(master, second).await,
                Some(it) if it.possible >= wanted => {
                    let detail = "a failover cannot be ruled out until a replica that has just \
                                  connected receives data";
                    return Err(Fault::with_detail(FaultKind::Unconfirmed, detail));
                }
                Some(_) if has_waited || syncs.listed() < wanted => return Ok(second),
                // A confirmation waits only for the fastest replicas.
                Some(_) => {
                    let timeout = self.engine.core.settings.connect_timeout / 2;
                    let commands = group.acknowledgement(wanted, timeout).commands();
                    self.engine.query_many(master, commands.into()).await?;
                    has_waited = true;
                }
            }
        }
    }

    /// Stores the count of synchronizations. If the marker must be replaced, that stores it instead.
    async fn record_syncs(&self, master: usize, old: Snapshot) -> Result<Snapshot, Fault> {
        let new = old.with_recorded_syncs();
        let (seen, policy) = (
            new.observation(),
            self.engine.core.settings.admission.policy,
        );
        if seen.marker.is_some() && !seen.lineage_changed && policy != RestartPolicy::ReadOnly {
            self.write_marker(master, &old, &new).await?;
        }
        Ok(new)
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
        let group = self.engine.group(master);
        let counts_syncs = group.must_stay() > 0;
        let commands = ServerReport::commands(statistics || counts_syncs);
        let report = self.engine.query_many(master, commands);
        let (stored, report) = try_join(stored, report).await?;
        let report = ServerReport::parse(&report)?;
        Ok(Snapshot {
            is_group: group.can_fail_over(),
            syncs: report.syncs.clone().filter(|_| counts_syncs),
            report,
            stored: swapped(&stored)?.1,
            lineage_key: Ok(lineage_key),
            cause: None,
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
        // The expected marker, and the new value of each key.
        let arguments = [
            &*old.stored[0],
            &new.stored[0],
            &new.stored[1],
            &new.stored[2],
        ];
        let write = swap(&keys, &arguments[..=keys.len()]);
        Ok(swapped(&self.engine.query(master, write).await?)?.0)
    }

    fn keys(&self, master: usize, lineage_key: Option<&Vec<u8>>) -> Vec<Vec<u8>> {
        let group = self.engine.group(master);
        let syncs = lineage_key
            .filter(|_| group.must_stay() > 0)
            .map(|_| group.confirm_key());
        let keys = [Some(group.marker_key()), lineage_key.cloned(), syncs];
        keys.into_iter().flatten().collect()
    }
}
