//! Counts the replies to one extension, and decides where to recreate missing keys (R16).
//!
//! Invariants:
//! 1. Only masters that still hold our token count towards the quorum.
//! 2. Validity counts from before this round was sent, never from the acquisition.
//! 3. A key is recreated only after a quorum has proved *in this round* that the lock is ours, only
//!    where the key is missing, and only while the validity lasts. It never counts as a vote in
//!    this round.
//! 4. A failed extension undoes nothing.

use super::{ErrorClass, Lease, Members, Moment, QuorumConfig, Standing, Tally, Vote};

/// One master's answer to an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Extension {
    /// The key is ours and now has at least the requested TTL.
    Extended,
    /// There is no such key.
    Missing,
    /// Another client holds the key.
    Foreign,
    /// No usable answer.
    Failed(ErrorClass),
}

/// How an extension ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtendOutcome {
    /// A quorum extended in time; the lock is held until at least this moment.
    Extended {
        /// The end of the validity that this round proved.
        valid_until: Moment,
    },
    /// The key is missing or foreign on so many masters that the lock is lost.
    NotOurs {
        /// How many masters had no key.
        missing: usize,
        /// How many masters had another client's token.
        foreign: usize,
    },
    /// Too few masters replied in time. The validity is unchanged, and the extension can be
    /// retried.
    Unsure,
}

/// One fan-out of compare-and-extend to all masters.
///
/// After `Extended`, keep reporting late replies until the [`deadline`](Self::deadline).
/// [`to_recreate`](Self::to_recreate) returns the masters on which to recreate the key.
#[derive(Clone, Debug)]
pub struct ExtendRound {
    tally: Tally,
    missing: Members,
    foreign: Members,
    recreated: Members,
    deadline: Moment,
    valid_until: Moment,
    outcome: Option<ExtendOutcome>,
}

impl ExtendRound {
    /// Begins an extension, before its first byte is sent.
    pub fn begin(config: &QuorumConfig, lease: &Lease, now: Moment) -> Self {
        let valid_until = lease.valid_until(now);
        Self {
            tally: Tally::new(config.masters),
            missing: Members::NONE,
            foreign: Members::NONE,
            recreated: Members::NONE,
            deadline: now.plus(config.timeout_for(lease.ttl())).min(valid_until),
            valid_until,
            outcome: None,
        }
    }

    /// Records a master's reply or failure.
    pub fn handle_answer(&mut self, master: usize, answer: Extension, now: Moment) {
        let vote = match answer {
            Extension::Extended => Vote::Granted,
            Extension::Missing | Extension::Foreign => Vote::Denied,
            Extension::Failed(class) => Vote::Failed(class),
        };
        if !self.tally.record(master, vote) {
            return;
        }

        match answer {
            Extension::Missing => self.missing.insert(master),
            Extension::Foreign => self.foreign.insert(master),
            Extension::Extended | Extension::Failed(_) => {}
        }
        self.decide(now);
    }

    /// Ends an undecided round if its deadline has passed.
    pub fn handle_time(&mut self, now: Moment) {
        if self.outcome.is_none() && now >= self.deadline {
            self.outcome = Some(ExtendOutcome::Unsure);
        }
    }

    /// The earlier of the round's timeout and the end of the validity that it could give.
    pub fn deadline(&self) -> Moment {
        self.deadline
    }

    /// The outcome, once decided.
    pub fn outcome(&self) -> Option<ExtendOutcome> {
        self.outcome
    }

    /// Whether every master has replied or failed.
    pub fn is_complete(&self) -> bool {
        self.tally.open() == 0
    }

    /// The answers so far: granted is extended, denied is missing or foreign.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// The masters on which to recreate the key.
    ///
    /// Empty unless this round succeeded and is still valid. A master is listed until
    /// [`handle_recreate_sent`](Self::handle_recreate_sent) is called for it.
    pub fn to_recreate(&self, now: Moment) -> Members {
        let proved = matches!(self.outcome, Some(ExtendOutcome::Extended { .. }));
        if !proved || now >= self.valid_until {
            return Members::NONE;
        }
        self.missing.without(self.recreated)
    }

    /// Records that the SET was sent; each master gets at most one per round.
    pub fn handle_recreate_sent(&mut self, master: usize) {
        self.recreated.insert(master);
    }

    fn decide(&mut self, now: Moment) {
        if self.outcome.is_some() {
            return;
        }

        self.outcome = if self.tally.is_denied() {
            Some(ExtendOutcome::NotOurs {
                missing: self.missing.len(),
                foreign: self.foreign.len(),
            })
        } else {
            // A denial is a proof at any time; a quorum of grants only before the deadline.
            match self.tally.standing() {
                Standing::Won if now < self.deadline => Some(ExtendOutcome::Extended {
                    valid_until: self.valid_until,
                }),
                // The missing replies may still prove a loss, which says more than `Unsure`.
                Standing::Lost if self.tally.may_be_denied() && now < self.deadline => None,
                Standing::Won | Standing::Lost => Some(ExtendOutcome::Unsure),
                Standing::Open => None,
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Drift, MAX_TTL};
    use super::*;
    use Extension::{Extended, Foreign, Missing};
    use std::time::Duration;

    const FAILED: Extension = Extension::Failed(ErrorClass::Transient);

    fn at(ms: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(ms))
    }

    fn round() -> ExtendRound {
        let lease = Lease::new(Duration::from_secs(1), Drift::default(), MAX_TTL).unwrap();
        ExtendRound::begin(
            &QuorumConfig {
                masters: 3,
                timeout: None,
            },
            &lease,
            at(0),
        )
    }

    fn check(answers: &[Extension], expected: Option<ExtendOutcome>) -> ExtendRound {
        let mut round = round();
        for (master, answer) in answers.iter().enumerate() {
            round.handle_answer(master, *answer, at(5));
        }
        assert_eq!(round.outcome(), expected, "{answers:?}");
        round
    }

    #[test]
    fn outcomes() {
        let extended = Some(ExtendOutcome::Extended {
            valid_until: at(988),
        });
        check(&[Extended], None);
        check(&[Extended, Extended], extended);
        check(&[Missing, Extended, Extended], extended);
        check(&[FAILED, FAILED], Some(ExtendOutcome::Unsure));
        check(&[FAILED, Missing], None);
        check(&[FAILED, Missing, Extended], Some(ExtendOutcome::Unsure));
        check(
            &[FAILED, Missing, Missing],
            Some(ExtendOutcome::NotOurs {
                missing: 2,
                foreign: 0,
            }),
        );
        check(
            &[Missing, Foreign],
            Some(ExtendOutcome::NotOurs {
                missing: 1,
                foreign: 1,
            }),
        );
        check(
            &[Foreign, Extended, Foreign],
            Some(ExtendOutcome::NotOurs {
                missing: 0,
                foreign: 2,
            }),
        );
    }

    #[test]
    fn heals_only_what_is_missing_after_a_proof_and_only_once() {
        let mut round = check(&[Missing, Extended], None);
        assert!(
            round.to_recreate(at(5)).is_empty(),
            "no quorum has proved anything yet"
        );
        round.handle_answer(2, Extended, at(6));
        assert_eq!(round.to_recreate(at(6)).iter().collect::<Vec<_>>(), [0]);
        round.handle_recreate_sent(0);
        assert!(round.to_recreate(at(6)).is_empty());
    }

    #[test]
    fn a_late_missing_is_healed_while_the_validity_lasts() {
        let mut round = check(
            &[Extended, Extended],
            Some(ExtendOutcome::Extended {
                valid_until: at(988),
            }),
        );
        round.handle_answer(2, Missing, at(50));
        assert!(round.clone().to_recreate(at(988)).is_empty());
        assert_eq!(round.to_recreate(at(987)).len(), 1);
    }

    #[test]
    fn foreign_keys_and_lost_rounds_are_not_healed() {
        let round = check(
            &[Foreign, Extended, Extended],
            Some(ExtendOutcome::Extended {
                valid_until: at(988),
            }),
        );
        assert!(round.to_recreate(at(6)).is_empty());
        let lost = check(
            &[Missing, Missing],
            Some(ExtendOutcome::NotOurs {
                missing: 2,
                foreign: 0,
            }),
        );
        assert!(lost.to_recreate(at(6)).is_empty());
    }

    #[test]
    fn a_quorum_after_the_deadline_proves_nothing() {
        let mut round = round();
        round.handle_answer(0, Extended, at(1));
        round.handle_answer(1, Extended, at(100));
        assert_eq!(round.outcome(), Some(ExtendOutcome::Unsure));
    }
}
