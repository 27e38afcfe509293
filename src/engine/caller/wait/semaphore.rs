//! Acquires one of a semaphore's slots, in the order that [`SlotSearch`] chooses.
//!
//! The request queues under one key for the whole semaphore, which is never locked. Each attempt is an
//! ordinary one on a slot's key.

use super::{Acquisition, Attempted, Room};
use crate::engine::shared::{AcquireRequest, Core, LockState};
use crate::error::{Error, ErrorKind};
use crate::master::{Key, KeyState, Keys, slots_of};
use crate::quorum::wait::waiter::Found;
use crate::quorum::{
    BadInput, Fanout, Kind, MAX_PERMITS, MAX_SET_BYTES, Occupancy, SlotSearch, SlotStep, slot_name,
};
use crate::sys::{clock, random};
use std::sync::Arc;

/// The keys of a semaphore's slots, in order.
pub(crate) struct Slots(pub(super) Keys);

impl Slots {
    /// Validates a semaphore's size and adapts the request. A single permit needs no search.
    pub(crate) fn of(core: &Core, request: &mut AcquireRequest) -> Result<Option<Self>, Error> {
        let Kind::Permit(permits) = request.kind else {
            return Ok(None);
        };
        match permits {
            1 => {
                request.slot = Some(0);
                Ok(None)
            }
            2..=MAX_PERMITS => {
                if request.keys.first().len() * permits > MAX_SET_BYTES {
                    return Err(Error::bad_input(BadInput::SetTooLarge));
                }
                let key = |slot| core.key_of(&slot_name(request.resources.first(), slot).into());
                let keys = (0..permits).map(key).collect::<Result<_, _>>()?;
                request.keys = Keys::One(slots_of(request.keys.first()));
                Ok(Some(Self(Keys::of(keys))))
            }
            _ => Err(Error::bad_input(BadInput::PermitsOutOfRange { permits })),
        }
    }

    /// The request for an attempt on the slot that `request` has selected.
    pub(super) fn narrow(&self, core: &Core, request: &AcquireRequest) -> AcquireRequest {
        let key: &Key = &self.0.as_slice()[request.slot.unwrap_or_default()];
        AcquireRequest {
            resources: Keys::One(core.resource_of(key)),
            keys: Keys::One(Arc::clone(key)),
            ..request.clone()
        }
    }

    /// The slots that this handle does not hold, from a random one on.
    pub(super) fn unheld(&self, core: &Core) -> impl Iterator<Item = usize> {
        let keys = self.0.as_slice();
        let held = core.queue.held(&self.0);
        let start = usize::try_from(random::draw() >> 32).unwrap_or_default() % keys.len();
        (start..keys.len())
            .chain(0..start)
            .filter(move |slot| !held.contains(&keys[*slot]))
    }
}

impl Acquisition<'_> {
    /// Makes a single try, with its retries after a split vote, on each slot that may be free.
    pub(super) async fn try_any_slot(&mut self, slots: &Slots) -> Result<Arc<LockState>, Error> {
        let mut search = self.select_first_slot(slots, true).await?;
        let mut split = None;
        loop {
            self.request.fanout = Fanout::All;
            let error = match self.try_once().await {
                Err(error) if error.kind() == ErrorKind::Held => error,
                result => {
                    self.room = Room::Slots(search.into_untried());
                    return result;
                }
            };
            // Prefer to report a split vote: that slot has no holder, so not all permits are taken.
            split = split.or_else(|| error.is_split().then(|| error.clone()));
            if !self.select_slot(slots, &mut search).await? {
                return Err(split.unwrap_or(error));
            }
        }
    }

    /// Makes one attempt on each slot that may be free, and returns the last result. A refusal that
    /// lacks a slow master's vote takes its place, so that the next attempts wait for that master.
    pub(super) async fn attempt_any_slot(&mut self, slots: &Slots, may_guess: bool) -> Attempted {
        let mut search = self.select_first_slot(slots, may_guess).await?;
        let mut undecided = None;
        loop {
            let refusal = match self.attempt().await? {
                Err(refusal) => refusal,
                Ok(lock) => {
                    self.room = Room::Slots(search.into_untried());
                    return Ok(Ok(lock));
                }
            };
            if refusal.kind != ErrorKind::Held {
                return Ok(Err(refusal));
            }
            if !self.select_slot(slots, &mut search).await? {
                return Ok(Err(undecided.unwrap_or(refusal)));
            }
            if refusal.summary.lacks_slow_votes(self.request.skips_slow) {
                undecided = Some(refusal);
            }
        }
    }

    async fn select_first_slot(
        &mut self,
        slots: &Slots,
        may_guess: bool,
    ) -> Result<SlotSearch, Error> {
        // After a refusal, a guess is unlikely to hit.
        let may_guess = may_guess && self.request.slot.is_none();
        let guess = may_guess.then(|| slots.unheld(self.core).next()).flatten();
        let mut search = SlotSearch::begin(guess);
        self.select_slot(slots, &mut search).await?;
        Ok(search)
    }

    /// Points the request at the next slot, and returns whether there is one.
    async fn select_slot(&mut self, slots: &Slots, search: &mut SlotSearch) -> Result<bool, Error> {
        loop {
            match search.poll() {
                SlotStep::Try(slot) => {
                    self.request.slot = Some(slot);
                    return Ok(true);
                }
                SlotStep::Survey => self.survey(slots, search).await?,
                SlotStep::Exhausted => return Ok(false),
            }
        }
    }

    async fn survey(&self, slots: &Slots, search: &mut SlotSearch) -> Result<(), Error> {
        let quorum_config = self.core.settings.quorum_config;
        let keys = slots.0.clone();
        let left = clock::now().until(self.request.end());
        let timeout = self.timeout().min(left);
        let states = self.core.read_on_quorum(keys, timeout);
        let judge = |states: &Vec<KeyState>| {
            let (tokens, ttls) = Found::locks(&Vec::from_iter(states.iter().map(KeyState::found)));
            let occupancy = Occupancy::of(
                &tokens,
                quorum_config.masters - states.len(),
                quorum_config.masters,
            );
            (occupancy, ttls.into_iter().max().unwrap_or_default())
        };
        let slots: Vec<_> = states.await?.iter().map(judge).collect();
        search.handle_survey(&slots, random::draw());
        Ok(())
    }
}
