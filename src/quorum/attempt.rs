//! The sending policy of one acquisition attempt: what goes to which master, and when.
//!
//! [`AcquireRound`] and [`FencedRound`] count the votes. [`Attempt`] wraps either, so that the
//! client and the simulator only move messages.
//!
//! Invariants:
//! 1. No SET is requested after the attempt is decided, nor for a master that has already failed.
//! 2. Each master is sent at most one SET, one raise and one background raise.

use super::{
    AcquireOutcome, AcquireRound, AllFenceRules, Fence, FenceRules, FencedRound, Members, Moment,
    Raised, Tally, Vote,
};

/// A message that the driver of an [`Attempt`] must send now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transmit {
    /// Send the acquiring command to these masters.
    Set(Members),
    /// Raise this master's counters if the lock is ours there. Resources are given by index.
    Raise(usize, Vec<(usize, Fence)>),
    /// Raise this master's counters unconditionally, after the lock was granted.
    Spread(usize, Vec<(usize, Fence)>),
}

/// One acquisition attempt, plain or fenced.
///
/// Calling order: report every master that cannot be asked to [`handle_error`](Self::handle_error),
/// and optionally call [`probe_first`](Self::probe_first). Then drain
/// [`poll_transmit`](Self::poll_transmit), and again after each reply and after
/// [`handle_time`](Self::handle_time) at the [`deadline`](Self::deadline). A granted attempt goes on
/// accepting late replies; any other is rolled back on [`to_roll_back`](Self::to_roll_back).
#[derive(Clone, Debug)]
pub struct Attempt<R: FenceRules = AllFenceRules> {
    round: Round<R>,
    unsent: Members,
    /// The master that is asked first, and until when the others wait for its reply.
    probe: Option<(usize, Moment)>,
    denied_by_probe: bool,
}

#[derive(Clone, Debug)]
enum Round<R: FenceRules> {
    Plain(AcquireRound),
    Fenced(Box<FencedRound<R>>),
}

/// Calls a method that both kinds of round have.
macro_rules! either {
    ($round:expr, $method:ident($($arg:expr),*)) => {
        match $round {
            Round::Plain(round) => round.$method($($arg),*),
            Round::Fenced(round) => round.$method($($arg),*),
        }
    };
}

impl<R: FenceRules> Attempt<R> {
    /// Starts an attempt without fencing tokens.
    pub fn plain(round: AcquireRound) -> Self {
        Self::new(Round::Plain(round))
    }

    /// Starts an attempt with fencing tokens.
    pub fn fenced(round: FencedRound<R>) -> Self {
        Self::new(Round::Fenced(Box::new(round)))
    }

    fn new(round: Round<R>) -> Self {
        Self {
            unsent: (0..either!(&round, tally()).masters()).collect(),
            round,
            probe: None,
            denied_by_probe: false,
        }
    }

    /// Asks `master` alone first. Its denial ends the attempt; the others are asked once it grants
    /// or fails, and at `until` at the latest.
    pub fn probe_first(&mut self, master: usize, until: Moment) {
        self.probe = Some((master, until));
    }

    /// Returns the next message to send, and records it as sent.
    pub fn poll_transmit(&mut self, now: Moment) -> Option<Transmit> {
        let targets = self.due_sets(now);
        if !targets.is_empty() {
            self.unsent = self.unsent.without(targets);
            for master in targets.iter() {
                either!(&mut self.round, handle_sent(master));
            }
            return Some(Transmit::Set(targets));
        }

        let Round::Fenced(round) = &mut self.round else {
            return None;
        };
        if let Some(master) = round.due_raises().iter().next() {
            round.handle_raise_sent(master);
            return Some(Transmit::Raise(master, round.raise_for(master)));
        }

        let master = round.due_spreads(now).iter().next()?;
        round.handle_spread_sent(master);
        Some(Transmit::Spread(master, round.spread_for(master)))
    }

    fn due_sets(&mut self, now: Moment) -> Members {
        if self.outcome().is_some() {
            return Members::NONE;
        }
        match self.probe {
            Some((master, _)) if self.unsent.contains(master) => [master].into_iter().collect(),
            Some((master, until)) if now < until && !self.tally().has_voted(master) => {
                Members::NONE
            }
            Some(_) | None => {
                self.probe = None;
                self.unsent
            }
        }
    }

    /// A master granted. `counters` has one value per resource if the attempt is fenced.
    pub fn handle_grant(&mut self, master: usize, counters: &[Fence], now: Moment) {
        match &mut self.round {
            Round::Plain(round) => round.handle_vote(master, Vote::Granted, now),
            Round::Fenced(round) => round.handle_grant(master, counters, now),
        }
    }

    /// A master denied, or failed in a way that leaves open whether it set the key.
    pub fn handle_vote(&mut self, master: usize, vote: Vote, now: Moment) {
        self.unsent.remove(master);
        either!(&mut self.round, handle_vote(master, vote, now));
        if vote == Vote::Denied && self.probe.is_some_and(|(probed, _)| probed == master) {
            self.denied_by_probe = true;
            either!(&mut self.round, handle_stopped());
        }
    }

    /// A master failed and certainly did not set the key.
    pub fn handle_error(&mut self, master: usize, vote: Vote, now: Moment) {
        self.unsent.remove(master);
        either!(&mut self.round, handle_error(master, vote, now));
    }

    /// A master replied to a [`Transmit::Raise`]; `None` if the request failed.
    pub fn handle_raised(&mut self, master: usize, reply: Option<Raised>, now: Moment) {
        if let Round::Fenced(round) = &mut self.round {
            round.handle_raised(master, reply, now);
        }
    }

    /// A master replied to a [`Transmit::Spread`].
    pub fn handle_spread(&mut self, master: usize, reply: Raised) {
        if let Round::Fenced(round) = &mut self.round {
            round.handle_spread(master, reply);
        }
    }

    /// Ends an undecided attempt whose time is up.
    pub fn handle_time(&mut self, now: Moment) {
        either!(&mut self.round, handle_time(now));
    }

    /// When something is due even if no reply arrives.
    pub fn deadline(&self) -> Moment {
        let end = either!(&self.round, deadline());
        self.probe_deadline().map_or(end, |until| end.min(until))
    }

    /// When the other masters are asked at the latest, while a probe is unanswered.
    pub fn probe_deadline(&self) -> Option<Moment> {
        let probe = self.probe.filter(|_| self.outcome().is_none());
        probe.map(|(_, until)| until)
    }

    /// The result, once decided. It never changes afterwards.
    pub fn outcome(&self) -> Option<AcquireOutcome> {
        either!(&self.round, outcome())
    }

    /// The votes on the acquiring command.
    pub fn tally(&self) -> &Tally {
        either!(&self.round, tally())
    }

    /// The masters that may hold this attempt's key.
    pub fn to_roll_back(&self) -> Members {
        either!(&self.round, to_roll_back())
    }

    /// Whether the probed master denied, so that no other was asked.
    pub fn denied_by_probe(&self) -> bool {
        self.denied_by_probe
    }

    /// The fencing state, if the attempt is fenced.
    pub fn fencing(&self) -> Option<&FencedRound<R>> {
        match &self.round {
            Round::Plain(_) => None,
            Round::Fenced(round) => Some(round),
        }
    }

    #[cfg(feature = "client")]
    pub(crate) fn fencing_mut(&mut self) -> Option<&mut FencedRound<R>> {
        match &mut self.round {
            Round::Plain(_) => None,
            Round::Fenced(round) => Some(round),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::{Drift, ErrorClass, Lease, QuorumConfig};
    use std::time::Duration;

    const NOW: Moment = Moment::ZERO;
    const LATER: Moment = Moment::from_nanos(10_000_000);
    const FAILED: Vote = Vote::Failed(ErrorClass::Transient);

    fn attempt() -> Attempt {
        let config = QuorumConfig {
            masters: 3,
            timeout: None,
        };
        let ttl = Duration::from_secs(10);
        let lease = Lease::new(ttl, Drift::default(), ttl).unwrap();
        Attempt::plain(AcquireRound::begin(
            &config,
            &lease,
            Duration::ZERO,
            None,
            NOW,
        ))
    }

    fn set(masters: &[usize]) -> Option<Transmit> {
        Some(Transmit::Set(masters.iter().copied().collect()))
    }

    #[test]
    fn skips_failed_masters_and_sends_nothing_without_a_possible_quorum() {
        let mut attempt = attempt();
        attempt.handle_error(1, FAILED, NOW);
        assert_eq!(attempt.clone().poll_transmit(NOW), set(&[0, 2]));
        attempt.handle_error(2, FAILED, NOW);
        assert_eq!(attempt.poll_transmit(NOW), None);
        assert!(attempt.to_roll_back().is_empty());
    }

    #[test]
    fn fans_out_after_the_probe_unless_it_denies() {
        let mut silent = attempt();
        silent.probe_first(1, LATER);
        assert_eq!(silent.poll_transmit(NOW), set(&[1]));
        assert_eq!(
            (silent.poll_transmit(NOW), silent.deadline()),
            (None, LATER)
        );
        let (mut granted, mut denied) = (silent.clone(), silent.clone());
        assert_eq!(silent.poll_transmit(LATER), set(&[0, 2]));
        granted.handle_grant(1, &[], NOW);
        assert_eq!(granted.poll_transmit(NOW), set(&[0, 2]));
        denied.handle_vote(1, Vote::Denied, NOW);
        assert_eq!(denied.poll_transmit(LATER), None);
        assert_eq!(denied.outcome(), Some(AcquireOutcome::Refused));
    }

    #[test]
    fn one_denial_without_a_probe_decides_nothing() {
        let mut attempt = attempt();
        assert_eq!(attempt.poll_transmit(NOW), set(&[0, 1, 2]));
        attempt.handle_vote(1, Vote::Denied, NOW);
        assert_eq!(attempt.outcome(), None);
    }
}
