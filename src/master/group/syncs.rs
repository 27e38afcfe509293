//! Detects a primary that was replaced without learning it, from its full synchronizations.
//!
//! Sentinel may promote a former primary again before it has demoted it. Its `run_id` and
//! replication ID are then unchanged, but it lacks the locks that its rival has granted. It can regain
//! a majority only through replicas that have followed the rival, and each of those needs a full
//! synchronization, which `INFO` counts as `sync_full`. So that count is recorded with the marker.
//!
//! If it has grown by d and n replicas acknowledge a new write, at least n − d have never left. If
//! the others are no majority of the group, there was no rival, and the record is advanced.
//! Otherwise the primary is treated as promoted. For a primary with the replicas B and C:
//!
//! | event | d | n | verdict |
//! |---|---|---|---|
//! | C restarts empty, and is synchronizing | 0 | 1 | a link that has acknowledged nothing is not counted yet |
//! | C has finished | 1 | 2 | one has stayed, so advance the record |
//! | C returns from following B, which has died | 1 | 1 | promoted |
//!
//! The record is the value of the confirmation key, which every ACL for a group allows and all
//! prefixes share. Version 0.1.1 overwrites it with `1`. A running client then restores it, and
//! otherwise counting starts anew.

use super::Group;
use crate::master::connect::field;
use std::collections::BTreeSet;

/// What a primary reports about its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Syncs {
    /// `sync_full`.
    started: u64,
    /// The replicas that have acknowledged nothing on their present link.
    pending: u64,
    /// The replicas that can acknowledge a write, unless they have silently left.
    online: u64,
}

impl Group {
    /// How many replicas must stay so that the others are no majority. It is zero for a single
    /// replica, which can confirm nothing without the primary.
    pub(crate) fn must_stay(&self) -> u64 {
        u64::from(self.config.replicas.unwrap_or(0) / 2)
    }
}

impl Syncs {
    /// What version 0.1.1 writes in place of the record.
    pub(crate) const ERASED: &[u8] = b"1";

    /// Reads two sections of `INFO`. `stats` must be the later one, so that it counts each listed link.
    pub(crate) fn parse(replication: &str, stats: &str) -> Option<Self> {
        // Valkey can list two links for one synchronization.
        let count = |text: &str| {
            let links = replication.lines().filter(|line| line.contains(text));
            let addresses =
                links.filter_map(|line| line.split_once(":ip=")?.1.split_once(",state"));
            BTreeSet::from_iter(addresses.map(|(address, _)| address)).len() as u64
        };
        Some(Self {
            started: field(stats, "sync_full")?.parse().ok()?,
            pending: count(",offset=0,"),
            online: count(",state=online,"),
        })
    }

    /// The synchronizations that have ended since `record`; `u64::MAX` if the statistics were reset,
    /// and `None` if that is no record.
    pub(crate) fn since(self, record: &[u8]) -> Option<u64> {
        let recorded = str::from_utf8(record).ok()?.strip_prefix("syncs ")?;
        let started = self.started.checked_sub(recorded.parse().ok()?);
        Some(started.map_or(u64::MAX, |started| started.saturating_sub(self.pending)))
    }

    pub(crate) fn record(self) -> Vec<u8> {
        format!("syncs {}", self.started.saturating_sub(self.pending)).into()
    }

    /// How many acknowledgements to wait for before judging, given the result of
    /// [`since`](Self::since). A first record waits for those that are due, so that it is complete.
    pub(crate) fn to_await(self, since: Option<u64>, must_stay: u64) -> u64 {
        let wanted = match since {
            None if self.pending > 0 => self.online,
            None | Some(0) => 0,
            Some(ended) => ended.saturating_add(must_stay),
        };
        if wanted <= self.online { wanted } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_synchronization_counts_once_its_replica_has_acknowledged() {
        let old = "slave0:ip=::1,port=1,state=online,offset=70,lag=0\r\n";
        let since = |links: &[&str], started: u64| {
            let links = links
                .iter()
                .map(|link| format!("slave1:ip=::1,port=2,{link},lag=0\r\n"));
            let replication = format!("{old}{}", String::from_iter(links));
            let syncs = Syncs::parse(&replication, &format!("sync_full:{started}\r\n"));
            syncs.unwrap().since(b"syncs 2").unwrap()
        };
        let (waiting, loading) = ("state=wait_bgsave,offset=0", "state=online,offset=0");
        assert_eq!(since(&[waiting], 3), 0);
        assert_eq!(since(&[loading], 3), 0);
        assert_eq!(since(&["state=online,offset=70"], 3), 1);
        assert_eq!(since(&[], 3), 1);
        assert_eq!(since(&[waiting, "state=bg_transfer,offset=0"], 4), 1);
        // A partial resynchronization, and reset statistics.
        assert_eq!(since(&[loading], 2), 0);
        assert_eq!(since(&[], 0), u64::MAX);
    }
}
