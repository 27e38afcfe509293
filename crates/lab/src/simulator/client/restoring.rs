//! Restores lost fencing counters from the other masters before a fenced attempt.

use super::super::environment::Environment;
use super::super::master::INITIAL_WALL_CLOCK;
use super::super::message::{Call, Command, Reply};
use super::{Client, Stage};
use crate::history::{RequestKind, TokenId};
use crate::rules::Rules;
use crate::time::Time;
use quorumlock::quorum::{
    CounterReading, Fence, Members, Moment, Restoration, RestoreStep, ServerTime,
};

/// As in the library, tokens do not jump to a clock that is further than this from the client's.
const MAX_SKEW_MS: u64 = 90_000;

/// Counters that are being read, and then raised.
pub(super) struct Restoring {
    token: TokenId,
    /// The masters that may have lost their counters: each one's index in the client's list, and
    /// the time of its admission.
    unrestored: Vec<(usize, ServerTime)>,
    restoration: Restoration,
    /// The masters' time in microseconds, to which tokens jump if too few counters are intact.
    clock_floor: Option<Fence>,
    /// The masters that acknowledged the raise; `None` while counters are still being read.
    raised: Option<Members>,
    until: Moment,
}

impl Restoring {
    pub(super) fn begin<R: Rules>(
        client: &Client<R>,
        env: &mut Environment,
        unrestored: Vec<(usize, ServerTime)>,
        now: Moment,
    ) -> Self {
        // Attempt zero stands for requests that belong to no attempt.
        let token = TokenId {
            client: client.me,
            attempt: 0,
        };
        for slot in client.masters.votes(now).iter() {
            client.send(
                env,
                slot,
                Call::new(token, RequestKind::Count),
                Command::Count,
            );
        }
        Self {
            token,
            unrestored,
            restoration: Restoration::new(client.config.masters),
            clock_floor: None,
            raised: None,
            until: now.plus(client.timeout),
        }
    }

    pub(super) fn handle_answer(&mut self, slot: usize, reply: &Reply, now: Time) {
        match (reply, &mut self.raised) {
            (Reply::Counter(counter, time), None) => {
                let own_ms = (INITIAL_WALL_CLOCK + now.as_nanos()) / 1_000_000;
                if time.as_millis().abs_diff(own_ms) <= MAX_SKEW_MS {
                    self.clock_floor = self.clock_floor.max(Fence::new(time.as_millis() * 1_000));
                }
                let reading = if self.unrestored.iter().any(|(of, _)| *of == slot) {
                    CounterReading::Forgot(*counter)
                } else {
                    CounterReading::Whole(*counter)
                };
                self.restoration.handle_reading(slot, reading);
            }
            (Reply::Raised(_), Some(raised)) => raised.insert(slot),
            _ => {}
        }
    }

    /// Stops waiting for a raise on a broken connection. That counter is not marked as restored.
    pub(super) fn handle_broken(&mut self, slot: usize) {
        self.unrestored
            .retain(|(of, _)| *of != slot || self.raised.is_none());
    }

    fn is_done(&self) -> bool {
        self.raised.is_some_and(|raised| {
            self.unrestored
                .iter()
                .all(|(slot, _)| raised.contains(*slot))
        })
    }
}

impl<R: Rules> Client<R> {
    pub(super) fn step_restoring(
        &mut self,
        env: &mut Environment,
        mut restoring: Restoring,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        if restoring.raised.is_none() {
            let number = match restoring.restoration.step() {
                RestoreStep::Wait => None,
                RestoreStep::Raise(number) => Some(number),
                RestoreStep::MayRepeat(number) => Some(number.max(restoring.clock_floor)),
            };
            if let Some(number) = number {
                let mut raised = Members::NONE;
                for (slot, _) in &restoring.unrestored {
                    match number {
                        Some(number) => {
                            let call = Call::new(restoring.token, RequestKind::Spread);
                            self.send(env, *slot, call, Command::Spread(number));
                        }
                        None => raised.insert(*slot),
                    }
                }
                restoring.raised = Some(raised);
            }
        }
        if !restoring.is_done() && now < restoring.until {
            let due = restoring.until;
            return (Stage::Restoring(restoring), Some(due));
        }
        let raised = restoring.raised.unwrap_or(Members::NONE);
        let mut barred = Members::NONE;
        for (slot, since) in restoring.unrestored {
            if raised.contains(slot) {
                self.masters.note_restored(slot, since);
            } else {
                barred.insert(slot);
            }
        }
        // A master whose quarantine has ended meanwhile has not been restored either.
        for (slot, _) in self.masters.unrestored(&self.plan.list, now) {
            barred.insert(slot);
        }
        (self.send_try(env, barred, now), None)
    }
}
