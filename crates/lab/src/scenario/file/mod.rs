//! The TOML format of scenarios, documented in `docs/scenarios.md`.
//!
//! Each key is declared once, in `keys.rs` or `fault.rs`. Reading, writing and overriding all use
//! those tables. A [`ScenarioFile`] that was parsed or overridden is within the simulator's limits,
//! so running it cannot panic.

mod fault;
mod keys;
mod overrides;
mod read;
#[cfg(test)]
mod tests;
mod values;
mod write;

pub use self::fault::FaultSummary;
pub use self::overrides::Override;

use self::fault::FaultSpec;
use self::values::Size;
use super::Outcome;
use crate::ablation::Ablation;
use crate::claims::{Claim, Findings, Judge, Verdict};
use crate::history::{self, History, What};
use crate::page::{PageOf, page};
use crate::plan::{ClientPlan, Plan, Recipe, Setting};
use crate::rules::All;
use crate::run_into;
use crate::time::Time;
use crate::world::MAX_EVENTS;
use std::fmt;

/// The version of the format.
const VERSION: i64 = 1;

/// An editable scenario. [`Display`](fmt::Display) writes it as TOML.
///
/// ```
/// use quorumlock_lab::claims::{Claim, Verdict};
/// use quorumlock_lab::scenario::ScenarioFile;
///
/// let mut file = ScenarioFile::parse(b"version = 1\n[[client]]\n[[client]]")?;
/// assert_eq!(file.run().findings.verdict(Claim::Once), Verdict::Upheld);
/// file.apply(&["lock=none".parse()?])?;
/// assert_eq!(file.run().findings.verdict(Claim::Once), Verdict::Broken);
/// # Ok::<(), quorumlock_lab::scenario::FileError>(())
/// ```
#[derive(Clone, Debug)]
pub struct ScenarioFile {
    /// The headline.
    pub title: String,
    /// What happens and why. Like the next three fields, it may be empty.
    pub story: String,
    /// The assumption that holds or is violated.
    pub assumption: String,
    /// Where the scenario comes from.
    pub source: String,
    /// The name of a similar scenario with a different outcome.
    pub twin: String,
    /// The seed for delays and backoff.
    pub seed: u64,
    /// The disabled rule.
    pub without: Option<&'static Ablation>,
    /// The expected verdicts, primary claim first.
    pub expected: Vec<(Claim, Verdict)>,
    setting: Setting,
    clients: Vec<ClientPlan>,
    faults: Vec<FaultSpec>,
}

impl ScenarioFile {
    /// The maximum size of a file, in bytes.
    pub const MAX_BYTES: usize = 64 * 1024;

    fn empty() -> Self {
        Self {
            title: "Untitled scenario".to_owned(),
            story: String::new(),
            assumption: String::new(),
            source: String::new(),
            twin: String::new(),
            seed: 1,
            without: None,
            expected: Vec::new(),
            setting: Setting::default(),
            clients: Vec::new(),
            faults: Vec::new(),
        }
    }

    /// Wraps a plan, such as a counterexample, without validating it.
    pub fn from_plan(plan: Plan) -> Self {
        let mut file = Self {
            seed: plan.seed,
            setting: plan.setting,
            clients: plan.clients,
            ..Self::empty()
        };
        file.faults = FaultSpec::group(&plan.faults, file.size());
        file
    }

    /// The simulator's input.
    pub fn plan(&self) -> Plan {
        Plan {
            seed: self.seed,
            setting: self.setting.clone(),
            clients: self.clients.clone(),
            faults: self.faults.iter().flat_map(FaultSpec::expand).collect(),
        }
    }

    /// Simulates `plan` under this scenario's rules.
    pub(super) fn simulate(&self, plan: &Plan, history: &mut History) {
        match self.without {
            Some(rule) => (rule.run)(plan, history),
            None => run_into::<All>(plan, history),
        }
    }

    /// Runs the scenario.
    pub fn run(&self) -> Outcome {
        let (plan, mut history) = (self.plan(), History::default());
        self.simulate(&plan, &mut history);
        Outcome {
            findings: Judge::default().judge_story(&plan, &history),
            plan,
            history,
        }
    }

    /// Whether every verdict is the one expected.
    pub fn is_as_expected(&self, findings: &Findings) -> bool {
        let mut expected = self.expected.iter();
        expected.all(|(claim, verdict)| findings.verdict(*claim) == *verdict)
    }

    /// The assumption, the source and the disabled rule with their labels, where given.
    pub fn notes(&self) -> Vec<(&'static str, &str)> {
        let mut notes = vec![
            ("Assumption", self.assumption.as_str()),
            ("Source", &self.source),
            ("Disabled rule", self.without.map_or("", |rule| rule.name)),
        ];
        notes.retain(|(_, text)| !text.is_empty());
        notes
    }

    /// Renders a run as an HTML page. `replay` is the command that reproduces it.
    pub fn page(&self, outcome: &Outcome, replay: &str) -> String {
        page(&PageOf {
            title: &self.title,
            story: &self.story,
            notes: &self.notes(),
            plan: &outcome.plan,
            history: &outcome.history,
            findings: &outcome.findings,
            expected: &self.expected,
            replay,
        })
    }

    /// Describes the parts of the scenario that had no effect in this run.
    pub fn warnings(&self, history: &History) -> Vec<String> {
        let mut warnings = Vec::new();
        for (index, client) in (0..).zip(&self.clients) {
            if client.starts >= self.setting.ends.since(Time::ZERO) {
                let name = history::name(index);
                warnings.push(format!("client {name} starts after the time-limit"));
            }
            let is_ignored = client.fenced || client.once || client.list.len() > 1;
            if client.recipe != Recipe::Quorumlock && is_ignored {
                warnings.push(format!(
                    "client {} does not use quorumlock, so it ignores fencing, try-once and all masters but its first",
                    history::name(index)
                ));
            }
        }
        for (number, fault) in (1..).zip(self.faults(history)) {
            if fault.at.is_none() {
                warnings.push(format!("fault {number} was never triggered"));
            }
        }
        if history.events.len() > MAX_EVENTS {
            warnings.push(format!(
                "the run was stopped after {MAX_EVENTS} events, so work may be unfinished"
            ));
        }
        warnings
    }

    /// Summarizes each `[[fault]]` and its part in a run.
    pub fn faults(&self, history: &History) -> Vec<FaultSummary> {
        let mut next = 0;
        let summary = |fault: &FaultSpec| {
            let start = u8::try_from(next).map(What::Struck);
            next += fault.expand().len();
            let event = history.events.iter().find(|event| Ok(event.what) == start);
            fault.summary(event.map(|event| event.at), self.size())
        };
        self.faults.iter().map(summary).collect()
    }

    fn size(&self) -> Size {
        Size {
            masters: u8::try_from(self.setting.masters).unwrap_or(u8::MAX),
            clients: u8::try_from(self.clients.len()).unwrap_or(u8::MAX),
        }
    }

    /// Checks the limits that involve several keys. An error names the key to change.
    fn validate(&self) -> Result<(), (&'static str, String)> {
        /// Events identify a fault by a `u8`.
        const MAX_FAULTS: usize = 200;
        let setting = &self.setting;
        let faults = self.faults.iter().map(|fault| fault.expand().len());
        if setting.longest_ttl < setting.ttl {
            Err(("max-ttl", "must be at least ttl".to_owned()))
        } else if setting.extension > Some(setting.longest_ttl) {
            Err(("extension-ttl", "must be at most max-ttl".to_owned()))
        } else if setting.most_delay < setting.least_delay {
            Err(("max-latency", "must be at least min-latency".to_owned()))
        } else if faults.sum::<usize>() > MAX_FAULTS {
            let message = format!("the limit is {MAX_FAULTS} faults, counting each target");
            Err(("fault", message))
        } else {
            Ok(())
        }
    }
}

/// An invalid scenario file or override. The message names the line and the key, where known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError(String);

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for FileError {}
