//! Scans a master's fencing keys, and migrates them to bounded storage.
//!
//! In bounded storage, counters expire, and permanent *floors* keep the highest token of the names
//! that hash to each. A *note* records that one counter was restored (see `restore.rs`).
//!
//! Every step of the migration preserves the invariants of `master::counters`, so it can be
//! interrupted anywhere, repeated, and run beside clients.

use super::repair::Repairs;
use crate::answer::Answer;
use crate::engine::client::Replay;
use crate::master::commands::counters::{FLOORS, parse_counter, storage_of};
use crate::master::commands::parse::into_result;
use crate::master::commands::scan::Page;
use crate::master::{Fault, FaultKind, Script, ask, floor_key};

impl Repairs {
    /// Reads one page of the counters and notes under `prefix`.
    pub(super) async fn scan_fences(
        &self,
        master: usize,
        cursor: u64,
        prefix: &[u8],
    ) -> Result<Page, Fault> {
        let reply = self.scan(master, Page::scan(cursor)).await?;
        let page = Page::parse(&reply, prefix)?;
        if page.has_floors {
            self.check_floors(master)?;
        }
        Ok(page)
    }

    fn check_floors(&self, master: usize) -> Result<(), Fault> {
        let link = &self.engine.links()[master];
        link.check(Replay::Never)?;
        if link.floors {
            return Ok(());
        }
        let detail = "bounded fencing storage needs the permission ~quorumlock:floor:* and an unsharded server";
        Err(Fault::with_detail(FaultKind::NoPermission, detail))
    }

    pub(super) async fn is_bounded(&self, master: usize) -> Option<bool> {
        self.check_floors(master).ok()?;
        let read = ask(&[b"GET", &floor_key(0)]);
        let floor = self.engine.query(master, read).await;
        Some(parse_counter(&floor.ok()?).ok()?.is_some())
    }

    /// Migrates all masters, or none if one is down or lacks a permission.
    pub(crate) async fn bound_fences(&self) -> Vec<Answer> {
        let all = self.engine.core.all_masters();
        let check = async |master| {
            self.check_floors(master)?;
            self.scan_fences(master, 0, &[]).await.map(drop)
        };
        let mut checks = self.engine.on_each(all, check).await;
        if !checks.iter().all(Answer::is_granted) {
            let unchanged = checks.iter_mut().filter(|check| check.is_granted());
            unchanged.for_each(|check| *check = Answer::Unanswered);
            return checks;
        }

        let bound = async |master| self.bound(master).await;
        self.engine.on_each(all, bound).await
    }

    async fn bound(&self, master: usize) -> Result<(), Fault> {
        let engine = &self.engine;
        let settings = &self.engine.core.settings;
        // Counters expire only after the maximum TTL, since attempts under way still need them.
        let ttl = settings.markers.config().longest_ttl;
        let run = async |mut script: redis::Cmd| {
            script.arg(ttl.as_millis().to_string());
            engine.query(master, script).await
        };

        // Create the floors first, so that no permanent counter appears behind the scan. The script
        // takes a counter for each floor; `floor_key(FLOORS)` never exists, and so counts as zero.
        let no_counters = (0..FLOORS).map(|_| floor_key(FLOORS));
        run(Script::Bound.eval(no_counters.chain((0..FLOORS).map(floor_key)))).await?;

        // Notes are obsolete on a master that is known to have all its counters.
        let needs_notes = match self.admission.readmission(master) {
            Some(admission) => !self.is_repaired(master, &admission).await,
            None => self.admission.admission(master).is_none(),
        };

        let mut cursor = 0;
        loop {
            let page = self.scan_fences(master, cursor, &settings.prefix).await?;
            run(Script::Bound.eval(storage_of(page.locks.iter().map(|key| &**key), true))).await?;

            let obsolete = page.notes.iter().filter(|_| !needs_notes);
            let deletes = obsolete.map(|key| ask(&[b"DEL", key])).collect();
            for reply in engine.query_many(master, deletes).await? {
                into_result(Some(reply))?;
            }

            cursor = page.cursor;
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}
