//! Keeps an optional copy from taking the memory that a master needs for locks.
//!
//! A full master refuses locks or, if it evicts, deletes held ones.

use super::super::fence_storage::room_in;
use super::Repairs;
use crate::master::commands::parse;
use crate::master::restart::marker::info;
use crate::master::{Fault, FaultKind, ask};
use redis::Value;

/// The bytes below `maxmemory` that are left to locks.
const ROOM_FOR_LOCKS: u64 = 1 << 20;
/// The most bytes per key that a server allocates at once when its table of keys doubles.
///
/// Redis takes two slots of 8 bytes, and Valkey two buckets of 64 bytes for every seven keys.
const TABLE_GROWTH_PER_KEY: u64 = 20;

/// How much of a target's memory a copy may take.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Room {
    /// For a copy whose failure fails the repair, so that the operator restarts no other master.
    UseAll,
    /// For a copy whose failure is only a warning.
    KeepForLocks,
}

impl Repairs {
    /// Fails if `target` lacks any of `records`, and is nearly full or refuses to say whether it is.
    pub(super) async fn check_room(
        &self,
        target: usize,
        records: &[(Vec<u8>, u64)],
    ) -> Result<(), Fault> {
        let objection = match self.missing_room(target, records.len() as u64).await {
            Ok(None) => return Ok(()),
            Ok(Some(needed)) => nearly_full(target, needed),
            Err(refusal) if refusal.is_unsupported() => refusal,
            Err(fault) => return Err(fault),
        };

        // Raising a record that exists takes no room.
        let reads = records.iter().map(|(key, _)| ask(&[b"GET", key])).collect();
        let stored = self.engine.query_many(target, reads).await?;
        match stored.contains(&Value::Nil) {
            true => Err(objection),
            false => Ok(()),
        }
    }

    /// The bytes that `master` needs before it gets `added` keys, if it has fewer left.
    async fn missing_room(&self, master: usize, added: u64) -> Result<Option<u64>, Fault> {
        let section = async |name| {
            let reply = self.engine.query(master, info(name)).await?;
            Ok::<_, Fault>(parse::text(&reply).unwrap_or_default().to_owned())
        };

        let Some(room) = room_in(&section("memory").await?) else {
            return Ok(None);
        };

        let needed = needed_room(&section("keyspace").await?, added);
        Ok((room < needed).then_some(needed))
    }
}

/// The bytes that a master with this `keyspace` section needs before it gets `added` keys.
///
/// When a table doubles depends on the server, its version and its history. So there must always
/// be room for the table of the largest database to do so.
fn needed_room(keyspace: &str, added: u64) -> u64 {
    let count = |line: &str| {
        let (_, counts) = line.split_once(":keys=")?;
        counts.split(',').next()?.parse::<u64>().ok()
    };
    let keys = keyspace.lines().filter_map(count).max().unwrap_or(0);

    let growth = TABLE_GROWTH_PER_KEY.saturating_mul(keys.saturating_add(added));
    ROOM_FOR_LOCKS.saturating_add(growth)
}

fn nearly_full(master: usize, needed: u64) -> Fault {
    let detail = format!(
        "raise the maxmemory of master {}, since less than {} kB are left",
        master + 1,
        needed >> 10
    );
    Fault::with_detail(FaultKind::OutOfMemory, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_covers_the_doubled_table_of_the_largest_database() {
        let spare = |keyspace, added| needed_room(keyspace, added) - ROOM_FOR_LOCKS;
        let table = 4 << 20;

        // Redis and Valkey allocate that table once they have these numbers of keys.
        let redis = "# Keyspace\r\ndb0:keys=3000,expires=0\r\ndb2:keys=262000,expires=7\r\n";
        assert!(spare(redis, 144) >= table);
        assert!(spare("db0:keys=229000,expires=0\r\n", 376) >= table);

        assert_eq!(spare("# Keyspace\r\n", 0), 0);
    }
}
