//! The locks that a handle holds, and which of them still lack a watchdog.
//!
//! Invariant: a lock is handed out for its watchdog at most once.

use super::key::LockId;
use super::state::LockState;
use crate::sys::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// A held lock: its key, whether it is shared, and its number within the handle.
type Entry = (LockId, bool, u64);

#[derive(Default)]
pub(super) struct Registry {
    locks: Mutex<BTreeMap<Entry, Registered>>,
}

struct Registered {
    /// Present until the watchdog starts.
    unwatched: Option<Arc<LockState>>,
    /// A waiter of this handle has warned of the hold.
    is_warned_of: bool,
}

impl Registry {
    pub(super) fn insert(&self, state: &Arc<LockState>) {
        let registered = Registered {
            unwatched: Some(Arc::clone(state)),
            is_warned_of: false,
        };
        lock(&self.locks).insert(entry(state), registered);
    }

    /// Idempotent.
    pub(super) fn remove(&self, state: &LockState) {
        lock(&self.locks).remove(&entry(state));
    }

    /// Whether a held lock conflicts with such a request.
    pub(super) fn blocks(&self, id: LockId, shared: bool) -> bool {
        let conflicting = (id, false, 0)..=(id, !shared, u64::MAX);
        lock(&self.locks).range(conflicting).next().is_some()
    }

    /// Notes a warning about the oldest hold of `id`. Returns whether it is the first.
    pub(super) fn mark_warned(&self, id: LockId) -> bool {
        let mut locks = lock(&self.locks);
        let oldest = locks
            .range_mut((id, false, 0)..=(id, true, u64::MAX))
            .next();
        oldest.is_some_and(|(_, held)| !std::mem::replace(&mut held.is_warned_of, true))
    }

    /// Whether a read lock on `id` is held.
    pub(super) fn reads(&self, id: LockId) -> bool {
        let readers = (id, true, 0)..=(id, true, u64::MAX);
        lock(&self.locks).range(readers).next().is_some()
    }

    /// Passes each lock without a watchdog to `start`, which must not call the registry.
    pub(super) fn watch_new(&self, start: impl FnMut(Arc<LockState>)) {
        let mut locks = lock(&self.locks);
        locks
            .values_mut()
            .filter_map(|held| held.unwatched.take())
            .for_each(start);
    }
}

fn entry(state: &LockState) -> Entry {
    (state.id, state.shared, state.trace.number())
}
