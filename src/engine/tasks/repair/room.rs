//! The one way in which a repair writes what it copies: only as far as the target has room.
//!
//! [`Capacity::room_for`] decides that. A master without room is complete if it lacks nothing.
//! Before the first write, `sample.rs` checks the copy as a whole.

use super::Repairs;
use crate::master::commands::parse;
use crate::master::keyspace::{KeyCounts, databases, key_table};
use crate::master::restart::marker::{info, never_evicts, number};
use crate::master::{Fault, FaultKind, Reason, Script, ask};
use crate::quorum::{Capacity, KeyLayout, Room, WRITES_AT_ONCE};
use redis::{Cmd, InfoDict, Value};

/// Pipelined reads take memory, so a master that is short of room gets few at a time.
pub(super) const READS_AT_ONCE: usize = 32;

/// A number that only grows: a fencing counter, a floor or the record of a job.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) key: Vec<u8>,
    pub(super) value: u64,
}

impl Record {
    pub(super) fn new(key: Vec<u8>, value: u64) -> Self {
        Self { key, value }
    }
}

impl Repairs {
    /// Raises `records` on `target`, or fails before the first write for which that has no room.
    pub(super) async fn raise_within_room(
        &self,
        target: usize,
        records: &[Record],
    ) -> Result<(), Fault> {
        for batch in records.chunks(WRITES_AT_ONCE) {
            let mut batch = batch.to_vec();

            // It may have room for those that it lacks, which after a clean restart are few.
            if self.objection(target, &batch).await?.is_some() {
                batch = self.lacking(target, &batch).await?;
                if batch.is_empty() {
                    continue;
                }
                if let Some(objection) = self.objection(target, &batch).await? {
                    return Err(objection);
                }
            }

            self.engine.query(target, raise(&batch)).await?;
        }
        Ok(())
    }

    /// Why `master` must not get `records`, if so.
    async fn objection(&self, master: usize, records: &[Record]) -> Result<Option<Fault>, Fault> {
        let capacity = match self.capacity(master).await {
            Err(refusal) if refusal.is_unsupported() => {
                let refusal = refusal.explained("a repair needs INFO to see that its copy fits");
                return Ok(Some(refusal.because(Reason::ForbiddenInfo)));
            }
            result => result?,
        };

        let name_bytes: usize = records.iter().map(|record| record.key.len()).sum();
        let room = capacity.room_for(records.len() as u64, name_bytes as u64);
        Ok(match room {
            Room::Enough => None,
            Room::Short { raise_by } => Some(no_room(master, raise_by)),
            Room::Unknown => Some(unknown_room()),
        })
    }

    pub(super) async fn capacity(&self, master: usize) -> Result<Capacity, Fault> {
        let memory = self.section(master, "memory").await?;
        let (limit, used) = match (number(&memory, "maxmemory"), number(&memory, "used_memory")) {
            (Some(0), _) => return Ok(Capacity::Unlimited),
            (Some(limit), Some(used)) => (limit, used),
            _ => {
                let may_evict = !never_evicts(&memory);
                return Ok(Capacity::Unknown { may_evict });
            }
        };

        let counts = self.key_counts(master).await?;
        let server = self.section(master, "server").await?;
        Ok(Capacity::Limited {
            limit,
            used,
            keys: counts.and_then(|counts| counts.keys).unwrap_or(0),
            table: key_table(&server),
            layout: key_layout(&server, &memory),
        })
    }

    /// The counts of the database that we use on `master`, unless that is empty.
    pub(super) async fn key_counts(&self, master: usize) -> Result<Option<KeyCounts>, Fault> {
        let database = self.engine.endpoints[master].database();
        Ok(databases(&self.section(master, "keyspace").await?).remove(&database))
    }

    async fn section(&self, master: usize, name: &str) -> Result<String, Fault> {
        let reply = self.engine.query(master, info(name)).await?;
        Ok(parse::text(&reply).unwrap_or_default().to_owned())
    }

    /// Those of `records` that are missing or lower on `master`.
    async fn lacking(&self, master: usize, records: &[Record]) -> Result<Vec<Record>, Fault> {
        let pairs = records
            .iter()
            .zip(self.stored_values(master, records).await?);
        let lacking = pairs.filter(|(record, stored)| *stored < Some(record.value));
        Ok(lacking.map(|(record, _)| record.clone()).collect())
    }

    /// The number that `master` has for each of `records`.
    pub(super) async fn stored_values(
        &self,
        master: usize,
        records: &[Record],
    ) -> Result<Vec<Option<u64>>, Fault> {
        let number_in = |reply: &Value| parse::text(reply)?.parse::<u64>().ok();
        let mut numbers = Vec::new();

        for batch in records.chunks(READS_AT_ONCE) {
            let reads = batch.iter().map(|it| ask(&[b"GET", &it.key])).collect();
            let mut replies = self.engine.query_many(master, reads).await?.into_iter();
            numbers.extend((batch.iter()).map(|_| replies.next().as_ref().and_then(number_in)));
        }
        Ok(numbers)
    }
}

fn raise(records: &[Record]) -> Cmd {
    let keys = records.iter().map(|record| &record.key);
    let mut cmd = Script::Spread.eval(keys);
    for record in records {
        cmd.arg(record.value);
    }
    cmd
}

/// The layout of a server with these sections of `INFO`.
fn key_layout(server: &str, memory: &str) -> KeyLayout {
    let server = InfoDict::new(server);
    let is_at_least = |name, oldest: [u32; 2]| {
        let version: String = server.get(name).unwrap_or_default();
        version.split('.').flat_map(str::parse::<u32>).ge(oldest)
    };
    if is_at_least("valkey_version", [8, 0]) || is_at_least("redis_version", [8, 2]) {
        return KeyLayout::Embedded;
    }

    let policy: Option<String> = InfoDict::new(memory).get("maxmemory_policy");
    let tracks_use = policy.is_some_and(|name| name.ends_with("lru") || name.ends_with("lfu"));
    KeyLayout::Separate {
        shares_integers: !tracks_use,
    }
}

pub(super) fn no_room(master: usize, raise_by: u64) -> Fault {
    let detail = format!(
        "it lacks records, and has no room for them; raise the maxmemory of master {} by at least \
         {} MB, on a host with that much memory to spare, and repair again",
        master + 1,
        raise_by.div_ceil(1_000_000)
    );
    Fault::with_detail(FaultKind::OutOfMemory, detail)
}

fn unknown_room() -> Fault {
    let detail = "it lacks records, and INFO shows neither its free memory nor the policy noeviction, \
                  so a copy could evict held locks; set that policy while you repair";
    Fault::with_detail(FaultKind::BadSetting, detail)
}
