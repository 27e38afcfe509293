//! Turns a history into a readable trace and summary, for the terminal and the HTML page.
//!
//! Requests are paired with replies (`exchange`), related events are grouped (`grouping`), and each
//! group becomes a sentence (`narrator`). `steps` orders them and collapses repetition. Verdicts
//! come from the [findings](crate::claims::Findings); this module checks nothing.

#[cfg(test)]
pub(crate) mod accuracy_tests;
mod admission;
mod exchange;
mod extension;
mod fault;
mod fencing;
mod group;
mod grouping;
mod late;
mod narrator;
mod repeat;
mod replay;
mod requests;
pub(crate) mod sentence;
mod settings;
mod spans;
mod steps;
mod summary;
#[cfg(test)]
mod tests;
mod work;

pub(crate) use admission::{NoVoteInterval, quarantines, roll_calls};
pub use exchange::Exchange;
pub(crate) use fault::as_links;
pub(crate) use fault::is_alike;
pub use fault::{label, targets_of};
pub(crate) use replay::annotations;
pub(crate) use sentence::moment;
pub use sentence::{Part, Sentence, Who, exact, span};
pub(crate) use settings::{describe_fault, drifting_clocks, rate};
pub use settings::{details, setting};
pub(crate) use spans::checked_fence;
pub(crate) use spans::{FaultInterval, HoldInterval, KeyInterval};
pub use steps::Step;
pub(crate) use summary::Summary;
pub use summary::broken;
pub(crate) use summary::skipped_quarantine;

use self::exchange::Exchanges;
use self::narrator::Narrator;
use crate::claims::Findings;
use crate::history::History;
use crate::plan::Plan;
use crate::simulator::Annotations;
use std::fmt;

/// A readable trace of a history, with the intervals needed to draw its timeline.
#[derive(Clone, Debug)]
pub struct Narrative {
    /// The setup and the outcome.
    pub(crate) summary: Summary,
    /// What happened, step by step. Every event belongs to one step.
    pub steps: Vec<Step>,
    /// Every request and its reply.
    pub exchanges: Vec<Exchange>,
    /// The intervals in which clients relied on the lock.
    pub(crate) beliefs: Vec<HoldInterval>,
    /// The intervals in which masters stored keys.
    pub(crate) keys: Vec<KeyInterval>,
    /// The intervals in which faults were active.
    pub(crate) troubles: Vec<FaultInterval>,
}

/// Builds the trace of a history, marking the violations in `findings`.
pub fn narrate(plan: &Plan, history: &History, findings: &Findings) -> Narrative {
    narrate_with(plan, history, findings, &annotations(plan, history))
}

/// Like [`narrate`], for a caller that also needs the [`annotations`].
pub(crate) fn narrate_with(
    plan: &Plan,
    history: &History,
    findings: &Findings,
    annotations: &Annotations,
) -> Narrative {
    let exchanges = Exchanges::pair(plan, history, annotations);
    let holds = spans::hold_intervals(plan, history);
    let keys = spans::keys(plan, history);
    let faults = spans::fault_intervals(plan, history);
    let narrator = Narrator {
        plan,
        history,
        exchanges: &exchanges.all,
        hold_intervals: &holds,
        keys: &keys,
        fault_intervals: &faults,
        newest_fences: &work::newest_fences(&plan.model, history),
        milestones: &spans::milestones(plan, history),
        annotations,
    };
    let summary = summary::summary(&narrator, findings);
    let steps = steps::steps(&narrator, findings, &exchanges);
    Narrative {
        summary,
        steps,
        exchanges: exchanges.all,
        beliefs: holds,
        keys,
        troubles: faults,
    }
}

impl fmt::Display for Narrative {
    /// Writes the summary, then one line per step. `!!` marks a violation and `!` the earlier step
    /// that it conflicts with.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.summary)?;
        for step in &self.steps {
            let mark = match (step.breaks.is_empty(), step.collides.is_empty()) {
                (false, _) => "!!",
                (true, false) => "!",
                (true, true) => "",
            };
            writeln!(f, "{:>12} {mark:<2} {}", moment(step.at), step.text)?;
        }
        Ok(())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}.", self.headline)?;
        for (_, sentences) in &self.breaks {
            writeln!(f, "{}", paragraph(sentences))?;
        }
        writeln!(f, "{}", paragraph(&self.run))
    }
}

fn paragraph(sentences: &[Sentence]) -> String {
    let sentences = sentences.iter().map(|sentence| format!("{sentence}."));
    sentences.collect::<Vec<_>>().join(" ")
}
