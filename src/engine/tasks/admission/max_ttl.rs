//! Gathers the evidence by which a client chooses or corrects the maximum TTL of a marker.
//!
//! A marker is *unconfirmed* if its writer could not check its maximum TTL against another master;
//! `quorum/admission/max_ttl.rs` has the rules. That fact is stored under the key of the master's
//! repair record, where it reads as a repair that has not begun.

use super::AdmissionDriver;
use crate::engine::client::Link;
use crate::engine::tasks::repair::repair_reads;
use crate::master::commands::parse;
use crate::master::restart::repair::StorageMark;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, REPAIR_KEY, ask};
use crate::quorum::{Marker, Remembered, TtlEvidence};
use futures_util::future::{join, join_all};

impl AdmissionDriver {
    /// Corrects a marker with another maximum TTL, if the other masters prove it wrong.
    pub(super) async fn settle_dispute(
        &self,
        master: usize,
        old: Snapshot,
    ) -> Result<Snapshot, Fault> {
        self.all_tried().await;
        let answered = self.gather_evidence().await;

        // The evidence counts only if it is about the marker that is to be replaced.
        let disputed = answered.iter().find(|(index, evidence)| {
            *index == master && evidence.seen.marker == old.observation().marker
        });
        let all = Vec::from_iter(answered.iter().map(|(_, evidence)| *evidence));
        let corrected = disputed.and_then(|(_, evidence)| {
            old.with_max_ttl(self.engine.core.settings.markers.overrule(evidence, &all)?)
        });

        match corrected {
            Some(new) if self.write_marker(master, &old, &new).await? => Ok(new),
            _ => self.read_marker(master, false).await,
        }
    }

    /// Gives a `new` marker the maximum TTL that is in force, while that is being changed.
    pub(super) async fn with_agreed_max_ttl(
        &self,
        new: Snapshot,
        remembered: &[Remembered],
    ) -> Result<Snapshot, Fault> {
        self.all_tried().await;
        let answered = Vec::from_iter(
            self.gather_evidence()
                .await
                .into_iter()
                .map(|(_, evidence)| evidence),
        );
        let editor = self.engine.core.settings.markers;
        let agreed = editor.agreed_max_ttl(&answered, remembered);
        agreed.and_then(|ttl| new.with_max_ttl(ttl)).ok_or_else(|| {
            let detail = "only a master that does not answer can tell whether the maximum TTL has been changed";
            Fault::with_detail(FaultKind::NotAdmitted, detail)
        })
    }

    /// Notes that `marker` is unconfirmed, unless some master confirms it. A failure is ignored: it
    /// only means that a wrong maximum TTL is not corrected automatically.
    pub(super) async fn note_if_unconfirmed(&self, master: usize, marker: Marker) {
        let confirms =
            |(_, evidence): &(_, TtlEvidence)| evidence.confirmed_max_ttl() == Some(marker.max_ttl);
        if self.gather_evidence().await.iter().any(confirms) {
            return;
        }
        let key = self.engine.group(master).key(REPAIR_KEY);
        let note = ask(&[b"SET", &key, unconfirmed(marker).as_bytes()]);
        drop(self.engine.query(master, note).await);
    }

    async fn all_tried(&self) {
        let engine = &self.engine;
        let done = || !engine.links().iter().any(Link::is_starting);
        engine.wait_until(engine.connect_deadline(), done).await;
    }

    /// Reads every master that answers.
    async fn gather_evidence(&self) -> Vec<(usize, TtlEvidence)> {
        let read = async |master| {
            let reads = repair_reads(&self.engine.core, master);
            let records = self.engine.query_many(master, reads.into());
            let (snapshot, records) = join(self.read_marker(master, false), records).await;
            let seen = snapshot.ok()?.observation();
            let records = records.ok()?;
            let mut records = records.iter().filter_map(parse::bytes);
            let note = seen.marker.map(unconfirmed);
            let unconfirmed = note.is_some_and(|note| {
                records.any(|record| StorageMark::split(record).0 == note.as_bytes())
            });
            Some((master, TtlEvidence { seen, unconfirmed }))
        };
        let masters = self.engine.links().matching(Link::is_responsive);
        let answered = join_all(masters.iter().map(read)).await;
        answered.into_iter().flatten().collect()
    }
}

/// The text of the note. It includes the maximum TTL, so it no longer matches once that is changed.
pub(super) fn unconfirmed(marker: Marker) -> String {
    let since = marker.since.as_millis();
    let max_ttl = marker.max_ttl.as_millis();
    format!("{} {since};unconfirmed {max_ttl}", marker.run_id)
}
