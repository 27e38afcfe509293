//! Counts the votes of one acquisition attempt, and tracks what must be rolled back.
//!
//! It does not know commands, connections or tokens. Its driver, the code that does the I/O, names
//! masters by index.
//!
//! Invariants:
//! 1. The outcome is decided as early as possible and never changes (R7).
//! 2. `Granted` requires more than the minimum validity to remain (R8).
//! 3. Any other outcome is rolled back on every master that may have run the SET (R9): those that
//!    granted or have not replied. A denial or an error reply needs no rollback.

use super::{Lease, Members, Moment, QuorumConfig, Standing, Tally, Vote};
use std::time::Duration;

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireOutcome {
    /// A quorum granted in time; the lock is held until this moment.
    Granted {
        /// The end of the validity.
        valid_until: Moment,
    },
    /// A quorum is no longer possible; the tally shows why.
    Refused,
    /// The validity fell to the required minimum before a quorum granted.
    TooSlow,
    /// The per-master timeout expired first. Masters that did not reply count as failed.
    TimedOut,
    /// The caller's deadline expired first. Masters that did not reply are not at fault.
    CutShort,
}

/// One fan-out of `SET key token NX PX ttl` to all masters.
///
/// Calling order: [`begin`](Self::begin), then for each master
/// [`handle_sent`](Self::handle_sent) or a failed [`handle_vote`](Self::handle_vote); votes as
/// they come; [`handle_time`](Self::handle_time) at [`deadline`](Self::deadline). The round is
/// over once [`outcome`](Self::outcome) is `Some`.
#[derive(Clone, Debug)]
pub struct AcquireRound {
    tally: Tally,
    /// Masters that may have set the key.
    may_hold: Members,
    min_validity: Duration,
    timeout_at: Moment,
    /// The caller's deadline, if it is before the timeout.
    cut_at: Option<Moment>,
    valid_until: Moment,
    outcome: Option<AcquireOutcome>,
}

impl AcquireRound {
    /// Begins an attempt, before its first byte is sent.
    ///
    /// `min_validity` must remain when a quorum grants. `give_up_at` is the caller's deadline.
    pub fn begin(
        config: &QuorumConfig,
        lease: &Lease,
        min_validity: Duration,
        give_up_at: Option<Moment>,
        now: Moment,
    ) -> Self {
        let timeout_at = now.plus(config.timeout_for(lease.ttl()));
        Self {
            tally: Tally::new(config.masters),
            may_hold: Members::NONE,
            min_validity,
            timeout_at,
            cut_at: give_up_at.filter(|end| *end < timeout_at),
            valid_until: lease.valid_until(now),
            outcome: None,
        }
    }

    /// Records that the SET was sent, so this master may now have the key.
    pub fn handle_sent(&mut self, master: usize) {
        self.may_hold.insert(master);
    }

    /// A master voted.
    ///
    /// After the SET was sent, a failed vote means that *no reply* arrived. Report an error reply
    /// to [`handle_error`](Self::handle_error) instead.
    pub fn handle_vote(&mut self, master: usize, vote: Vote, now: Moment) {
        if !self.tally.record(master, vote) {
            return;
        }
        if vote == Vote::Denied {
            self.may_hold.remove(master);
        }
        self.decide(now);
    }

    /// Records an error reply to the SET: the vote failed, and the key was not set.
    pub fn handle_error(&mut self, master: usize, vote: Vote, now: Moment) {
        if !self.tally.has_voted(master) {
            self.may_hold.remove(master);
        }
        self.handle_vote(master, vote, now);
    }

    /// Ends the attempt because the probed master denied it.
    pub fn handle_stopped(&mut self) {
        if self.outcome.is_none() {
            self.outcome = Some(AcquireOutcome::Refused);
        }
    }

    /// Ends an undecided round if its deadline has passed.
    pub fn handle_time(&mut self, now: Moment) {
        self.decide(now);
        if self.outcome.is_none() && now >= self.timeout_at {
            self.outcome = Some(AcquireOutcome::TimedOut);
        } else if self.outcome.is_none() && self.cut_at.is_some_and(|end| now >= end) {
            self.outcome = Some(AcquireOutcome::CutShort);
        }
    }

    /// When an undecided round ends: the earliest of its timeout, the end of its validity and
    /// the end of the caller's own wait.
    pub fn deadline(&self) -> Moment {
        let own = self.timeout_at.min(self.too_slow_at());
        self.cut_at.map_or(own, |end| end.min(own))
    }

    /// The outcome, once decided.
    pub fn outcome(&self) -> Option<AcquireOutcome> {
        self.outcome
    }

    /// The votes so far.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// The masters to roll back on, unless the attempt is `Granted`.
    pub fn to_roll_back(&self) -> Members {
        self.may_hold
    }

    fn decide(&mut self, now: Moment) {
        if self.outcome.is_some() {
            return;
        }

        let late = now >= self.too_slow_at();
        self.outcome = match self.tally.standing() {
            Standing::Lost => Some(AcquireOutcome::Refused),
            Standing::Won | Standing::Open if late => Some(AcquireOutcome::TooSlow),
            Standing::Won => Some(AcquireOutcome::Granted {
                valid_until: self.valid_until,
            }),
            Standing::Open => None,
        };
    }

    /// When the remaining validity reaches the required minimum.
    fn too_slow_at(&self) -> Moment {
        self.valid_until.minus(self.min_validity)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Drift, ErrorClass, MAX_TTL};
    use super::*;

    const TRANSIENT_FAILURE: Vote = Vote::Failed(ErrorClass::Transient);

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(1_000_000_000).plus(Duration::from_millis(ms))
    }

    fn round(masters: usize, ttl_ms: u64, timeout_ms: u64) -> AcquireRound {
        let lease = Lease::new(Duration::from_millis(ttl_ms), Drift::default(), MAX_TTL).unwrap();
        let config = QuorumConfig {
            masters,
            timeout: Some(Duration::from_millis(timeout_ms)),
        };
        let mut round = AcquireRound::begin(&config, &lease, Duration::ZERO, None, at(0));
        for master in 0..masters {
            round.handle_sent(master);
        }
        round
    }

    #[test]
    fn granted_at_the_moment_of_the_quorum() {
        let mut round = round(5, 1_000, 100);
        round.handle_vote(0, Vote::Granted, at(1));
        round.handle_vote(4, Vote::Granted, at(2));
        assert_eq!(round.outcome(), None);
        round.handle_vote(2, Vote::Granted, at(3));
        assert_eq!(
            round.outcome(),
            Some(AcquireOutcome::Granted {
                valid_until: at(988)
            })
        );
    }

    #[test]
    fn refused_as_soon_as_a_quorum_is_out_of_reach() {
        let mut round = round(3, 1_000, 100);
        round.handle_vote(0, Vote::Denied, at(1));
        assert_eq!(round.outcome(), None);
        round.handle_vote(1, TRANSIENT_FAILURE, at(2));
        assert_eq!(round.outcome(), Some(AcquireOutcome::Refused));
        // Master 0 denied; 1 broke, 2 has not answered: both may hold the SET.
        assert_eq!(round.to_roll_back().iter().collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn a_round_that_stops_with_the_first_denial_has_nothing_to_undo() {
        let lease = Lease::new(Duration::from_secs(1), Drift::default(), MAX_TTL).unwrap();
        let config = QuorumConfig {
            masters: 5,
            timeout: None,
        };
        let mut round = AcquireRound::begin(&config, &lease, Duration::ZERO, None, at(0));
        round.handle_sent(3);
        round.handle_vote(3, Vote::Denied, at(1));
        assert_eq!(round.outcome(), None);
        round.handle_stopped();
        assert_eq!(round.outcome(), Some(AcquireOutcome::Refused));
        assert!(round.to_roll_back().is_empty());
        assert!(!round.tally().is_unreachable());
    }

    #[test]
    fn an_error_answer_leaves_nothing_to_undo() {
        let mut round = round(1, 1_000, 100);
        round.handle_error(0, TRANSIENT_FAILURE, at(1));
        assert_eq!(round.outcome(), Some(AcquireOutcome::Refused));
        assert!(round.to_roll_back().is_empty());
    }

    #[test]
    fn an_error_after_a_grant_does_not_hide_the_grant() {
        let mut round = round(3, 1_000, 100);
        round.handle_vote(0, Vote::Granted, at(1));
        round.handle_error(0, TRANSIENT_FAILURE, at(1));
        assert!(round.to_roll_back().contains(0));
    }

    #[test]
    fn a_silent_majority_times_out() {
        let mut round = round(3, 1_000, 100);
        round.handle_vote(0, Vote::Granted, at(1));
        assert_eq!(round.deadline(), at(100));
        round.handle_time(at(99));
        assert_eq!(round.outcome(), None);
        round.handle_time(at(100));
        assert_eq!(round.outcome(), Some(AcquireOutcome::TimedOut));
        assert_eq!(round.to_roll_back().len(), 3);
    }

    #[test]
    fn a_quorum_that_comes_after_the_validity_is_no_lock() {
        let mut round = round(3, 100, 1_000);
        assert_eq!(round.deadline(), at(97), "100 ms less 1 % less 2 ms");
        round.handle_vote(0, Vote::Granted, at(1));
        round.handle_vote(1, Vote::Granted, at(97));
        assert_eq!(round.outcome(), Some(AcquireOutcome::TooSlow));
    }

    #[test]
    fn undecided_when_the_validity_is_gone_is_too_slow() {
        let mut round = round(3, 100, 1_000);
        round.handle_time(round.deadline());
        assert_eq!(round.outcome(), Some(AcquireOutcome::TooSlow));
    }

    #[test]
    fn a_grant_needs_more_than_the_minimum_validity() {
        let lease = Lease::new(Duration::from_millis(100), Drift::default(), MAX_TTL).unwrap();
        let config = QuorumConfig {
            masters: 1,
            timeout: None,
        };
        let begin = || AcquireRound::begin(&config, &lease, Duration::from_millis(90), None, at(0));
        let check = |ms, expected_granted| {
            let mut round = begin();
            round.handle_vote(0, Vote::Granted, at(ms));
            assert_eq!(
                matches!(round.outcome(), Some(AcquireOutcome::Granted { .. })),
                expected_granted
            );
        };
        check(6, true);
        check(7, false);
    }

    #[test]
    fn the_callers_own_deadline_ends_the_round() {
        let lease = Lease::new(Duration::from_secs(10), Drift::default(), MAX_TTL).unwrap();
        let config = QuorumConfig {
            masters: 1,
            timeout: None,
        };
        let mut round = AcquireRound::begin(&config, &lease, Duration::ZERO, Some(at(20)), at(0));
        assert_eq!(round.deadline(), at(20));
        round.handle_time(at(20));
        assert_eq!(round.outcome(), Some(AcquireOutcome::CutShort));
    }

    #[test]
    fn decided_stays_decided() {
        let mut round = round(3, 1_000, 100);
        round.handle_vote(0, Vote::Denied, at(1));
        round.handle_vote(1, Vote::Denied, at(1));
        round.handle_vote(2, Vote::Granted, at(2));
        round.handle_time(at(5_000));
        assert_eq!(round.outcome(), Some(AcquireOutcome::Refused));
        assert_eq!(
            round.to_roll_back().iter().collect::<Vec<_>>(),
            [2],
            "a late grant is undone (R10)"
        );
    }
}
