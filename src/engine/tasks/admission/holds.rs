//! Lets the holder of a long lock notice that a master was emptied, and object to its roll call.
//!
//! `quorum/admission/objection.rs` has the rules. This gathers the evidence of a lost lock.
//!
//! Invariant: a lock is checked at most one [`HOLD_CHECK`] after its grant or its previous check,
//! unless it has ended by then.

use super::AdmissionDriver;
use crate::engine::client::Command;
use crate::engine::shared::LockState;
use crate::master::ask;
use crate::master::commands::parse;
use crate::master::restart::repair::admission_of;
use crate::quorum::{HOLD_CHECK, Marker, Moment, Readers, RestartPolicy};
use crate::sys::clock;
use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;
use std::future::ready;
use std::sync::Arc;

/// How many keys one request reads. After a flush, the first page decides.
const KEYS_PER_PAGE: usize = 512;

impl AdmissionDriver {
    /// Checks `master` for as long as the handle has long holds.
    pub(crate) async fn run_hold_checks(&self, master: usize) {
        let policy = self.engine.core.settings.admission.policy;
        if matches!(policy, RestartPolicy::Off | RestartPolicy::ReadOnly) {
            return;
        }

        let mut checked_at = Moment::ZERO;
        loop {
            let Some(oldest) = self.engine.oldest_hold() else {
                self.engine.progress.notified().await;
                continue;
            };

            let now = clock::now();
            let due = oldest.max(checked_at).plus(HOLD_CHECK);
            if now < due {
                tokio::time::sleep(now.until(due)).await;
            } else {
                checked_at = now;
                join(self.check_holds(master), self.relist(master)).await;
            }
        }
    }

    /// Returns `None` if the master has not answered. The next check then makes up for it.
    async fn check_holds(&self, master: usize) -> Option<()> {
        let read = Command::one(ask(&[b"GET", &self.engine.group(master).marker_key()]));
        let reply = self.engine.observe(master, read).await?;
        let stored = parse::bytes(&reply).unwrap_or_default();

        // A grant or a reconnect may have revealed the loss first.
        let (has_changed, is_replaced, losses) = {
            let state = self.state.borrow();
            let known = state.snapshot(master).map(|snapshot| &snapshot.stored[0]);
            let changed = known.filter(|known| *known != stored);
            let is_replaced = changed.is_some_and(|known| !is_same_roll_call(known, stored));
            (
                changed.is_some(),
                is_replaced,
                state.memories[master].unexamined_losses,
            )
        };

        let lost = match is_replaced || losses > 0 {
            true => self.find_lost_lock(master).await?,
            false => None,
        };
        self.state.borrow_mut().memories[master].handle_examined(losses, lost.as_deref());
        if has_changed || lost.is_some() {
            self.recheck_admission(master);
        }
        Some(())
    }

    /// A lock that `master` has lost, or else one that another master has. Those that never had its
    /// key must not vote either, since the holder may be unable to reach all that had.
    async fn find_lost_lock(&self, master: usize) -> Option<Option<Arc<LockState>>> {
        if let Some(lock) = self.find_lost_lock_on(master).await? {
            return Some(Some(lock));
        }

        let others = (0..self.engine.quorum_config.masters).filter(|other| *other != master);
        let searches =
            FuturesUnordered::from_iter(others.map(|other| self.find_lost_lock_on(other)));
        let mut found = searches.filter_map(|result| ready(result.flatten()));
        Some(found.next().await)
    }

    /// A lock that `master` has granted and no longer has, and on which a caller still relies.
    async fn find_lost_lock_on(&self, master: usize) -> Option<Option<Arc<LockState>>> {
        let holds = self.engine.holds();
        let granted = holds
            .iter()
            .filter(|lock| lock.claim.granted.get().contains(master));
        let keys = granted.flat_map(|lock| lock.claim.keys.iter().map(move |key| (lock, key)));

        for page in Vec::from_iter(keys).chunks(KEYS_PER_PAGE) {
            let reads = page.iter().map(|(_, key)| ask(&[b"GET", key])).collect();
            let values = self.engine.query_many(master, reads).await.ok()?;

            // A lock may have been released while its key was read.
            let mut found = page.iter().map(|(lock, _)| *lock).zip(&values);
            let is_lost = |(lock, value): &(&Arc<LockState>, &Value)| {
                !has_token(value, lock.claim.token.as_str()) && lock.is_relied_on(clock::now())
            };
            if let Some((lock, _)) = found.find(is_lost) {
                return Some(Some(Arc::clone(lock)));
            }
        }
        Some(None)
    }
}

/// Whether one roll call has admitted both markers, which then differ only in their maximum TTL.
/// That is no loss, and an objection would quarantine an intact master.
fn is_same_roll_call(known: &[u8], stored: &[u8]) -> bool {
    let admission = |bytes| {
        let marker = Marker::parse(bytes).ok()?;
        marker.by_roll_call.then(|| admission_of(marker))
    };
    admission(known).is_some_and(|known| Some(known) == admission(stored))
}

fn has_token(value: &Value, token: &str) -> bool {
    let value = parse::bytes(value).unwrap_or_default();
    match Readers::parse(value) {
        Some(readers) => readers.tokens().any(|reader| *reader == token),
        None => value == token.as_bytes(),
    }
}
