//! Scans a master's fencing keys, and migrates them to bounded storage.
//!
//! In bounded storage, counters expire, and permanent *floors* keep the highest token of the names
//! that hash to each. A *note* records that one counter was restored (see `restore.rs`).
//!
//! Every step of the migration preserves the invariants of `master::counters`, so it can be
//! interrupted anywhere, repeated, and run beside clients. It deletes the old counters, since giving
//! each an expiry would first take half as much memory again.

use super::repair::Repairs;
use crate::answer::Answer;
use crate::engine::client::Replay;
use crate::master::commands::counters::{FLOORS, create_floors, move_into_floors, parse_counter};
use crate::master::commands::parse::{self, into_result};
use crate::master::commands::scan::Page;
use crate::master::restart::marker::{evicts, info, number};
use crate::master::restart::repair::StorageMark;
use crate::master::{Fault, FaultKind, Floors, Key, REPAIR_KEY, ask};
use crate::quorum::MAX_TIMEOUT;
use futures_util::future::join_all;

/// The bytes that creating the floors needs: about 300 kB for them, and a margin for requests.
const ROOM_FOR_FLOORS: u64 = 1 << 20;
/// Deleting this many counters frees more than the floors take, whatever their names.
const COUNTERS_WORTH_THE_FLOORS: usize = 2 * FLOORS as usize;
/// A divisor of [`FLOORS`]. One request for all would take more memory than they do.
const FLOORS_PER_REQUEST: u32 = 512;

/// How the migration of a master begins.
#[derive(Clone, Copy)]
enum FirstStep {
    CreateFloors,
    /// It is full, or nearly so. Deleting counters makes room for the floors.
    FreeMemory,
}

/// The bytes that are left below `maxmemory`; `None` if this section of `INFO` reports no limit.
///
/// A master that evicts stays just below its limit. Near that, it counts as full.
pub(super) fn room_in(memory: &str) -> Option<u64> {
    let limit = number(memory, "maxmemory").filter(|limit| *limit > 0)?;
    let left = limit.saturating_sub(number(memory, "used_memory")?);
    match evicts(memory) && left < ROOM_FOR_FLOORS {
        true => Some(0),
        false => Some(left),
    }
}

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

    pub(super) fn check_floors(&self, master: usize) -> Result<&Floors, Fault> {
        self.engine.links()[master].check(Replay::Never)?;
        if let Some(floors) = self.engine.floors(master) {
            return Ok(floors);
        }
        let detail = "bounded fencing storage needs the permission ~quorumlock:floor:* and an unsharded server";
        Err(Fault::with_detail(FaultKind::NoPermission, detail))
    }

    /// Whether `master` has bounded storage, or gets it at the first fenced lock.
    pub(super) async fn is_bounded(&self, master: usize) -> Option<bool> {
        let floors = self.check_floors(master).ok()?;
        let record = self.engine.group(master).key(REPAIR_KEY);
        let reads = [floors.at(0), floors.flag(), record].map(|key| ask(&[b"GET", &key]));
        let replies = self.engine.query_many(master, reads.into()).await.ok()?;
        let [floor, flag, record] = &replies[..] else {
            return None;
        };

        let has_floors = parse_counter(floor).ok()?.is_some() || parse::bytes(flag).is_some();
        let record = parse::bytes(record).unwrap_or_default();
        Some(has_floors || StorageMark::split(record).1.is_some())
    }

    /// Migrates all masters, or none if one is down, lacks a permission or would be filled.
    pub(crate) async fn bound_fences(&self) -> Vec<Answer> {
        let all = self.engine.core.all_masters();
        let steps = join_all(all.iter().map(|master| self.first_step(master))).await;
        if steps.iter().any(Result::is_err) {
            let faults = steps.into_iter().map(Result::err);
            let answers = faults.map(|fault| fault.map_or(Answer::Unanswered, Answer::Failed));
            return answers.collect();
        }

        let bound = async |master: usize| self.bound(master, steps[master].clone()?).await;
        self.engine.on_each(all, bound).await
    }

    /// Checks, without a write, that `master` can be migrated.
    async fn first_step(&self, master: usize) -> Result<FirstStep, Fault> {
        self.check_floors(master)?;
        self.scan_fences(master, 0, &[]).await?;

        let room = match self.engine.query(master, info("memory")).await {
            Err(fault) if fault.is_unsupported() => None,
            result => parse::text(&result?).and_then(room_in),
        };
        let Some(room) = room.filter(|room| *room < ROOM_FOR_FLOORS) else {
            return Ok(FirstStep::CreateFloors);
        };

        // The floors cannot fill a master that is full already, or that has them.
        if room == 0
            || self.is_bounded(master).await == Some(true)
            || self.has_counters(master, COUNTERS_WORTH_THE_FLOORS).await?
        {
            return Ok(FirstStep::FreeMemory);
        }

        let detail = format!(
            "the migration needs {} kB below maxmemory, and {} kB are left; the counters under this \
             prefix are too few to make that room, so no master was changed",
            ROOM_FOR_FLOORS >> 10,
            room >> 10
        );
        Err(Fault::with_detail(FaultKind::OutOfMemory, detail))
    }

    /// Whether `master` has at least `wanted` counters under this handle's prefix.
    async fn has_counters(&self, master: usize, wanted: usize) -> Result<bool, Fault> {
        let prefix = &self.engine.core.settings.prefix;
        let mut found = 0;
        let mut cursor = 0;
        loop {
            let page = self.scan_fences(master, cursor, prefix).await?;
            found += page.locks.len();
            cursor = page.cursor;
            if found >= wanted || cursor == 0 {
                return Ok(found >= wanted);
            }
        }
    }

    async fn bound(&self, master: usize, first: FirstStep) -> Result<(), Fault> {
        let floors = self.engine.group(master).floors();
        if matches!(first, FirstStep::FreeMemory) {
            let spares_floor_0 = |lock: &Key| floors.of(lock) != floors.at(0);
            self.clear_counters(master, spares_floor_0).await?;
        }

        // With all floors in place, no permanent counter appears behind the last scan. Floor 0 comes
        // last, since it stands for all in `is_bounded`.
        for request in (0..FLOORS / FLOORS_PER_REQUEST).rev() {
            let start = request * FLOORS_PER_REQUEST;
            let create = create_floors(start..start + FLOORS_PER_REQUEST, floors);
            self.engine.query(master, create).await?;
        }

        // An attempt that began earlier may fail if it loses its counter between its two rounds.
        // That is safe, but a pause of two timeouts spares it.
        let max_ttl = self.engine.core.settings.markers.config().max_ttl;
        tokio::time::sleep(max_ttl.min(2 * MAX_TIMEOUT)).await;

        self.clear_counters(master, |_| true).await
    }

    /// Moves the permanent counters of this handle's prefix into their floors, if `is_wanted` says
    /// so of their locks.
    async fn clear_counters(
        &self,
        master: usize,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> Result<(), Fault> {
        let engine = &self.engine;
        let prefix = &engine.core.settings.prefix;
        let group = engine.group(master);

        // Notes are obsolete on a master that is known to have all its counters.
        let needs_notes = match self.admission.readmission(master) {
            Some(admission) => !self.is_repaired(master, &admission).await,
            None => self.admission.admission(master).is_none(),
        };

        let mut cursor = 0;
        loop {
            let mut page = self.scan_fences(master, cursor, prefix).await?;
            page.locks
                .retain(|lock| group.serves(lock) && is_wanted(lock));
            if !page.locks.is_empty() {
                engine
                    .query(master, move_into_floors(&page.locks, group.floors()))
                    .await?;
            }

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
