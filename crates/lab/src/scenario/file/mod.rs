//! The TOML format of scenarios, documented in `docs/scenarios.md`.
//!
//! Each key is declared once, in `keys.rs`, `lock.rs` or `fault.rs`. Reading, writing and overriding all use
//! those tables. A [`ScenarioFile`] that was parsed or overridden is within the simulator's limits,
//! so running it cannot panic.

mod assumption;
mod fault;
mod keys;
mod lock;
mod overrides;
mod read;
#[cfg(test)]
mod tests;
mod values;
mod variations;
#[cfg(test)]
mod verdict_tests;
mod write;

pub use self::fault::{FaultSummary, SnapPoint};
pub use self::overrides::Override;
pub use self::variations::{ClaimResult, Counterexample, Examination, FaultClass, Variations};

use self::fault::FaultSpec;
use self::lock::{ClientSpec, KindSpec};
use self::values::Size;
use super::Outcome;
use crate::ablation::Ablation;
use crate::claims::{Claim, Findings, Verdict};
use crate::history::{self, EventKind, History};
use crate::page::{PageOf, page};
use crate::plan::{ClientPlan, LockStrategy, Plan, Setting, Trigger};
use crate::time::Time;
use std::fmt;

/// The version of the format.
const VERSION: i64 = 1;

/// An editable scenario. [`Display`](fmt::Display) writes it as TOML.
#[derive(Clone, Debug)]
pub struct ScenarioFile {
    /// The headline.
    pub title: String,
    /// What happens and why. Like the next three fields, it may be empty.
    pub story: String,
    /// The assumption that holds or is violated.
    pub(crate) assumption: String,
    /// Where the scenario comes from.
    pub source: String,
    /// The name of a similar scenario with a different outcome.
    pub twin: String,
    /// The seed for delays and backoff.
    pub seed: u64,
    /// The disabled rule.
    pub(crate) without: Option<&'static Ablation>,
    /// The expected verdicts, primary claim first.
    pub expected: Vec<(Claim, Verdict)>,
    setting: Setting,
    kind: KindSpec,
    clients: Vec<ClientSpec>,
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
            kind: KindSpec::default(),
            clients: Vec::new(),
            faults: Vec::new(),
        }
    }

    /// Wraps a plan of the random search, such as a counterexample, without validating it.
    ///
    /// Such a plan has an exclusive lock, so its model says only which clients are plain ones, and
    /// which rule is disabled.
    pub fn from_plan(plan: Plan) -> Self {
        let client = |(index, client)| ClientSpec {
            is_plain: plan.model.is_plain(index),
            ..ClientSpec::of(client)
        };
        let mut file = Self {
            seed: plan.seed,
            setting: plan.setting,
            clients: (0..).zip(plan.clients).map(client).collect(),
            without: plan.model.without,
            ..Self::empty()
        };
        file.faults = FaultSpec::group(&plan.faults, file.size());
        file
    }

    /// The simulator's input.
    pub fn plan(&self) -> Plan {
        let faults = self.faults.iter().flat_map(FaultSpec::expand);
        Plan {
            seed: self.seed,
            setting: self.setting.clone(),
            clients: self
                .clients
                .iter()
                .map(|client| client.plan.clone())
                .collect(),
            faults: faults.chain(self.returning_replica()).collect(),
            model: self.model(),
        }
    }

    /// Runs the scenario, beyond its time limit if a fault has not played out by then.
    pub fn run(&self) -> Outcome {
        Outcome::of(self.plan())
    }

    /// Whether every verdict is the one expected.
    pub fn is_as_expected(&self, findings: &Findings) -> bool {
        let mut expected = self.expected.iter();
        expected.all(|(claim, verdict)| findings.verdict(*claim) == *verdict)
    }

    /// The assumption, the source, the lock and the disabled rule with their labels, where they
    /// apply.
    pub fn notes(&self) -> Vec<(&'static str, &str)> {
        let clients = || self.clients.iter();
        let lock = match clients().filter(|client| client.is_plain).count() {
            0 => "",
            all if all == self.clients.len() => "the plain client of the Redlock specification",
            _ => "some clients are the plain client of the Redlock specification",
        };
        let disabled = self
            .without
            .filter(|rule| clients().any(|client| (rule.affects)(&client.plan)));

        let mut notes = vec![
            ("Assumption", self.assumption.as_str()),
            ("Source", &self.source),
            ("Lock", lock),
            ("Disabled rule", disabled.map_or("", |rule| rule.name)),
        ];
        notes.retain(|(_, text)| !text.is_empty());
        notes
    }

    /// Renders a run as an HTML page. `replay` is the command that reproduces it.
    pub fn page(&self, outcome: &Outcome, replay: &str) -> String {
        page(&PageOf {
            title: &self.title,
            story: &self.story,
            notes: &self.notes_for(outcome),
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
            let remarks = self.remarks_on(index, client, history);
            warnings.extend(remarks.map(|text| format!("client {} {text}", history::name(index))));
        }

        for (number, fault) in (1..).zip(self.faults(history)) {
            if fault.at.is_none() {
                warnings.push(format!("fault {number} was never triggered"));
            }
        }
        warnings
    }

    /// Says which of a client's settings had no effect, without the client's name.
    fn remarks_on(
        &self,
        index: u8,
        spec: &ClientSpec,
        history: &History,
    ) -> impl Iterator<Item = &'static str> {
        let Setting { resource, ends, .. } = self.setting;
        let ClientSpec {
            plan: client,
            is_plain,
            has_unfenced_reads,
            clock_ahead_ms,
            ..
        } = spec;

        let is_naive = client.recipe != LockStrategy::Quorumlock && !is_plain;
        let has_fence = client.recipe == LockStrategy::Quorumlock && client.fenced;
        let mut triggers = self.faults.iter().map(|fault| fault.when);
        let has_fault_at_check = triggers.any(|when| when == Trigger::Checks(index));

        let remarks = [
            (
                client.starts >= ends.max(history.ended).since(Time::ZERO),
                "starts after the time-limit",
            ),
            (
                is_naive && (client.fenced || client.once || client.list.len() > 1),
                "does not use quorumlock, so it ignores fencing, try-once and all masters but its first",
            ),
            (
                is_naive && client.gap > ClientPlan::default().gap,
                "never checks its lock, so it ignores write-gap",
            ),
            (
                !is_naive && client.gap.is_zero() && has_fault_at_check,
                "has a write-gap of 0s, so it writes before the fault at its check; no real client can ensure that",
            ),
            (
                is_naive && self.setting.extension.is_some(),
                "has a naive lock or none, so it ignores extension-ttl",
            ),
            (
                self.without.is_some_and(|rule| !(rule.affects)(client)),
                match has_fence {
                    true => "is not affected by `without`: with fencing, it keeps this rule",
                    false => "is not affected by `without`, which disables a rule of quorumlock",
                },
            ),
            (
                !has_fence && (resource.fence || *is_plain && client.fenced),
                "has no fencing token, so the account cannot check one",
            ),
            (
                !has_fence && *has_unfenced_reads,
                "has no fencing token, so it ignores fence-reads",
            ),
            (
                resource.token && !client.recipe.has_owner_token(),
                "has no owner token, so the account cannot check one",
            ),
            (
                *clock_ahead_ms != 0 && self.model().period.is_none(),
                "has no periodic job, so its clock-offset has no effect",
            ),
        ];
        remarks
            .into_iter()
            .filter_map(|(applies, text)| applies.then_some(text))
    }

    /// Summarizes each `[[fault]]` and its part in a run.
    pub fn faults(&self, history: &History) -> Vec<FaultSummary> {
        let mut next = 0;
        let summary = |fault: &FaultSpec| {
            let start = u8::try_from(next).map(EventKind::FaultBegins);
            next += fault.expand().len();
            let event = history.events.iter().find(|event| Ok(event.what) == start);
            fault.summary(event.map(|event| event.at), self.size())
        };
        self.faults.iter().map(summary).collect()
    }

    /// The events of the run at which the fault with this index could begin, in order of time.
    ///
    /// A fixed time rarely hits a gap as short as that between a check and its write. The triggers
    /// of `original`'s faults are included, so that a moved fault can return to its place.
    pub fn snap_points(&self, index: usize, original: &Self) -> Vec<SnapPoint> {
        let mut others = self.clone();
        let Some(fault) = self.faults.get(index) else {
            return Vec::new();
        };
        // Until it begins, a fault has no effect on the history.
        others.faults.remove(index);
        // Among equal times, its own original trigger comes first.
        let known = original
            .faults
            .get(index)
            .into_iter()
            .chain(&original.faults);
        fault.snap_points(
            known.map(|fault| fault.when),
            &others.run().history,
            self.size(),
        )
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
        if setting.max_ttl < setting.ttl {
            Err(("max-ttl", "must be at least ttl".to_owned()))
        } else if setting.extension > Some(setting.max_ttl) {
            Err(("extension-ttl", "must be at most max-ttl".to_owned()))
        } else if setting.most_delay < setting.least_delay {
            Err(("max-latency", "must be at least min-latency".to_owned()))
        } else if faults.sum::<usize>() > MAX_FAULTS {
            let message = format!("the limit is {MAX_FAULTS} faults, counting each target");
            Err(("fault", message))
        } else {
            self.validate_kind()
                .map_err(|(key, message)| (key, message.to_owned()))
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
