//! Named scenarios, each with a description, a fault schedule and expected verdicts.

mod builtin;
mod file;

pub use self::file::{
    ClaimResult, Counterexample, Examination, FaultClass, FaultSummary, FileError, Override,
    ScenarioFile, SnapPoint, Variations,
};

use crate::claims::{Findings, Judge, played_out};
use crate::history::History;
use crate::plan::Plan;
use crate::simulator;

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
    fn of(mut plan: Plan) -> Self {
        let mut history = History::default();
        loop {
            simulator::run_into(&plan, &mut history);
            let limit = plan.setting.ends;
            if history.ended >= limit {
                plan.setting.ends = limit.max(played_out(&plan, &history));
            }
            if plan.setting.ends == limit {
                let findings = Judge::default().judge_story(&plan, &history);
                return Self {
                    plan,
                    history,
                    findings,
                };
            }
        }
    }
}

/// Every built-in scenario with its name and its family's heading, in suggested reading order.
pub fn files() -> impl Iterator<Item = (&'static str, &'static str, &'static ScenarioFile)> {
    builtin::FILES
        .iter()
        .map(|(name, family, file)| (*name, *family, file))
}

/// The built-in scenario of this name.
pub fn file(name: &str) -> Option<&'static ScenarioFile> {
    files().find_map(|(other, _, file)| (other == name).then_some(file))
}

#[cfg(test)]
mod story_tests;
#[cfg(test)]
mod tests;
