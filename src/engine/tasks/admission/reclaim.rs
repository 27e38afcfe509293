//! Puts a holder's keys back on a sole server during its quarantine. `quorum/admission/reclaim.rs` says when.
//!
//! It writes them as `put_back.rs` does in a roll call, but on a socket that may be new. So it answers
//! no roll call, and the objection stays as it is.

use super::AdmissionDriver;
use super::holds::{Found, LOCKS_PER_PAGE};
use super::put_back::{MASTER, RETRY_AFTER, ROLLBACK_TIME};
use crate::engine::client::Command;
use crate::engine::shared::LockState;
use crate::master::restart::snapshot::Snapshot;
use crate::master::restart::{replaced, roll};
use crate::quorum::{Full, Loss, Marker, Moment, Offer, Reclaim, Replaced};
use crate::sys::clock;
use crate::telemetry::PutBackIn;
use futures_util::future::join_all;
use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long the writer of a quarantine may take for its record. A client of 0.2.0 writes none.
const RECORD_TIME: Duration = Duration::from_millis(500);

impl AdmissionDriver {
    /// Tells the holders what the marker in `new` has replaced, if it begins a quarantine.
    pub(super) async fn record_replaced(&self, master: usize, old: &Snapshot, new: &Snapshot) {
        let quarantine = self.marker_in_quarantine(new);
        if let Some(quarantine) = quarantine.filter(|_| self.engine.core.settings.may_reclaim()) {
            let database = self.engine.endpoints[master].database();
            let key = self.engine.group(master).marker_key();
            let earlier = Replaced::of(old.observation().marker);
            let record = replaced::record(&key, database, quarantine, earlier);
            drop(self.engine.query_many(master, vec![record]).await);
        }
    }

    /// Has the next check make the pass that a reading has called for.
    pub(super) fn schedule_reclaim(&self) {
        let began = self.state.borrow().reclaim;
        if !began.is_due() {
            return;
        }
        match self.engine.oldest_hold() {
            Some(_) => self.checks[MASTER].request(),
            None => self.end_pass(began),
        }
    }

    /// Makes the pass that is due, if any. One that fails before it is judged stays due for the next check.
    pub(super) async fn reclaim(&self) -> Option<()> {
        let settings = &self.engine.core.settings;
        if !settings.may_reclaim() {
            return Some(());
        }

        // A denied extension waits for this, and may have overtaken the reading of the marker.
        self.judged_roll_call(MASTER).await;
        let began = Some(self.state.borrow().reclaim).filter(Reclaim::is_due)?;
        let admission = self.marker(MASTER)?;

        let judged_at = clock::now();
        let seen = self.read_marker(MASTER, true).await.ok()?.observation();
        match settings.markers.reclaim_offer(&began, &seen) {
            Some(offer) if offer.is_allowed::<Full>(self.is_recorded(&offer).await?) => {
                self.end_pass(began);
                self.checks[MASTER].is_reclaiming.set(true);
                self.reclaim_in(offer.quarantine, judged_at).await;
                self.checks[MASTER].is_reclaiming.set(false);
            }
            _ => {
                self.forfeit_missing(&self.exposed_holds(), admission)
                    .await?;
                self.end_pass(began);
            }
        }
        Some(())
    }

    fn end_pass(&self, began: Reclaim) {
        self.state.borrow_mut().reclaim.end_pass::<Full>(began);
    }

    async fn is_recorded(&self, offer: &Offer) -> Option<bool> {
        let find = replaced::find(self.engine.endpoints[MASTER].database(), offer);
        let give_up_at = clock::now().plus(RECORD_TIME);
        loop {
            let replies = self
                .engine
                .query_many(MASTER, vec![find.clone()])
                .await
                .ok()?;
            match replies.first().and_then(roll::has_trace) {
                Some(false) if clock::now() < give_up_at => sleep(RETRY_AFTER).await,
                found => return Some(found == Some(true)),
            }
        }
    }

    /// Bans those of `locks` that lack a key under `marker`. Returns `None` if the server has lost that too,
    /// since the keys may then have been there.
    pub(super) async fn forfeit_missing(
        &self,
        locks: &[Arc<LockState>],
        marker: Marker,
    ) -> Option<()> {
        let mut missing = Vec::new();
        for page in locks.chunks(LOCKS_PER_PAGE) {
            missing.extend(self.missing_of(page).await?);
        }

        if !missing.is_empty() {
            let seen = self.read_marker(MASTER, false).await.ok()?.observation();
            seen.marker.filter(|stored| *stored == marker)?;
        }
        missing.iter().for_each(|lock| lock.forbid_put_back());
        Some(())
    }

    async fn missing_of(&self, page: &[Arc<LockState>]) -> Option<Vec<Arc<LockState>>> {
        let found = zip(page, self.read_locks(MASTER, page).await?);
        let missing = found.filter(|(_, found)| *found != Found::Ours);
        Some(missing.map(|(lock, _)| Arc::clone(lock)).collect())
    }

    /// `judged_at` precedes the reading that has allowed this.
    async fn reclaim_in(&self, quarantine: Marker, judged_at: Moment) {
        let mut holds = self.exposed_holds();
        holds.retain(|lock| lock.is_held() && lock.may_put_back(None));

        let mut count = 0;
        for page in holds.chunks(LOCKS_PER_PAGE) {
            let reclaimed = self.reclaim_page(page, quarantine, judged_at).await;
            count += reclaimed.unwrap_or(0);
        }
        let telemetry = &self.engine.core.telemetry;
        telemetry.count_put_back(count, PutBackIn::Quarantine);
    }

    /// Returns how many of the locks in `page` lacked a key, and have it now.
    async fn reclaim_page(
        &self,
        page: &[Arc<LockState>],
        quarantine: Marker,
        judged_at: Moment,
    ) -> Option<usize> {
        // A key that is there is not written, so that a forced release meanwhile stands.
        let missing = self.missing_of(page).await?;
        let written = self.write_keys(&missing, judged_at).await;
        join_all(page.iter().map(|lock| self.prolong(lock))).await;
        let absent = self.missing_of(page).await;

        let seen = self.read_marker(MASTER, false).await;
        let editor = self.engine.core.settings.markers;
        let is_safe =
            seen.is_ok_and(|it| editor.is_still_quarantined(quarantine, &it.observation()));
        let Some(absent) = absent.filter(|_| is_safe) else {
            let loss = Loss::NotOurs {
                missing: 1,
                foreign: 0,
            };
            written.iter().for_each(|lock| lock.lose(loss));
            return None;
        };

        absent.iter().for_each(|lock| lock.forbid_put_back());
        written
            .iter()
            .for_each(|lock| lock.handle_put_back(quarantine));
        Some(
            written
                .iter()
                .filter(|lock| lock.may_put_back(None))
                .count(),
        )
    }

    /// Returns `locks` if it has sent their keys, and otherwise none.
    async fn write_keys<'a>(
        &self,
        locks: &'a [Arc<LockState>],
        judged_at: Moment,
    ) -> &'a [Arc<LockState>] {
        let give_up_at = clock::now().plus(ROLLBACK_TIME);
        let mut due = Vec::from_iter(locks);
        let mut sent: &[_] = &[];

        // A new socket may lead to another server, which the next pass judges.
        while !self.engine.links()[MASTER].disconnected_since(judged_at) {
            sent = locks;
            let taken = join_all(due.iter().map(|lock| self.recreate(lock))).await;
            let denied = zip(due, taken).filter(|(lock, is_taken)| !is_taken && lock.is_held());
            due = Vec::from_iter(denied.map(|(lock, _)| lock));

            if due.is_empty() || clock::now() >= give_up_at {
                break;
            }
            sleep(RETRY_AFTER).await;
        }
        sent
    }

    /// A key from a snapshot lacks the later extensions, and could expire before the next.
    async fn prolong(&self, lock: &LockState) {
        // The caller of an external lock may have changed its key's TTL, or removed it.
        let is_managed = !self.engine.core.settings.is_external;
        if let Some(ttl_ms) = self.remaining_ms(lock).filter(|_| is_managed) {
            let extend = Command::Extend {
                claim: Arc::clone(&lock.claim),
                ttl_ms,
                check: None,
            };
            self.engine.observe(MASTER, extend).await;
        }
    }
}
