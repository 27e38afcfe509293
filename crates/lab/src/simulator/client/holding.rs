//! A held lock (extension, key recreation, loss) and the job under it (read, work, check, write).
//!
//! The watchdog maintains the lock even while the application, which runs the job, is blocked.
//!
//! A loss cancels the job only before its last check. Afterwards only a crash stops the write,
//! because the library can interrupt neither a blocked thread nor code between two await points.

use super::super::environment::Environment;
use super::super::message::{Call, Command, Reply, Scheduled};
use super::acquiring::feed;
use super::admission::Masters;
use super::objecting::HoldCheck;
use super::{Acquiring, Client, Releasing, Stage};
use crate::history::{Answer, EventKind, RequestKind, TokenId};
use crate::rules::Rules;
use crate::time::Clock;
use quorumlock::quorum::{
    Attempt, ErrorClass, ExtendRound, Extension, Fence, Hold, HoldAction, Members, Moment,
};
use std::ops::ControlFlow::Break;
use std::time::Duration;

/// A held lock.
pub(super) struct Holding<R: Rules> {
    pub(super) token: TokenId,
    hold: Hold,
    /// Kept to handle late grants, and to raise fencing counters in the background.
    attempt: Attempt<R::Fencing>,
    /// Some master has another client's key.
    contested: bool,
    fence: Option<Fence>,
    /// The masters that may have the key and need a delete.
    sent: Members,
    pub(super) check: HoldCheck,
    extension: Option<ExtendRound>,
    /// Whether the extension's outcome has been passed to the hold.
    concluded: bool,
    /// The sequence number of the latest extension.
    extensions: u16,
    /// Without [`Rules::LOST_IS_FINAL`]: the masters that granted a lost lock again, and when they
    /// were asked.
    revival: Option<(Members, Moment)>,
    work: Work,
    /// The time between the last lock check and the write.
    gap: Duration,
}

/// The progress of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// About to ask the resource whether the job is done.
    Begins,
    /// Waiting for the resource.
    Asks,
    /// Working until this time.
    Until(Moment),
    /// Past the last check, and about to write.
    Writes,
    /// The job is done, or this holder may no longer do it.
    Over { done: bool },
}

impl<R: Rules> Holding<R> {
    pub(super) fn begin(
        client: &Client<R>,
        env: &mut Environment,
        acquiring: Acquiring<R>,
        valid_until: Moment,
        now: Moment,
    ) -> Stage<R> {
        let fence = acquiring.fence();
        env.record(EventKind::Holds {
            token: acquiring.token,
            until: client.clock.when(valid_until.as_nanos()),
            fence: fence.map_or(0, Fence::number),
        });
        let watchdog = client.plan.watchdog;
        Stage::Holding(Box::new(Self {
            token: acquiring.token,
            hold: Hold::begin(client.lease, valid_until, watchdog, None, now),
            sent: acquiring.attempt.to_roll_back(),
            check: HoldCheck::begin(acquiring.tally().granted(), now),
            contested: !acquiring.tally().denied().is_empty(),
            attempt: acquiring.attempt,
            fence,
            extension: None,
            concluded: true,
            extensions: 0,
            revival: None,
            work: Work::Begins,
            gap: client.plan.gap,
        }))
    }

    pub(super) fn is_valid(&self, now: Moment) -> bool {
        self.hold.loss().is_none() && now < self.hold.valid_until()
    }

    pub(super) fn valid_until(&self) -> Moment {
        self.hold.valid_until()
    }

    pub(super) fn handle_answer(&mut self, slot: usize, call: Call, reply: Reply, now: Moment) {
        self.contested |= matches!(reply, Reply::Denied(_) | Reply::Foreign);
        if let Reply::Granted(_) = reply {
            self.check.handle_grant(slot);
        }

        match call.kind {
            RequestKind::Set | RequestKind::Spread => {
                feed(&mut self.attempt, slot, call.kind, &reply, now)
            }
            RequestKind::Extend if call.round == self.extensions => {
                if let Some(extension) = &mut self.extension {
                    extension.handle_answer(slot, to_extension(&reply), now);
                }
            }
            RequestKind::Heal => {
                if let (Some((revived, _)), Reply::Granted(_)) = (&mut self.revival, reply) {
                    revived.insert(slot);
                }
            }
            RequestKind::Extend
            | RequestKind::Release
            | RequestKind::Undo
            | RequestKind::Raise
            | RequestKind::Count
            | RequestKind::Admit
            | RequestKind::Inspect
            | RequestKind::Listen
            | RequestKind::Expire => {}
        }
    }

    /// Handles a master's reply to the search for the lock's key.
    pub(super) fn handle_inspection(
        &mut self,
        masters: &mut Masters<R>,
        slot: usize,
        reply: &Reply,
        now: Moment,
    ) {
        let is_lost = !matches!(reply, Reply::Done) && now < self.valid_until();
        let lost_until = is_lost.then(|| self.valid_until());
        self.check.handle_key(masters, slot, lost_until);
    }

    pub(super) fn handle_broken(&mut self, slot: usize, now: Moment) {
        if let Some(extension) = &mut self.extension {
            extension.handle_answer(slot, Extension::Failed(ErrorClass::Transient), now);
        }
    }

    /// Sends the write, regardless of what has happened since the lock check.
    pub(super) fn charge(&mut self, env: &mut Environment, job: u8) {
        if self.work == Work::Writes {
            self.ask_resource(env, job, true);
        }
    }

    pub(super) fn handle_result(&mut self, answer: Answer, charged: bool, work_ends: Moment) {
        if self.work == Work::Asks {
            self.work = match answer {
                Answer::Accepted if !charged => Work::Until(work_ends),
                Answer::Accepted | Answer::Again => Work::Over { done: true },
                Answer::Stale => Work::Over { done: false },
            };
        }
    }

    fn ask_resource(&mut self, env: &mut Environment, job: u8, charges: bool) {
        self.work = Work::Asks;
        let at = env.resource_arrives(self.token.client, charges);
        let token = self.token;
        let presents_fence = charges || env.model.fences_reads(token.client);
        let fence = self.fence.filter(|_| presents_fence);
        env.at(
            at,
            Scheduled::Resource {
                token,
                fence,
                job,
                charges,
            },
        );
    }

    /// Advances the job, or returns the time at which its work ends.
    fn advance_job(&mut self, env: &mut Environment, job: u8, now: Moment) -> Option<Moment> {
        match self.work {
            Work::Begins => self.ask_resource(env, job, false),
            Work::Until(until) if now < until => return Some(until),
            Work::Until(_) if env.model.is_reader(self.token.client) => {
                self.work = Work::Over { done: true };
            }
            Work::Until(_) => {
                // The library's `run` cancels the work of a lost lock.
                if self.hold.is_held(now) || self.revival.is_some() {
                    self.work = Work::Writes;
                    env.write_after_check(self.token, self.gap);
                }
            }
            Work::Asks | Work::Writes | Work::Over { .. } => {}
        }
        None
    }

    /// Passes the extension's outcome to the hold.
    fn conclude(&mut self, env: &mut Environment, clock: &Clock, now: Moment) {
        let Some(extension) = &mut self.extension else {
            return;
        };
        extension.handle_time(now);
        let outcome = extension.outcome().filter(|_| !self.concluded);
        let Some(outcome) = outcome else {
            return;
        };
        self.concluded = true;
        let before = self.hold.valid_until();
        self.hold.handle_extension(outcome, now);
        let until = self.hold.valid_until();
        if until > before {
            env.record(EventKind::Extended(
                self.token,
                clock.when(until.as_nanos()),
            ));
        }
    }
}

impl<R: Rules> Client<R> {
    pub(super) fn step_holding(
        &mut self,
        env: &mut Environment,
        mut holding: Box<Holding<R>>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        holding.conclude(env, &self.clock, now);
        self.recreate_keys(env, &mut holding, now);
        self.transmit(env, &mut holding.attempt, holding.token, Members::NONE, now);
        if R::HEALS && holding.concluded && std::mem::take(&mut holding.contested) {
            holding.hold.handle_missing_grant(now);
        }
        let mut due = match holding.hold.poll(now) {
            HoldAction::Extend => {
                self.extend(env, &mut holding, now);
                return (Stage::Holding(holding), None);
            }
            HoldAction::Lose(loss) => {
                env.record(EventKind::Lost(holding.token, loss));
                if !R::LOST_IS_FINAL {
                    self.reacquire(env, &mut holding, now);
                }
                now.plus(self.lease.ttl())
            }
            HoldAction::WaitUntil(due) => due,
            HoldAction::Over => self.revive(env, &mut holding, now),
        };

        // A holder that is past its last check gives up only once it has sent the write.
        if R::LOST_IS_FINAL && holding.hold.loss().is_some() && holding.work != Work::Writes {
            holding.work = Work::Over { done: false };
        }

        due = due.min(self.check_hold(env, &mut holding, now));
        if let Some(round) = holding.attempt.fencing()
            && now < round.deadline()
        {
            // Masters that have not granted by the deadline get a background raise.
            due = due.min(round.deadline());
        }
        if let Some(extension) = &holding.extension
            && extension.outcome().is_none()
        {
            due = due.min(extension.deadline());
        }
        let job = self.job_id(env);
        if self.is_blocked(env) {
            due = due.min(self.unblocked());
        } else if let Break(next) = self.step_period(env, holding.token, &mut holding.work, now) {
            due = due.min(next);
        } else if let Some(next) = holding.advance_job(env, job, now) {
            due = due.min(next);
        } else if let Work::Over { done } = holding.work {
            return (self.release(env, &holding, done, now), None);
        }
        (Stage::Holding(holding), Some(due))
    }

    fn extend(&self, env: &mut Environment, holding: &mut Holding<R>, now: Moment) {
        holding.extensions = holding.extensions.wrapping_add(1);
        holding.hold.handle_extension_begun();
        let mut round = ExtendRound::begin(&self.config, &self.extension, now);
        for slot in 0..self.config.masters {
            let call = Call {
                round: holding.extensions,
                ..Call::new(holding.token, RequestKind::Extend)
            };
            let command = Command::Extend {
                ttl: self.extension.ttl(),
                compares: R::EXTENSION_COMPARES,
                lengthens: R::EXTENSION_LENGTHENS,
            };
            if !self.send(env, slot, call, command) {
                round.handle_answer(slot, Extension::Failed(ErrorClass::Transient), now);
            }
        }
        holding.extension = Some(round);
        holding.concluded = false;
    }

    /// Recreates missing keys, once the extension has confirmed ownership.
    fn recreate_keys(&self, env: &mut Environment, holding: &mut Holding<R>, now: Moment) {
        let Some(extension) = holding.extension.as_mut().filter(|_| R::HEALS) else {
            return;
        };
        for slot in extension.to_recreate(now).iter() {
            extension.handle_recreate_sent(slot);
            if holding.hold.is_held(now) {
                let call = Call::new(holding.token, RequestKind::Heal);
                self.send(env, slot, call, self.recreate_command());
                holding.sent.insert(slot);
            }
        }
    }

    fn recreate_command(&self) -> Command {
        Command::Set {
            ttl: Some(self.lease.ttl()),
            counts: false,
        }
    }

    /// Sends deletes to all masters after the job ends or the lock is lost.
    fn release(
        &mut self,
        env: &mut Environment,
        holding: &Holding<R>,
        done: bool,
        now: Moment,
    ) -> Stage<R> {
        if holding.hold.loss().is_none() {
            env.record(EventKind::Releases(holding.token));
        }
        if done {
            self.job += 1;
        }
        Stage::Releasing(Releasing::begin(
            self,
            env,
            holding.token,
            holding.sent,
            now,
        ))
    }

    /// Without [`Rules::LOST_IS_FINAL`], tries to reacquire with the same owner token.
    fn reacquire(&self, env: &mut Environment, holding: &mut Holding<R>, now: Moment) {
        holding.revival = Some((Members::NONE, now));
        for slot in 0..self.config.masters {
            self.send(
                env,
                slot,
                Call::new(holding.token, RequestKind::Heal),
                self.recreate_command(),
            );
            holding.sent.insert(slot);
        }
    }

    /// Revives the lock once a quorum has granted it again.
    fn revive(&self, env: &mut Environment, holding: &mut Holding<R>, now: Moment) -> Moment {
        let Some((revived, since)) = holding.revival else {
            return Moment::MAX;
        };
        if revived.len() < self.config.quorum() {
            if now >= self.lease.valid_until(since) {
                self.reacquire(env, holding, now);
            }
            return self.lease.valid_until(now);
        }
        let until = self.lease.valid_until(since);
        holding.hold = Hold::begin(self.lease, until, self.plan.watchdog, None, now);
        holding.revival = None;
        env.record(EventKind::Extended(
            holding.token,
            self.clock.when(until.as_nanos()),
        ));
        until
    }
}

fn to_extension(reply: &Reply) -> Extension {
    match reply {
        Reply::Done => Extension::Extended,
        Reply::Missing => Extension::Missing,
        Reply::Foreign => Extension::Foreign,
        Reply::Granted(_)
        | Reply::Denied(_)
        | Reply::Raised(_)
        | Reply::Counter(..)
        | Reply::Marker(_)
        | Reply::Listening
        | Reply::Found(_)
        | Reply::Unmarked
        | Reply::Full
        | Reply::NoScript => Extension::Failed(ErrorClass::Transient),
    }
}
