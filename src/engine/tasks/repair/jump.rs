//! Takes, records and passes on the clock floor, to which tokens jump when too few masters are
//! intact. `quorum/fence/jump.rs` says why that is safe.
//!
//! Invariant: a master with a floor has a marker that makes clients read its repair record.
//! So one that has never lost data costs no such read.

use super::{Repairs, Source, changed, highest_floor, repair_reads};
use crate::answer::Answer;
use crate::master::commands::parse;
use crate::master::restart::repair::{Repaired, admission_of, earlier_floor, recorded_floor};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, QuarantineCause, ask, own_time, server_time};
use crate::quorum::{
    Fence, Marker, Moment, Origin, Remembered, RestartPolicy, ServerTime, clock_floor,
    has_clock_gone_back, is_ahead_of_clock,
};
use crate::sys::clock;
use futures_util::future::{join_all, try_join_all};
use redis::Value;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) struct Jump {
    pub(super) floor: Fence,
    /// When the clocks were asked.
    at: Moment,
}

impl Repairs {
    /// The floor that a master's clock gives, if tokens may jump and this host's clock agrees.
    pub(in super::super) fn floor_at(&self, time: ServerTime) -> Option<Fence> {
        clock_floor(time, own_time()).filter(|_| self.engine.core.settings.fence_jump)
    }

    /// Starts the counters of a master whose `records` show no repair, if a roll call has admitted
    /// it. The caller stores the result, so that other clients continue from the same floor.
    ///
    /// No master had a marker, so none has anything to copy, and the floor needs no scan. If tokens
    /// may not jump, the masters count as new.
    pub(in super::super) fn start_counters(
        &self,
        master: usize,
        admission: &Arc<str>,
        records: &[Value],
        time: ServerTime,
    ) -> Option<Repaired> {
        let settings = &self.engine.core.settings;
        let marker = self.admission.marker(master)?;
        if marker.origin() != Origin::RollCall || admission_of(marker) != *admission {
            return None;
        }

        // Other clients may have issued tokens whose counters have expired.
        if self.is_marked.get() && self.engine.floors(master).is_none() {
            return None;
        }

        let earlier = earlier_floor(records, admission);
        let floor = match settings.fence_jump {
            _ if self.unrepaired(master).is_none() => self.floor.get(),
            true => Some(
                self.floor_at(time)
                    .filter(|floor| !has_clock_gone_back(earlier, *floor))?,
            ),
            // Strict mode takes no master for new.
            false if settings.admission.policy == RestartPolicy::Strict => return None,
            false => earlier,
        };

        let repaired = Repaired {
            floor: floor.max(self.floor.get()),
        };
        self.set_complete(master, admission, repaired);
        Some(repaired)
    }

    pub(in super::super) fn report_jump(&self) {
        self.engine.notice(
            "fencing tokens have jumped to the time in microseconds, because counters may have been \
             lost; they need 53 bits from now on",
        );
    }

    /// Reads the clocks of the masters that have lost data. The inner error says why they give no floor.
    pub(super) async fn plan_jump(&self) -> Result<Result<Jump, Fault>, Fault> {
        let engine = &self.engine;
        let at = clock::now();
        let lost = engine
            .voters()
            .iter()
            .filter(|master| self.admission.readmission(*master).is_some());
        let times = try_join_all(lost.map(|master| engine.query(master, ask(&[b"TIME"])))).await?;
        let floors = times
            .iter()
            .filter_map(|time| self.floor_at(server_time(time)?));
        Ok(floors.max().map(|floor| Jump { floor, at }).ok_or_else(|| {
            cannot_jump(match engine.core.settings.fence_jump {
                true => "the masters' clocks are more than 90 s from this host's",
                false => "that is switched off",
            })
        }))
    }

    /// Fails if a recorded floor shows that the clocks have gone back.
    pub(super) fn check_earlier_jumps(
        &self,
        jump: Jump,
        sources: &[Option<Source>],
    ) -> Result<Jump, Fault> {
        let mut sources = sources.iter().flatten();
        if sources.any(|source| has_clock_gone_back(source.earlier_floor, jump.floor)) {
            return Err(cannot_jump("an earlier jump is ahead of the clock"));
        }
        let recorded = self.floor.get().map_or(0, Fence::number);
        self.check_jump(Some(jump), b"an earlier jump", recorded)?;
        Ok(jump)
    }

    /// Fails if the `value` of `key` shows that tokens are not bounded by the clock.
    pub(super) fn check_jump(
        &self,
        jump: Option<Jump>,
        key: &[u8],
        value: u64,
    ) -> Result<(), Fault> {
        let max_ttl = self.engine.core.settings.markers.config().max_ttl;
        // Other clients may have restored a name to a later floor meanwhile.
        let lead = |jump: Jump| max_ttl.saturating_add(clock::now().since(jump.at));
        match jump.is_some_and(|jump| is_ahead_of_clock(value, jump.floor, lead(jump))) {
            true => Err(cannot_jump(&format!(
                "{} is ahead of the clock",
                key.escape_ascii()
            ))),
            false => Ok(()),
        }
    }

    /// Gives every master the highest floor, so that it survives changes of the master list.
    pub(super) async fn share_floor(&self) -> Vec<Answer> {
        let all = self.engine.core.all_masters();
        let sources = join_all(all.iter().map(|master| self.source(master))).await;
        let share = async |master| self.share_floor_with(master, &sources).await;
        self.engine.on_each(all, share).await
    }

    /// Raises the floor of `master` to the highest of `sources`.
    async fn share_floor_with(
        &self,
        master: usize,
        sources: &[Option<Source>],
    ) -> Result<(), Fault> {
        let source = sources[master].as_ref().ok_or_else(changed)?;
        let own = source.recorded.all.ok_or_else(changed)?;
        let floor = highest_floor(sources);
        if own.floor == floor {
            return Ok(());
        }

        // The record will say that the master is intact, so it must still have the same data.
        let old = self.admission.read_marker(master, false).await?;
        let seen = old.observation();
        let is_same = |marker: &Marker| admission_of(*marker) == source.id && !seen.lineage_changed;
        let mut marker = seen.marker.filter(is_same).ok_or_else(changed)?;

        // With the time zero, clients would skip the repair record, and so miss the floor.
        if marker.origin() == Origin::New {
            marker.since = marker.since.long_before();
        }

        // The record goes first: under the new marker, a master without it counts as unrepaired.
        self.raise_record(master, &admission_of(marker), Repaired { floor })
            .await?;

        let is_written = self
            .admission
            .write_marker(master, &old, &old.with_marker(marker))
            .await?;
        self.admission.refresh(master).await;
        is_written.then_some(()).ok_or_else(changed)
    }

    /// Prepares the manual admission of a group that is the only master, and returns its marker.
    ///
    /// Its tokens are not flagged afterwards. If a client has met it, and it may have lost counters
    /// since, they jump. A floor from before is kept.
    pub(in super::super) async fn vouch_for_group(
        &self,
        old: &Snapshot,
        mut marker: Marker,
        cause: Option<QuarantineCause>,
    ) -> Result<Marker, Fault> {
        let engine = &self.engine;
        let seen = old.observation();
        let records = engine
            .query_many(0, repair_reads(&engine.core, 0).into())
            .await?;

        // A group that is intact, and whose marker already vouches for its locks, keeps that
        // marker.
        let valid =
            engine
                .core
                .settings
                .markers
                .membership(&seen, &Remembered::default(), clock::now());
        let is_intact = valid.is_some_and(|member| {
            !member.follows_a_loss()
                || self
                    .handle_records(0, &admission_of(member), &records)
                    .own
                    .is_some()
        });
        let long_ago = seen.server.time.long_before();
        if let Some(admitted) = valid.filter(|member| is_intact && member.since <= long_ago) {
            return Ok(admitted);
        }

        // That is the cause when `replicas` is new in the URL, unless the marker recorded a loss.
        let is_intact = is_intact || cause == Some(QuarantineCause::UnrecordedReplication);
        let jump = self
            .floor_at(seen.server.time)
            .filter(|_| seen.marker.is_some() && !is_intact);
        let recorded = records
            .iter()
            .filter_map(|record| recorded_floor(parse::bytes(record)?));
        let floor = recorded.chain(jump).max();

        // This time makes clients read the record, and so find the floor.
        if floor.is_some() {
            marker.since = long_ago;
        }

        // Even without a floor, the record keeps the group intact once the list has other masters.
        // A user who may not write it leaves the group unrepaired, which is safe.
        match self
            .raise_record(0, &admission_of(marker), Repaired { floor })
            .await
        {
            Err(fault) if fault.kind() == FaultKind::NoPermission => {}
            result => result?,
        }

        jump.inspect(|_| self.report_jump());
        Ok(marker)
    }
}

fn cannot_jump(reason: &str) -> Fault {
    let detail = format!("too few masters are intact, and fencing tokens cannot jump: {reason}");
    Fault::with_detail(FaultKind::Unrepaired, detail)
}
