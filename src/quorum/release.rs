//! Counts the replies to one release, to decide whether the lock was still held (R22).
//!
//! The delete goes to *all* masters (R21), even if the outcome is decided early.

use super::{ErrorClass, Members, Moment, QuorumConfig, Standing, Tally, Vote};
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
    /// Masters that were sent two deletes and have answered neither.
    twice: Members,
    /// Masters whose first delete failed, so that `NotOurs` from the second is inconclusive.
    doubted: Members,
    deadline: Moment,
    outcome: Option<ReleaseOutcome>,
}

impl ReleaseRound {
    /// Begins a release whose lock had this TTL.
    pub fn begin(config: &QuorumConfig, ttl: Duration, now: Moment) -> Self {
        Self {
            tally: Tally::new(config.masters),
            twice: Members::NONE,
            doubted: Members::NONE,
            deadline: now.plus(config.timeout_for(ttl)),
            outcome: None,
        }
    }

    /// Records that this master gets a delete on each of two connections.
    ///
    /// The first to arrive removes the key, so `NotOurs` counts only if both report it.
    #[doc(hidden)] // released, but no driver calls it
    pub fn handle_sent_twice(&mut self, master: usize) {
        self.twice.insert(master);
    }

    /// Records a master's reply or failure.
    pub fn handle_answer(&mut self, master: usize, answer: Deletion) {
        // Of two deletes, the one that has not answered may be the one that removed the key.
        if answer != Deletion::Deleted && self.twice.contains(master) {
            self.twice.remove(master);
            if answer == Deletion::Failed {
                self.doubted.insert(master);
            }
            return;
        }

        let answer = match answer {
            Deletion::NotOurs if self.doubted.contains(master) => Deletion::Failed,
            Deletion::Deleted | Deletion::NotOurs | Deletion::Failed => answer,
        };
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
    fn of_two_deletes_the_one_that_found_the_key_counts() {
        let check = |answers: [Deletion; 2], expected| {
            let config = QuorumConfig {
                masters: 1,
                timeout: None,
            };
            let mut round = ReleaseRound::begin(&config, Duration::from_secs(1), Moment::ZERO);
            round.handle_sent_twice(0);
            for answer in answers {
                round.handle_answer(0, answer);
            }
            assert_eq!(round.outcome(), Some(expected), "{answers:?}");
        };
        for other in [Deleted, NotOurs, Failed] {
            check([Deleted, other], ReleaseOutcome::WasOurs);
            check([other, Deleted], ReleaseOutcome::WasOurs);
        }
        check([NotOurs, NotOurs], ReleaseOutcome::NoLongerOurs);
        check([NotOurs, Failed], ReleaseOutcome::Unconfirmed);
        check([Failed, NotOurs], ReleaseOutcome::Unconfirmed);
        check([Failed, Failed], ReleaseOutcome::Unconfirmed);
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
