//! Named scenarios, each with a description, a fault schedule and expected verdicts.

mod builtin;
mod file;

pub use self::file::{
    ClaimResult, Counterexample, Examination, FaultClass, FaultSummary, FileError, Override,
    ScenarioFile, SnapPoint, Variations,
};

use crate::claims::{Claim, Findings, Judge, Verdict, played_out};
use crate::history::History;
use crate::page::{PageOf, page};
use crate::plan::{LockModel, Plan};

/// A scripted run that demonstrates one failure or defence.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// The group that it is listed under.
    pub family: Family,
    /// The scenario that differs in one respect and has a different outcome.
    pub twin: &'static str,
    /// Its headline.
    pub title: &'static str,
    /// What happens and why, for a reader who does not know the code.
    pub story: &'static str,
    /// The assumption that holds or is violated.
    pub assumption: &'static str,
    /// Where the scenario comes from, such as an article.
    pub told_by: &'static str,
    /// Builds its plan.
    pub plan: fn() -> Plan,
    /// [`run_into`](crate::run_into), instantiated with the scenario's rule set.
    pub run: fn(&Plan, &mut History),
    /// The expected verdicts, primary claim first. Unlisted claims are ignored.
    pub expected: &'static [(Claim, Verdict)],
}

/// A group of related scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Two workers and one payment, under progressively safer locks.
    Payment,
    /// The six failure schedules in Kleppmann's 2016 critique of Redlock, and the replies to it.
    Debate,
    /// Masters that lose data in a restart.
    Restarts,
    /// Clocks that are stepped, drift or stop.
    Clocks,
    /// Delayed messages, lost messages and partitions.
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

/// The result of running a scenario.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The plan that was run, with the time limit that its faults needed.
    pub plan: Plan,
    /// What happened.
    pub history: History,
    /// The verdicts.
    pub findings: Findings,
}

impl Outcome {
    /// Simulates and checks a plan, raising its time limit until its faults have played out.
    fn of(mut plan: Plan, model: LockModel, simulate: impl Fn(&Plan, &mut History)) -> Self {
        let mut history = History::default();
        loop {
            simulate(&plan, &mut history);
            let limit = plan.setting.ends;
            if history.ended >= limit {
                plan.setting.ends = limit.max(played_out(&plan, &history));
            }
            if plan.setting.ends == limit {
                let findings = Judge::for_model(model).judge_story(&plan, &history);
                return Self {
                    plan,
                    history,
                    findings,
                };
            }
        }
    }
}

impl Scenario {
    /// Renders a run as an HTML page. `replay` is the command that reproduces it.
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

    /// Runs the scenario. `seed` overrides its default random seed.
    pub fn run(&self, seed: Option<u64>) -> Outcome {
        let mut plan = (self.plan)();
        plan.seed = seed.unwrap_or(plan.seed);
        let model = file(self.name).map(ScenarioFile::model).unwrap_or_default();
        Outcome::of(plan, model, self.run)
    }

    /// Whether every verdict is the one expected.
    pub fn is_as_expected(&self, findings: &Findings) -> bool {
        let as_expected =
            |(claim, verdict): &(Claim, Verdict)| findings.verdict(*claim) == *verdict;
        self.expected.iter().all(as_expected)
    }
}

/// Every scenario of a [`Family`], in suggested reading order. [`files`] has some more.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    builtin::SCENARIOS.iter().map(|(scenario, _)| scenario)
}

/// Every built-in file with its name and heading: those of [`all`], then the other kinds of lock,
/// then the basics of Redlock.
pub fn files() -> impl Iterator<Item = (&'static str, &'static str, &'static ScenarioFile)> {
    let exclusive = builtin::SCENARIOS
        .iter()
        .map(|(of, file)| (of.name, of.family.title(), *file));
    let others = builtin::OTHERS
        .iter()
        .map(|(name, topic, file)| (*name, *topic, file));
    exclusive.chain(others)
}

/// The editable form of the built-in scenario of this name.
pub fn file(name: &str) -> Option<&'static ScenarioFile> {
    files().find_map(|(other, _, file)| (other == name).then_some(file))
}

/// The scenario of this name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    all().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod story_tests;
#[cfg(test)]
mod tests;
