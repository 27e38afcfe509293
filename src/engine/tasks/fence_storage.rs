//! Scans a master's fencing keys, and migrates them to bounded storage.
//!
//! Every step of the migration preserves the invariants of `master::counters`, so it can be
//! interrupted anywhere, repeated, and run beside clients.

use super::maintenance::Outcomes;
use super::repair::{REPAIR_KEY, Repairs};
use crate::engine::client::{Command, Replay};
use crate::master::counters::{FLOORS, floor_key, parse_counter, storage_of};
use crate::master::parse::into_result;
use crate::master::{Fault, FaultKind, Key, LINEAGE_KEY, Script, ask, counter_of, note_of, parse};
use crate::quorum::RESERVED_PREFIX;

/// Keys per `SCAN`. The script that handles them blocks the server for a few milliseconds.
const PAGE: u32 = 500;

/// One reply of a scan.
#[derive(Default)]
pub(super) struct Page {
    /// Zero after the last page.
    pub(super) cursor: u64,
    /// The lock keys that have a counter.
    pub(super) locks: Vec<Key>,
    /// The restoration notes of single names.
    notes: Vec<Vec<u8>>,
}

impl Repairs {
    /// Reads one page of the counters and notes under `prefix`.
    pub(super) async fn scan_fences(
        &self,
        master: usize,
        cursor: u64,
        prefix: &[u8],
    ) -> Result<Page, Fault> {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor)
            .arg("MATCH")
            .arg("quorumlock:f*")
            .arg("COUNT")
            .arg(PAGE);
        let reply = self.engine.query(master, Command::one(scan)).await?;
        let (cursor, keys): (u64, Vec<Vec<u8>>) =
            redis::from_redis_value_ref(&reply).map_err(|_| parse::unexpected("SCAN", &reply))?;
        let mut page = Page {
            cursor,
            ..Page::default()
        };
        let (counters, notes) = (counter_of(&[]), note_of(prefix));
        for key in keys {
            let is_record = [REPAIR_KEY, LINEAGE_KEY]
                .iter()
                .any(|name| key.ends_with(name.as_bytes()));
            match key.strip_prefix(&*counters) {
                Some(lock) if lock.starts_with(prefix) && !lock.starts_with(RESERVED_PREFIX) => {
                    page.locks.push(lock.into())
                }
                Some(_) if key.starts_with(&notes) && !is_record => page.notes.push(key),
                None if key.starts_with(b"quorumlock:floor:") => self.check_floors(master)?,
                _ => {}
            }
        }
        Ok(page)
    }

    fn check_floors(&self, master: usize) -> Result<(), Fault> {
        self.engine.connections[master].check(Replay::Never)?;
        if self.engine.connections[master].floors() {
            return Ok(());
        }
        let detail = "bounded fencing storage needs the permission ~quorumlock:floor:* and an unsharded server";
        Err(Fault::with_detail(FaultKind::NoPermission, detail))
    }

    pub(super) async fn is_bounded(&self, master: usize) -> Option<bool> {
        self.check_floors(master).ok()?;
        let floor = self
            .engine
            .query(master, Command::one(ask(&[b"GET", &floor_key(0)])))
            .await;
        Some(parse_counter(&floor.ok()?).ok()?.is_some())
    }

    /// Migrates all masters, or none if one is down or lacks a permission.
    pub(crate) async fn bound_fences(&self) -> Outcomes {
        let all = self.engine.core.all_masters();
        let checks = self
            .engine
            .on_each(all, async |master| {
                self.check_floors(master)?;
                self.scan_fences(master, 0, &[]).await.map(drop)
            })
            .await;
        if checks.iter().flatten().any(Result::is_err) {
            return checks
                .into_iter()
                .map(|check| check.filter(Result::is_err))
                .collect();
        }
        self.engine
            .on_each(all, async |master| self.bound(master).await)
            .await
    }

    async fn bound(&self, master: usize) -> Result<(), Fault> {
        // Attempts that are under way still need their counters.
        let ttl = self
            .engine
            .core
            .settings
            .markers
            .config()
            .longest_ttl
            .as_millis()
            .to_string();
        let run = async |mut script: redis::Cmd| {
            script.arg(&ttl);
            self.engine.query(master, Command::one(script)).await
        };
        // Floors come first, so that no permanent counter appears behind the scan.
        let no_counters = (0..FLOORS).map(|_| floor_key(FLOORS));
        run(Script::Bound.eval(no_counters.chain((0..FLOORS).map(floor_key)))).await?;
        let needs_notes = match self.admission.readmission(master) {
            Some(admission) => !self.read_repaired(master, &admission).await.contains(&true),
            None => self.admission.admission(master).is_none(),
        };
        let mut cursor = 0;
        loop {
            let page = self
                .scan_fences(master, cursor, &self.engine.core.settings.prefix)
                .await?;
            run(Script::Bound.eval(storage_of(page.locks.iter().map(|key| &**key), true))).await?;
            let obsolete = page.notes.iter().filter(|_| !needs_notes);
            for reply in self
                .engine
                .query_many(master, obsolete.map(|key| ask(&[b"DEL", key])).collect())
                .await?
            {
                into_result(Some(reply))?;
            }
            cursor = page.cursor;
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}
