//! Why a master is quarantined, and the record that tells other clients.
//!
//! Only the client that replaces a marker sees the evidence, and the marker's format has no
//! room for it. So that client stores the cause under a key of its own. Invariant: a cause never
//! changes when a master votes.

use super::snapshot::Snapshot;
use crate::quorum::{Marker, MarkerState, RunId, ServerTime, UPTIME_ERROR};
use std::fmt;
use std::time::Duration;

/// What was observed on a master when its quarantine began; see
/// [`Fault::quarantine_cause`](crate::Fault::quarantine_cause).
///
/// It does not exclude an earlier event: a server may have restarted before it was flushed. It is
/// displayed as the words that follow "quarantined".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum QuarantineCause {
    /// Another server process was admitted before this one.
    Restart,
    /// The server has just started. Nothing shows whether it was in use before.
    Start,
    /// The server was promoted from a replica.
    Failover,
    /// Too many of its replicas have connected anew, as they would after following another primary.
    Resynchronization,
    /// The Cluster slot has moved to this node.
    SlotMigration,
    /// Another process served the Cluster slot before, and nothing shows why that changed.
    Replacement,
    /// Its restart marker is gone, and it has run `FLUSHALL`, `FLUSHDB` or `SWAPDB`.
    Flush,
    /// Its restart marker is gone, and it has evicted keys.
    Eviction,
    /// Its restart marker is gone, and it has done both.
    FlushOrEviction,
    /// It has no restart marker, and nothing shows why. It may never have had one.
    MissingMarker,
    /// A group lacks the records that would rule out a failover, or its statistics were reset. Its
    /// marker recorded no earlier loss.
    UnrecordedReplication,
    /// The client that began the quarantine has recorded no cause.
    Unknown,
    /// The script that identifies its process to users without `INFO` is gone. It has restarted,
    /// failed over, or run `SCRIPT FLUSH`.
    MissingScript,
}

/// Each cause with its stored name and its text.
const CAUSES: [(QuarantineCause, &str, &str); 12] = {
    use QuarantineCause as Cause;
    [
        (Cause::Restart, "restart", "after a restart"),
        (Cause::Start, "start", "after a restart or first start"),
        (Cause::Failover, "failover", "after a failover"),
        (
            Cause::Resynchronization,
            "resync",
            "after its replicas resynchronized",
        ),
        (Cause::SlotMigration, "migration", "after a slot migration"),
        (
            Cause::Replacement,
            "replacement",
            "after another process took over its slot",
        ),
        (Cause::Flush, "flush", "after a flush"),
        (Cause::Eviction, "eviction", "after an eviction"),
        (
            Cause::FlushOrEviction,
            "flush-or-eviction",
            "after a flush or eviction",
        ),
        (
            Cause::MissingMarker,
            "missing",
            "because it had no restart marker",
        ),
        (
            Cause::UnrecordedReplication,
            "unrecorded",
            "because its replication history is unknown",
        ),
        (
            Cause::MissingScript,
            "script",
            "after a restart, failover or SCRIPT FLUSH",
        ),
    ]
};

impl QuarantineCause {
    /// Why the marker in `old` does not admit its server. `remembered` is the latest membership that
    /// this client has seen there.
    pub(crate) fn of(old: &Snapshot, remembered: Option<Marker>, quarantine: Duration) -> Self {
        let report = &old.report;
        let history = &old.report.history;

        let stored = old.observation().marker;
        let stored = stored.filter(|marker| match marker.state {
            MarkerState::Member => true,
            MarkerState::Fresh => !old.is_group,
            MarkerState::Seen => false,
        });
        let mut members = stored.iter().chain(&remembered);
        let is_named = |marker: &Marker| report.run_id.is_some() && marker.run_id != RunId::HIDDEN;
        if members.any(|marker| is_named(marker) && !old.identity().is_process_of(*marker)) {
            return Self::of_another_process(old);
        }
        if old.identity().shows_a_restart() {
            return Self::MissingScript;
        }
        // A user without `INFO` has written it, and this one cannot ask for the script.
        if stored.is_some_and(|marker| marker.run_id != report.facts.run_id) {
            return Self::Unknown;
        }
        if let Some(marker) = stored.filter(|_| old.observation().lineage_changed) {
            return Self::of_another_lineage(old, marker);
        }

        // No marker shows another process or lineage, so only the statistics can name a cause.
        let is_young = |started: ServerTime| report.facts.time < started.plus(quarantine);
        match (history.flushes > 0, history.evictions > 0) {
            (true, true) => Self::FlushOrEviction,
            (true, false) => Self::Flush,
            (false, true) => Self::Eviction,
            // A new group always comes here, and is not to be told of a restart.
            _ if old.is_group => Self::MissingMarker,
            _ if remembered.is_none() && history.started.is_some_and(is_young) => Self::Start,
            _ => Self::MissingMarker,
        }
    }

    /// Why the process that `marker` admits may have followed another primary since.
    fn of_another_lineage(old: &Snapshot, marker: Marker) -> Self {
        let report = &old.report;
        let was_reset =
            old.recorded_links().is_none() && old.recorded_syncs() > report.replication.full_syncs;

        // `masters admit` lets fencing tokens continue after `UnrecordedReplication`, and the new
        // marker erases what the old one said of a loss. A time in 1970 records none, or one that an
        // earlier admission has dealt with. Nor does a quarantine that has this cause itself.
        let records_no_loss = marker.since <= report.facts.time.long_before()
            || old.earlier_cause == Some(Self::UnrecordedReplication);
        let unrecorded = match records_no_loss {
            true => Self::UnrecordedReplication,
            false => Self::Unknown,
        };

        match old.may_be_replaced {
            true if was_reset => unrecorded,
            false if old.is_group && old.stored[1].is_empty() => unrecorded,
            // Its lineage was evicted, or it has been promoted for the first time.
            false if old.stored[1].is_empty() && report.history.evictions > 0 => Self::Unknown,
            false if report.facts.promoted => Self::Failover,
            _ => Self::Resynchronization,
        }
    }

    fn of_another_process(old: &Snapshot) -> Self {
        let promoted = old.report.facts.promoted;
        let history = &old.report.history;
        let previous_id = history.previous_id.as_deref().map(str::as_bytes);

        match (history.is_cluster_node, promoted) {
            (false, true) => Self::Failover,
            (false, false) => Self::Restart,
            // A slot can move to a node that was promoted long ago, but not from its former primary.
            (true, true) if previous_id == Some(&old.stored[1]) => Self::Failover,
            (true, _) if history.migrated => Self::SlotMigration,
            (true, _) => Self::Replacement,
        }
    }

    /// The cause that needs no record, because the marker counts from the start of the process.
    pub(crate) fn evident(snapshot: &Snapshot, marker: Marker) -> Self {
        match (snapshot.report.history.started).filter(|_| !snapshot.is_group) {
            Some(started) if marker.since <= started.plus(UPTIME_ERROR) => Self::Start,
            _ => Self::Unknown,
        }
    }

    /// The record for the quarantine that `marker` begins.
    pub(crate) fn record(self, marker: Marker) -> Option<String> {
        let (_, name, _) = CAUSES.iter().find(|(cause, ..)| *cause == self)?;
        let since = marker.since.as_millis();
        Some(format!("{} {since};{name}", marker.run_id))
    }

    /// The cause in `record`, unless that is about another quarantine than that of `marker`.
    pub(crate) fn from_record(record: &str, marker: Marker) -> Option<Self> {
        let mut causes = CAUSES.iter().map(|(cause, ..)| *cause);
        causes.find(|cause| cause.record(marker).as_deref() == Some(record))
    }

    /// Whether a group that was never admitted can show this.
    pub(crate) fn may_be_first_use(self) -> bool {
        matches!(
            self,
            Self::Flush
                | Self::Eviction
                | Self::FlushOrEviction
                | Self::MissingMarker
                | Self::UnrecordedReplication
                | Self::Unknown
        )
    }
}

impl fmt::Display for QuarantineCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = CAUSES.iter().find(|(cause, ..)| cause == self);
        f.write_str(known.map_or("because it may have lost locks", |(.., text)| text))
    }
}

#[cfg(test)]
mod tests {
    use super::QuarantineCause::*;
    use super::*;
    use crate::master::restart::snapshot::tests::group;

    const MEMBER: &str = "member a 0 60000";
    const PROMOTED: &str = "second_repl_offset:7";
    const QUARANTINE: Duration = Duration::from_secs(60);

    fn server(lines: &str, stored: &[&str]) -> Snapshot {
        Snapshot {
            is_group: false,
            ..group(lines, stored)
        }
    }

    #[test]
    fn statistics_name_the_cause_if_no_marker_shows_another_process() {
        let member = Marker::parse(MEMBER.as_bytes()).ok();
        for (lines, stored, remembered, cause) in [
            ("uptime_in_seconds:5", "", None, Start),
            ("uptime_in_seconds:5", "seen b 0 60000", None, Start),
            ("uptime_in_seconds:5", "", member, MissingMarker),
            ("uptime_in_seconds:500", "", None, MissingMarker),
            ("cmdstat_flushall:calls=1,", MEMBER, member, Flush),
        ] {
            let old = server(lines, &[stored]);
            assert_eq!(
                QuarantineCause::of(&old, remembered, QUARANTINE),
                cause,
                "{lines} {stored}"
            );
        }
    }

    /// After that cause, a manual admission lets fencing tokens continue without a jump.
    #[test]
    fn replication_is_unrecorded_only_if_records_are_missing_or_statistics_were_reset() {
        let replaced = |lines, links| Snapshot {
            may_be_replaced: true,
            ..group(lines, &[MEMBER, "id", "syncs 2", links])
        };

        for (old, cause) in [
            (replaced("sync_full:0", ""), UnrecordedReplication),
            (replaced("sync_full:4", ""), Resynchronization),
            (replaced("sync_full:0", "a id 7"), Resynchronization),
            (group("", &[MEMBER, ""]), UnrecordedReplication),
            (group("", &[MEMBER, "other"]), Resynchronization),
            (group(PROMOTED, &[MEMBER, "other"]), Failover),
            (server(PROMOTED, &[MEMBER, ""]), Failover),
        ] {
            assert_eq!(
                QuarantineCause::of(&old, None, QUARANTINE),
                cause,
                "{old:?}"
            );
        }
    }

    #[test]
    fn a_cluster_node_has_failed_over_only_if_it_followed_the_recorded_primary() {
        for (lines, cause) in [
            ("master_replid2:recorded", Failover),
            (
                "master_replid2:other cmdstat_restore-asking:calls=1,",
                SlotMigration,
            ),
            ("master_replid2:other", Replacement),
        ] {
            let lines = format!("redis_mode:cluster {PROMOTED} {lines}");
            let old = group(&lines, &["member b 0 60000", "recorded"]);
            assert_eq!(
                QuarantineCause::of(&old, None, QUARANTINE),
                cause,
                "{lines}"
            );
        }
    }

    #[test]
    fn a_start_is_evident_only_for_a_plain_server_whose_marker_dates_from_then() {
        let marker = Marker::parse(b"member a 999990000 60000").unwrap();
        for (snapshot, cause) in [
            (server("uptime_in_seconds:10", &[""]), Start),
            (server("uptime_in_seconds:500", &[""]), Unknown),
            (group("uptime_in_seconds:10", &[""]), Unknown),
        ] {
            assert_eq!(
                QuarantineCause::evident(&snapshot, marker),
                cause,
                "{snapshot:?}"
            );
        }
    }

    /// The error would otherwise advise an admission that can give two holders.
    #[test]
    fn a_restart_or_failover_is_never_taken_for_a_first_use() {
        for cause in [
            Restart,
            Failover,
            Resynchronization,
            SlotMigration,
            Replacement,
        ] {
            assert!(!cause.may_be_first_use(), "{cause:?}");
        }
    }
}
