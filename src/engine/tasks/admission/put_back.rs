//! Puts a holder's keys back on a sole server that was flushed. `quorum/admission/objection.rs` says when.
//!
//! Invariants:
//! 1. A lock is put back once for each roll call, so that a later forced release stands.
//! 2. It is lost unless the roll call was still running after its keys were written. A client that
//!    does not wait for holders may have ended that, and a rival may have come and gone.
//! 3. Unless every key is back, the handle objects.

use super::AdmissionDriver;
use super::holds::{Found, LOCKS_PER_PAGE};
use crate::engine::client::Command;
use crate::engine::shared::LockState;
use crate::master::commands::parse::{self, Acquired};
use crate::master::restart::roll;
use crate::master::{NotifyMode, ask};
use crate::quorum::{Known, Loss, Marker, Moment, Trace};
use crate::sys::clock;
use crate::telemetry::PutBackIn;
use futures_util::future::{join, join_all, join3};
use std::iter::zip;
use std::slice;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Keys are put back only on a sole master.
pub(super) const MASTER: usize = 0;
/// How long another client's key may be in the way. Its grant has not counted, and is being rolled back.
pub(super) const ROLLBACK_TIME: Duration = Duration::from_millis(500);
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(25);

/// A stored marker, as it bears on a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Unmarked,
    RollCall(Marker),
    /// The master votes, or is quarantined.
    Closed,
}

impl Stage {
    pub(super) fn of(stored: &[u8]) -> Self {
        match Marker::parse(stored) {
            _ if stored.is_empty() => Self::Unmarked,
            Ok(marker) if marker.is_roll_call() => Self::RollCall(marker),
            _ => Self::Closed,
        }
    }

    pub(super) fn roll_call(self) -> Option<Marker> {
        match self {
            Self::RollCall(marker) => Some(marker),
            Self::Unmarked | Self::Closed => None,
        }
    }
}

impl AdmissionDriver {
    /// Whether this handle would put back a key that it finds gone.
    pub(super) async fn may_restore(&self, master: usize) -> bool {
        let editor = self.engine.core.settings.markers;
        let may_restore = |are_subscribed| {
            let presence = self.engine.links()[master].attendant.presence();
            presence.is_some_and(|presence| editor.may_restore(&presence, are_subscribed))
        };
        let Some(roll) = self.engine.roll(master).filter(|_| may_restore(true)) else {
            return false;
        };

        let now = roll.time_after(Duration::ZERO);
        let find = Command::one(roll.find_trace(Trace::Unsubscribed, now, &editor.config()));
        let found = self.engine.observe(master, find).await;
        may_restore(found.as_ref().and_then(roll::has_trace) == Some(false))
    }

    /// Waits until admission has begun a roll call or a quarantine, and returns the marker of the former.
    pub(super) async fn judged_roll_call(&self, master: usize) -> Option<Marker> {
        let known = || self.state.borrow().machine.view(master).known;
        let is_judged = || !matches!(known(), Known::Unread | Known::Missing) || self.idle.get();
        let deadline = clock::now().plus(self.engine.core.settings.roll_call_limit());
        self.engine.wait_until(deadline, is_judged).await;

        let marker = self.state.borrow().snapshot(master)?.observation().marker;
        marker.filter(|_| matches!(known(), Known::Fresh(_)))
    }

    /// Puts all held keys back, or else objects. Returns the roll call in which they were then found.
    pub(super) async fn put_back(&self) -> Option<Marker> {
        self.judged_roll_call(MASTER).await;
        let marker = self.state.borrow().roll_call_to_restore_in(MASTER);
        let is_unbroken = self.engine.links()[MASTER].attendant.is_unbroken();
        let stage = match marker.filter(|_| is_unbroken) {
            Some(marker) => self.put_back_in(marker).await,
            None => Stage::Closed,
        };

        self.state.borrow_mut().remembered[MASTER].handle_restored(stage != Stage::Closed);
        if stage == Stage::Closed {
            self.object(MASTER).await;
        }
        stage.roll_call().filter(|_| stage.roll_call() == marker)
    }

    /// Returns the marker that followed the last key, or `Closed` if a lock is not back.
    async fn put_back_in(&self, marker: Marker) -> Stage {
        let mut count = 0;
        let mut stage = Stage::RollCall(marker);
        for page in self.exposed_holds().chunks(LOCKS_PER_PAGE) {
            match self.put_page_back(page, marker, &mut count).await {
                Stage::Closed => return Stage::Closed,
                after if after != Stage::RollCall(marker) => stage = after,
                _ => {}
            }
        }

        self.engine
            .core
            .telemetry
            .count_put_back(count, PutBackIn::RollCall);
        stage
    }

    async fn put_page_back(
        &self,
        page: &[Arc<LockState>],
        marker: Marker,
        count: &mut usize,
    ) -> Stage {
        // A lock that was put back before is only looked for (invariant 1).
        let mut due = Vec::from_iter(
            page.iter()
                .map(|lock| (lock, lock.may_put_back(Some(marker)))),
        );
        let mut give_up_at = None;

        loop {
            let writable = due.iter().filter(|(_, may_write)| *may_write);
            let written = join_all(writable.map(|(lock, _)| self.recreate(lock))).await;
            *count += written.into_iter().filter(|is_new| *is_new).count();

            let locks = Vec::from_iter(due.iter().map(|(lock, _)| Arc::clone(lock)));
            let Some((found, stage)) = self.read_locks_and_marker(&locks).await else {
                let loss = Loss::NotOurs {
                    missing: 1,
                    foreign: 0,
                };
                locks
                    .iter()
                    .filter(|lock| lock.is_held())
                    .for_each(|lock| lock.lose(loss));
                return Stage::Closed;
            };

            // After another flush, the next check puts them back again.
            let is_repeated = stage != Stage::RollCall(marker);
            let mut absent = Vec::new();
            for ((lock, may_write), found) in zip(due, found) {
                if found == Found::Ours || is_repeated {
                    lock.handle_put_back(marker);
                } else if lock.is_relied_on(clock::now()) {
                    absent.push((lock, may_write));
                }
            }

            due = absent;
            let now = clock::now();
            if due.is_empty() {
                return stage;
            } else if now >= *give_up_at.get_or_insert(now.plus(ROLLBACK_TIME)) {
                return Stage::Closed;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Returns `None` unless the server still grants nothing after the keys were read.
    async fn read_locks_and_marker(&self, locks: &[Arc<LockState>]) -> Option<(Vec<Found>, Stage)> {
        let (found, stage) = match locks.iter().map(|lock| lock.claim.keys.len()).sum() {
            // They take one request, so both share a round trip.
            ..=LOCKS_PER_PAGE => join(self.read_locks(MASTER, locks), self.read_stage()).await,
            _ => (
                self.read_locks(MASTER, locks).await,
                self.read_stage().await,
            ),
        };
        found.zip(stage.filter(|stage| *stage != Stage::Closed))
    }

    pub(super) async fn read_stage(&self) -> Option<Stage> {
        let read = ask(&[b"GET", &self.engine.group(MASTER).marker_key()]);
        let reply = self.engine.query(MASTER, read).await.ok()?;
        Some(Stage::of(parse::bytes(&reply).unwrap_or_default()))
    }

    /// Sets a lock's keys, entries and holder records for the rest of its validity, unless another
    /// client has them. Returns whether the server has taken them.
    pub(super) async fn recreate(&self, lock: &LockState) -> bool {
        let (engine, claim) = (&self.engine, &lock.claim);
        let Some(ttl_ms) = self.remaining_ms(lock) else {
            return false;
        };

        let recreate = Command::Recreate {
            claim: Arc::clone(claim),
            ttl_ms,
        };
        let has_record = claim.record.get().is_some() && claim.kind.owns_keys();
        let record = async {
            if has_record {
                engine
                    .observe(MASTER, Command::Record(Arc::clone(claim)))
                    .await;
            }
        };
        let (reply, ()) = join(engine.observe(MASTER, recreate), record).await;

        // The caller of an external lock deletes its key on another socket, and may have been first.
        if engine.core.settings.is_external && lock.is_ended() {
            engine.delete(MASTER, claim, NotifyMode::Publish);
        }
        let reply = reply.and_then(|reply| claim.parse_recreation(&Ok(reply)).ok());
        reply.is_some_and(|reply| !matches!(reply, Acquired::Denied { .. }))
    }

    /// The TTL that backs the rest of a held lock's validity.
    pub(super) fn remaining_ms(&self, lock: &LockState) -> Option<u64> {
        let left = clock::now().until(lock.valid_until());
        let ttl = left.saturating_add(self.engine.core.settings.admission.drift.of(left));
        u64::try_from(ttl.as_millis())
            .ok()
            .filter(|_| lock.is_held())
    }

    /// Whether a lock whose release has found no key would have been put back, had it lasted longer.
    /// Its hold has ended at `ended_at`.
    pub(crate) async fn was_only_flushed(&self, lock: Arc<LockState>, ended_at: Moment) -> bool {
        let known = || Some(Stage::of(&self.state.borrow().snapshot(MASTER)?.stored[0]));
        let locks = slice::from_ref(&lock);
        let read = join3(
            self.read_locks(MASTER, locks),
            self.read_stage(),
            self.may_restore(MASTER),
        );
        let (Some(mut found), Some(stage), true) = read.await else {
            return false;
        };
        if stage == Stage::Closed || !lock.may_put_back(stage.roll_call()) {
            return false;
        }
        if known().is_some_and(|known| known != stage) {
            self.recheck_admission(MASTER);
        }

        let give_up_at = clock::now().plus(ROLLBACK_TIME);
        while found == [Found::Foreign] && clock::now() < give_up_at {
            sleep(RETRY_AFTER).await;
            found = self.read_locks(MASTER, locks).await.unwrap_or_default();
        }

        self.judged_roll_call(MASTER).await;
        found == [Found::Missing]
            && self
                .state
                .borrow()
                .roll_call_to_restore_in(MASTER)
                .is_some()
            && !self.engine.links()[MASTER].disconnected_since(ended_at)
    }
}
