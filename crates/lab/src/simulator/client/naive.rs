//! Clients that use none of the library's state machines.
//!
//! A *naive* client locks one server or none, and assumes that it holds the lock until it releases
//! it. The *plain* client follows the Redlock specification: it asks all masters with a timeout,
//! needs a majority, and relies on the lock for the TTL minus the elapsed time and the drift.
//!
//! Neither quarantines a master, recreates a key, repeats a delete or publishes a release. Their
//! watchdog is a timer on the application's threads.

use super::super::environment::Environment;
use super::super::message::{Call, Command, Reply, Scheduled};
use super::{Client, Stage};
use crate::history::{Answer, EventKind, RequestKind, TokenId};
use crate::plan::{Expiry, LockStrategy};
use crate::rules::Rules;
use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, Loss, Members, Moment, ReleaseOutcome, quorum_of};
use std::time::Duration;

/// The minimum and maximum retry delay.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(50));

/// The state of one attempt, and of the job under it.
pub(super) struct Naive {
    token: TokenId,
    is_plain: bool,
    step: Step,
    /// The requests that the current step waits for.
    round: Option<Round>,
    extension: Option<Round>,
    /// When the watchdog extends next.
    extend_at: Moment,
    /// The end of the validity; `Moment::MAX` unless a plain client holds the lock.
    valid_until: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Denied, and backing off until this time.
    Pauses(Moment),
    /// Waiting for the replies to SET.
    Locks,
    /// Waiting for the reply to PEXPIRE.
    Expires,
    /// Waiting for the resource, or about to write.
    Asks,
    /// Working until this time.
    Works(Moment),
    /// The job is done, or must be tried again under a new lock.
    Over { done: bool },
    /// Waiting for the replies to the delete.
    Unlocks,
}

/// One request to each of the client's masters.
struct Round {
    call: Call,
    began: Moment,
    deadline: Moment,
    pending: Members,
    /// The number of successes that a majority still lacks.
    lacking: usize,
}

impl Round {
    /// Whether a majority succeeded, once all have replied or timed out.
    fn outcome(&self, now: Moment) -> Option<bool> {
        (self.pending.is_empty() || now >= self.deadline).then_some(self.lacking == 0)
    }

    fn note(&mut self, slot: usize, succeeded: bool) {
        if self.pending.contains(slot) {
            self.pending = self.pending.without([slot].into_iter().collect());
            self.lacking = self.lacking.saturating_sub(succeeded.into());
        }
    }
}

impl Naive {
    fn rounds(&mut self) -> impl Iterator<Item = &mut Round> {
        self.round.iter_mut().chain(&mut self.extension)
    }

    pub(super) fn handle_answer(&mut self, slot: usize, call: Call, reply: &Reply) {
        for round in self.rounds().filter(|round| round.call == call) {
            round.note(slot, matches!(reply, Reply::Granted(_) | Reply::Done));
        }
    }

    /// Fails the pending requests after a disconnect.
    pub(super) fn handle_broken(&mut self, slot: usize) {
        self.rounds().for_each(|round| round.note(slot, false));
    }

    pub(super) fn handle_result(&mut self, answer: Answer, charged: bool, work_ends: Moment) {
        if self.step == Step::Asks {
            self.step = match answer {
                Answer::Accepted if !charged => Step::Works(work_ends),
                Answer::Stale if self.is_plain => Step::Over { done: false },
                Answer::Accepted | Answer::Again | Answer::Stale => Step::Over { done: true },
            };
        }
    }

    pub(super) fn ask_resource(&mut self, env: &mut Environment, job: u8, charges: bool) {
        self.step = Step::Asks;
        let due = Scheduled::Resource {
            token: self.token,
            fence: None,
            job,
            charges,
        };
        let at = env.resource_arrives(self.token.client, charges);
        env.at(at, due);
    }

    /// The next timer deadline.
    fn due(&mut self) -> Moment {
        let next = match self.step {
            Step::Pauses(until) | Step::Works(until) => until.min(self.extend_at),
            _ => self.extend_at,
        };
        self.rounds()
            .map(|round| round.deadline)
            .fold(next, Moment::min)
    }
}

impl<R: Rules> Client<R> {
    /// Begins a job, or the next attempt to get the key for it.
    pub(super) fn begin_naive(&mut self, env: &mut Environment, now: Moment) -> Stage<R> {
        let is_plain = env.model.is_plain(self.me);
        if is_plain && self.plan.once && self.attempts > 0 {
            return self.give_up(env);
        }
        self.attempts += 1;
        let mut state = Naive {
            token: TokenId {
                client: self.me,
                attempt: self.attempts,
            },
            is_plain,
            step: Step::Locks,
            round: None,
            extension: None,
            extend_at: Moment::MAX,
            valid_until: Moment::MAX,
        };
        if let Some(expiry) = self.expiry() {
            env.record(EventKind::Tries(state.token));
            let ttl = (expiry == Expiry::AtOnce).then_some(self.lease.ttl());
            state.round = Some(self.send_all(
                env,
                &state,
                RequestKind::Set,
                &Command::Set { ttl, counts: false },
                now,
            ));
        } else {
            state.ask_resource(env, self.job_id(env), false);
        }
        Stage::Naive(Box::new(state))
    }

    pub(super) fn step_naive(
        &mut self,
        env: &mut Environment,
        mut state: Box<Naive>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        self.extend_naive(env, &mut state, now);
        let round = state.round.take_if(|round| round.outcome(now).is_some());
        match (state.step, round) {
            (Step::Pauses(until), _) if now >= until => return (self.begin_naive(env, now), None),
            (Step::Locks | Step::Expires, Some(round)) => self.decide(env, &mut state, &round, now),
            (Step::Works(until), _) if now >= until => self.finish_work(env, &mut state, now),
            (Step::Over { done }, _) => {
                self.job += u8::from(done);
                let LockStrategy::ByHand { compares, .. } = self.plan.recipe else {
                    return (self.next_job(env, now), None);
                };
                env.record(match now < state.valid_until {
                    true => EventKind::Releases(state.token),
                    false => EventKind::Lost(state.token, Loss::Expired),
                });
                (state.step, state.extend_at, state.extension) = (Step::Unlocks, Moment::MAX, None);
                state.round = Some(self.send_all(
                    env,
                    &state,
                    RequestKind::Release,
                    &Command::Delete { compares },
                    now,
                ));
            }
            (Step::Unlocks, Some(round)) => {
                let outcome = match round.lacking {
                    0 => ReleaseOutcome::WasOurs,
                    _ => ReleaseOutcome::NoLongerOurs,
                };
                env.record(EventKind::Released(state.token, outcome));
                return (self.next_job(env, now), None);
            }
            _ => {
                let due = state.due();
                return (Stage::Naive(state), Some(due));
            }
        }
        (Stage::Naive(state), None)
    }

    /// Starts the job or backs off, once the replies are in.
    fn decide(&self, env: &mut Environment, state: &mut Naive, round: &Round, now: Moment) {
        let valid_until = if state.is_plain {
            self.lease.valid_until(round.began)
        } else {
            Moment::MAX
        };
        let failure = match state.step {
            Step::Locks if round.lacking > round.pending.len() => Some(AcquireOutcome::Refused),
            Step::Locks if round.lacking > 0 => Some(AcquireOutcome::TimedOut),
            _ => (now >= valid_until).then_some(AcquireOutcome::TooSlow),
        };
        if let Some(failure) = failure {
            env.record(EventKind::Refused(state.token, failure));
            if state.is_plain {
                self.send_all(
                    env,
                    state,
                    RequestKind::Undo,
                    &Command::Delete { compares: true },
                    now,
                );
            }
            state.step = Step::Pauses(now.plus(env.draws.span(PAUSE.0, PAUSE.1)));
        } else if state.step == Step::Locks && self.expiry() == Some(Expiry::Afterwards) {
            state.step = Step::Expires;
            state.round = Some(self.send_all(
                env,
                state,
                RequestKind::Expire,
                &Command::Expire(self.lease.ttl()),
                now,
            ));
        } else {
            let mut until = Time::NEVER;
            if state.is_plain {
                env.record(EventKind::Wins(state.token));
                until = self.clock.when(valid_until.as_nanos());
            }
            env.record(EventKind::Holds {
                token: state.token,
                until,
                fence: 0,
            });
            state.valid_until = valid_until;
            // A key without a TTL has nothing to extend.
            if self.plan.watchdog && self.expiry() != Some(Expiry::Never) {
                state.extend_at = now.plus(self.lease.ttl() / 3);
            }
            state.ask_resource(env, self.job_id(env), false);
        }
    }

    /// Writes. Only the plain client checks its validity first.
    fn finish_work(&self, env: &mut Environment, state: &mut Naive, now: Moment) {
        if !state.is_plain {
            state.ask_resource(env, self.job_id(env), true);
        } else if now < state.valid_until {
            state.step = Step::Asks;
            env.write_after_check(state.token, self.plan.gap);
        } else {
            state.step = Step::Over { done: false };
        }
    }

    /// Runs the watchdog. An extension counts if a majority confirms it within the validity.
    fn extend_naive(&self, env: &mut Environment, state: &mut Naive, now: Moment) {
        let lease = if state.is_plain {
            self.extension
        } else {
            self.lease
        };
        if now >= state.valid_until {
            (state.extend_at, state.extension) = (Moment::MAX, None);
        }
        if let Some(round) = state
            .extension
            .take_if(|round| round.outcome(now).is_some())
            && round.lacking == 0
        {
            state.valid_until = lease.valid_until(round.began);
            env.record(EventKind::Extended(
                state.token,
                self.clock.when(state.valid_until.as_nanos()),
            ));
        }
        if now >= state.extend_at {
            let command = Command::Extend {
                ttl: lease.ttl(),
                compares: true,
                lengthens: false,
            };
            let round = self.send_all(env, state, RequestKind::Extend, &command, now);
            // A naive client ignores the replies.
            state.extension = state.is_plain.then_some(round);
            state.extend_at = now.plus(lease.ttl() / 3);
        }
    }

    /// Sends a request to the client's masters. It fails at once where there is no connection.
    fn send_all(
        &self,
        env: &mut Environment,
        state: &Naive,
        kind: RequestKind,
        command: &Command,
        now: Moment,
    ) -> Round {
        let (masters, deadline) = match state.is_plain {
            true => (self.config.masters, now.plus(self.timeout)),
            false => (1, Moment::MAX),
        };
        // The event count serves as a unique round number, so that a late reply to an earlier
        // extension does not count for this one.
        let round = u16::try_from(env.events.len() % (1 << 16)).unwrap_or(0);
        let call = Call {
            round,
            ..Call::new(state.token, kind)
        };
        let pending = (0..masters)
            .filter(|slot| self.send(env, *slot, call, command.clone()))
            .collect();
        Round {
            call,
            began: now,
            deadline,
            pending,
            lacking: quorum_of(masters),
        }
    }

    /// How its key gets a TTL, or `None` if it takes no lock.
    fn expiry(&self) -> Option<Expiry> {
        match self.plan.recipe {
            LockStrategy::ByHand { expiry, .. } => Some(expiry),
            LockStrategy::Quorumlock | LockStrategy::None => None,
        }
    }
}
