//! Lists a handle's locks, so that [`InMemory::steal`](crate::InMemory::steal) can end them at once.
//!
//! The engine cannot do that, since it does not run while a test in paused time makes a call.
//!
//! Invariant: a handle on real masters lists no lock.

use super::LockState;
use crate::answer::Answer;
use crate::master::Key;
use crate::quorum::Loss;
use crate::sys::lock;
use std::sync::{Arc, Mutex, OnceLock, Weak};

#[derive(Default)]
pub(crate) struct HeldLocks(OnceLock<Mutex<Vec<Weak<LockState>>>>);

impl HeldLocks {
    pub(crate) fn enable(&self) {
        self.0.get_or_init(Mutex::default);
    }

    pub(super) fn add(&self, state: &Arc<LockState>) {
        if let Some(mut locks) = self.0.get().map(lock) {
            if locks.len() == locks.capacity() {
                locks.retain(|state| state.strong_count() > 0);
            }
            locks.push(Arc::downgrade(state));
        }
    }

    /// Reports the locks on `key` that have a watchdog as taken over on every master.
    pub(crate) fn lose_watched(&self, key: &Key) {
        let locks = self.0.get().map(|locks| lock(locks).clone());
        for state in locks.iter().flatten().filter_map(Weak::upgrade) {
            if state.claim.keys.as_slice().contains(key)
                && state.is_held()
                && state.update(|hold| hold.is_watched())
            {
                let missing = 0;
                let foreign = state.core.addresses.len();
                state.record_answers(vec![Answer::Denied; foreign]);
                state.lose(Loss::NotOurs { missing, foreign });
            }
        }
    }
}
