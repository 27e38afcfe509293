//! Copies the records of periodic jobs to a restarted master, so that it is a witness again.
//!
//! That has a [witness record](crate::master::commands::period) of its own, since a repair in the
//! background copies no period.

use super::super::period::witness_keys;
use super::Repairs;
use super::copy::Copier;
use super::room::Record;
use crate::master::commands::parse;
use crate::master::commands::period::{as_witness, recorded_since, witness_record};
use crate::master::commands::scan::{scan, scanned};
use crate::master::{Fault, PERIOD_PATTERN, WITNESS_KEY, ask, period_record_of};
use crate::quorum::{Marker, Origin, ServerTime, witness_since};
use crate::sys::clock;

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

    /// Copies the records of all other masters to `target`, if that has lost data.
    pub(super) async fn repair_periods(&self, target: usize) -> Result<(), Fault> {
        let Some(marker) = self.marker_after_loss(target)? else {
            return Ok(());
        };

        // A source that is away fails the repair, but the others may suffice for a witness.
        let mut sources = Vec::new();
        let mut outcome = Ok(());
        for source in self.others_than(target) {
            match Copier::new(self, source, target) {
                Ok(copier) => {
                    let since = copier.source_witness_since().await?;
                    copier.copy_periods().await?;

                    // A source that has evicted may lack any record.
                    if !self.has_evicted(source).await? {
                        sources.push(since);
                    }
                }
                Err(fault) => outcome = Err(fault),
            }
        }

        // The target is now a witness as far back as enough of its sources are. Even if that gains
        // nothing, the record shows that all prefixes were copied.
        if let Some(since) = witness_since(sources, self.engine.quorum_config.masters) {
            let since = since.min(marker.since);
            let known = self.recorded_witness(target, marker).await?;
            if known.is_none_or(|known| since < known) {
                let key = &self.engine.core.written_record_key(target, WITNESS_KEY);
                let write = ask(&[b"SET", key, &witness_record(marker, since)]);
                let written = self.engine.query(target, write).await;

                // A record that gains nothing only informs `doctor`, so a full master may refuse it.
                if since < known.unwrap_or(marker.since) {
                    written?;
                }
            }
        }
        outcome
    }

    /// Whether [`repair_periods`](Self::repair_periods) would make `target` a witness of more periods.
    pub(super) async fn would_gain_periods(&self, target: usize) -> Result<bool, Fault> {
        let Some(marker) = self.marker_after_loss(target)? else {
            return Ok(false);
        };

        let mut sources = Vec::new();
        for source in self.others_than(target) {
            let copier = Copier::new(self, source, target)?;
            if !self.has_evicted(source).await? {
                sources.push(copier.source_witness_since().await?);
            }
        }

        let known = self.recorded_witness(target, marker).await?;
        let since = witness_since(sources, self.engine.quorum_config.masters);
        Ok(since.is_some_and(|since| since < known.unwrap_or(marker.since)))
    }

    /// The marker of `master`, if that may have lost records. Fails unless it votes.
    pub(super) fn marker_after_loss(&self, master: usize) -> Result<Option<Marker>, Fault> {
        self.engine.links().check_voter(master, clock::now())?;
        let marker = self.admission.marker(master);
        Ok(marker.filter(Marker::follows_a_loss))
    }

    fn others_than(&self, master: usize) -> impl Iterator<Item = usize> {
        (0..self.engine.quorum_config.masters).filter(move |other| *other != master)
    }

    /// Since when a repair has made `master` a witness.
    async fn recorded_witness(
        &self,
        master: usize,
        marker: Marker,
    ) -> Result<Option<ServerTime>, Fault> {
        let key = &self.engine.core.written_record_key(master, WITNESS_KEY);
        let record = self.engine.query(master, ask(&[b"GET", key])).await?;
        Ok(recorded_since(marker, &record))
    }
}

impl Copier<'_> {
    /// Since when the source is a witness. That holds for a copy which begins afterwards.
    async fn source_witness_since(&self) -> Result<ServerTime, Fault> {
        let engine = &self.repairs.engine;
        let source = self.source;
        let get = |key: &Vec<u8>| ask(&[b"GET", key]);
        Ok(match self.repairs.admission.marker(source) {
            Some(marker) if marker.origin() != Origin::New => {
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
        })
    }

    pub(super) async fn copy_periods(&self) -> Result<(), Fault> {
        let source = self.source;
        let get = |key: &Vec<u8>| ask(&[b"GET", key]);
        let prefix = period_record_of(&[]);
        let mut cursor = 0;
        loop {
            let page = self
                .repairs
                .scan(source, scan(cursor, PERIOD_PATTERN))
                .await;
            let (next, mut keys) = scanned(&page.map_err(|fault| self.of_source(fault))?)?;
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
                records.extend(start.map(|start| Record::new(key, start)));
            }
            self.write(&self.safe_to_copy(records).await?).await?;

            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// A target that has evicted only has its own records raised. A new one could hide that it has
    /// lost a later period.
    async fn safe_to_copy(&self, records: Vec<Record>) -> Result<Vec<Record>, Fault> {
        if records.is_empty() || !self.repairs.has_evicted(self.target).await? {
            return Ok(records);
        }

        let stored = self.repairs.stored_values(self.target, &records).await?;
        let existing = records.into_iter().zip(stored);
        Ok(existing
            .filter_map(|(record, stored)| stored.and(Some(record)))
            .collect())
    }
}
