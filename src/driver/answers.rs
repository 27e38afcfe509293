//! Every master's answer to one round, as it is reported.
//!
//! It decides nothing: the tally has counted already.

use crate::master::{Fault, FaultKind};
use crate::quorum::Tally;
use crate::telemetry::Votes;

/// One master's answer as it is reported.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Granted,
    Denied,
    Failed(Fault),
    /// No answer had come when it was decided.
    Unanswered,
}

/// Every master's answer, in the order of the list.
pub(crate) type Answers = Vec<Answer>;

impl Votes {
    pub(crate) fn of(answers: &[Answer]) -> Self {
        let mut votes = Self::default();
        for (index, answer) in answers.iter().enumerate() {
            match answer {
                Answer::Granted => votes.granted.insert(index),
                Answer::Denied => votes.denied.insert(index),
                Answer::Failed(fault) => votes.faults.push((index, fault.clone())),
                Answer::Unanswered => {}
            }
        }
        votes
    }
}

/// What a round reports of every master; where time is up, who is silent has failed.
pub(crate) fn answers(tally: &Tally, faults: &[(usize, Fault)], timed_out: bool) -> Answers {
    let answer = |index| {
        if tally.granted().contains(index) {
            Answer::Granted
        } else if tally.denied().contains(index) {
            Answer::Denied
        } else if let Some((_, fault)) = faults.iter().find(|(at, _)| *at == index) {
            Answer::Failed(fault.clone())
        } else if timed_out {
            Answer::Failed(Fault::new(FaultKind::Timeout))
        } else {
            Answer::Unanswered
        }
    };
    (0..tally.masters()).map(answer).collect()
}
