//! Clients with a naive single-server lock or no lock, which demonstrate common mistakes.
//!
//! A naive client assumes that it holds the lock until it releases it. It tracks no validity,
//! checks nothing before writing, and publishes no release. Its optional watchdog is a timer on the
//! application's threads.

use super::super::environment::Environment;
use super::super::message::{Command, Reply, Scheduled};
use super::{Client, Stage};
use crate::history::{Answer, Kind, TokenId, What};
use crate::plan::{Expiry, Recipe};
use crate::rules::Rules;
use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, Moment, ReleaseOutcome};
use std::time::Duration;

/// The minimum and maximum retry delay.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(50));

/// The state of one job.
pub(super) struct ByHand {
    token: TokenId,
    step: Step,
    /// Whether the last request succeeded, once its reply has arrived.
    heard: Option<bool>,
    /// When the watchdog extends next.
    extend_at: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Denied, and backing off until this time.
    Pauses(Moment),
    /// Waiting for the reply to SET.
    Locks,
    /// Waiting for the reply to PEXPIRE.
    Expires,
    /// Waiting for the resource.
    Asks,
    Works(Moment),
    /// The resource has given its final reply for this job.
    Done,
    /// Waiting for the reply to the delete.
    Unlocks,
}

impl ByHand {
    /// Handles a server reply. Replies to extensions are ignored.
    pub(super) fn handle_answer(&mut self, token: TokenId, kind: Kind, reply: &Reply) {
        let waits_for = match self.step {
            Step::Locks => Kind::Set,
            Step::Expires => Kind::Expire,
            Step::Unlocks => Kind::Release,
            Step::Pauses(_) | Step::Asks | Step::Works(_) | Step::Done => return,
        };
        if (token, kind) == (self.token, waits_for) {
            self.heard = Some(matches!(reply, Reply::Granted(_) | Reply::Done));
        }
    }

    /// Fails the pending request after a disconnect.
    pub(super) fn handle_broken(&mut self) {
        if let Step::Locks | Step::Expires | Step::Unlocks = self.step {
            self.heard = Some(false);
        }
    }

    pub(super) fn handle_result(&mut self, answer: Answer, charged: bool, worked: Moment) {
        if self.step == Step::Asks {
            self.step = match answer {
                Answer::Accepted if !charged => Step::Works(worked),
                Answer::Accepted | Answer::Again | Answer::Stale => Step::Done,
            };
        }
    }

    fn ask_resource(&mut self, env: &mut Environment, job: u8, charges: bool) {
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
    fn due(&self) -> Moment {
        match self.step {
            Step::Pauses(until) | Step::Works(until) => until.min(self.extend_at),
            Step::Locks | Step::Expires | Step::Asks | Step::Done | Step::Unlocks => self.extend_at,
        }
    }
}

impl<R: Rules> Client<R> {
    /// Begins a job, or the next attempt to get the key for it.
    pub(super) fn begin_naive(&mut self, env: &mut Environment) -> Stage<R> {
        self.attempts += 1;
        let mut own = ByHand {
            token: TokenId {
                client: self.me,
                attempt: self.attempts,
            },
            step: Step::Locks,
            heard: None,
            extend_at: Moment::MAX,
        };
        if let Recipe::ByHand { expiry, .. } = self.plan.recipe {
            env.record(What::Tries(own.token));
            let ttl = (expiry == Expiry::AtOnce).then_some(self.lease.ttl());
            let ask = Command::Set { ttl, counts: false };
            self.ask_server(env, &mut own, (Step::Locks, Kind::Set), ask);
        } else {
            own.ask_resource(env, self.plan.jobs.id(self.me, self.job), false);
        }
        Stage::ByHand(own)
    }

    pub(super) fn step_naive(
        &mut self,
        env: &mut Environment,
        mut own: ByHand,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        self.extend_naive(env, &mut own, now);
        let job = self.plan.jobs.id(self.me, self.job);
        match (own.step, own.heard.take()) {
            (Step::Pauses(until), _) if now >= until => return (self.begin_naive(env), None),
            (Step::Locks, Some(true)) if self.sets_expiry_afterwards() => {
                let ask = Command::Expire(self.lease.ttl());
                self.ask_server(env, &mut own, (Step::Expires, Kind::Expire), ask);
            }
            (Step::Locks, Some(true)) | (Step::Expires, Some(_)) => {
                env.record(What::Holds {
                    token: own.token,
                    until: Time::NEVER,
                    fence: 0,
                });
                if self.plan.watchdog {
                    own.extend_at = now.plus(self.lease.ttl() / 3);
                }
                own.ask_resource(env, job, false);
            }
            (Step::Locks, Some(false)) => {
                env.record(What::Refused(own.token, AcquireOutcome::Refused));
                own.step = Step::Pauses(now.plus(env.draws.span(PAUSE.0, PAUSE.1)));
            }
            (Step::Works(until), _) if now >= until => own.ask_resource(env, job, true),
            (Step::Done, _) => {
                self.job += 1;
                let Recipe::ByHand { compares, .. } = self.plan.recipe else {
                    return (self.next_job(env, now), None);
                };
                env.record(What::LetsGo(own.token));
                own.extend_at = Moment::MAX;
                let ask = Command::Delete { compares };
                self.ask_server(env, &mut own, (Step::Unlocks, Kind::Release), ask);
            }
            (Step::Unlocks, Some(deleted)) => {
                let outcome = if deleted {
                    ReleaseOutcome::WasOurs
                } else {
                    ReleaseOutcome::NoLongerOurs
                };
                env.record(What::Released(own.token, outcome));
                return (self.next_job(env, now), None);
            }
            (Step::Pauses(_) | Step::Works(_) | Step::Asks, _)
            | (Step::Locks | Step::Expires | Step::Unlocks, None) => {
                let due = own.due();
                return (Stage::ByHand(own), Some(due));
            }
        }
        (Stage::ByHand(own), None)
    }

    fn extend_naive(&self, env: &mut Environment, own: &mut ByHand, now: Moment) {
        if now >= own.extend_at {
            let ask = Command::Extend {
                ttl: self.lease.ttl(),
                compares: true,
                lengthens: false,
            };
            self.ask(env, 0, self.call(own.token, Kind::Extend), ask);
            own.extend_at = now.plus(self.lease.ttl() / 3);
        }
    }

    /// Sends a request to the server. It fails at once if there is no connection.
    fn ask_server(
        &self,
        env: &mut Environment,
        own: &mut ByHand,
        next: (Step, Kind),
        ask: Command,
    ) {
        let sent = self.ask(env, 0, self.call(own.token, next.1), ask);
        own.step = next.0;
        own.heard = (!sent).then_some(false);
    }

    fn sets_expiry_afterwards(&self) -> bool {
        let Recipe::ByHand { expiry, .. } = self.plan.recipe else {
            return false;
        };
        expiry == Expiry::Afterwards
    }
}
