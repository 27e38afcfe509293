//! Chooses which slot of a semaphore to try next.
//!
//! A permit is an ordinary lock on one of K slots, so safety does not depend on this choice.
//! Counting holders on each master would be unsafe: masters that hold {a, b}, {b, c} and {a, c}
//! each respect a limit of two, and all three clients have a majority.

use super::Occupancy;
use std::cmp::Reverse;
use std::time::Duration;

/// The most permits of one semaphore. A waiter reads and subscribes to every slot.
pub const MAX_PERMITS: usize = 256;

/// The resource that stands for one slot of the semaphore `name`: the name itself for slot 0, so that
/// one permit is an ordinary lock, and `NAME#slot:N` for the others.
pub fn slot_name(name: &[u8], slot: usize) -> Vec<u8> {
    match slot {
        0 => name.to_vec(),
        _ => [name, format!("#slot:{slot}").as_bytes()].concat(),
    }
}

/// What the driver of a [`SlotSearch`] does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotStep {
    /// Try to lock this slot, and poll again if that fails.
    Try(usize),
    /// Read all slots, and call [`handle_survey`](SlotSearch::handle_survey).
    Survey,
    /// Every slot that may be free was tried.
    Exhausted,
}

/// One pass over a semaphore's slots. It tries at least one slot, and surveys at most once.
#[derive(Clone, Debug, Default)]
pub struct SlotSearch {
    /// The slots left to try. The next one is at the end.
    candidates: Vec<usize>,
    guessed: bool,
    surveyed: bool,
}

impl SlotSearch {
    /// Starts with a `guess`, which takes one round trip if that slot is free, or else with a survey.
    pub fn begin(guess: Option<usize>) -> Self {
        Self {
            candidates: guess.into_iter().collect(),
            guessed: guess.is_some(),
            surveyed: false,
        }
    }

    /// Returns the next step.
    pub fn poll(&mut self) -> SlotStep {
        match self.candidates.pop() {
            Some(slot) => SlotStep::Try(slot),
            None if self.surveyed => SlotStep::Exhausted,
            None => SlotStep::Survey,
        }
    }

    /// The slots that a survey found available and that were not tried; `None` without a survey.
    #[cfg(feature = "client")]
    pub(crate) fn into_untried(self) -> Option<Vec<usize>> {
        self.surveyed.then_some(self.candidates)
    }

    /// Takes in each slot's occupancy and remaining TTL. `draw` is a random number.
    pub fn handle_survey(&mut self, slots: &[(Occupancy, Duration)], draw: u64) {
        self.surveyed = true;

        let all = 0..slots.len();
        self.candidates = all
            .clone()
            .filter(|slot| slots[*slot].0 != Occupancy::Held)
            .collect();

        if let Some(start) = usize::try_from(draw >> 32)
            .ok()
            .and_then(|draw| draw.checked_rem(self.candidates.len()))
        {
            // Simultaneous clients start at different slots.
            self.candidates.rotate_left(start);
            self.candidates.sort_by_key(|slot| Reverse(slots[*slot].0));
        } else if !self.guessed {
            // All are held. Try the one that expires first: its refusal tells a waiter when a
            // crashed holder's permit is free again.
            self.candidates
                .extend(all.min_by_key(|slot| slots[*slot].1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Occupancy::{Free, Held, Split};

    fn tried(guess: Option<usize>, slots: &[(Occupancy, u64)], draw: u64) -> Vec<usize> {
        let slots: Vec<_> = slots
            .iter()
            .map(|(found, ttl)| (*found, Duration::from_secs(*ttl)))
            .collect();
        let (mut search, mut tried) = (SlotSearch::begin(guess), Vec::new());
        loop {
            match search.poll() {
                SlotStep::Try(slot) => tried.push(slot),
                SlotStep::Survey => search.handle_survey(&slots, draw << 32),
                SlotStep::Exhausted => return tried,
            }
        }
    }

    #[test]
    fn tries_free_slots_from_a_random_start_and_then_split_ones() {
        let slots = [(Free, 0), (Held, 9), (Free, 0), (Split(7), 9)];
        assert_eq!(tried(Some(1), &slots, 0), [1, 2, 0, 3]);
        assert_eq!(tried(None, &slots, 1), [0, 2, 3]);
    }

    #[test]
    fn a_full_semaphore_costs_one_attempt() {
        let slots = [(Held, 9), (Held, 3), (Held, 5)];
        assert_eq!(tried(Some(2), &slots, 0), [2]);
        assert_eq!(tried(None, &slots, 0), [1]);
    }
}
