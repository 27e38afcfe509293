//! Shares out a handle's places in the server's queues. A waiter without one can only poll, and
//! never gets a lock that passes straight from one session to the next.
//!
//! Free places go to the waiters in turn. A long wait also gives its place to a newer one that has
//! not had any, or is at most half as old. Leaving costs a connection, so waits of similar age must
//! not keep displacing each other.

use super::locked;
use crate::quorum::Moment;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

pub(super) type Place = OwnedSemaphorePermit;
/// Takes over a place. If this is dropped, its waiter asks again.
pub(super) type Successor = oneshot::Sender<Place>;

pub(super) struct Places {
    free: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    issued: usize,
    /// By the start of the wait and a ticket: whether it has had a place, and where to send one.
    candidates: BTreeMap<(Moment, u64), (bool, Successor)>,
    next_ticket: u64,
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
        let issued = &mut locked(&self.state).issued;
        self.free.add_permits(wanted.saturating_sub(*issued));
        // Places that are in use are withdrawn by a later call.
        let withdrawn = self.free.forget_permits(issued.saturating_sub(wanted));
        *issued = wanted.max(*issued) - withdrawn;
    }

    pub(super) fn is_any_taken(&self) -> bool {
        locked(&self.state).issued > self.free.available_permits()
    }

    /// Gets a place for the wait that started at `began`. Dropping the future leaves the queue.
    pub(super) async fn take(&self, began: Moment, had_one: bool) -> Place {
        let inherited = async {
            loop {
                let (successor, place) = oneshot::channel();
                let _candidate = self.register(began, had_one, successor);
                if let Ok(place) = place.await {
                    return place;
                }
            }
        };
        tokio::select! {
            biased;
            Ok(place) = Arc::clone(&self.free).acquire_owned() => place,
            place = inherited => place,
        }
    }

    fn register(&self, began: Moment, had_one: bool, successor: Successor) -> Candidate<'_> {
        let mut state = locked(&self.state);
        state.next_ticket += 1;
        let key = (began, state.next_ticket);
        state.candidates.insert(key, (had_one, successor));
        Candidate { places: self, key }
    }

    /// Picks the newest waiter that may displace the long wait that started at `began`.
    pub(super) fn successor(&self, began: Moment, now: Moment) -> Option<Successor> {
        let candidates = &mut locked(&self.state).candidates;
        let midpoint = began.plus(now.since(began) / 2);
        let mut newer = candidates.range((began, u64::MAX)..);
        let (&key, _) = newer.rfind(|((start, _), (had_one, _))| !had_one || *start >= midpoint)?;
        Some(candidates.remove(&key)?.1)
    }
}

struct Candidate<'a> {
    places: &'a Places,
    key: (Moment, u64),
}

impl Drop for Candidate<'_> {
    fn drop(&mut self) {
        locked(&self.places.state).candidates.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_a_new_or_much_shorter_wait_displaces_a_long_one() {
        let (places, at) = (Places::default(), Moment::from_nanos);
        for (began, had_one, displaces) in [
            (9, false, false),
            (11, false, true),
            (14, true, false),
            (15, true, true),
        ] {
            let mut waiter = Box::pin(places.take(at(began), had_one));
            // A successor that gets no place asks again.
            for _ in 0..2 {
                assert!((&mut waiter).now_or_never().is_none());
                assert_eq!(places.successor(at(10), at(20)).is_some(), displaces);
            }
        }
        assert!(locked(&places.state).candidates.is_empty());
    }
}
