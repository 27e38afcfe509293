//! The locks that a handle holds, and which of them still lack a watchdog.
//!
//! Invariant: a lock is handed out for its watchdog at most once.

use crate::postgres::key::LockId;
use crate::sys::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// A held lock: its key, whether it is shared, and its number within the handle.
pub(in crate::postgres) type Entry = (LockId, bool, u64);

/// A held lock whose watchdog starts later. Most locks are released before they need one.
pub(in crate::postgres) trait Watched: Send + Sync {
    fn start_watchdog(self: Arc<Self>);
}

#[derive(Default)]
pub(in crate::postgres) struct Registry {
    locks: Mutex<BTreeMap<Entry, Registered>>,
}

struct Registered {
    /// Present until the watchdog starts.
    unwatched: Option<Arc<dyn Watched>>,
    /// A waiter of this handle has warned of the hold.
    is_warned_of: bool,
}

impl Registry {
    pub(in crate::postgres) fn insert(&self, entry: Entry, held: Arc<dyn Watched>) {
        let registered = Registered {
            unwatched: Some(held),
            is_warned_of: false,
        };
        lock(&self.locks).insert(entry, registered);
    }

    /// Idempotent.
    pub(in crate::postgres) fn remove(&self, entry: Entry) {
        lock(&self.locks).remove(&entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.locks).is_empty()
    }

    /// Whether a held lock conflicts with such a request.
    pub(in crate::postgres) fn blocks(&self, id: LockId, shared: bool) -> bool {
        let conflicting = (id, false, 0)..=(id, !shared, u64::MAX);
        lock(&self.locks).range(conflicting).next().is_some()
    }

    /// Notes a warning about the oldest hold of `id`. Returns whether it is the first.
    pub(in crate::postgres) fn mark_warned(&self, id: LockId) -> bool {
        let mut locks = lock(&self.locks);
        let oldest = locks
            .range_mut((id, false, 0)..=(id, true, u64::MAX))
            .next();
        oldest.is_some_and(|(_, held)| !std::mem::replace(&mut held.is_warned_of, true))
    }

    /// Whether a read lock on `id` is held.
    pub(in crate::postgres) fn reads(&self, id: LockId) -> bool {
        let readers = (id, true, 0)..=(id, true, u64::MAX);
        lock(&self.locks).range(readers).next().is_some()
    }

    /// Starts the watchdog of each lock that has none. Starting one must not call the registry.
    pub(super) fn watch_new(&self) {
        let mut locks = lock(&self.locks);
        locks
            .values_mut()
            .filter_map(|held| held.unwatched.take())
            .for_each(Watched::start_watchdog);
    }
}
