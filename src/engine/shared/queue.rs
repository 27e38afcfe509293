//! First-come, first-served queues of one handle's waiters, one per key (R12).
//!
//! Only the head of a queue asks the masters. When it gets a read lock or a permit, the waiters
//! behind it that can hold the lock too may each make one attempt out of turn. A new reader
//! *bypasses* the queue with its first attempt, if that overtakes nobody.
//!
//! A handle takes one turn on the masters for all its tasks that wait for a semaphore. If ten of them
//! wait and six permits are free, that turn gives it all six, in three round trips.
//!
//! A waiter *blocks* a key if later waiters for that key must wait for it. A waiter for several
//! keys is *parked* while an earlier waiter blocks any of them. Once it is its turn, it blocks only
//! the keys that it is asking or waiting for. Otherwise it could keep a free key from the very task
//! whose lock it waits for, and deadlock.
//!
//! The others learn from the head why they wait: each line keeps the latest [`Obstacle`].
//!
//! Callers use the queues directly, so that any number of waiters costs the engine thread nothing.
//!
//! Invariants:
//! 1. Waiters are numbered in order of arrival, and wait only for lower numbers.
//! 2. A waiter is notified as soon as it becomes a head.
//! 3. Entering and leaving do not visit the other waiters.
//! 4. An obstacle outlives the head that met it, but only while a waiter from that time is left.

use super::mailbox::Mailbox;
use crate::error::Error;
use crate::master::{Key, Keys};
use crate::quorum::Kind;
use crate::quorum::wait::waiter::WaiterEvent;
use crate::sys::lock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A hash map for speed: each acquisition makes eight lookups, and a B-tree would compare a dozen
/// keys in each.
#[expect(clippy::disallowed_types, reason = "it is never iterated")]
type ByKey<T> = std::collections::HashMap<Key, T>;

#[derive(Default)]
pub(crate) struct WaitQueues(Mutex<State>);

#[derive(Default)]
struct State {
    next_id: u64,
    waiters: BTreeMap<u64, Waiter>,
    lines: ByKey<Line>,
    /// How often this handle holds each key; more than once only until a loss is announced.
    holds: ByKey<usize>,
    /// The keys whose present hold a waiter has warned of.
    warned: BTreeSet<Key>,
    /// How many readers are bypassing the queue of each key.
    bypassing: ByKey<usize>,
}

struct Waiter {
    keys: Keys,
    kind: Kind,
    mailbox: Arc<Mailbox>,
    /// A multi-key waiter whose turn has not come.
    parked: bool,
    /// The error of a single try ahead, which applies to this one too.
    error: Option<Arc<Error>>,
}

/// The waiters for one key.
#[derive(Default)]
struct Line {
    /// Single-key waiters, ascending.
    singles: VecDeque<u64>,
    /// Multi-key waiters that block this key.
    sets: BTreeSet<u64>,
    /// Multi-key waiters that an earlier waiter blocks here. Each is parked on one line only.
    parked: BTreeSet<u64>,
    /// The last waiter that a head has invited to hold the lock beside it.
    invited: Option<u64>,
    latest: Option<Observation>,
    /// The time that an attempt needs; zero until one was refused.
    round_time: Duration,
}

/// What kept the head of a queue from the lock.
#[derive(Clone)]
pub(crate) enum Obstacle {
    /// The masters refused an attempt.
    Refusal(Arc<Error>),
    /// Their votes were split, and the head has yet to hear from a slow master.
    Split(Arc<Error>),
    /// Another task of this handle had the lock.
    LocalHolder,
    /// Other handles are ahead in the queue on the masters.
    RemoteWaiters,
}

struct Observation {
    obstacle: Obstacle,
    /// The number of the first waiter to arrive after it.
    made_before: u64,
    /// The number of the first waiter to arrive after the head that made it had left.
    valid_before: u64,
}

/// A waiter's position. Dropping it leaves the queues.
pub(crate) struct QueueEntry<'a> {
    queues: &'a WaitQueues,
    id: u64,
    keys: Keys,
    pub(crate) mailbox: Arc<Mailbox>,
}

/// A reader's attempt without a place in the queue. Drop it when the attempt ends.
pub(crate) struct Bypass<'a> {
    queues: &'a WaitQueues,
    key: Key,
}

/// The waiters ahead of a request, and what they wait for.
#[derive(Default)]
pub(crate) struct Ahead {
    pub(crate) waiters: usize,
    /// `None` until an attempt has been answered.
    pub(crate) obstacle: Option<Obstacle>,
    /// Whether the masters reported the obstacle while this request was waiting.
    pub(crate) is_fresh: bool,
}

impl Obstacle {
    /// Whether it is another holder or contender, as opposed to failing masters.
    pub(crate) fn is_conflict(&self) -> bool {
        match self {
            Self::Refusal(error) => error.is_held(),
            Self::Split(_) => false,
            Self::LocalHolder | Self::RemoteWaiters => true,
        }
    }
}

impl WaitQueues {
    /// Joins the queues of `keys`.
    pub(crate) fn enter(&self, keys: Keys, kind: Kind) -> QueueEntry<'_> {
        let mailbox = Arc::<Mailbox>::default();
        let mut state = lock(&self.0);
        let id = state.next_id;
        state.next_id += 1;

        let parked = match &keys {
            Keys::One(key) => {
                state.line(key).singles.push_back(id);
                false
            }
            Keys::Set(_) => !state.admit_or_park(id, &keys),
        };
        let waiter = Waiter {
            keys: keys.clone(),
            kind,
            mailbox: Arc::clone(&mailbox),
            parked,
            error: None,
        };
        state.waiters.insert(id, waiter);

        QueueEntry {
            queues: self,
            id,
            keys,
            mailbox,
        }
    }

    /// Lets a reader try at once, unless others wait for their turn or `limit` are trying.
    pub(crate) fn bypass(&self, key: &Key, limit: usize) -> Option<Bypass<'_>> {
        let mut state = lock(&self.0);
        let waits = |line: &Line| {
            line.singles.back() > line.invited.as_ref()
                || !line.sets.is_empty()
                || !line.parked.is_empty()
        };
        if state.lines.get(key).is_some_and(waits) {
            return None;
        }
        let count = state.bypassing.entry(Arc::clone(key)).or_default();
        (*count < limit).then(|| {
            *count += 1;
            Bypass {
                queues: self,
                key: Arc::clone(key),
            }
        })
    }

    /// The waiters that a new request for `keys` would queue behind.
    pub(crate) fn ahead(&self, keys: &Keys) -> Ahead {
        lock(&self.0).ahead(keys, u64::MAX)
    }

    /// Those of `keys` that this handle holds.
    pub(crate) fn held(&self, keys: &Keys) -> Vec<Key> {
        lock(&self.0).held(keys)
    }

    /// Notes a warning about this handle's holds of `keys`. Returns whether it is the first for any.
    pub(crate) fn mark_warned(&self, keys: &Keys) -> bool {
        let mut state = lock(&self.0);
        let before = state.warned.len();
        let held = state.held(keys);
        state.warned.extend(held);
        state.warned.len() > before
    }

    pub(in crate::engine) fn begin_hold(&self, keys: &Keys) {
        let mut state = lock(&self.0);
        for key in keys.iter() {
            *state.holds.entry(Arc::clone(key)).or_default() += 1;
        }
    }

    pub(in crate::engine) fn end_hold(&self, keys: &Keys) {
        let mut state = lock(&self.0);
        for key in keys.iter() {
            decrement(&mut state.holds, key);
            state.warned.remove(key);
        }
        let heads: BTreeSet<u64> = keys.iter().filter_map(|key| state.first(key)).collect();
        for id in heads {
            state.observe(id, keys, &Obstacle::LocalHolder);
            state.post(id, WaiterEvent::ReleasedLocally);
        }
    }

    /// Makes every waiter check whether the handle is still open.
    pub(in crate::engine) fn wake_all(&self) {
        for waiter in lock(&self.0).waiters.values() {
            waiter.mailbox.post(WaiterEvent::Recheck);
        }
    }
}

impl Line {
    /// The earliest waiter that blocks this key.
    fn first(&self) -> Option<u64> {
        let firsts = [self.singles.front(), self.sets.first()];
        firsts.into_iter().flatten().min().copied()
    }

    fn observation(&self) -> Option<&Observation> {
        let first = self.first()?;
        (self.latest.as_ref()).filter(|latest| first < latest.valid_before)
    }

    /// The earliest parked waiter, if this key no longer blocks it.
    fn unblocked(&self) -> Option<u64> {
        let id = *self.parked.first()?;
        self.first().is_none_or(|first| id < first).then_some(id)
    }
}

impl State {
    fn line(&mut self, key: &Key) -> &mut Line {
        self.lines.entry(Arc::clone(key)).or_default()
    }

    fn first(&self, key: &Key) -> Option<u64> {
        self.lines.get(key)?.first()
    }

    fn held(&self, keys: &Keys) -> Vec<Key> {
        let is_held = |key: &&Key| self.holds.contains_key(*key);
        keys.iter().filter(is_held).cloned().collect()
    }

    fn post(&self, id: u64, event: WaiterEvent) {
        self.waiters[&id].mailbox.post(event);
    }

    /// Records `obstacle` in those lines of `keys` that waiter `id` leads.
    fn observe(&mut self, id: u64, keys: &Keys, obstacle: &Obstacle) {
        for key in keys.iter() {
            if let Some(line) = self.lines.get_mut(key)
                && line.first() == Some(id)
            {
                line.latest = Some(Observation {
                    obstacle: obstacle.clone(),
                    made_before: self.next_id,
                    valid_before: u64::MAX,
                });
            }
        }
    }

    /// Gives a multi-key waiter its turn and returns true, or parks it on a key that is blocked.
    fn admit_or_park(&mut self, id: u64, keys: &Keys) -> bool {
        let is_blocked = |key: &&Key| self.first(key).is_some_and(|first| first < id);
        if let Some(key) = keys.iter().find(is_blocked) {
            self.line(key).parked.insert(id);
            return false;
        }
        for key in keys.iter() {
            self.line(key).sets.insert(id);
        }
        true
    }

    /// Makes waiter `id` block exactly `blocked` (sorted) of its `keys`, and promotes the next ones.
    fn set_blocked(&mut self, id: u64, keys: &Keys, blocked: &[Key]) {
        let mut opened = Vec::new();
        let next_id = self.next_id;
        for key in keys.iter() {
            let line = self.line(key);
            if blocked.binary_search(key).is_ok() {
                line.sets.insert(id);
                continue;
            }

            let was_first = line.first() == Some(id);
            if let Ok(index) = line.singles.binary_search(&id) {
                line.singles.remove(index);
            }
            line.sets.remove(&id);
            line.parked.remove(&id);

            if line.first().is_none() && line.parked.is_empty() {
                self.lines.remove(key);
            } else if was_first {
                // Its obstacle applies only while a waiter from before now is left (invariant 4).
                if let Some(latest) = &mut line.latest {
                    latest.valid_before = latest.valid_before.min(next_id);
                }
                opened.push(key);
            }
        }

        self.promote(&opened);
    }

    /// Notifies the new heads of lines whose first waiter has gone.
    fn promote(&mut self, opened: &[&Key]) {
        // Parked waiters go in order of arrival, since each one that is admitted blocks later ones.
        while let Some((id, key)) = opened
            .iter()
            .filter_map(|key| Some((self.lines[*key].unblocked()?, *key)))
            .min()
        {
            self.line(key).parked.remove(&id);
            if self.admit_or_park(id, &self.waiters[&id].keys.clone()) {
                let entry = self.waiters.entry(id);
                entry.and_modify(|waiter| waiter.parked = false);
                self.post(id, WaiterEvent::Recheck);
            }
        }

        for key in opened {
            match self.first(key) {
                Some(id) if self.waiters[&id].keys.len() == 1 => {
                    self.post(id, WaiterEvent::Recheck)
                }
                Some(_) => {}
                None => drop(self.lines.remove(*key)),
            }
        }
    }

    /// What is ahead of waiter `id`. `u64::MAX` stands for a request that has not entered.
    fn ahead(&self, keys: &Keys, id: u64) -> Ahead {
        let lines = || keys.iter().filter_map(|key| self.lines.get(key));
        let singles: usize = lines()
            .map(|line| line.singles.partition_point(|other| *other < id))
            .sum();
        let sets: BTreeSet<_> = lines().flat_map(|line| line.sets.range(..id)).collect();
        let waiters = singles + sets.len();
        if waiters == 0 && id == u64::MAX {
            return Ahead::default();
        }

        // Of several lines, the one with the earliest head explains the wait.
        let observed = lines().filter_map(|line| Some((line.first()?, line.observation()?)));
        let observed = observed.filter(|(first, _)| *first <= id);
        let latest = observed
            .min_by_key(|(first, _)| *first)
            .map(|(_, observation)| observation);

        let is_conflict = latest.is_some_and(|latest| latest.obstacle.is_conflict());
        let (obstacle, is_fresh) = match latest {
            _ if !is_conflict && !self.held(keys).is_empty() => {
                (Some(Obstacle::LocalHolder), false)
            }
            // A hold that ended before this waiter came is not why it waits.
            Some(Observation {
                obstacle: Obstacle::LocalHolder,
                made_before,
                ..
            }) if (*made_before..u64::MAX).contains(&id) && self.held(keys).is_empty() => {
                (None, false)
            }
            Some(Observation {
                obstacle,
                made_before,
                ..
            }) => {
                let is_answer = matches!(obstacle, Obstacle::Refusal(_) | Obstacle::Split(_));
                (Some(obstacle.clone()), is_answer && id < *made_before)
            }
            None => (None, false),
        };

        Ahead {
            waiters,
            obstacle,
            is_fresh,
        }
    }
}

impl QueueEntry<'_> {
    /// Whether it is this waiter's turn to ask the masters.
    pub(crate) fn is_head(&self) -> bool {
        let state = lock(&self.queues.0);
        match &self.keys {
            Keys::One(key) => state.first(key) == Some(self.id),
            Keys::Set(_) => !state.waiters[&self.id].parked,
        }
    }

    /// Whether this handle holds any of the keys. If so, the waiter now blocks only those.
    pub(crate) fn waits_for_own(&self) -> bool {
        let mut state = lock(&self.queues.0);
        let held = state.held(&self.keys);
        if self.keys.len() > 1 && !held.is_empty() {
            state.set_blocked(self.id, &self.keys, &held);
        }
        !held.is_empty()
    }

    /// Blocks only `keys` (sorted) for later waiters, unless that is empty.
    pub(crate) fn block(&self, keys: &[Key]) {
        if self.keys.len() > 1 && !keys.is_empty() {
            lock(&self.queues.0).set_blocked(self.id, &self.keys, keys);
        }
    }

    /// Whether another single-key waiter is behind this one.
    pub(crate) fn has_followers(&self) -> bool {
        let state = lock(&self.queues.0);
        state.lines[self.keys.first()].singles.back() > Some(&self.id)
    }

    /// Invites the waiters of its kind that directly follow this head, one for each of `places`, which
    /// are slots for permits. Returns how many there were.
    pub(crate) fn share_room(&self, places: impl Iterator<Item = Option<usize>>) -> usize {
        let mut state = lock(&self.queues.0);
        let line = &state.lines[self.keys.first()];
        let kind = state.waiters[&self.id].kind;
        let sets = [line.sets.first(), line.parked.first()];
        let first_set = sets.into_iter().flatten().min();
        let follows =
            |id: &&u64| state.waiters[*id].kind == kind && first_set.is_none_or(|set| *id < set);
        let behind = line.singles.iter().skip(1).take_while(follows);

        let mut invited = 0;
        let mut last = None;
        for (id, slot) in behind.zip(places) {
            state.post(*id, WaiterEvent::Room(slot));
            invited += 1;
            last = Some(*id);
        }

        // A reader is not in the way of those that fit in beside it.
        if kind.owns_keys() || line.singles.back() > last.as_ref() || first_set.is_some() {
            state.observe(self.id, &self.keys, &Obstacle::LocalHolder);
        }
        state.line(&self.keys.as_slice()[0]).invited = last;
        invited
    }

    /// How many have entered the queues so far.
    pub(crate) fn arrivals(&self) -> u64 {
        lock(&self.queues.0).next_id
    }

    /// Passes `error` to those of its kind behind this head that were among the first `arrivals`.
    pub(crate) fn share_error(&self, error: &Error, arrivals: u64) {
        let error = Arc::new(error.clone());
        let State { lines, waiters, .. } = &mut *lock(&self.queues.0);
        let kind = waiters[&self.id].kind;
        let behind = lines[self.keys.first()].singles.iter().skip(1);
        for id in behind.take_while(|id| **id < arrivals) {
            if let Some(waiter) = waiters.get_mut(id).filter(|waiter| waiter.kind == kind) {
                waiter.error = Some(Arc::clone(&error));
                waiter.mailbox.post(WaiterEvent::Recheck);
            }
        }
    }

    pub(crate) fn shared_error(&self) -> Option<Arc<Error>> {
        lock(&self.queues.0).waiters[&self.id].error.clone()
    }

    pub(crate) fn ahead(&self) -> Ahead {
        lock(&self.queues.0).ahead(&self.keys, self.id)
    }

    /// Tells the waiters behind this head what it waits for.
    pub(crate) fn share(&self, obstacle: &Obstacle) {
        lock(&self.queues.0).observe(self.id, &self.keys, obstacle);
    }

    pub(crate) fn share_round_time(&self, round_time: Duration) {
        let mut state = lock(&self.queues.0);
        for key in self.keys.iter() {
            if let Some(line) = state.lines.get_mut(key) {
                line.round_time = round_time;
            }
        }
    }

    /// Whether `left` is too short for an attempt, and a later waiter could make it instead.
    pub(crate) fn should_yield(&self, left: Duration) -> bool {
        let state = lock(&self.queues.0);
        let mut lines = self.keys.iter().filter_map(|key| state.lines.get(key));
        lines.any(|line| {
            let last = line.singles.back().max(line.parked.last());
            left < line.round_time && last > Some(&self.id)
        })
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.queues.0);
        state.set_blocked(self.id, &self.keys, &[]);
        state.waiters.remove(&self.id);
        shrink(&mut state.lines);
    }
}

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        decrement(&mut lock(&self.queues.0).bypassing, &self.key);
    }
}

fn decrement(counts: &mut ByKey<usize>, key: &Key) {
    if let Some((key, count @ 2..)) = counts.remove_entry(key) {
        counts.insert(key, count - 1);
    }
    shrink(counts);
}

/// Frees the capacity that a burst has left behind, with enough slack to avoid reallocating often.
fn shrink<T>(map: &mut ByKey<T>) {
    map.shrink_to(2 * map.len() + 1_024);
}

#[cfg(test)]
mod tests;
