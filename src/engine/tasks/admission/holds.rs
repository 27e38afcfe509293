//! Looks for the keys of this handle's locks, after a master may have been emptied.
//!
//! A key that is gone makes the handle object to a roll call, as `quorum/admission/objection.rs` decides.

use super::AdmissionDriver;
use crate::engine::shared::LockState;
use crate::master::ask;
use crate::master::commands::parse;
use crate::quorum::Readers;
use crate::sys::clock;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;
use std::future::ready;
use std::sync::Arc;

/// How many keys one request reads. After a flush, the first page decides.
const KEYS_PER_PAGE: usize = 512;

impl AdmissionDriver {
    /// Returns whether a lock is lost, or `None` if `master` has not answered.
    pub(super) async fn examine(&self, master: usize, has_marker_changed: bool) -> Option<bool> {
        let before = self.state.borrow().remembered[master];
        if !before.must_examine(has_marker_changed) {
            return Some(false);
        }

        let lost = self.find_lost_lock(master).await?;
        let lost_until = lost.as_deref().map(LockState::valid_until);
        let remembered = &mut self.state.borrow_mut().remembered[master];
        remembered.handle_examined(before.unexamined_losses, lost_until);
        Some(lost.is_some())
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

fn has_token(value: &Value, token: &str) -> bool {
    let value = parse::bytes(value).unwrap_or_default();
    match Readers::parse(value) {
        Some(readers) => readers.tokens().any(|reader| *reader == token),
        None => value == token.as_bytes(),
    }
}
