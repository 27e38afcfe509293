//! Keeps an optional copy from taking the memory that a master needs for locks.
//!
//! A full master refuses locks or, if it evicts, deletes held ones.

use super::super::fence_storage::room_in;
use super::Repairs;
use crate::master::commands::parse;
use crate::master::restart::marker::{info, redis_version};
use crate::master::{Fault, FaultKind, ask};
use futures_util::future::try_join;
use redis::Value;

/// The bytes below `maxmemory` that are left to locks.
const ROOM_FOR_LOCKS: u64 = 1 << 20;
/// The keys that locks may add after a copy, without making a table grow beyond the limit.
const KEYS_FOR_LOCKS: u64 = 1_000;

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

        let (server, memory) = try_join(section("server"), section("memory")).await?;
        let Some(room) = room_in(&memory) else {
            return Ok(None);
        };

        // Before 6.2, Redis doubles a table of keys even if that exceeds `maxmemory`.
        let mut needed = ROOM_FOR_LOCKS;
        if redis_version(&server).is_some_and(|version| version < (6, 2)) {
            let keyspace = section("keyspace").await?;
            needed = needed.saturating_add(table_growth(&keyspace, added + KEYS_FOR_LOCKS));
        }
        Ok((room < needed).then_some(needed))
    }
}

/// The most bytes that a larger table takes if any database in this section gets `added` keys.
///
/// A table is full at a power of two. Its successor has twice the slots, of 8 bytes each.
fn table_growth(keyspace: &str, added: u64) -> u64 {
    let growth = |line: &str| {
        let (_, counts) = line.split_once(":keys=")?;
        let keys: u64 = counts.split(',').next()?.parse().ok()?;
        let slots = keys.saturating_add(added).checked_next_power_of_two()?;
        (slots / 2 >= keys).then(|| slots.saturating_mul(8))
    };
    keyspace.lines().filter_map(growth).max().unwrap_or(0)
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
    fn a_table_grows_only_when_its_keys_pass_a_power_of_two() {
        let keyspace = "# Keyspace\r\ndb0:keys=3000,expires=0\r\ndb2:keys=262000,expires=7\r\n";

        assert_eq!(table_growth(keyspace, 144), 0);
        assert_eq!(table_growth(keyspace, 145), 4 << 20);
        assert_eq!(table_growth("db0:keys=262145,expires=0\r\n", 1_000), 0);
    }
}
