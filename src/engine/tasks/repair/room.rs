//! Keeps an optional copy from taking the memory that a master needs for locks.
//!
//! A full master refuses locks or, if it evicts, deletes held ones. So a master gets no write at
//! all unless it has room for the worst case.

use super::super::fence_storage::room_in;
use super::Repairs;
use crate::master::commands::parse;
use crate::master::keyspace::databases;
use crate::master::restart::marker::info;
use crate::master::{Fault, FaultKind, ask};
use crate::quorum::Members;
use futures_util::future::try_join_all;
use redis::Value;

/// The bytes below `maxmemory` that are left to locks.
const ROOM_FOR_LOCKS: u64 = 1 << 20;
/// The most bytes per key that a server allocates at once for a larger table of keys.
///
/// Redis 6.0 takes up to four slots of 8 bytes. Later versions and Valkey take less.
const TABLE_GROWTH_PER_KEY: u64 = 32;
/// Allows for the copies of a key in the server's buffers, the script's arguments and the store.
const COPIES_OF_A_KEY: u64 = 8;
/// Pipelined reads take memory too, so a master that is short of room gets few at a time.
const READS_AT_ONCE: usize = 32;

/// How much of a target's memory a copy may take.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Room {
    /// For a copy whose failure fails the repair, so that the operator restarts no other master.
    UseAll,
    /// For a copy whose failure is only a warning.
    KeepForLocks,
}

impl Repairs {
    /// Returns those of `targets` that have room for `records`.
    ///
    /// Fails if any other lacks a record, or has an older one.
    pub(super) async fn targets_with_room(
        &self,
        targets: Members,
        records: &[(Vec<u8>, u64)],
    ) -> Result<Members, Fault> {
        let check = async |target| {
            let objection = match self.missing_room(target, records).await {
                Ok(None) => return Ok(Some(target)),
                Ok(Some(needed)) => nearly_full(target, needed),
                Err(refusal) if refusal.is_unsupported() => refusal,
                Err(fault) => return Err(fault),
            };

            match self.has_records(target, records).await? {
                true => Ok(None),
                false => Err(objection),
            }
        };

        let checked = try_join_all(targets.iter().map(check)).await?;
        Ok(checked.into_iter().flatten().collect())
    }

    async fn has_records(&self, master: usize, records: &[(Vec<u8>, u64)]) -> Result<bool, Fault> {
        let start_of = |reply: &Value| parse::text(reply)?.parse::<u64>().ok();

        for batch in records.chunks(READS_AT_ONCE) {
            let reads = batch.iter().map(|(key, _)| ask(&[b"GET", key])).collect();
            let stored = self.engine.query_many(master, reads).await?;
            let mut pairs = stored.iter().zip(batch);
            if pairs.any(|(reply, (_, start))| start_of(reply) < Some(*start)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The bytes that `master` needs before it gets `records`, if it has fewer left.
    async fn missing_room(
        &self,
        master: usize,
        records: &[(Vec<u8>, u64)],
    ) -> Result<Option<u64>, Fault> {
        let section = async |name| {
            let reply = self.engine.query(master, info(name)).await?;
            Ok::<_, Fault>(parse::text(&reply).unwrap_or_default().to_owned())
        };

        let Some(room) = room_in(&section("memory").await?) else {
            return Ok(None);
        };

        let needed = needed_room(&section("keyspace").await?, records);
        Ok((room < needed).then_some(needed))
    }
}

/// The bytes that a master with this `keyspace` section needs before it gets `records`.
///
/// When a table grows depends on the server, its version and its history. So there must always
/// be room for the table of the largest database to do so.
fn needed_room(keyspace: &str, records: &[(Vec<u8>, u64)]) -> u64 {
    let sizes = databases(keyspace).into_values();
    let keys = sizes.filter_map(|counts| counts.keys).max().unwrap_or(0);
    let table = TABLE_GROWTH_PER_KEY.saturating_mul(keys.saturating_add(records.len() as u64));

    let key_bytes: usize = records.iter().map(|(key, _)| key.len()).sum();
    let request = COPIES_OF_A_KEY.saturating_mul(key_bytes as u64);

    ROOM_FOR_LOCKS.saturating_add(table).saturating_add(request)
}

fn nearly_full(master: usize, needed: u64) -> Fault {
    // The copy may take that room, and its next page needs as much again.
    let megabytes = needed.div_ceil(1_000_000) * 2;
    let detail = format!(
        "raise the maxmemory of master {} by at least {megabytes} MB",
        master + 1
    );
    Fault::with_detail(FaultKind::OutOfMemory, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_covers_the_next_table_of_the_largest_database() {
        let spare = |keyspace| needed_room(keyspace, &[]) - ROOM_FOR_LOCKS;

        // With this many keys, Redis 6.0 allocates 8 MiB once a snapshot has ended.
        let keyspace = "# Keyspace\r\ndb0:keys=3000,expires=0\r\ndb2:keys=262145,expires=7\r\n";
        assert!(spare(keyspace) >= 8 << 20);
        assert_eq!(spare("# Keyspace\r\n"), 0);
    }
}
