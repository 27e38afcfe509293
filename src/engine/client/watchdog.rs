//! Decides when held locks are extended, and announces their loss on time.
//!
//! These are rules R15 and R17 of `VERIFICATION.md`.
//!
//! Invariants:
//! 1. Every lock that is neither lost nor ended is in the timetable.
//! 2. When more extensions are due than the masters can take, the lock that expires first goes first.
//! 3. Extensions for a master that has [missed keys](CatchUp) wait until no other is due.

use crate::engine::shared::LockState;
use crate::quorum::{CatchUp, Hold, HoldAction, Loss, Moment};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest sleep while any lock is held. Timers do not count suspended time, so this bounds how
/// late a resumed host learns of a loss. It also serves as the timer of each [`CatchUp`].
const MAX_SLEEP: Duration = Duration::from_millis(100);
/// How many locks are handled before the sockets get their turn.
const LOCKS_PER_TURN: usize = 256;
/// How many locks one turn extends early for a master, so that new requests get their share.
const CATCH_UP_PER_TURN: usize = 64;
/// When to check again on a lock that is due, but has no guard yet.
const HANDOVER_RECHECK: Duration = Duration::from_millis(10);

/// Locks ordered by a moment, then by their number.
type Timetable = BTreeMap<(Moment, u64), Arc<LockState>>;

pub(super) struct Watchdog {
    /// The watched locks, by next wake-up.
    timetable: Timetable,
    /// The locks that wait for capacity to be extended, by the end of their validity.
    due: Timetable,
    /// One per master. Empty with fewer than three, where a quorum is all of them, so that no key is
    /// ever recreated.
    catch_ups: Vec<CatchUp<Weak<LockState>>>,
}

impl Watchdog {
    pub(super) fn new(masters: usize) -> Self {
        let catch_ups = if masters > 2 { masters } else { 0 };
        Self {
            timetable: Timetable::new(),
            due: Timetable::new(),
            catch_ups: (0..catch_ups).map(|_| CatchUp::new()).collect(),
        }
    }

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

    /// `master` has a new socket. It may have restarted, so nothing that it has confirmed counts.
    pub(super) fn handle_connected(&mut self, master: usize, now: Moment) {
        let Some(catch_up) = self.catch_ups.get_mut(master) else {
            return;
        };
        catch_up.handle_connected(now);
        for lock in self.timetable.values() {
            lock.claim.current.remove(master);
        }
    }

    /// For reporting what `master` has answered or missed; `None` if keys are never recreated.
    pub(super) fn catch_up_of(&mut self, master: usize) -> Option<&mut CatchUp<Weak<LockState>>> {
        self.catch_ups.get_mut(master)
    }

    /// Brings forward the extensions of some locks that `master` may lack. They start in the next turn.
    pub(super) fn catch_up(&mut self, master: usize, now: Moment) {
        let Some(catch_up) = self.catch_ups.get_mut(master) else {
            return;
        };
        let may_lack = |lock: &Arc<LockState>| !lock.claim.current.get().contains(master);

        if catch_up.is_pass_due(self.timetable.len(), now) {
            let lacking = self.timetable.values().filter(|lock| may_lack(lock));
            catch_up.begin_pass(lacking.map(Arc::downgrade), now);
        }

        // Since the pass began, a lock may have been released, or extended for another reason.
        let mut early = Vec::new();
        while early.len() < CATCH_UP_PER_TURN
            && let Some(lock) = catch_up.poll(now)
        {
            if let Some(lock) = lock.upgrade().filter(may_lack)
                && lock.update(|hold| hold.extend_now(now))
            {
                lock.claim.catching_up.insert(master);
                catch_up.handle_extending(lock.lease().ttl(), now);
                early.push(lock);
            }
        }

        for lock in &early {
            self.schedule(lock, now);
        }
    }

    pub(super) fn lose_all(&mut self) {
        self.due.clear();
        for lock in std::mem::take(&mut self.timetable).values() {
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
