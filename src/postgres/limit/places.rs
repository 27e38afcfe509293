//! Shares out a handle's places in the server's queues. A waiter without one can only poll, and
//! never gets a lock that passes straight from one session to the next.
//!
//! Free places go to the waiters in turn. A waiter also gives its place to a newer one, if its lock
//! stands still or the places do. That needs evidence, because leaving costs a connection and the
//! position in the server's queue: waits that kept displacing each other would never reach its front.
//!
//! So when no place is free, waiters watch their locks in `pg_locks`. One that has waited for about a
//! second gives its place to a newer wait in three cases:
//! 1. Its own lock has not moved for [`STANDSTILL`]. Without access to `pg_locks`, this time counts from
//!    the start of its wait.
//! 2. The other's lock has changed hands twice while its own has not moved.
//! 3. No waiter of the handle has got a place for that long, as when they are all far back in
//!    long queues.
//!
//! `Wait::is_held_up_by` shortens those times for short waits, and `Wait::deserves_a_try` has the
//! exceptions for waits that have had a place or follow a timeout.
//!
//! Invariant: a handle has one [`Waiter`] for a lock, the head of its local queue.

use crate::postgres::key::LockId;
use crate::quorum::Moment;
use crate::sys::lock;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The least time between a waiter's routine looks at `pg_locks`, which briefly stall the server's locks.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a lock must have the same holders, or the places the same waiters, before a newer wait
/// may take a place.
const STANDSTILL: Duration = Duration::from_secs(3);
/// The same for the places, however short the waits are. It outlasts a wait's first statement.
const MIN_STANDSTILL: Duration = Duration::from_millis(1_250);
/// A wait with less time left soon frees its place by itself.
const ABOUT_TO_END: Duration = Duration::from_secs(1);
/// Bounds the memory of waits that are never retried. A forgotten one counts as new.
const MAX_TIMED_OUT: usize = 1_024;

pub(in crate::postgres) type Place = OwnedSemaphorePermit;
/// Takes over a place. If this is dropped, its waiter asks again.
pub(in crate::postgres) type Successor = oneshot::Sender<Place>;

pub(in crate::postgres) struct Places {
    free: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    issued: usize,
    /// When a waiter last got a place.
    last_taken: Option<Moment>,
    waits: BTreeMap<LockId, Wait>,
    /// The locks whose latest wait has run out, the newest first.
    timed_out: VecDeque<LockId>,
}

/// What a waiter has seen of its lock.
struct Wait {
    began: Moment,
    /// For how long its request may wait in all.
    limit: Duration,
    /// Whether the previous wait for its lock ran out.
    is_retry: bool,
    /// The holders' process IDs at the latest look, and when these were first seen.
    holders: Option<(Vec<i32>, Moment)>,
    next_look: Moment,
    /// When the holders were last seen to differ.
    last_change: Option<Moment>,
    change_before: Option<Moment>,
    has_had_a_place: bool,
    /// Where to send a place, while it wants one.
    successor: Option<Successor>,
}

impl Wait {
    fn observe(&mut self, holders: Vec<i32>, now: Moment) {
        self.next_look = now.plus(LOOK_EVERY);
        match &self.holders {
            Some((known, _)) if *known == holders => return,
            Some(_) => self.change_before = self.last_change.replace(now),
            None => {}
        }
        self.holders = Some((holders, now));
    }

    fn wants_a_place(&self) -> bool {
        let successor = self.successor.as_ref();
        successor.is_some_and(|sender| !sender.is_closed())
    }

    fn deserves_a_try(&self, other: &Self, now: Moment) -> bool {
        let age = |wait: &Self| now.since(wait.began);

        // Waits that are retried with one short limit would cancel each other just before their ends.
        // Each cancellation costs a login, and slow logins make the other waiters yield their connections.
        let is_about_to_end = other.limit.saturating_sub(age(other)) < ABOUT_TO_END;
        if self.is_retry && self.limit == other.limit && is_about_to_end {
            return false;
        }

        // A newer wait gets one try, and more only against a much older one, so that none keep taking turns.
        match self.has_had_a_place {
            false => age(self) < age(other),
            true => age(self) <= age(other) / 2,
        }
    }

    /// Whether `other` is seen to be in the way. No waiter has got a place since `last_taken`.
    fn is_held_up_by(&self, other: &Self, last_taken: Option<Moment>, now: Moment) -> bool {
        // A short wait needs most of its time for a try, and never shows a long standstill.
        let patience = STANDSTILL.min(self.limit.min(other.limit) / 3);

        // A waiter looks before it gives way, so only one that cannot read `pg_locks` goes by its age.
        let still_since = match &other.holders {
            Some((_, first_seen)) => *first_seen,
            None => other.began,
        };
        let standstill = match other.last_change {
            Some(_) => STANDSTILL,
            None => patience,
        };
        let lock_stands_still = now.since(still_since) > standstill;

        // One change may be a takeover, or a lock that moves at the same pace as the other.
        let is_outpaced = self.change_before > Some(still_since);

        // A lock can move all the time, and its waiter still be far from the front. Taking a place
        // ends this standstill, so such waiters lose only one place at a time.
        let places_stand_still =
            last_taken.is_some_and(|at| now.since(at) > patience.max(MIN_STANDSTILL));

        lock_stands_still || is_outpaced || places_stand_still
    }
}

impl State {
    /// The lock of the newest waiter that may displace the one for `id`.
    fn challenger(&self, id: LockId, now: Moment) -> Option<LockId> {
        let placed = self.waits.get(&id)?;
        let challengers = self.waits.iter().filter(|(_, wait)| {
            wait.wants_a_place()
                && wait.deserves_a_try(placed, now)
                && wait.is_held_up_by(placed, self.last_taken, now)
        });
        let (challenger, _) = challengers.max_by_key(|(_, wait)| wait.began)?;
        Some(*challenger)
    }
}

impl Default for Places {
    fn default() -> Self {
        Self {
            free: Arc::new(Semaphore::new(0)),
            state: Mutex::default(),
        }
    }
}

impl Places {
    pub(super) fn set(&self, wanted: usize) {
        let issued = &mut lock(&self.state).issued;
        self.free.add_permits(wanted.saturating_sub(*issued));
        // Places that are in use are withdrawn by a later call.
        let withdrawn = self.free.forget_permits(issued.saturating_sub(wanted));
        *issued = wanted.max(*issued) - withdrawn;
    }

    pub(super) fn is_any_taken(&self) -> bool {
        lock(&self.state).issued > self.free.available_permits()
    }

    /// Whether the waiter for `id` should [observe](Self::observe) its lock: only if no place is free.
    pub(in crate::postgres) fn is_look_due(&self, id: LockId, now: Moment) -> bool {
        let is_due = |wait: &Wait| now >= wait.next_look;
        self.free.available_permits() == 0 && lock(&self.state).waits.get(&id).is_some_and(is_due)
    }

    /// Starts the wait for a lock, by a request that may wait for `limit` in all.
    pub(in crate::postgres) fn join(&self, id: LockId, limit: Duration, now: Moment) -> Waiter<'_> {
        let mut state = lock(&self.state);
        let is_retry = state.timed_out.contains(&id);
        state.timed_out.retain(|other| *other != id);

        let wait = Wait {
            began: now,
            limit,
            is_retry,
            holders: None,
            next_look: now,
            last_change: None,
            change_before: None,
            has_had_a_place: false,
            successor: None,
        };
        state.waits.insert(id, wait);
        Waiter { places: self, id }
    }

    /// Takes in the sorted process IDs of a lock's holders.
    pub(in crate::postgres) fn observe(&self, id: LockId, holders: Vec<i32>, now: Moment) {
        if let Some(wait) = lock(&self.state).waits.get_mut(&id) {
            wait.observe(holders, now);
        }
    }

    /// Whether another waiter may displace the one for `id`, by what has been observed so far.
    pub(in crate::postgres) fn is_challenged(&self, id: LockId, now: Moment) -> bool {
        lock(&self.state).challenger(id, now).is_some()
    }

    /// Picks the waiter that displaces the one for `id`.
    pub(in crate::postgres) fn successor(&self, id: LockId, now: Moment) -> Option<Successor> {
        let mut state = lock(&self.state);
        let challenger = state.challenger(id, now)?;

        // The place changes hands only after a cancellation. No other waiter should yield meanwhile.
        state.last_taken = Some(now);
        state.waits.get_mut(&challenger)?.successor.take()
    }
}

/// A request that waits for a lock, with or without a place.
pub(in crate::postgres) struct Waiter<'a> {
    places: &'a Places,
    id: LockId,
}

impl Waiter<'_> {
    /// Gets a place. Dropping the future leaves the queue.
    pub(in crate::postgres) async fn take_place(&self) -> Place {
        let inherited = async {
            loop {
                let (successor, place) = oneshot::channel();
                if let Some(wait) = lock(&self.places.state).waits.get_mut(&self.id) {
                    wait.successor = Some(successor);
                }
                if let Ok(place) = place.await {
                    return place;
                }
            }
        };
        tokio::select! {
            biased;
            Ok(place) = Arc::clone(&self.places.free).acquire_owned() => place,
            place = inherited => place,
        }
    }

    /// Notes that [`take_place`](Self::take_place) has completed.
    pub(in crate::postgres) fn handle_placed(&self, now: Moment) {
        let mut state = lock(&self.places.state);
        state.last_taken = Some(now);
        if let Some(wait) = state.waits.get_mut(&self.id) {
            wait.has_had_a_place = true;
        }
    }

    /// Notes that the wait has run out, so that the next one for its lock is a retry.
    pub(in crate::postgres) fn handle_timed_out(&self) {
        let timed_out = &mut lock(&self.places.state).timed_out;
        timed_out.push_front(self.id);
        timed_out.truncate(MAX_TIMED_OUT);
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(&self.places.state).waits.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const PLACED: LockId = LockId::One(1);
    const POLLING: LockId = LockId::One(2);

    fn at(seconds: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_secs(seconds))
    }

    /// One wait has a place from second 0, and another polls from second 10. Each sees its lock
    /// change hands at the given seconds. Returns whether the second displaces the first at 14.
    fn displaces(placed_changes: &[u64], polling_changes: &[u64], limit: u64) -> bool {
        let places = Places::default();
        let observe = |id, began, changes: &[u64]| {
            for (holder, second) in (0..).zip([began].iter().chain(changes)) {
                places.observe(id, vec![holder], at(*second));
                places.observe(id, vec![holder], at(second + 1));
            }
        };
        let placed = places.join(PLACED, Duration::MAX, at(0));
        let polling = places.join(POLLING, Duration::from_secs(limit), at(10));
        observe(PLACED, 0, placed_changes);
        observe(POLLING, 10, polling_changes);

        // A successor that gets no place asks again, and one that has left is not picked.
        let mut place = Box::pin(polling.take_place());
        let [first, second] = [(); 2].map(|()| {
            assert!((&mut place).now_or_never().is_none());
            places.successor(PLACED, at(14)).is_some()
        });
        assert_eq!(first, second);
        assert!((&mut place).now_or_never().is_none());
        drop(place);
        assert!(!places.is_challenged(PLACED, at(14)));

        drop((placed, polling));
        assert!(lock(&places.state).waits.is_empty());
        first
    }

    #[test]
    fn a_wait_gives_way_if_the_other_lock_moved_twice_while_its_own_did_not() {
        assert!(displaces(&[11], &[12, 13], 60));
        assert!(!displaces(&[12], &[11, 13], 60));
        assert!(!displaces(&[11], &[12], 60));
    }

    #[test]
    fn a_wait_whose_lock_stands_still_gives_way_to_a_new_one() {
        assert!(displaces(&[], &[], u64::MAX));
        assert!(displaces(&[5], &[], 60));
        assert!(!displaces(&[12], &[], 60));
        assert!(!displaces(&[12], &[], 2));
    }

    /// Whether a wait that began at second 10 displaces one from second 0 at `second`.
    fn displaces_at(second: u64, limit: u64, has_had_a_place: bool) -> bool {
        let places = Places::default();
        let _placed = places.join(PLACED, Duration::MAX, at(0));
        let polling = places.join(POLLING, Duration::from_secs(limit), at(10));
        places.observe(PLACED, vec![7], at(10));
        if has_had_a_place {
            polling.handle_placed(at(10));
        }

        let mut place = Box::pin(polling.take_place());
        assert!((&mut place).now_or_never().is_none());
        places.is_challenged(PLACED, at(second))
    }

    #[test]
    fn a_short_wait_gets_a_place_while_it_has_most_of_its_time() {
        assert!(displaces_at(12, 3, false));
        assert!(!displaces_at(12, 60, false));
    }

    #[test]
    fn a_wait_gets_a_second_place_only_from_a_much_older_one() {
        assert!(displaces_at(20, 60, true));
        assert!(!displaces_at(21, 60, true));
        assert!(displaces_at(21, 60, false));
    }

    #[test]
    fn an_older_wait_does_not_end_the_try_of_a_newer_one() {
        let places = Places::default();
        let polling = places.join(POLLING, Duration::MAX, at(0));
        let placed = places.join(PLACED, Duration::MAX, at(1));
        placed.handle_placed(at(1));
        for (holder, second) in (0..).zip(2..10) {
            places.observe(POLLING, vec![holder], at(second));
        }

        let mut place = Box::pin(polling.take_place());
        assert!((&mut place).now_or_never().is_none());
        assert!(!places.is_challenged(PLACED, at(10)));
    }

    #[test]
    fn a_wait_whose_lock_moves_gives_way_only_if_the_places_stand_still() {
        let displaces = |placed_at, limit| {
            let places = Places::default();
            let placed = places.join(PLACED, Duration::MAX, at(0));
            placed.handle_placed(at(placed_at));
            for (holder, second) in (0..).zip(0..=10) {
                places.observe(PLACED, vec![holder], at(second));
            }

            let polling = places.join(POLLING, Duration::from_secs(limit), at(9));
            let mut place = Box::pin(polling.take_place());
            assert!((&mut place).now_or_never().is_none());
            let is_displaced = places.successor(PLACED, at(10)).is_some();

            // That ends the standstill.
            assert!((&mut place).now_or_never().is_none());
            assert!(!places.is_challenged(PLACED, at(10)));
            is_displaced
        };

        assert!(displaces(6, 60));
        assert!(!displaces(8, 60));
        assert!(displaces(8, 3));
        assert!(!displaces(9, 1));
    }

    #[test]
    fn a_short_wait_gives_way_after_a_third_of_its_time() {
        let places = Places::default();
        let _placed = places.join(PLACED, Duration::from_secs(3), at(0));
        let polling = places.join(POLLING, Duration::MAX, at(1));
        let mut place = Box::pin(polling.take_place());
        assert!((&mut place).now_or_never().is_none());
        assert!(!places.is_challenged(PLACED, at(1)));
        assert!(places.is_challenged(PLACED, at(2)));
    }

    #[test]
    fn a_wait_that_is_about_to_end_gives_way_except_to_a_retry_with_its_limit() {
        // Each entry says whether an earlier wait for the polling lock timed out.
        let is_challenged = |limit, earlier: &[bool]| {
            let places = Places::default();
            for has_timed_out in earlier {
                let waiter = places.join(POLLING, Duration::ZERO, at(0));
                if *has_timed_out {
                    waiter.handle_timed_out();
                }
            }

            let _placed = places.join(PLACED, Duration::from_millis(2_500), at(0));
            let polling = places.join(POLLING, Duration::from_millis(limit), at(1));
            let mut place = Box::pin(polling.take_place());
            assert!((&mut place).now_or_never().is_none());
            places.is_challenged(PLACED, at(2))
        };

        assert!(!is_challenged(2_500, &[true]));
        assert!(is_challenged(5_000, &[true]));
        assert!(is_challenged(2_500, &[]));
        assert!(is_challenged(2_500, &[true, false]));
    }

    #[test]
    fn a_first_look_is_no_evidence_that_a_lock_stands_still() {
        let places = Places::default();
        let _placed = places.join(PLACED, Duration::MAX, at(0));
        let polling = places.join(POLLING, Duration::from_secs(2), at(10));
        let mut place = Box::pin(polling.take_place());
        assert!((&mut place).now_or_never().is_none());
        assert!(places.is_challenged(PLACED, at(10)));

        places.observe(PLACED, vec![7], at(10));
        assert!(places.successor(PLACED, at(10)).is_none());
    }
}
