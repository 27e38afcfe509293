//! The locks on which the handle's callers still rely, for its objection to a roll call.
//!
//! Unlike the watchdog's timetable, this keeps a lost lock until its guard is gone or its validity
//! has ended. The work under it may not have stopped yet.

use crate::engine::shared::LockState;
use crate::quorum::Moment;
use std::sync::{Arc, Weak};

/// In the order of their grants. Ended ones are removed only when the list is full.
#[derive(Default)]
pub(crate) struct Holds(Vec<(Moment, Weak<LockState>)>);

impl Holds {
    pub(super) fn add(&mut self, lock: &Arc<LockState>, now: Moment) {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|(_, lock)| lock.strong_count() > 0);
            self.0.shrink_to(2 * self.0.len() + 16);
            self.0.reserve(self.0.len());
        }
        self.0.push((now, Arc::downgrade(lock)));
    }

    /// Each lock with the moment of its grant, the oldest first.
    pub(crate) fn iter(&self, now: Moment) -> impl Iterator<Item = (Moment, Arc<LockState>)> {
        let alive = (self.0.iter()).filter_map(|(since, lock)| Some((*since, lock.upgrade()?)));
        alive.filter(move |(_, lock)| lock.is_relied_on(now))
    }
}
