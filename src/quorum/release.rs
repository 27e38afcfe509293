//! Counts the replies to one release, to decide whether the lock was still held (R22).
//!
//! The delete goes to *all* masters (R21), even if the outcome is decided early.

use super::{ErrorClass, Moment, QuorumConfig, Standing, Tally, Vote};
use std::time::Duration;

/// One master's answer to a compare-and-delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Deletion {
    /// The key was ours and is gone.
    Deleted,
    /// The key was missing or another client's.
    NotOurs,
    /// No usable answer: the key may still be there.
    Failed,
}

/// How a release ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReleaseOutcome {
    /// A quorum deleted our key.
    WasOurs,
    /// Fewer than a quorum of masters still had our key.
    NoLongerOurs,
    /// Too few masters replied. The release can be retried.
    Unconfirmed,
}

/// One fan-out of compare-and-delete to all masters.
///
/// Calling order: [`begin`](Self::begin), answers as they come,
/// [`handle_time`](Self::handle_time) at [`deadline`](Self::deadline).
#[derive(Clone, Debug)]
pub struct ReleaseRound {
    tally: Tally,
    deadline: Moment,
    outcome: Option<ReleaseOutcome>,
}

impl ReleaseRound {
    /// Begins a release whose lock had this TTL.
    pub fn begin(config: &QuorumConfig, ttl: Duration, now: Moment) -> Self {
        Self {
            tally: Tally::new(config.masters),
            deadline: now.plus(config.timeout_for(ttl)),
            outcome: None,
        }
    }

    /// Records a master's reply or failure.
    pub fn handle_answer(&mut self, master: usize, answer: Deletion) {
        let vote = match answer {
            Deletion::Deleted => Vote::Granted,
            Deletion::NotOurs => Vote::Denied,
            Deletion::Failed => Vote::Failed(ErrorClass::Transient),
        };
        if !self.tally.record(master, vote) || self.outcome.is_some() {
            return;
        }

        self.outcome = if self.tally.standing() == Standing::Won {
            Some(ReleaseOutcome::WasOurs)
        } else if self.tally.is_denied() {
            Some(ReleaseOutcome::NoLongerOurs)
        } else if self.tally.open() == 0 {
            Some(ReleaseOutcome::Unconfirmed)
        } else {
            None
        };
    }

    /// Ends an undecided round if its deadline has passed.
    pub fn handle_time(&mut self, now: Moment) {
        if self.outcome.is_none() && now >= self.deadline {
            self.outcome = Some(ReleaseOutcome::Unconfirmed);
        }
    }

    /// When an undecided round ends.
    pub fn deadline(&self) -> Moment {
        self.deadline
    }

    /// The outcome, once decided.
    pub fn outcome(&self) -> Option<ReleaseOutcome> {
        self.outcome
    }

    /// The answers so far: granted is deleted, denied is not ours.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Deletion::{Deleted, Failed, NotOurs};

    fn check(answers: &[Deletion], expected: Option<ReleaseOutcome>) {
        let config = QuorumConfig {
            masters: 3,
            timeout: None,
        };
        let mut round = ReleaseRound::begin(&config, Duration::from_secs(1), Moment::ZERO);
        for (master, answer) in answers.iter().enumerate() {
            round.handle_answer(master, *answer);
        }
        assert_eq!(round.outcome(), expected, "{answers:?}");
    }

    #[test]
    fn quorum_decides_early_and_mixed_replies_wait() {
        check(&[Deleted], None);
        check(&[Deleted, Deleted], Some(ReleaseOutcome::WasOurs));
        check(&[NotOurs, NotOurs], Some(ReleaseOutcome::NoLongerOurs));
        check(&[Deleted, NotOurs], None);
        check(&[Failed, Failed], None);
        check(
            &[Failed, Failed, Deleted],
            Some(ReleaseOutcome::Unconfirmed),
        );
        check(
            &[Deleted, NotOurs, Failed],
            Some(ReleaseOutcome::Unconfirmed),
        );
    }

    #[test]
    fn silence_is_unconfirmed_at_the_timeout() {
        let config = QuorumConfig {
            masters: 3,
            timeout: None,
        };
        let mut round = ReleaseRound::begin(&config, Duration::from_secs(1), Moment::ZERO);
        round.handle_answer(0, Deleted);
        round.handle_time(Moment::ZERO.plus(Duration::from_millis(99)));
        assert_eq!(round.outcome(), None);
        round.handle_time(round.deadline());
        assert_eq!(round.outcome(), Some(ReleaseOutcome::Unconfirmed));
    }
}
