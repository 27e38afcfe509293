//! One fenced attempt: grants return counters, and a second round aligns them if they differ.
//!
//! [`AcquireRound`] decides who gets the lock. [`Stored`](super::Stored) models the masters' side.
//!
//! A token's *durability* is how many masters can lose their data without a later token being equal or
//! smaller. A later quorum must still include one master that has the token, so with N masters it is
//! `copies + quorum − N − 1`. With five masters, three copies give 0: if one of the three is
//! emptied, it makes a quorum with the two that never had the token. A copy is a counter that this
//! attempt moved to the token.
//!
//! Invariants:
//! 1. `Granted` requires that the lock is still valid and that a quorum stores every token, written
//!    by this attempt's own grant or raise (R8, R23).
//! 2. Each token is the maximum over the grants that formed the quorum. A later grant does not
//!    affect it, is not raised in the second round, and does not count towards acceptance.
//! 3. A grant from an ineligible master (R25) is a failed vote; its key is still rolled back.
//! 4. Background raises are sent only after `Granted`, and affect only durability.

#[cfg(test)]
mod tests;

use super::super::{
    AcquireOutcome, AcquireRound, ErrorClass, Lease, Members, Moment, QuorumConfig, Tally, Vote,
};
use super::{AllFenceRules, Fence, FenceRules, Raised};
use std::marker::PhantomData;
use std::time::Duration;

/// One fan-out of a fenced SET, and the round that evens out the counters where they differ.
///
/// Calling order: [`begin`](Self::begin); for each master [`handle_sent`](Self::handle_sent) or a
/// failed vote; then [`handle_grant`](Self::handle_grant), [`handle_vote`](Self::handle_vote) for
/// other replies, and [`handle_time`](Self::handle_time) at [`deadline`](Self::deadline). After
/// each of these send each master in [`due_raises`](Self::due_raises) its
/// [`raise_for`](Self::raise_for) and call [`handle_raise_sent`](Self::handle_raise_sent); their
/// answers go to [`handle_raised`](Self::handle_raised). The round is over once
/// [`outcome`](Self::outcome) is `Some`. After `Granted`, keep reporting late grants;
/// [`due_spreads`](Self::due_spreads) names the masters to raise in the background.
#[derive(Clone, Debug)]
pub struct FencedRound<R: FenceRules = AllFenceRules> {
    acquire: AcquireRound,
    resources: usize,
    /// Masters whose grants count in this round (R25).
    may_count: Members,
    min_validity: Duration,
    timeout: Duration,
    give_up_at: Option<Moment>,
    /// Each grant's counters, including late grants that are too low. Sorted by master, so that the
    /// state does not depend on arrival order.
    grants: Vec<(usize, Vec<Fence>)>,
    /// No token is lower.
    lowest: Fence,
    /// The fencing token of each resource: its highest counter. Empty until a quorum has granted.
    fences: Vec<Fence>,
    /// When the second round times out, once it has begun.
    raise_by: Moment,
    /// Masters that have to be raised before the tokens are valid.
    low: Members,
    raise_sent: Members,
    /// Masters that count towards the second round's quorum: they granted the tokens or were
    /// raised.
    accepted: Members,
    /// Masters that rejected the raise.
    refused: Members,
    /// Masters that gave no usable answer to the raise.
    failed: Members,
    /// Masters on which this attempt moved every counter to its token; the basis of durability.
    durable_on: Members,
    /// Masters whose late grant was already above the token, and which cannot add durability.
    passed: Members,
    spread_sent: Members,
    outcome: Option<AcquireOutcome>,
    rules: PhantomData<fn() -> R>,
}

impl<R: FenceRules> FencedRound<R> {
    /// Begins a fenced attempt, before its first byte is sent.
    ///
    /// `may_count` holds the masters whose counters for these resources are intact or restored. The
    /// other arguments are as for [`AcquireRound::begin`].
    pub fn begin(
        config: &QuorumConfig,
        lease: &Lease,
        min_validity: Duration,
        give_up_at: Option<Moment>,
        resources: usize,
        may_count: Members,
        now: Moment,
    ) -> Self {
        Self {
            acquire: AcquireRound::begin(config, lease, min_validity, give_up_at, now),
            resources,
            may_count,
            min_validity,
            timeout: config.timeout_for(lease.ttl()),
            give_up_at,
            grants: Vec::new(),
            lowest: Fence::FIRST,
            fences: Vec::new(),
            raise_by: Moment::ZERO,
            low: Members::NONE,
            raise_sent: Members::NONE,
            accepted: Members::NONE,
            refused: Members::NONE,
            failed: Members::NONE,
            durable_on: Members::NONE,
            passed: Members::NONE,
            spread_sent: Members::NONE,
            outcome: None,
            rules: PhantomData,
        }
    }

    /// Makes every token exceed `floor`, unless a quorum has granted already. The second round
    /// raises the counters that do not.
    #[cfg(feature = "client")]
    pub(crate) fn exceed(&mut self, floor: Option<Fence>) {
        let next = Fence::after(floor).unwrap_or(Fence::LARGEST);
        self.lowest = self.lowest.max(next);
    }

    /// Whether a grant of `master` would still be among those that decide the tokens.
    #[cfg(feature = "client")]
    pub(crate) fn would_use(&self, master: usize) -> bool {
        self.may_count.contains(master) && self.acquire.outcome().is_none()
    }

    /// Records that the SET was sent to this master.
    pub fn handle_sent(&mut self, master: usize) {
        self.acquire.handle_sent(master);
    }

    /// Ends the attempt because the probed master denied it.
    pub fn handle_stopped(&mut self) {
        if self.acquire.outcome().is_none() {
            self.acquire.handle_stopped();
            self.outcome = self.acquire.outcome();
        }
    }

    /// Records a grant with the master's incremented counters.
    ///
    /// A reply with the wrong number of counters counts as failed.
    pub fn handle_grant(&mut self, master: usize, counters: &[Fence], now: Moment) {
        let tally = self.acquire.tally();
        if master >= tally.masters() || tally.has_voted(master) {
            return;
        }

        // As a failed vote, the grant is not counted but is still rolled back (invariant 3).
        if !self.may_count.contains(master) || counters.len() != self.resources {
            self.handle_vote(master, Vote::Failed(ErrorClass::Transient), now);
            return;
        }

        let is_before_decision = self.acquire.outcome().is_none();
        self.acquire.handle_vote(master, Vote::Granted, now);
        if is_before_decision {
            self.store_grant(master, counters);
        } else {
            self.handle_late_grant(master, counters);
        }
        self.decide(now);
    }

    /// A master denied, or no answer came: as for [`AcquireRound::handle_vote`].
    ///
    /// A bare `Granted`, without counters, counts as failed.
    pub fn handle_vote(&mut self, master: usize, vote: Vote, now: Moment) {
        let vote = match vote {
            Vote::Granted => Vote::Failed(ErrorClass::Transient),
            Vote::Denied | Vote::Failed(_) => vote,
        };
        self.acquire.handle_vote(master, vote, now);
        self.decide(now);
    }

    /// Records an error reply to the SET: the vote failed, and the key was not set.
    pub fn handle_error(&mut self, master: usize, vote: Vote, now: Moment) {
        self.acquire.handle_error(master, vote, now);
        self.decide(now);
    }

    /// Records that the raise was sent; each master gets at most one.
    pub fn handle_raise_sent(&mut self, master: usize) {
        self.raise_sent.insert(master);
    }

    /// A master answered the raise; `None` where no usable answer came.
    ///
    /// If the reply was lost, the counter may have been raised. That is harmless, but does not
    /// count.
    pub fn handle_raised(&mut self, master: usize, answer: Option<Raised>, now: Moment) {
        let asked = self.low.contains(master);
        if !asked || self.answered().contains(master) {
            return;
        }
        match answer {
            Some(Raised::Raised) => {
                self.accepted.insert(master);
                self.durable_on.insert(master);
            }
            Some(Raised::NotOurs | Raised::Passed) => self.refused.insert(master),
            None => self.failed.insert(master),
        }
        self.decide(now);
    }

    /// Ends an undecided round if its deadline has passed.
    pub fn handle_time(&mut self, now: Moment) {
        self.acquire.handle_time(now);
        self.decide(now);
        if self.outcome.is_none() && self.is_raising() {
            if now >= self.raise_by {
                self.outcome = Some(AcquireOutcome::TimedOut);
            } else if self.give_up_at.is_some_and(|end| now >= end) {
                self.outcome = Some(AcquireOutcome::CutShort);
            }
        }
    }

    /// When an undecided round ends, in its first round or its second.
    pub fn deadline(&self) -> Moment {
        let Some(valid_until) = self.valid_until().filter(|_| self.outcome.is_none()) else {
            return self.acquire.deadline();
        };
        let own = self.raise_by.min(valid_until.minus(self.min_validity));
        self.give_up_at.map_or(own, |end| end.min(own))
    }

    /// The outcome, once decided. `Granted` implies valid fencing tokens.
    pub fn outcome(&self) -> Option<AcquireOutcome> {
        self.outcome
    }

    /// The fencing tokens in resource order, once granted.
    pub fn fences(&self) -> Option<&[Fence]> {
        self.is_granted().then_some(&self.fences)
    }

    /// The votes of the first round.
    pub fn tally(&self) -> &Tally {
        self.acquire.tally()
    }

    /// The masters to roll back on, unless the attempt is `Granted`.
    pub fn to_roll_back(&self) -> Members {
        self.acquire.to_roll_back()
    }

    /// Whether the second round has begun: a quorum granted, and counters differ.
    pub fn is_raising(&self) -> bool {
        !self.low.is_empty()
    }

    /// The masters that have to be sent the second round.
    pub fn due_raises(&self) -> Members {
        if self.outcome.is_some() {
            return Members::NONE;
        }
        self.low.without(self.raise_sent)
    }

    /// The counters to raise on this master, as resource index and value.
    ///
    /// Counters that already have their value are omitted.
    pub fn raise_for(&self, master: usize) -> Vec<(usize, Fence)> {
        let counters = self.counters_of(master).unwrap_or_default();
        self.fences
            .iter()
            .zip(counters)
            .enumerate()
            .filter(|(_, (number, counter))| counter < number)
            .map(|(index, (number, _))| (index, *number))
            .collect()
    }

    /// The masters that rejected the second round, because the key or the counter had changed.
    pub fn raise_refused(&self) -> Members {
        self.refused
    }

    /// The masters that gave no usable answer to the second round, or none yet.
    pub fn raise_failed(&self) -> Members {
        self.low.without(self.accepted).without(self.refused)
    }

    /// Records that the background raise was sent; each master gets at most one.
    pub fn handle_spread_sent(&mut self, master: usize) {
        self.spread_sent.insert(master);
    }

    /// A master answered the background raise.
    ///
    /// It adds durability only if it moved every counter. If a counter already had the value,
    /// another client may have been granted that value there, and could still complete a quorum
    /// after another master loses its data.
    pub fn handle_spread(&mut self, master: usize, answer: Raised) {
        if answer == Raised::Raised && self.spread_sent.without(self.passed).contains(master) {
            self.durable_on.insert(master);
        }
    }

    /// The masters to raise in the background, to the values of [`spread_for`](Self::spread_for).
    ///
    /// Empty unless granted. A master that has not voted is included only after the first round's
    /// deadline, since its grant usually reaches the value anyway. An ineligible master is never
    /// included, because a raise does not restore it.
    pub fn due_spreads(&self, now: Moment) -> Members {
        if !self.is_granted() {
            return Members::NONE;
        }
        let late = now >= self.acquire.deadline();
        let settled = [self.durable_on, self.spread_sent];
        self.may_count
            .iter()
            .filter(|master| *master < self.tally().masters())
            .filter(|master| !settled.iter().any(|set| set.contains(*master)))
            // Of a set, one counter may have passed its token while another is behind.
            .filter(|master| !self.passed.contains(*master) || self.counters_of(*master).is_some())
            .filter(|master| late || self.tally().has_voted(*master))
            .collect()
    }

    /// The counters to raise in the background on this master, as resource index and value.
    ///
    /// Counters that reached their value through a late grant are omitted.
    pub fn spread_for(&self, master: usize) -> Vec<(usize, Fence)> {
        if self.counters_of(master).is_some() {
            return self.raise_for(master);
        }
        self.fences.iter().copied().enumerate().collect()
    }

    /// How many masters can lose their data while fencing tokens stay unique and increasing.
    ///
    /// This is `H + quorum − N − 1`, where H counts the masters on which this attempt moved every
    /// counter to its token; `None` until granted. It grows as late grants and background raises
    /// are confirmed, and covers only data losses *after* those confirmations.
    pub fn durability(&self) -> Option<usize> {
        let reach = self.durable_on.len() + self.tally().quorum();
        self.is_granted()
            .then(|| reach.saturating_sub(self.tally().masters() + 1))
    }

    fn handle_late_grant(&mut self, master: usize, counters: &[Fence]) {
        if self.fences.is_empty() {
            return;
        }

        let pairs = || counters.iter().zip(&self.fences);
        let is_behind = pairs().any(|(counter, fence)| counter < fence);
        if pairs().any(|(counter, fence)| counter > fence) {
            self.passed.insert(master);
        } else if !is_behind {
            self.durable_on.insert(master);
        } else if !R::RAISE_ONLY_USED {
            self.low.insert(master);
        }

        // Its counters tell the background raise which of them to lift.
        if is_behind {
            self.store_grant(master, counters);
        }
    }

    fn counters_of(&self, master: usize) -> Option<&[Fence]> {
        let granted = self.grants.iter().find(|(of, _)| *of == master);
        granted.map(|(_, counters)| &counters[..])
    }

    fn store_grant(&mut self, master: usize, counters: &[Fence]) {
        let index = self.grants.partition_point(|(other, _)| *other < master);
        self.grants.insert(index, (master, counters.to_vec()));
    }

    fn decide(&mut self, now: Moment) {
        if self.outcome.is_some() {
            return;
        }
        match self.acquire.outcome() {
            None => {}
            Some(AcquireOutcome::Granted { valid_until }) => {
                if self.fences.is_empty() {
                    self.choose_fences(now);
                }
                self.decide_second_round(valid_until, now);
            }
            Some(
                ended @ (AcquireOutcome::Refused
                | AcquireOutcome::TooSlow
                | AcquireOutcome::TimedOut
                | AcquireOutcome::CutShort),
            ) => self.outcome = Some(ended),
        }
    }

    /// Fixes the tokens once a quorum has granted.
    fn choose_fences(&mut self, now: Moment) {
        let highest = |index: usize| {
            let granted = self
                .grants
                .iter()
                .filter_map(|(_, counters)| counters.get(index));
            granted.copied().fold(self.lowest, Fence::max)
        };
        self.fences = (0..self.resources).map(highest).collect();

        // A master whose counters equal the tokens stores them already. The others need a raise.
        let used: Members = self.grants.iter().map(|(master, _)| *master).collect();
        let low = self
            .grants
            .iter()
            .filter(|(_, counters)| self.is_below(counters));
        self.low = low.map(|(master, _)| *master).collect();
        self.accepted = used.without(self.low);
        self.durable_on = self.accepted;
        self.raise_by = now.plus(self.timeout);
    }

    fn decide_second_round(&mut self, valid_until: Moment, now: Moment) {
        let quorum = self.tally().quorum();
        let late = now >= valid_until.minus(self.min_validity);
        let unanswered_raises = self.low.without(self.answered()).len();
        let possible_late_grants = if R::RAISE_ONLY_USED {
            0
        } else {
            self.tally().open()
        };

        if self.accepted.len() + unanswered_raises + possible_late_grants < quorum {
            self.outcome = Some(AcquireOutcome::Refused);
        } else if late {
            self.outcome = Some(AcquireOutcome::TooSlow);
        } else if self.accepted.len() >= quorum {
            self.outcome = Some(AcquireOutcome::Granted { valid_until });
        }
    }

    fn is_below(&self, counters: &[Fence]) -> bool {
        counters
            .iter()
            .zip(&self.fences)
            .any(|(counter, fence)| counter < fence)
    }

    fn is_granted(&self) -> bool {
        matches!(self.outcome, Some(AcquireOutcome::Granted { .. }))
    }

    fn answered(&self) -> Members {
        self.accepted.with(self.refused).with(self.failed)
    }

    /// The end of the validity, once a quorum has granted.
    fn valid_until(&self) -> Option<Moment> {
        match self.acquire.outcome() {
            Some(AcquireOutcome::Granted { valid_until }) => Some(valid_until),
            Some(
                AcquireOutcome::Refused
                | AcquireOutcome::TooSlow
                | AcquireOutcome::TimedOut
                | AcquireOutcome::CutShort,
            )
            | None => None,
        }
    }
}
