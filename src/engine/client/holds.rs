//! The locks on which the handle's callers still rely, which a roll call must wait for.
//!
//! Unlike the watchdog's timetable, this keeps a lost lock until its guard is gone or its validity
//! has ended. The work under it may not have stopped yet.

use crate::engine::shared::LockState;
use crate::quorum::Moment;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

#[derive(Default)]
pub(crate) struct Holds {
    /// In the order of their grants. Ended ones are removed only when the list is full.
    locks: Vec<(Moment, Weak<LockState>)>,
    /// Keeps those alive that their callers have dropped without a release.
    retained: VecDeque<Arc<LockState>>,
}

impl Holds {
    pub(super) fn add(&mut self, lock: &Arc<LockState>, now: Moment) {
        let locks = &mut self.locks;
        if locks.len() == locks.capacity() {
            locks.retain(|(_, lock)| lock.strong_count() > 0);
            locks.shrink_to(2 * locks.len() + 16);
            locks.reserve(locks.len());
        }
        locks.push((now, Arc::downgrade(lock)));
    }

    pub(super) fn retain(&mut self, lock: Arc<LockState>, now: Moment) {
        while (self.retained.pop_front_if(|lock| !lock.is_relied_on(now))).is_some() {}
        self.retained.push_back(lock);
    }

    /// Whether a caller relies on any lock.
    pub(super) fn has_any(&mut self, now: Moment) -> bool {
        let is_relied_on = |(_, lock): &(_, Weak<LockState>)| {
            lock.upgrade().is_some_and(|lock| lock.is_relied_on(now))
        };
        while (self.locks.pop_if(|(_, lock)| lock.strong_count() == 0)).is_some() {}
        self.locks.iter().rev().any(is_relied_on)
    }

    /// Each lock with the moment of its grant, the oldest first.
    pub(crate) fn iter(&self, now: Moment) -> impl Iterator<Item = (Moment, Arc<LockState>)> {
        let alive = (self.locks.iter()).filter_map(|(since, lock)| Some((*since, lock.upgrade()?)));
        alive.filter(move |(_, lock)| lock.is_relied_on(now))
    }
}
