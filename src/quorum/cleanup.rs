//! The deletes that one master has not yet acknowledged, and when to send each again (R9, R21).
//!
//! Invariants:
//! 1. A delete is forgotten only when it is acknowledged, when it is rejected after its key must
//!    have expired, or when [`MAX_UNSENT`] newer ones are waiting. Time alone is not enough: a
//!    partition may deliver the SET only when it heals.
//! 2. After a disconnect every delete is due at once.

use super::{ErrorClass, Moment};
use std::collections::VecDeque;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

/// Bounds the memory that an unavailable master costs. Older keys are left to their TTL.
const MAX_UNSENT: usize = 16_384;
/// An empty queue keeps room for this many deletes; the memory of a larger burst is returned.
const KEPT_CAPACITY: usize = 1_024;
/// How long beyond its TTL a key may live: a SET can arrive late, and a server's clock can be slow.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);
/// The backoff after a transient error (BUSY, LOADING) starts here and doubles.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
/// The backoff's cap, used at once after a permanent error (NOPERM).
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The unacknowledged deletes of one master, identified by `K` and described by `T`.
///
/// While connected, drain [`poll_transmit`](Self::poll_transmit) before sending anything else, and
/// report each reply. Call [`handle_time`](Self::handle_time) at [`next_retry`](Self::next_retry).
#[derive(Clone, Debug)]
pub struct CleanupQueue<K, T> {
    entries: Entries<K, T>,
    due: VecDeque<K>,
    /// Rejected deletes, ordered by the end of their backoff.
    deferred: VecDeque<(Moment, K)>,
}

#[derive(Clone, Debug)]
struct Entry<T> {
    delete: T,
    expires: Moment,
    rejections: u32,
}

/// A map that is sorted by key. Deletes come and go almost in order, so a ring beats a tree.
#[derive(Clone, Debug)]
struct Entries<K, T>(VecDeque<(K, Entry<T>)>);

// As for `BTreeMap`, so that `CleanupQueue` keeps the auto traits that it was released with.
impl<K, T> Unpin for Entries<K, T> {}
impl<K: RefUnwindSafe, T: RefUnwindSafe> UnwindSafe for Entries<K, T> {}

impl<K: Ord, T> Entries<K, T> {
    fn find(&self, id: &K) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if first == id => Ok(0),
            (_, Some((last, _))) if last < id => Err(self.0.len()),
            _ => self.0.binary_search_by(|(key, _)| key.cmp(id)),
        }
    }

    fn get(&self, id: &K) -> Option<&Entry<T>> {
        Some(&self.0[self.find(id).ok()?].1)
    }

    fn get_mut(&mut self, id: &K) -> Option<&mut Entry<T>> {
        let index = self.find(id).ok()?;
        Some(&mut self.0[index].1)
    }

    fn insert(&mut self, id: K, entry: Entry<T>) {
        match self.find(&id) {
            Ok(index) => self.0[index].1 = entry,
            Err(index) => self.0.insert(index, (id, entry)),
        }
    }

    fn remove(&mut self, id: &K) {
        if let Ok(index) = self.find(id) {
            self.0.remove(index);
        }
        if self.0.is_empty() {
            self.0.shrink_to(KEPT_CAPACITY);
        }
    }
}

impl<K, T> Default for CleanupQueue<K, T> {
    fn default() -> Self {
        Self {
            entries: Entries(VecDeque::new()),
            due: VecDeque::new(),
            deferred: VecDeque::new(),
        }
    }
}

impl<K: Copy + Ord, T> CleanupQueue<K, T> {
    /// Queues a delete for a key that was last given this `ttl`.
    pub fn push(&mut self, id: K, delete: T, ttl: Duration, now: Moment) {
        let expires = now.plus(ttl).plus(EXPIRY_GRACE);
        self.entries.insert(
            id,
            Entry {
                delete,
                expires,
                rejections: 0,
            },
        );
        self.due.push_back(id);
    }

    /// Returns the next delete to send, and records it as in flight.
    pub fn poll_transmit(&mut self) -> Option<(K, &T)> {
        std::iter::from_fn(|| self.due.pop_front())
            .find_map(|id| Some((id, &self.entries.get(&id)?.delete)))
    }

    /// The master ran the delete, whether or not it found the key.
    pub fn handle_acknowledged(&mut self, id: K) {
        self.entries.remove(&id);
    }

    /// The master replied with an error. The delete is due again after a backoff.
    pub fn handle_rejected(&mut self, id: K, class: ErrorClass, now: Moment) {
        // Once the key must have expired, a rejected delete is not worth repeating (invariant 1).
        let Some(entry) = self
            .entries
            .get_mut(&id)
            .filter(|entry| entry.expires > now)
        else {
            self.entries.remove(&id);
            return;
        };

        let backoff = match class {
            ErrorClass::Transient => MIN_BACKOFF.saturating_mul(1 << entry.rejections.min(10)),
            ErrorClass::Permanent => MAX_BACKOFF,
        };
        entry.rejections = entry.rejections.saturating_add(1);

        let retry = now.plus(backoff.min(MAX_BACKOFF));
        let index = self.deferred.partition_point(|(at, _)| *at <= retry);
        self.deferred.insert(index, (retry, id));

        if self.deferred.len() > MAX_UNSENT
            && let Some((_, oldest)) = self.deferred.pop_front()
        {
            self.entries.remove(&oldest);
        }
    }

    /// The reply proved nothing. The delete is due again at once.
    pub fn handle_inconclusive(&mut self, id: K) {
        self.due.push_back(id);
    }

    /// The connection ended, or an attempt to connect failed.
    pub fn handle_disconnected(&mut self) {
        let excess = self.entries.0.len().saturating_sub(MAX_UNSENT);
        self.entries.0.drain(..excess);
        self.deferred.clear();
        self.due = self.entries.0.iter().map(|(id, _)| *id).collect();
    }

    /// Ends the backoffs that are over.
    pub fn handle_time(&mut self, now: Moment) {
        let over = self.deferred.partition_point(|(at, _)| *at <= now);
        self.due
            .extend(self.deferred.drain(..over).map(|(_, id)| id));
    }

    /// Ends the backoff of the matching deletes, whose keys would deny a new acquisition.
    pub fn expedite(&mut self, matches: impl Fn(&T) -> bool) {
        self.deferred.retain(|(_, id)| {
            let entry = self.entries.get_mut(id);
            let Some(entry) = entry.filter(|entry| matches(&entry.delete)) else {
                return true;
            };
            // A backoff that is cut short must not lengthen the next one.
            entry.rejections = entry.rejections.saturating_sub(1);
            self.due.extend([*id]);
            false
        });
    }

    /// When the first backoff ends.
    pub fn next_retry(&self) -> Option<Moment> {
        self.deferred.front().map(|(at, _)| *at)
    }

    /// The deletes that are in a backoff.
    pub fn rejected(&self) -> impl Iterator<Item = &T> {
        let entries = self
            .deferred
            .iter()
            .filter_map(|(_, id)| self.entries.get(id));
        entries.map(|entry| &entry.delete)
    }

    /// The deletes whose keys may still exist.
    pub fn pending(&self, now: Moment) -> impl Iterator<Item = &T> {
        let live = self
            .entries
            .0
            .iter()
            .filter(move |(_, entry)| entry.expires > now);
        live.map(|(_, entry)| &entry.delete)
    }

    #[cfg(feature = "client")]
    pub(crate) fn get_mut(&mut self, id: K) -> Option<&mut T> {
        self.entries.get_mut(&id).map(|entry| &mut entry.delete)
    }

    #[cfg(feature = "client")]
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries
            .0
            .iter_mut()
            .map(|(_, entry)| &mut entry.delete)
    }

    /// How many deletes are ready to be sent.
    pub fn due(&self) -> usize {
        self.due.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    fn sent(queue: &mut CleanupQueue<usize, ()>, now: Moment) -> Vec<usize> {
        queue.handle_time(now);
        std::iter::from_fn(|| Some(queue.poll_transmit()?.0)).collect()
    }

    #[test]
    fn resends_unacknowledged_deletes_after_a_disconnect_however_long() {
        let mut queue = CleanupQueue::default();
        for (id, ttl) in [(0, 100), (1, 100), (2, 10)] {
            queue.push(id, (), Duration::from_millis(ttl), at(0));
        }
        assert_eq!(sent(&mut queue, at(0)), [0, 1, 2]);
        queue.handle_acknowledged(0);
        assert!(sent(&mut queue, at(1)).is_empty());
        queue.handle_disconnected();
        assert_eq!(sent(&mut queue, at(1_010)), [1, 2]);
        assert_eq!(queue.pending(at(1_099)).count(), 1);
        assert_eq!(queue.pending(at(1_100)).count(), 0);
    }

    #[test]
    fn backs_off_after_rejections_unless_expedited() {
        let mut queue = CleanupQueue::default();
        queue.push(0, (), Duration::MAX, at(0));
        for (now, class, retry) in [
            (0, ErrorClass::Transient, 50),
            (50, ErrorClass::Transient, 150),
            (150, ErrorClass::Permanent, 2_150),
        ] {
            assert_eq!(sent(&mut queue, at(now)), [0]);
            queue.handle_rejected(0, class, at(now));
            assert!(sent(&mut queue, at(retry - 1)).is_empty());
            assert_eq!(queue.next_retry(), Some(at(retry)));
        }
        queue.expedite(|()| true);
        assert_eq!(
            (sent(&mut queue, at(151)), queue.next_retry()),
            (vec![0], None)
        );
    }

    #[test]
    fn expedited_retries_do_not_lengthen_the_backoff() {
        let mut queue = CleanupQueue::default();
        queue.push(0, (), Duration::MAX, at(0));
        for now in 0..10 {
            assert_eq!(sent(&mut queue, at(now)), [0]);
            queue.handle_rejected(0, ErrorClass::Transient, at(now));
            assert_eq!(queue.next_retry(), Some(at(now + 50)));
            queue.expedite(|()| true);
        }
    }

    #[test]
    fn keeps_only_the_newest_deletes_for_an_unavailable_master() {
        let mut queue = CleanupQueue::default();
        (0..MAX_UNSENT + 5).for_each(|id| queue.push(id, (), Duration::MAX, at(0)));
        queue.handle_disconnected();
        assert!(sent(&mut queue, at(0)).into_iter().eq(5..MAX_UNSENT + 5));
    }
}
