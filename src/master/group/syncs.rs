//! Detects a primary that was replaced without learning it, from its full synchronizations.
//!
//! Sentinel may promote a former primary again before it has demoted it. Its `run_id` and
//! replication ID are then unchanged, but it lacks the locks that its rival has granted. It can regain
//! a majority only through replicas that have followed the rival, and each of those needs a full
//! synchronization, which `INFO` counts as `sync_full`. So that count is recorded with the marker.
//!
//! If it has grown by d, and n replicas are *witnesses*, at least n − d of them have joined no rival.
//! If the others are no majority of the group, there was no rival, and the record is advanced.
//! Otherwise the primary is treated as promoted.
//!
//! A replica that acknowledges a new write is a witness. `INFO` lists links oldest first, and dead
//! ones too. Once [`Group::must_stay`] links have acknowledged, any rival is older than the last of
//! those. A replica that linked later has joined no rival or is counted in d, so it is a witness even
//! if it is silent. For a primary with the replicas B and C:
//!
//! | event | links, oldest first | d | n | verdict |
//! |---|---|---|---|---|
//! | C restarts empty | B acknowledges; C is silent | 1 | 2 | advance the record |
//! | C returns from following B, which has died | B is silent; C acknowledges | 1 | 1 | promoted |
//!
//! There are two exceptions. A silent link that is online and not the newest is no witness, since its
//! replica may have linked again from another address. And one that waits for its snapshot on Redis 8
//! may not be counted in d yet, so a verdict that depends on it is postponed.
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
    started: u64,
    /// The primary's replication offset.
    offset: u64,
    /// Oldest first.
    links: Vec<Link>,
}

#[derive(Clone, Debug)]
struct Link {
    address: String,
    acknowledged: u64,
    is_online: bool,
    may_be_uncounted: bool,
}

/// How many replicas are witnesses, without and with the links that may be uncounted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Witnesses {
    pub(crate) certain: u64,
    pub(crate) possible: u64,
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

    /// Reads two sections of `INFO`. `stats` must be the later one, so that it counts each listed
    /// link, except that a server that `counts_late` may list one as waiting first.
    pub(crate) fn parse(replication: &str, stats: &str, counts_late: bool) -> Option<Self> {
        let link = |line: &str| {
            let (address, rest) = line.split_once(":ip=")?.1.split_once(",state=")?;
            let (state, rest) = rest.split_once(",offset=")?;
            Some(Link {
                address: address.to_owned(),
                acknowledged: rest.split(',').next()?.parse().ok()?,
                is_online: state == "online",
                may_be_uncounted: counts_late && state == "wait_bgsave",
            })
        };
        let offset = field(replication, "master_repl_offset").and_then(|it| it.parse().ok());
        Some(Self {
            started: field(stats, "sync_full")?.parse().ok()?,
            // Without it, no acknowledgement is known to be new.
            offset: offset.unwrap_or(u64::MAX),
            links: replication.lines().filter_map(link).collect(),
        })
    }

    /// The synchronizations that were counted since `record`; `u64::MAX` if the statistics were
    /// reset, and `None` if that is no record.
    pub(crate) fn since(&self, record: &[u8]) -> Option<u64> {
        let recorded = str::from_utf8(record).ok()?.strip_prefix("syncs ")?;
        let started = self.started.checked_sub(recorded.parse().ok()?);
        Some(started.unwrap_or(u64::MAX))
    }

    pub(crate) fn record(&self) -> Vec<u8> {
        format!("syncs {}", self.started).into()
    }

    /// Counts the witnesses, given an `earlier` reading that the new write has followed. Returns
    /// `None` if the links have changed since, because an acknowledgement may be older than that.
    pub(crate) fn witnesses(&self, earlier: &Self, must_stay: u64) -> Option<Witnesses> {
        if self.started != earlier.started || !self.addresses().eq(earlier.addresses()) {
            return None;
        }
        // Sets, because Valkey can list two links for one synchronization.
        let (mut certain, mut possible) = (BTreeSet::new(), BTreeSet::new());
        for (place, link) in self.links.iter().enumerate() {
            let is_silent = link.acknowledged <= earlier.offset;
            let may_have_moved = link.is_online && place + 1 < self.links.len();
            if is_silent && (may_have_moved || (possible.len() as u64) < must_stay) {
                continue;
            }
            possible.insert(&link.address);
            if !(is_silent && link.may_be_uncounted) {
                certain.insert(&link.address);
            }
        }
        let (certain, possible) = (certain.len() as u64, possible.len() as u64);
        Some(Witnesses { certain, possible })
    }

    /// The most witnesses that further acknowledgements could give.
    pub(crate) fn listed(&self) -> u64 {
        BTreeSet::from_iter(self.addresses()).len() as u64
    }

    fn addresses(&self) -> impl Iterator<Item = &String> {
        self.links.iter().map(|link| &link.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACKS: &str = "online,offset=71";
    const SILENT: &str = "online,offset=70";
    const WAITS: &str = "wait_bgsave,offset=0";
    const LOADS: &str = "send_bulk,offset=0";

    /// A reading at offset 70 of a server that counts late, with the port and state of each link.
    fn reading(links: &[(u16, &str)]) -> Syncs {
        let line = |(port, state): &_| format!("slave0:ip=::1,port={port},state={state},lag=0\r\n");
        let links = String::from_iter(links.iter().map(line));
        let replication = format!("{links}master_repl_offset:70\r\n");
        Syncs::parse(&replication, "sync_full:3\r\n", true).unwrap()
    }

    fn witnesses(must_stay: u64, links: &[(u16, &str)]) -> (u64, u64) {
        let found = reading(links).witnesses(&reading(links), must_stay);
        found.map(|it| (it.certain, it.possible)).unwrap()
    }

    #[test]
    fn a_silent_link_is_a_witness_only_behind_enough_that_acknowledge() {
        assert_eq!(witnesses(1, &[(1, ACKS), (2, SILENT)]), (2, 2));
        assert_eq!(witnesses(1, &[(1, SILENT), (2, ACKS)]), (1, 1));
        assert_eq!(witnesses(1, &[(1, LOADS), (2, ACKS)]), (1, 1));
        assert_eq!(witnesses(1, &[(1, ACKS), (2, LOADS), (2, LOADS)]), (2, 2));
        assert_eq!(witnesses(1, &[(1, ACKS), (2, LOADS), (3, LOADS)]), (3, 3));
        assert_eq!(witnesses(2, &[(1, ACKS), (2, LOADS), (3, ACKS)]), (2, 2));
        assert_eq!(witnesses(2, &[(1, ACKS), (1, ACKS), (2, LOADS)]), (1, 1));
    }

    #[test]
    fn a_link_that_may_be_uncounted_or_listed_twice_proves_nothing() {
        assert_eq!(witnesses(1, &[(1, ACKS), (2, WAITS)]), (1, 2));
        assert_eq!(witnesses(1, &[(1, ACKS), (2, SILENT), (3, ACKS)]), (2, 2));
    }

    #[test]
    fn a_link_that_is_newer_than_the_write_needs_another_reading() {
        let (earlier, later) = (reading(&[(1, ACKS)]), reading(&[(1, ACKS), (2, SILENT)]));
        assert_eq!(later.witnesses(&earlier, 1), None);
    }

    #[test]
    fn a_count_below_the_record_is_not_trusted() {
        let since = |record| reading(&[]).since(record);
        assert_eq!(since(b"syncs 2"), Some(1));
        assert_eq!(since(b"syncs 4"), Some(u64::MAX));
        assert_eq!(since(Syncs::ERASED), None);
    }
}
