//! Estimates from a sample what a copy would add to its target, so that one which cannot fit never begins.
//!
//! Invariants:
//! 1. It writes nothing, and sends only commands that the copy needs too.
//! 2. A sample that fails refuses nothing. The copy reports the cause, and still checks each write.

use super::Repairs;
use super::room::{READS_AT_ONCE, no_room};
use crate::master::commands::scan::{Page, scan, scanned};
use crate::master::commands::{entry, parse};
use crate::master::{Fault, FaultKind, ask, counter_of, period_record_of};
use crate::quorum::{Capacity, Estimate, Members, Room, Sample};
use redis::Value;

/// The records that a copy includes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Records {
    Counters,
    Periods,
    All,
}

impl Repairs {
    /// Fails if `target` has no room for those `records` of `sources` that it lacks.
    pub(super) async fn check_room(
        &self,
        target: usize,
        sources: Members,
        records: Records,
    ) -> Result<(), Fault> {
        let Ok(capacity @ Capacity::Limited { .. }) = self.capacity(target).await else {
            return Ok(());
        };

        // A master that refuses even the first write has no room to lose, and is spared the reads.
        if capacity.room_for(0, 0) != Room::Enough {
            return Ok(());
        }

        let estimate = self.estimate(target, capacity, sources, records).await;
        match estimate.map(|estimate| capacity.room_for_copy(estimate)) {
            Ok(Room::Short { raise_by }) => Err(no_room(target, raise_by)),
            Ok(Room::Enough | Room::Unknown) | Err(_) => Ok(()),
        }
    }

    /// If one step of an operator's repair has found no room on `target`, advises a limit for all steps.
    pub(super) async fn advise_limit(
        &self,
        target: usize,
        outcome: Result<(), Fault>,
    ) -> Result<(), Fault> {
        let fault = match outcome {
            Err(fault) if fault.kind() == FaultKind::OutOfMemory => fault,
            outcome => return outcome,
        };
        let Ok(capacity @ Capacity::Limited { .. }) = self.capacity(target).await else {
            return Err(fault);
        };

        let all = self.engine.core.all_masters();
        let estimate = self.estimate(target, capacity, all, Records::All).await;
        match estimate.map(|estimate| capacity.raise_for_copy(estimate)) {
            Ok(raise_by @ 1..) => Err(no_room(target, raise_by)),
            Ok(0) | Err(_) => Err(fault),
        }
    }

    async fn estimate(
        &self,
        target: usize,
        capacity: Capacity,
        sources: Members,
        records: Records,
    ) -> Result<Estimate, Fault> {
        // A target that has evicted gets no new record of a period.
        let records = match records {
            Records::Counters => records,
            _ if !self.has_evicted(target).await? => records,
            Records::All => Records::Counters,
            Records::Periods => return Ok(Estimate::default()),
        };

        let mut estimate = Estimate::default();
        // A record that several sources have counts for the first of them.
        let mut counted = vec![target];

        for source in sources.iter().filter(|source| *source != target) {
            // A source that is away is not copied either.
            if self.source_id(source).is_none() {
                continue;
            }

            let mut sample = self.empty_sample(source).await?;
            let mut cursor = 0;
            loop {
                let (next, keys) = self.scan_any(source, cursor, records, &mut sample).await?;
                let keys = self.absent_from(&counted, keys).await?;
                self.count_permanent(source, &keys, &mut sample).await?;

                if sample.suffices(capacity, estimate) {
                    break;
                }
                cursor = next;
            }

            estimate = sample.estimate(estimate);
            counted.push(source);
        }
        Ok(estimate)
    }

    async fn empty_sample(&self, source: usize) -> Result<Sample, Fault> {
        let counts = self.key_counts(source).await?;
        let keys = counts.and_then(|counts| counts.keys).unwrap_or(0);
        let expiring = counts.and_then(|counts| counts.expires).unwrap_or(0);
        Ok(Sample {
            keys,
            permanent_keys: keys.saturating_sub(expiring),
            is_ordered: self.engine.group(source).is_cluster(),
            ..Sample::default()
        })
    }

    /// Notes one page of a scan in `sample`. Returns the next cursor, and the page's `records`.
    async fn scan_any(
        &self,
        source: usize,
        cursor: u64,
        records: Records,
        sample: &mut Sample,
    ) -> Result<(u64, Vec<Vec<u8>>), Fault> {
        // A narrower pattern would hide what share of the keys are records.
        let reply = self.scan(source, scan(cursor, "*")).await?;
        let (next, keys) = scanned(&reply)?;
        sample.scanned += keys.len() as u64;
        sample.is_complete = next == 0;

        let mut found = Vec::new();
        if records != Records::Periods {
            let locks = Page::parse(&reply, &[])?.locks;
            let covered = locks.iter().filter(|lock| self.covers(lock));
            found.extend(covered.map(|lock| counter_of(lock)));
        }
        if records != Records::Counters {
            let prefix = period_record_of(&[]);
            found.extend(keys.into_iter().filter(|key| {
                key.strip_prefix(&*prefix)
                    .is_some_and(|lock| self.covers(lock))
            }));
        }
        Ok((next, found))
    }

    /// Those of `keys` that none of `masters` has.
    async fn absent_from(
        &self,
        masters: &[usize],
        mut keys: Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, Fault> {
        for master in masters {
            let mut replies = Vec::new();
            for batch in keys.chunks(READS_AT_ONCE) {
                let reads = batch.iter().map(|key| ask(&[b"GET", key])).collect();
                replies.extend(self.engine.query_many(*master, reads).await?);
            }

            let mut replies = replies.into_iter();
            keys.retain(|_| replies.next() == Some(Value::Nil));
        }
        Ok(keys)
    }

    /// Notes those of `keys` in `sample` that `source` keeps for ever. The others are not copied.
    async fn count_permanent(
        &self,
        source: usize,
        keys: &[Vec<u8>],
        sample: &mut Sample,
    ) -> Result<(), Fault> {
        let reads = keys.iter().flat_map(|key| entry::read(key)).collect();
        let replies = self.engine.query_many(source, reads).await?;

        for (key, [value, ttl]) in keys.iter().zip(replies.as_chunks().0) {
            let value = parse::text(value).and_then(|text| text.parse().ok());
            if let (Some(value), Value::Int(-1)) = (value, ttl) {
                sample.missing.push(key, value);
            }
        }
        Ok(())
    }
}
