//! One attempt: sends SETs, counts votes, and rolls back on failure.

use super::super::environment::Environment;
use super::super::message::{Call, Command, Reply};
use super::{CONNECT_TIMEOUT, Client, HAND_OVER, Holding, Restoring, Stage};
use crate::history::{EventKind, RequestKind, TokenId};
use crate::rules::Rules;
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, Attempt, ErrorClass, Fanout, Fence, FenceRules, FencedRound,
    Lease, Members, Moment, Standing, Tally, Transmit, Vote, probe_master, quorum_of,
};
use std::time::Duration;

const FAILED: Vote = Vote::Failed(ErrorClass::Transient);
/// All clients of a history want the same resource.
pub(super) const RESOURCE: &[u8] = b"payment:4821";

pub(super) struct Acquiring<R: Rules> {
    pub(super) token: TokenId,
    pub(super) attempt: Attempt<R::Fencing>,
    began: Moment,
    /// The masters whose grants count, because they were admitted when the attempt began.
    admitted: Members,
    /// The number of masters reached, from which the ablated quorum is computed.
    reached: usize,
    /// After a quorum: the end of the validity, and when the application receives the lock.
    won: Option<(Moment, Moment)>,
    pub(super) fanout: Fanout,
    /// The masters whose grants did not count, because their markers had changed.
    unmarked: Members,
    /// The owners and expiries of conflicting keys, as reported by the masters.
    pub(super) conflicts: Vec<(TokenId, Moment)>,
}

impl<R: Rules> Client<R> {
    /// Starts an attempt, restoring lost fencing counters first if needed.
    pub(super) fn begin_try(&mut self, env: &mut Environment, now: Moment) -> Stage<R> {
        if self.plan.fenced && R::RESTORES_COUNTERS {
            let unrestored = self.masters.unrestored(&self.plan.list, now);
            if !unrestored.is_empty() {
                return Stage::Restoring(Restoring::begin(self, env, unrestored, now));
            }
        }
        self.send_try(env, Members::NONE, now)
    }

    /// Creates the attempt. Grants from `barred` masters do not count towards its fencing token.
    pub(super) fn send_try(
        &mut self,
        env: &mut Environment,
        barred: Members,
        now: Moment,
    ) -> Stage<R> {
        let fanout = match &mut self.waiting {
            Some(waiting) => waiting.begin_try(now),
            None => Fanout::All,
        };
        self.attempts += 1;
        let token = TokenId {
            client: self.me,
            attempt: self.attempts,
        };
        env.record(EventKind::Tries(token));
        if let Some(annotations) = &mut env.annotations {
            let masters = barred
                .iter()
                .map(|slot| (token, self.plan.list.master(slot)));
            annotations.unrestored.extend(masters);
        }

        let (config, lease) = (&self.config, &self.lease);
        let mut attempt = if self.plan.fenced {
            let may_count = (0..config.masters).filter(|slot| !barred.contains(*slot));
            let may_count = may_count.collect();
            Attempt::fenced(FencedRound::begin(
                config,
                lease,
                Duration::ZERO,
                None,
                1,
                may_count,
                now,
            ))
        } else {
            Attempt::plain(AcquireRound::begin(
                config,
                lease,
                Duration::ZERO,
                None,
                now,
            ))
        };
        let admitted = self.masters.votes(now);
        let reached = (0..config.masters).filter(|slot| env.link(self.me, *slot).is_up);
        // Masters that are not admitted fail at once. Without `CONFIGURED_QUORUM` that is skipped,
        // so that the attempt is sent even if the true quorum is out of reach.
        for slot in
            (0..config.masters).filter(|slot| R::CONFIGURED_QUORUM && !admitted.contains(*slot))
        {
            attempt.handle_error(slot, FAILED, now);
        }
        if fanout == Fanout::ProbeFirst
            && let Some(slot) = probe_master(RESOURCE, admitted, config.masters)
        {
            attempt.probe_first(slot, now.plus(self.rtt.probe_timeout(self.timeout)));
        }
        let acquiring = Acquiring {
            token,
            attempt,
            began: now,
            admitted,
            reached: reached.count(),

            won: None,
            fanout,
            unmarked: Members::NONE,
            conflicts: Vec::new(),
        };
        Stage::Acquiring(Box::new(acquiring))
    }

    /// Sends what the attempt asks for. SETs go only to the `admitted` masters.
    pub(super) fn transmit(
        &self,
        env: &mut Environment,
        attempt: &mut Attempt<R::Fencing>,
        token: TokenId,
        admitted: Members,
        now: Moment,
    ) {
        let mut send = |slot, kind, command| self.send(env, slot, Call::new(token, kind), command);
        while let Some(transmit) = attempt.poll_transmit(now) {
            match transmit {
                Transmit::Set(slots) => {
                    for slot in slots.iter() {
                        let set = Command::Set {
                            ttl: Some(self.lease.ttl()),
                            counts: self.plan.fenced,
                        };
                        // A master can lose its vote while the attempt waits for a probe.
                        let may_vote = admitted.contains(slot) && self.masters.may_vote(slot, now);
                        if !(may_vote && send(slot, RequestKind::Set, set)) {
                            attempt.handle_error(slot, FAILED, now);
                        }
                    }
                }
                Transmit::Raise(slot, values) => {
                    if !send(slot, RequestKind::Raise, Command::Raise(values[0].1)) {
                        attempt.handle_raised(slot, None, now);
                    }
                }
                Transmit::Spread(slot, values) => {
                    for (_, value) in values {
                        send(slot, RequestKind::Spread, Command::Spread(value));
                    }
                }
            }
        }
    }

    pub(super) fn step_acquiring(
        &mut self,
        env: &mut Environment,
        mut acquiring: Box<Acquiring<R>>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        self.transmit(
            env,
            &mut acquiring.attempt,
            acquiring.token,
            acquiring.admitted,
            now,
        );
        acquiring.attempt.handle_time(now);
        let mut outcome = acquiring.outcome(&self.lease, now);
        if let Some(AcquireOutcome::Granted { valid_until }) = outcome {
            let Some((until, hand_over)) = acquiring.won else {
                env.record(EventKind::Wins(acquiring.token));
                self.note_round_trip(&acquiring, now);
                let hand_over = now.plus(HAND_OVER);
                acquiring.won = Some((valid_until, hand_over));
                return (Stage::Acquiring(acquiring), Some(hand_over));
            };
            if now < hand_over {
                return (Stage::Acquiring(acquiring), Some(hand_over));
            }
            let is_over = R::CHECKS_HAND_OVER && now >= until;
            outcome = Some(if is_over {
                AcquireOutcome::TooSlow
            } else {
                AcquireOutcome::Granted { valid_until: until }
            });
        }
        match outcome {
            Some(AcquireOutcome::Granted { valid_until }) => {
                self.waiting = None;
                (
                    Holding::begin(self, env, *acquiring, valid_until, now),
                    None,
                )
            }
            Some(outcome) => {
                env.record(EventKind::Refused(acquiring.token, outcome));
                if outcome == AcquireOutcome::Refused {
                    self.note_round_trip(&acquiring, now);
                }
                self.roll_back(env, &acquiring, now);

                // As in the library, grants that a flush has voided do not use up a single try.
                let granted = acquiring.tally().granted().len() + acquiring.unmarked.len();
                if !acquiring.unmarked.is_empty() && granted >= self.config.quorum() {
                    return (Stage::Readying(now.plus(CONNECT_TIMEOUT)), None);
                }
                (self.after_refusal(env, &acquiring, now), None)
            }
            None => {
                let due = acquiring.due();
                (Stage::Acquiring(acquiring), Some(due))
            }
        }
    }

    fn roll_back(&mut self, env: &mut Environment, acquiring: &Acquiring<R>, now: Moment) {
        if !R::ROLLS_BACK {
            return;
        }
        let granted = acquiring.tally().granted();
        for slot in acquiring.attempt.to_roll_back().iter() {
            if R::ROLLS_BACK_UNANSWERED || granted.contains(slot) {
                self.queue_delete(env, slot, acquiring.token, RequestKind::Undo, now);
            }
        }
    }

    /// Queues a delete, and returns whether it was sent at once.
    pub(super) fn queue_delete(
        &mut self,
        env: &mut Environment,
        slot: usize,
        token: TokenId,
        kind: RequestKind,
        now: Moment,
    ) -> bool {
        let ttl = self.lease.ttl().max(self.extension.ttl());
        self.masters.cleanup[slot].push(token.attempt, kind, ttl, now);
        self.send_deletes(env, slot, true)
    }

    /// Sends the deletes that are due on one master, and returns whether any was sent.
    pub(super) fn send_deletes(
        &mut self,
        env: &mut Environment,
        slot: usize,
        first_try: bool,
    ) -> bool {
        let mut sent = false;
        while env.link(self.me, slot).is_up
            && let Some((attempt, &kind)) = self.masters.cleanup[slot].poll_transmit()
        {
            let command = if first_try && kind == RequestKind::Undo && !R::UNDO_IS_WHOLE {
                Command::DeleteByHash
            } else {
                Command::Delete {
                    compares: R::RELEASE_COMPARES,
                }
            };
            let call = Call::new(
                TokenId {
                    client: self.me,
                    attempt,
                },
                if first_try { kind } else { RequestKind::Undo },
            );
            sent |= self.send(env, slot, call, command);
        }
        sent
    }

    /// Updates the round-trip estimate from a decided attempt.
    fn note_round_trip(&mut self, acquiring: &Acquiring<R>, now: Moment) {
        if acquiring.fanout == Fanout::All {
            self.rtt.handle_round(now.since(acquiring.began));
        }
    }
}

impl<R: Rules> Acquiring<R> {
    pub(super) fn handle_answer(
        &mut self,
        slot: usize,
        kind: RequestKind,
        reply: Reply,
        now: Moment,
    ) {
        if let Reply::Denied(Some((holder, left))) = reply {
            self.conflicts.push((holder, now.plus(left)));
        }
        if let Reply::Unmarked = reply {
            self.unmarked.insert(slot);
        }
        feed(&mut self.attempt, slot, kind, &reply, now);
    }

    pub(super) fn handle_broken(&mut self, slot: usize, now: Moment) {
        self.attempt.handle_vote(slot, FAILED, now);
        self.attempt.handle_raised(slot, None, now);
    }

    pub(super) fn tally(&self) -> &Tally {
        self.attempt.tally()
    }

    pub(super) fn fence(&self) -> Option<Fence> {
        self.attempt.fencing()?.fences()?.first().copied()
    }

    fn due(&self) -> Moment {
        if R::TIMES_OUT {
            self.attempt.deadline()
        } else {
            self.attempt.probe_deadline().unwrap_or(Moment::MAX)
        }
    }

    /// The attempt's outcome, adjusted for disabled rules.
    fn outcome(&self, lease: &Lease, now: Moment) -> Option<AcquireOutcome> {
        let outcome = self.attempt.outcome();
        if self.attempt.fencing().is_some() {
            return outcome;
        }
        let has_quorum = self.tally().standing() == Standing::Won;
        if !R::TIMES_OUT && self.tally().standing() == Standing::Open {
            return None;
        }
        let granted = self.tally().granted().len();
        let mut valid_until = match outcome {
            Some(AcquireOutcome::Granted { valid_until }) => valid_until,
            _ if !R::CONFIGURED_QUORUM && granted >= quorum_of(self.reached) => {
                lease.valid_until(self.began)
            }
            _ if !R::COUNTS_ELAPSED && has_quorum => lease.valid_until(now),
            _ => return outcome,
        };
        if !R::COUNTS_ELAPSED {
            valid_until = lease.valid_until(now);
        }
        if !R::ALLOWS_DRIFT {
            valid_until = valid_until.plus(lease.drift());
        }
        Some(AcquireOutcome::Granted { valid_until })
    }
}

/// Passes a master's reply to the attempt that asked for it.
pub(super) fn feed<F: FenceRules>(
    attempt: &mut Attempt<F>,
    slot: usize,
    kind: RequestKind,
    reply: &Reply,
    now: Moment,
) {
    match (kind, reply) {
        (RequestKind::Spread, Reply::Raised(raised)) => attempt.handle_spread(slot, *raised),
        (RequestKind::Spread, _) => {}
        (RequestKind::Raise, Reply::Raised(raised)) => {
            attempt.handle_raised(slot, Some(*raised), now)
        }
        (RequestKind::Raise, _) => attempt.handle_raised(slot, None, now),
        (_, Reply::Granted(counter)) => attempt.handle_grant(slot, counter.as_slice(), now),
        (_, Reply::Denied(_)) => attempt.handle_vote(slot, Vote::Denied, now),
        // The key is set, so it needs a rollback.
        (_, Reply::Unmarked) => attempt.handle_vote(slot, FAILED, now),
        (_, _) => attempt.handle_error(slot, FAILED, now),
    }
}
