//! Named scenarios: a story, what it assumes or breaks, and the verdict that it must come to.

mod clocks;
mod debate;
mod lists;
mod network;
mod parts;
mod payment;
mod restarts;

use crate::claims::{Claim, Findings, Judge, Verdict};
use crate::history::History;
use crate::page::{PageOf, page};
use crate::plan::Plan;

/// A schedule that somebody told, to be run and looked at.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// Which others it is told with.
    pub family: Family,
    /// The scenario that differs from it in one thing, and so ends differently.
    pub twin: &'static str,
    /// Its headline.
    pub title: &'static str,
    /// What happens and why, in plain words, for somebody who has never seen the code.
    pub story: &'static str,
    /// Which assumption it keeps or breaks.
    pub assumption: &'static str,
    /// Who told it first.
    pub told_by: &'static str,
    /// What it is run from.
    pub plan: fn() -> Plan,
    /// The rules that it is run under: [`run_into`](crate::run_into) with one set of them.
    pub run: fn(&Plan, &mut History),
    /// The verdicts that it must come to.
    ///
    /// The first is what the story is about; what is not named is not looked at.
    pub expected: &'static [(Claim, Verdict)],
}

/// Scenarios that are told together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Two workers and one payment: every way to lock, one after the other.
    Payment,
    /// Kleppmann's six schedules, and what answers them.
    Debate,
    /// Masters that forget.
    Restarts,
    /// Clocks that are set, run wrong or stand still.
    Clocks,
    /// Messages that are late, lost or cut off.
    Network,
    /// Clients that do not agree on the masters.
    Lists,
}

impl Family {
    /// Its headline.
    pub fn title(self) -> &'static str {
        match self {
            Self::Payment => "The payment story",
            Self::Debate => "The debate of 2016",
            Self::Restarts => "Masters that forget",
            Self::Clocks => "Clocks",
            Self::Network => "The network",
            Self::Lists => "Lists of masters",
        }
    }
}

/// A scenario that was run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// What it was run from.
    pub plan: Plan,
    /// What happened.
    pub history: History,
    /// What that says of every claim.
    pub findings: Findings,
}

impl Scenario {
    /// A run of it as a page for a browser; `replay` is the command that runs it again.
    pub fn page(&self, outcome: &Outcome, replay: &str) -> String {
        page(&PageOf {
            title: self.title,
            story: self.story,
            notes: &[("Assumption", self.assumption), ("Source", self.told_by)],
            plan: &outcome.plan,
            history: &outcome.history,
            findings: &outcome.findings,
            expected: self.expected,
            replay,
        })
    }

    /// Runs it; `seed` takes the place of its own for delays and chance.
    pub fn run(&self, seed: Option<u64>) -> Outcome {
        let mut plan = (self.plan)();
        plan.seed = seed.unwrap_or(plan.seed);
        let mut history = History::default();
        (self.run)(&plan, &mut history);
        let findings = Judge::default().judge_story(&plan, &history);
        Outcome {
            plan,
            history,
            findings,
        }
    }

    /// Whether every verdict is the one expected.
    pub fn is_as_expected(&self, findings: &Findings) -> bool {
        let as_expected =
            |(claim, verdict): &(Claim, Verdict)| findings.verdict(*claim) == *verdict;
        self.expected.iter().all(as_expected)
    }
}

/// Every scenario, in the order in which they are best read.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    let families = [
        payment::SCENARIOS,
        debate::SCENARIOS,
        restarts::SCENARIOS,
        clocks::SCENARIOS,
        network::SCENARIOS,
        lists::SCENARIOS,
    ];
    families.into_iter().flatten()
}

/// The scenario of this name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    all().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests;
