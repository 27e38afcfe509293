//! Decides when held locks are extended, and announces their loss on time.
//!
//! These are rules R15 and R17 of `docs/guarantees.md`.
//!
//! Invariants:
//! 1. Every lock that is neither lost nor ended is in the timetable.
//! 2. When more extensions are due than the masters can take, the lock that expires first goes first.

use crate::engine::shared::LockState;
use crate::quorum::{Hold, HoldAction, Loss, Moment};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The longest sleep while any lock is held. Timers do not count suspended time, so this bounds how
/// late a resumed host learns of a loss.
const MAX_SLEEP: Duration = Duration::from_millis(100);
/// How many locks are handled before the sockets get their turn.
const LOCKS_PER_TURN: usize = 256;
/// When to check again on a lock that is due, but has no guard yet.
const HANDOVER_RECHECK: Duration = Duration::from_millis(10);

/// Locks ordered by a moment, then by their number.
type Timetable = BTreeMap<(Moment, u64), Arc<LockState>>;

#[derive(Default)]
pub(super) struct Watchdog {
    /// The watched locks, by next wake-up.
    timetable: Timetable,
    /// The locks that wait for capacity to be extended, by the end of their validity.
    due: Timetable,
}

impl Watchdog {
    /// Files a lock under the moment at which it next needs attention.
    pub(super) fn schedule(&mut self, lock: &Arc<LockState>, now: Moment) {
        let due = match lock.poll(now) {
            HoldAction::WaitUntil(due) => Some(due),
            HoldAction::Extend if lock.is_active() => Some(now),
            HoldAction::Extend if lock.claim.is_ended() => None,
            HoldAction::Extend => Some(
                now.plus(HANDOVER_RECHECK)
                    .min(lock.update(|hold| hold.lose_at())),
            ),
            HoldAction::Lose(_) | HoldAction::Over => None,
        };
        self.unfile(lock, lock.reschedule(due));
        if let Some(due) = due {
            self.timetable.insert(key(due, lock), Arc::clone(lock));
        }
    }

    pub(super) fn remove(&mut self, lock: &LockState) {
        self.unfile(lock, lock.reschedule(None));
    }

    /// Brings the next extension forward, because a master lacks the key and may take it soon.
    pub(super) fn request_recreation(&mut self, lock: &Arc<LockState>, now: Moment) {
        lock.update(|hold| hold.handle_missing_grant(now));
        self.schedule(lock, now);
    }

    /// Requests recreating the keys of the locks that `master`, which has just connected, never granted.
    pub(super) fn recreate_on(&mut self, master: usize, now: Moment) {
        let lacks = |lock: &&Arc<LockState>| !lock.claim.granted.get().contains(master);
        for lock in Vec::from_iter(self.timetable.values().filter(lacks).cloned()) {
            self.request_recreation(&lock, now);
        }
    }

    pub(super) fn lose_all(&mut self) {
        for lock in std::mem::take(self).timetable.values() {
            lock.lose(Loss::WatchdogDied);
        }
    }

    /// Announces losses, and collects the locks that need an extension.
    pub(super) fn handle_time(&mut self, now: Moment) {
        for _ in 0..LOCKS_PER_TURN {
            let first = self.timetable.first_key_value();
            let Some((_, lock)) = first.filter(|((at, _), _)| *at <= now) else {
                return;
            };
            let lock = Arc::clone(lock);
            if lock.poll(now) == HoldAction::Extend && lock.is_active() {
                make_due(&mut self.due, &lock);
            }
            self.schedule(&lock, now);
        }
    }

    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The most urgent lock to extend.
    pub(super) fn poll_due(&mut self) -> Option<Arc<LockState>> {
        self.due.pop_first().map(|(_, lock)| lock)
    }

    /// When the next lock needs attention.
    pub(super) fn next_due(&self) -> Moment {
        self.timetable
            .keys()
            .next()
            .map_or(Moment::MAX, |(at, _)| *at)
    }

    pub(super) fn poll_timeout(&self, now: Moment) -> Moment {
        let first = self.timetable.first_key_value();
        first.map_or(Moment::MAX, |((at, _), _)| now.plus(MAX_SLEEP).min(*at))
    }

    fn unfile(&mut self, lock: &LockState, at: Option<Moment>) {
        if let Some(at) = at {
            self.timetable.remove(&key(at, lock));
        }
    }
}

fn make_due(due: &mut Timetable, lock: &Arc<LockState>) {
    due.entry(key(lock.valid_until(), lock)).or_insert_with(|| {
        lock.update(Hold::handle_extension_begun);
        Arc::clone(lock)
    });
}

fn key(at: Moment, lock: &LockState) -> (Moment, u64) {
    (at, lock.trace.number())
}
