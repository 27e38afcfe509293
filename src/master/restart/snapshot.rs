//! One reading of a master's restart marker: what the replies say, and what an edit would store.
//!
//! `marker.rs` explains the marker and the lineage.

use super::script::ScriptEvidence;
use crate::master::{Fault, MarkerCheck, QuarantineCause, ServerReport, links};
use crate::quorum::{Attendance, GroupEvidence, Marker, Observation, Process};
use std::time::Duration;

/// A master's marker and the evidence for judging it.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) report: ServerReport,
    /// The marker's text, and what is recorded with it: the replication ID, the count of full
    /// synchronizations, and the links.
    pub(crate) stored: [Vec<u8>; 4],
    /// The keys of as many of those as this master has.
    pub(crate) keys: Vec<Vec<u8>>,
    /// Why some restarts or failovers would go unnoticed: the server hides its process, or was
    /// promoted and cannot record its replication ID.
    pub(crate) refusal: Option<Fault>,
    pub(crate) script: ScriptEvidence,
    /// The holders in the roll call of this marker.
    pub(crate) attendance: Attendance,
    /// The server was asked for traces of holders that cannot subscribe, and has none.
    pub(crate) are_holders_subscribed: bool,
    /// Its marker's key exists and is empty, which is how `masters start` declares a plain server new.
    pub(crate) has_blank_marker: bool,
    /// Whether its URL has `replicas`.
    pub(crate) is_group: bool,
    /// Whether a group's primary may have had a rival since its records were written, or a script
    /// shows that they are about another process.
    pub(crate) may_be_replaced: bool,
    /// The age of its youngest replication link.
    pub(crate) link_age: Option<Duration>,
    /// Why it is quarantined, once that was determined or looked up.
    pub(crate) cause: Option<QuarantineCause>,
    /// If a group's marker must be replaced during a quarantine, the cause recorded for that one.
    pub(crate) earlier_cause: Option<QuarantineCause>,
}

impl Snapshot {
    pub(crate) fn new(
        report: ServerReport,
        keys: Vec<Vec<u8>>,
        stored: [Vec<u8>; 4],
        is_group: bool,
    ) -> Self {
        Self {
            report,
            stored,
            keys,
            refusal: None,
            script: ScriptEvidence::default(),
            attendance: Attendance::default(),
            are_holders_subscribed: false,
            has_blank_marker: false,
            is_group,
            may_be_replaced: false,
            link_age: None,
            cause: None,
            earlier_cause: None,
        }
    }

    pub(crate) fn observation(&self) -> Observation {
        let mut seen = Observation::new(self.report.facts, Marker::parse(&self.stored[0]).ok());
        seen.identity = self.identity();
        seen.never_deleted = self.report.never_deleted;
        seen.has_expiring_keys = self.report.has_expiring_keys;
        seen.replicated = self.report.replicated;
        seen.attendance = self.attendance;
        seen.are_holders_subscribed = self.are_holders_subscribed;
        seen.has_only_evicted = self.report.history.evictions > 0 && !self.was_flushed();
        seen.is_declared_new = self.has_blank_marker || self.is_declared_new();

        let may_be_replaced = self.may_be_replaced;
        seen.lineage_changed =
            may_be_replaced || self.keys.len() > 1 && self.stored[1] != self.replication_id();

        // With `replicas=0`, a server that shows no replication is like any single server.
        let is_plain = self.keys.len() == 1 && !self.report.replicated;
        // `replicas` is new in the URL. Old links would end that quarantine before the operator
        // could admit the group, and its fencing tokens would jump.
        let has_become_a_group = self.stored[1].is_empty() && seen.live_marker().is_some();
        seen.group = self.is_group.then_some(GroupEvidence {
            may_be_new: is_plain || self.is_declared_new() && !may_be_replaced,
            link_age: self
                .link_age
                .filter(|_| !self.may_have_migrated() && !has_become_a_group),
        });
        seen
    }

    /// Whether `masters start` has started this primary, and no client has given it a marker since.
    fn is_declared_new(&self) -> bool {
        self.stored[1].strip_prefix(b"new ") == Some(self.replication_id())
    }

    /// Whether the marker may have come with a slot from another shard.
    fn may_have_migrated(&self) -> bool {
        let history = &self.report.history;
        let mut own = self
            .report
            .replication_id
            .iter()
            .chain(&history.previous_id);
        history.is_cluster_node && !own.any(|id| id.as_bytes() == self.stored[1])
    }

    /// The count of full synchronizations, if it is recorded for this lineage.
    pub(crate) fn recorded_syncs(&self) -> Option<u64> {
        self.report.replication.full_syncs?;
        let is_own = self.stored[1] == self.replication_id() || self.is_declared_new();
        links::recorded_syncs(&self.stored[2]).filter(|_| is_own)
    }

    /// The IDs of the links, if they are recorded for this lineage.
    pub(crate) fn recorded_links(&self) -> Option<Vec<u64>> {
        links::recorded_links(&self.lineage(), &self.stored[3])
    }

    /// The snapshot as it would be after recording the count and any new link.
    pub(crate) fn with_records(&self) -> Self {
        let mut new = self.clone();
        let replication = &self.report.replication;
        if let Some(count) = replication.full_syncs.filter(|_| self.keys.len() > 2) {
            new.stored[2] = links::syncs_record(count);
        }

        let recorded = self.recorded_links().unwrap_or_default();
        if let Some(ids) = replication.links.as_ref().filter(|_| self.keys.len() > 3)
            && ids.iter().any(|id| !recorded.contains(id))
        {
            new.stored[3] = links::links_record(&self.lineage(), ids);
        }
        new
    }

    fn lineage(&self) -> String {
        let id = self.report.replication_id.as_deref().unwrap_or_default();
        format!("{} {id}", self.report.facts.run_id)
    }

    /// A check that nothing has changed since this reading, and the recorded links.
    pub(crate) fn expectations(&self) -> (MarkerCheck, Option<Vec<u64>>) {
        let check = MarkerCheck {
            key: self.keys[0].clone(),
            text: self.stored[0].clone(),
            replication_id: self.report.replication_id.clone(),
            syncs: self.recorded_syncs(),
            ledger: None,
            records: Vec::new(),
            needs_records: false,
        };
        (check, self.recorded_links())
    }

    /// The maximum TTL in a valid marker.
    pub(crate) fn max_ttl(&self) -> Option<Duration> {
        Some(self.observation().marker?.max_ttl)
    }

    /// Whether this process has run a flush, at a time that it does not report.
    pub(crate) fn was_flushed(&self) -> bool {
        self.report.history.flushes > 0
    }

    /// How many flushes and evictions this process has counted.
    pub(crate) fn erasures(&self) -> u64 {
        let history = &self.report.history;
        history.flushes.saturating_add(history.evictions)
    }

    pub(crate) fn process(&self) -> Process {
        let report = &self.report;
        let id = report
            .replication_id
            .as_ref()
            .filter(|_| report.has_lineage);
        Process {
            run_id: report.run_id.unwrap_or(report.facts.run_id),
            lineage: id.and_then(|id| id.parse().ok()),
        }
    }

    /// Whether the key holds something other than a marker.
    pub(crate) fn is_invalid(&self) -> bool {
        !self.stored[0].is_empty() && Marker::parse(&self.stored[0]).is_err()
    }

    /// The snapshot as it would be after storing `marker`.
    pub(crate) fn with_marker(&self, marker: Marker) -> Self {
        let mut changed = self.with_records();
        changed.may_be_replaced = false;
        changed.has_blank_marker = false;
        changed.stored[0] = marker.to_string().into();
        changed.stored[1] = self.replication_id().into();
        changed
    }

    /// The snapshot with only the marker's maximum TTL changed. Unlike `with_marker`, this keeps the
    /// recorded replication ID, so it does not hide a promotion.
    pub(crate) fn with_max_ttl(&self, max_ttl: Duration) -> Option<Self> {
        let mut changed = self.clone();
        changed.stored[0] = Marker {
            max_ttl,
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use redis::Value;

    const MEMBER: &str = "member a 0 60000";

    /// A reading of a group with as many keys as are `stored`. Its process is `a`, its replication ID
    /// is `id`, and `lines` are further lines of `INFO`, separated by spaces.
    pub(crate) fn group(lines: &str, stored: &[&str]) -> Snapshot {
        let text = |text: &str| Value::BulkString(text.into());
        let info = format!("run_id:a master_replid:id {lines} ").replace(' ', "\r\n");
        let time = Value::Array(vec![text("1000000"), text("0")]);
        let report = ServerReport::parse_all(text(&info), time).unwrap();

        let keys = vec![Vec::new(); stored.len()];
        let value = |index: usize| stored.get(index).copied().unwrap_or_default().into();
        Snapshot::new(report, keys, [0, 1, 2, 3].map(value), true)
    }

    #[test]
    fn an_observation_has_the_evidence_of_deletions_and_locks() {
        let lines = "evicted_keys:0 cmdstat_info:calls=1, db0:keys=1,expires=1";
        let seen = group(lines, &[""]).observation();
        assert!(seen.never_deleted && seen.has_expiring_keys);

        let seen = group("", &[""]).observation();
        assert!(!seen.never_deleted && !seen.has_expiring_keys);
    }

    #[test]
    fn a_group_may_be_new_only_without_replication_or_on_an_operators_word() {
        for (lines, stored, may_be_replaced, may_be_new) in [
            ("", &[""][..], false, true),
            ("connected_slaves:1", &[""], false, false),
            ("", &["", ""], false, false),
            ("connected_slaves:1", &["", "new id"], false, true),
            ("connected_slaves:1", &["", "new id"], true, false),
            ("connected_slaves:1", &["", "new other"], false, false),
        ] {
            let snapshot = Snapshot {
                may_be_replaced,
                ..group(lines, stored)
            };
            let evidence = snapshot.observation().group.unwrap();
            assert_eq!(
                evidence.may_be_new, may_be_new,
                "{lines} {stored:?} {may_be_replaced}"
            );
        }
    }

    /// Old links shorten a quarantine, but say nothing about a slot that has just arrived.
    #[test]
    fn the_age_of_links_counts_only_for_data_that_was_in_this_group() {
        for (lines, stored, counts) in [
            ("", [MEMBER, "other"], true),
            ("", ["", ""], true),
            ("", [MEMBER, ""], false),
            ("redis_mode:cluster", [MEMBER, "id"], true),
            (
                "redis_mode:cluster master_replid2:other",
                [MEMBER, "other"],
                true,
            ),
            ("redis_mode:cluster", [MEMBER, "other"], false),
        ] {
            let link_age = Some(Duration::from_secs(900));
            let snapshot = Snapshot {
                link_age,
                ..group(lines, &stored)
            };
            let evidence = snapshot.observation().group.unwrap();
            assert_eq!(evidence.link_age.is_some(), counts, "{lines} {stored:?}");
        }
    }

    #[test]
    fn a_recorded_count_applies_only_to_its_lineage_on_a_server_that_counts() {
        for (lines, lineage, count) in [
            ("sync_full:2", "id", Some(2)),
            ("sync_full:2", "new id", Some(2)),
            ("sync_full:2", "other", None),
            ("", "id", None),
        ] {
            let snapshot = group(lines, &[MEMBER, lineage, "syncs 2"]);
            assert_eq!(snapshot.recorded_syncs(), count, "{lines} {lineage}");
        }
    }

    /// A record without a key could never be read back, and so would always look outdated.
    #[test]
    fn only_records_that_have_a_key_are_updated() {
        for (keys, records) in [
            (2, ["", ""]),
            (3, ["syncs 2", ""]),
            (4, ["syncs 2", "a id 7"]),
        ] {
            let mut snapshot = group("sync_full:2", &[MEMBER, "id", "", ""][..keys]);
            snapshot.report.replication.links = Some(vec![7]);
            assert_eq!(snapshot.with_records().stored[2..], records.map(Vec::from));
        }
    }

    /// A primary also takes a new replication ID when its first replica connects.
    #[test]
    fn a_new_replication_id_ends_a_term_only_after_a_promotion() {
        for (offset, continues) in [(-1, true), (7, false)] {
            let earlier = group("second_repl_offset:-1", &[MEMBER]);
            let mut later = group(&format!("second_repl_offset:{offset}"), &[MEMBER]);
            later.report.replication_id = Some("next".to_owned());
            assert_eq!(later.process().continues(&earlier.process()), continues);
        }
    }
}
