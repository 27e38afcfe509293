//! Detects a primary that was replaced without learning it, from its full synchronizations.
//!
//! Sentinel may promote a former primary again before it has demoted it. Its `run_id` and
//! replication ID are then unchanged, but it lacks the locks that its rival has granted. It can regain
//! a majority only through replicas that have followed the rival, and each of those needs a full
//! synchronization, which `INFO` counts as `sync_full` when it starts. So that count is recorded with
//! the marker.
//!
//! If it has grown by d, and n replicas are *witnesses*, at least n − d of them have joined no rival.
//! If the others are no majority of the group, there was no rival, and the record is advanced.
//! Otherwise the primary is treated as promoted.
//!
//! `INFO` lists links in the order in which they were made, and dead ones too. A replica is a witness
//! if it acknowledges a new write, or if its link is newer than those of [`Group::must_stay`] replicas
//! that do. Without them no rival can have had a majority since, so it is enough that it came later.
//! For a primary with the replicas B and C:
//!
//! | event | links, oldest first | d | n | verdict |
//! |---|---|---|---|---|
//! | C restarts empty | B acknowledges, C need not | 1 | 2 | advance the record |
//! | C returns from following B, which has died | B is silent, C acknowledges | 1 | 1 | promoted |
//!
//! The record is the value of the confirmation key, which every ACL for a group allows and all
//! prefixes share. Version 0.1.1 overwrites it with `1`. A running client then restores it, and
//! otherwise counting starts anew.

use super::Group;
use crate::master::connect::field;
use std::collections::BTreeSet;

/// What a primary reports about its replicas.
#[derive(Clone, Debug)]
pub(crate) struct Syncs {
    /// `sync_full`.
    pub(crate) started: u64,
    /// The primary's replication offset.
    offset: u64,
    /// The address of each link and the offset that it has acknowledged, oldest link first.
    links: Vec<(String, u64)>,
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
        let link = |line: &str| {
            let (address, rest) = line.split_once(":ip=")?.1.split_once(",state=")?;
            let offset = rest.split(',').find_map(|it| it.strip_prefix("offset="))?;
            Some((address.to_owned(), offset.parse().ok()?))
        };
        let offset = field(replication, "master_repl_offset").and_then(|it| it.parse().ok());
        Some(Self {
            started: field(stats, "sync_full")?.parse().ok()?,
            // Without it, no acknowledgement is known to be new.
            offset: offset.unwrap_or(u64::MAX),
            links: replication.lines().filter_map(link).collect(),
        })
    }

    /// The synchronizations that have started since `record`; `u64::MAX` if the statistics were
    /// reset, and `None` if that is no record.
    pub(crate) fn since(&self, record: &[u8]) -> Option<u64> {
        let recorded = str::from_utf8(record).ok()?.strip_prefix("syncs ")?;
        let started = self.started.checked_sub(recorded.parse().ok()?);
        Some(started.unwrap_or(u64::MAX))
    }

    pub(crate) fn record(&self) -> Vec<u8> {
        format!("syncs {}", self.started).into()
    }

    /// Counts the witnesses. A write is new if it followed the reading `earlier`.
    pub(crate) fn witnesses(&self, earlier: &Self, must_stay: u64) -> u64 {
        // Valkey can list two links for one synchronization.
        let mut addresses = BTreeSet::new();
        for (address, acknowledged) in &self.links {
            if *acknowledged > earlier.offset || addresses.len() as u64 >= must_stay {
                addresses.insert(address);
            }
        }
        addresses.len() as u64
    }

    /// The most witnesses that further acknowledgements could give.
    pub(crate) fn listed(&self) -> u64 {
        self.witnesses(self, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reading at offset 70, with the port and the acknowledged offset of each link.
    fn reading(links: &[(u16, u64)]) -> Syncs {
        let line = |(port, offset): &(u16, u64)| {
            format!("slave0:ip=::1,port={port},state=online,offset={offset},lag=0\r\n")
        };
        let links = String::from_iter(links.iter().map(line));
        let replication = format!("{links}master_repl_offset:70\r\n");
        Syncs::parse(&replication, "sync_full:3\r\n").unwrap()
    }

    #[test]
    fn a_silent_link_is_a_witness_only_behind_enough_that_acknowledge() {
        let witnesses = |links, must_stay| reading(links).witnesses(&reading(&[]), must_stay);
        assert_eq!(witnesses(&[(1, 71), (2, 0)], 1), 2);
        assert_eq!(witnesses(&[(1, 0), (2, 71)], 1), 1);
        assert_eq!(witnesses(&[(1, 70), (2, 71)], 1), 1);
        assert_eq!(witnesses(&[(1, 71), (2, 0), (2, 0)], 1), 2);
        assert_eq!(witnesses(&[(1, 71), (2, 0), (3, 71), (4, 0)], 2), 3);
        assert_eq!(witnesses(&[(1, 71), (1, 71), (2, 0)], 2), 1);
    }

    #[test]
    fn a_count_below_the_record_is_not_trusted() {
        let since = |record| reading(&[]).since(record);
        assert_eq!(since(b"syncs 2"), Some(1));
        assert_eq!(since(b"syncs 4"), Some(u64::MAX));
        assert_eq!(since(Syncs::ERASED), None);
    }
}
