//! Copies the records of periodic jobs to a restarted master, so that it is a witness again.
//!
//! That has a [witness record](crate::master::commands::period) of its own, since a repair in the
//! background copies no period.

use super::super::period::witness_keys;
use super::copy::Copier;
use super::room::Room;
use super::{Repairs, changed};
use crate::master::commands::counters::raise_keys;
use crate::master::commands::parse;
use crate::master::commands::period::{as_witness, recorded_since, witness_record};
use crate::master::commands::scan::{scan, scanned};
use crate::master::{Fault, PERIOD_PATTERN, WITNESS_KEY, ask, period_record_of};
use crate::quorum::{Marker, Members, ServerTime, witness_since};
use std::ops::Range;

impl Repairs {
    /// Whether a repair has copied the periods to the master with this `marker`: for all prefixes, and
    /// for this handle's alone.
    pub(super) async fn has_periods(&self, master: usize, marker: Marker) -> [bool; 2] {
        let reads = witness_keys(&self.engine.core, master).map(|key| ask(&[b"GET", &key]));
        let records = self.engine.query_many(master, reads.into()).await;
        let records = records.unwrap_or_default();
        [0, 1].map(|index| {
            let record = records.get(index);
            record.is_some_and(|record| recorded_since(marker, record).is_some())
        })
    }

    /// Copies the records of `sources` to all masters. An error has the source whose copy failed.
    ///
    /// A master's refusal only causes a warning, since a restart needs no such copy. It can end
    /// the connection, and would so fail a simultaneous copy. The sources therefore take turns.
    pub(super) async fn share_periods(&self, sources: Range<usize>) -> Result<(), (usize, Fault)> {
        for source in sources {
            match self.copy_periods_to_all(source, Room::KeepForLocks).await {
                Ok(()) => {}
                Err(fault) if self.tolerate(&fault).await => {
                    self.engine.notice(format!(
                        "warning: the records of periodic jobs were not copied to every master: \
                         {fault}. Repair again before you change the list of masters"
                    ));
                    break;
                }
                Err(fault) => return Err((source, fault)),
            }
        }
        Ok(())
    }

    /// Raises the records of all other masters to those of `source`, and makes none of them a witness.
    pub(super) async fn copy_periods_to_all(&self, source: usize, room: Room) -> Result<(), Fault> {
        self.copier_to_all(source)?
            .copy_periods(room)
            .await
            .map(drop)
    }

    pub(super) async fn repair_periods(&self, target: usize) -> Result<(), Fault> {
        let engine = &self.engine;
        let targets = Members::from_iter([target]);
        let marker = self.source_id(target).and(self.admission.marker(target));
        let Some(marker) = marker.filter(|marker| marker.since > ServerTime::LONG_AGO) else {
            return Ok(());
        };

        let mut sources = Vec::new();
        for source in engine.core.all_masters().without(targets).iter() {
            // One that is down fails the repair by itself.
            if let id @ Some(_) = self.source_id(source) {
                let copier = Copier {
                    repairs: self,
                    source,
                    id,
                    targets,
                    jump: None,
                };
                sources.push(copier.copy_periods(Room::UseAll).await?);
            } else if engine.links()[source].is_up() {
                return Err(changed());
            }
        }

        // The target is now a witness as far back as enough of its sources are. Even if that gains
        // nothing, the record shows that all prefixes were copied.
        if let Some(since) = witness_since(sources, engine.quorum_config.masters) {
            let since = since.min(marker.since);
            let key = &engine.core.written_record_key(target, WITNESS_KEY);
            let record = engine.query(target, ask(&[b"GET", key])).await?;
            let known = recorded_since(marker, &record);
            if known.is_none_or(|known| since < known) {
                let write = ask(&[b"SET", key, &witness_record(marker, since)]);
                let written = engine.query(target, write).await;

                // A record that gains nothing only informs `doctor`, so a full master may refuse it.
                if since < known.unwrap_or(marker.since) {
                    written?;
                }
            }
        }
        Ok(())
    }
}

impl Copier<'_> {
    /// Returns since when the source was a witness before the copy.
    async fn copy_periods(&self, room: Room) -> Result<ServerTime, Fault> {
        let engine = &self.repairs.engine;
        let source = self.source;
        let get = |key: &Vec<u8>| ask(&[b"GET", key]);
        let since = match self.repairs.admission.marker(source) {
            Some(marker) if marker.since > ServerTime::ZERO => {
                let keys = witness_keys(&engine.core, source);
                let keys = if engine.core.repairs_one_prefix() {
                    &keys[..]
                } else {
                    &keys[..1]
                };
                as_witness(marker, &self.read(keys.iter().map(get).collect()).await?).since
            }
            // An unwatched master is assumed never to lose data.
            _ => ServerTime::ZERO,
        };

        let prefix = period_record_of(&[]);
        let mut cursor = 0;
        loop {
            let page = scan(cursor, PERIOD_PATTERN);
            let (next, mut keys) = scanned(&self.repairs.scan(source, page).await?)?;
            keys.retain(|key| {
                key.strip_prefix(&*prefix)
                    .is_some_and(|lock| self.repairs.covers(lock))
            });

            let replies = self.read(keys.iter().map(get).collect()).await?;
            let mut records = Vec::new();
            for (key, reply) in keys.into_iter().zip(replies) {
                let record = parse::into_result(Some(reply)).map_err(|fault| {
                    let (key, master) = (key.escape_ascii(), source + 1);
                    fault.explained(&format!("while reading {key} on master {master}"))
                })?;
                let start = parse::text(&record).and_then(|text| text.parse().ok());
                records.extend(start.map(|start| (key, start)));
            }
            if !records.is_empty() {
                let mut targets = self.targets;
                if room == Room::KeepForLocks {
                    targets = self.repairs.targets_with_room(targets, &records).await?;
                }
                self.write_to(targets, |_| raise_keys(&records)).await?;
            }

            cursor = next;
            if cursor == 0 {
                return Ok(since);
            }
        }
    }
}
