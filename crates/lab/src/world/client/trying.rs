//! One attempt: sends SETs, counts votes, and rolls back on failure.

use super::super::message::{Ask, Reply};
use super::super::outside::Outside;
use super::{Client, HAND_OVER, Holding, Restoring, Stage};
use crate::history::{Kind, TokenId, What};
use crate::rules::Rules;
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, Approach, Attempt, Fence, FenceRules, FencedRound, Lease,
    Members, Mending, Moment, Standing, Tally, Transmit, Vote, asked_first, quorum_of,
};
use std::time::Duration;

const FAILED: Vote = Vote::Failed(Mending::Passing);
/// All clients of a history want the same resource.
pub(super) const RESOURCE: &[u8] = b"payment:4821";

pub(super) struct Trying<R: Rules> {
    pub(super) token: TokenId,
    pub(super) attempt: Attempt<R::Fencing>,
    began: Moment,
    counting: Members,
    /// The number of masters reached, from which the ablated quorum is computed.
    reached: usize,
    /// After a quorum: the end of the validity, and when the application receives the lock.
    won: Option<(Moment, Moment)>,
    pub(super) approach: Approach,
    /// The owners and expiries of conflicting keys, as reported by the masters.
    pub(super) in_the_way: Vec<(TokenId, Moment)>,
}

impl<R: Rules> Client<R> {
    /// Starts an attempt, restoring lost fencing counters first if needed.
    pub(super) fn begin_try(&mut self, out: &mut Outside, now: Moment) -> Stage<R> {
        if self.plan.fenced && R::RESTORES_COUNTERS {
            let forgot = self.masters.forgetful(&self.plan.list, now);
            if !forgot.is_empty() {
                return Stage::Restoring(Restoring::begin(self, out, forgot, now));
            }
        }
        self.send_try(out, Members::NONE, now)
    }

    /// Creates the attempt. Grants from `barred` masters do not count towards its fencing token.
    pub(super) fn send_try(&mut self, out: &mut Outside, barred: Members, now: Moment) -> Stage<R> {
        let approach = match &mut self.waiting {
            Some(waiting) => waiting.begin_try(now),
            None => Approach::Together,
        };
        self.attempts += 1;
        let token = TokenId {
            client: self.me,
            attempt: self.attempts,
        };
        out.record(What::Tries(token));
        let (terms, lease) = (&self.terms, &self.lease);
        let mut attempt = if self.plan.fenced {
            let may_count = (0..terms.masters).filter(|place| !barred.contains(*place));
            let may_count = may_count.collect();
            Attempt::fenced(FencedRound::begin(
                terms,
                lease,
                Duration::ZERO,
                None,
                1,
                may_count,
                now,
            ))
        } else {
            Attempt::plain(AcquireRound::begin(terms, lease, Duration::ZERO, None, now))
        };
        let counting = self.masters.votes(now);
        let reached = (0..terms.masters).filter(|place| out.link(self.me, *place).is_up);
        // A client that miscounts its quorum sends even if the true one is out of reach.
        for place in
            (0..terms.masters).filter(|place| R::CONFIGURED_QUORUM && !counting.contains(*place))
        {
            attempt.handle_error(place, FAILED, now);
        }
        if approach == Approach::OneFirst
            && let Some(place) = asked_first(RESOURCE, counting, terms.masters)
        {
            attempt.probe_first(place, now.plus(self.pace.patience(self.timeout)));
        }
        let trying = Trying {
            token,
            attempt,
            began: now,
            counting,
            reached: reached.count(),

            won: None,
            approach,
            in_the_way: Vec::new(),
        };
        Stage::Trying(Box::new(trying))
    }

    /// Sends what the attempt asks for. SETs go only to the `admitted` masters.
    pub(super) fn transmit(
        &self,
        out: &mut Outside,
        attempt: &mut Attempt<R::Fencing>,
        token: TokenId,
        admitted: Members,
        now: Moment,
    ) {
        let mut send = |place, kind, ask| self.ask(out, place, self.call(token, kind), ask);
        while let Some(transmit) = attempt.poll_transmit(now) {
            match transmit {
                Transmit::Set(places) => {
                    for place in places.iter() {
                        let set = Ask::Set {
                            ttl: Some(self.lease.ttl()),
                            counts: self.plan.fenced,
                        };
                        if !(admitted.contains(place) && send(place, Kind::Set, set)) {
                            attempt.handle_error(place, FAILED, now);
                        }
                    }
                }
                Transmit::Raise(place, values) => {
                    if !send(place, Kind::Raise, Ask::Raise(values[0].1)) {
                        attempt.handle_raised(place, None, now);
                    }
                }
                Transmit::Spread(place, values) => {
                    for (_, value) in values {
                        send(place, Kind::Spread, Ask::Spread(value));
                    }
                }
            }
        }
    }

    pub(super) fn step_trying(
        &mut self,
        out: &mut Outside,
        mut trying: Box<Trying<R>>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        self.transmit(out, &mut trying.attempt, trying.token, trying.counting, now);
        trying.attempt.handle_time(now);
        let mut outcome = trying.outcome(&self.lease, now);
        if let Some(AcquireOutcome::Granted { valid_until }) = outcome {
            let Some((until, hand_over)) = trying.won else {
                out.record(What::Wins(trying.token));
                self.note_pace(&trying, now);
                let hand_over = now.plus(HAND_OVER);
                trying.won = Some((valid_until, hand_over));
                return (Stage::Trying(trying), Some(hand_over));
            };
            if now < hand_over {
                return (Stage::Trying(trying), Some(hand_over));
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
                (Holding::begin(self, out, *trying, valid_until, now), None)
            }
            Some(outcome) => {
                out.record(What::Refused(trying.token, outcome));
                if outcome == AcquireOutcome::Refused {
                    self.note_pace(&trying, now);
                }
                self.roll_back(out, &trying, now);
                (self.after_refusal(out, &trying, now), None)
            }
            None => {
                let due = trying.due();
                (Stage::Trying(trying), Some(due))
            }
        }
    }

    fn roll_back(&mut self, out: &mut Outside, trying: &Trying<R>, now: Moment) {
        if !R::ROLLS_BACK {
            return;
        }
        let granted = trying.tally().granted();
        for place in trying.attempt.to_roll_back().iter() {
            if R::ROLLS_BACK_UNANSWERED || granted.contains(place) {
                self.undo(out, place, trying.token, Kind::Undo, now);
            }
        }
    }

    /// Queues a delete, and returns whether it was sent at once.
    pub(super) fn undo(
        &mut self,
        out: &mut Outside,
        place: usize,
        token: TokenId,
        kind: Kind,
        now: Moment,
    ) -> bool {
        let ttl = self.lease.ttl().max(self.extension.ttl());
        self.masters.cleanup[place].push(token.attempt, kind, ttl, now);
        self.send_deletes(out, place, true, now)
    }

    /// Sends the deletes that are due on one master, and returns whether any was sent.
    pub(super) fn send_deletes(
        &mut self,
        out: &mut Outside,
        place: usize,
        first_try: bool,
        now: Moment,
    ) -> bool {
        let mut sent = false;
        while out.link(self.me, place).is_up
            && let Some((attempt, &kind)) = self.masters.cleanup[place].poll_transmit(now)
        {
            let ask = if first_try && kind == Kind::Undo && !R::UNDO_IS_WHOLE {
                Ask::DeleteByHash
            } else {
                Ask::Delete {
                    compares: R::RELEASE_COMPARES,
                }
            };
            let call = self.call(
                TokenId {
                    client: self.me,
                    attempt,
                },
                if first_try { kind } else { Kind::Undo },
            );
            sent |= self.ask(out, place, call, ask);
        }
        sent
    }

    /// Updates the round-trip estimate from a decided attempt.
    fn note_pace(&mut self, trying: &Trying<R>, now: Moment) {
        if trying.approach == Approach::Together {
            self.pace.handle_round(now.since(trying.began));
        }
    }
}

impl<R: Rules> Trying<R> {
    pub(super) fn handle_answer(&mut self, place: usize, kind: Kind, reply: Reply, now: Moment) {
        if let Reply::Denied(Some((holder, left))) = reply {
            self.in_the_way.push((holder, now.plus(left)));
        }
        feed(&mut self.attempt, place, kind, &reply, now);
    }

    pub(super) fn handle_broken(&mut self, place: usize, now: Moment) {
        self.attempt.handle_vote(place, FAILED, now);
        self.attempt.handle_raised(place, None, now);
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
    place: usize,
    kind: Kind,
    reply: &Reply,
    now: Moment,
) {
    match (kind, reply) {
        (Kind::Spread, Reply::Raised(raised)) => attempt.handle_spread(place, *raised),
        (Kind::Spread, _) => {}
        (Kind::Raise, Reply::Raised(raised)) => attempt.handle_raised(place, Some(*raised), now),
        (Kind::Raise, _) => attempt.handle_raised(place, None, now),
        (_, Reply::Granted(counter)) => attempt.handle_grant(place, counter.as_slice(), now),
        (_, Reply::Denied(_)) => attempt.handle_vote(place, Vote::Denied, now),
        (_, _) => attempt.handle_error(place, FAILED, now),
    }
}
