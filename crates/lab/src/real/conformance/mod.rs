//! Tests any Redlock client on real masters, through the line protocol in `docs/clients.md`.
//!
//! A driver is a small program that wraps the client in that protocol. A check runs once under each
//! of its conditions, and each run gets its own masters and drivers. A driver must first acquire a
//! free lock, so that it cannot pass by refusing everything.

mod checks;
mod condition;
mod driver;
mod harness;
pub(super) mod reference;
mod wire;

pub use self::checks::CHECKS;
pub use self::reference::reference_driver;

use self::condition::Condition;
use self::harness::Harness;
use std::ffi::OsString;
use std::time::Duration;

/// One property of a client, and the faults that test it.
#[derive(Debug)]
pub struct Check {
    /// Its name on the command line.
    pub name: &'static str,
    /// What a client must do to pass.
    pub requirement: &'static str,
    /// Whether the Redlock specification requires it of a client.
    pub is_required: bool,
    /// An `Err` ends the check with that grade.
    script: fn(&mut Harness<'_>) -> Result<(), Grade>,
    /// The conditions under which the script is repeated after its plain run.
    conditions: &'static [Condition],
}

/// The result of a check, with the reason unless it passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grade {
    /// The client met the requirement.
    Pass,
    /// The client violated it.
    Fail(String),
    /// The check does not apply to this client, or observed too little for a grade.
    Skip(String),
    /// The driver or the servers did not work, so there is no verdict.
    Error(String),
}

/// A check's grade and evidence. Texts can contain anything that the driver printed.
#[derive(Clone, Debug)]
pub struct Report {
    /// The result.
    pub grade: Grade,
    /// Faults, commands, answers and keys, with their time since the start. They are from the run
    /// that failed, or else from the first.
    pub timeline: Vec<(Duration, String)>,
    /// The name and result of each condition, such as `error replies`, under which the check was
    /// repeated. A skipped one leaves the grade unchanged, and the first failure ends the check.
    pub conditions: Vec<(&'static str, Grade)>,
}

impl Check {
    /// Runs the check on the driver that `command` starts, waiting up to `timeout` for each answer.
    pub fn run(&self, command: &[OsString], timeout: Duration) -> Report {
        let mut report = self.run_under(Condition::Plain, command, timeout);
        for condition in self.conditions {
            match report.grade {
                Grade::Pass => {}
                // It can fail a client that was skipped for reporting no validity.
                Grade::Skip(_) if *condition == Condition::ShortTtl => {}
                _ => continue,
            }
            let (name, run) = (
                condition.name(),
                self.run_under(*condition, command, timeout),
            );
            report.conditions.push((name, run.grade.clone()));
            report.grade = match run.grade {
                Grade::Pass | Grade::Skip(_) => continue,
                Grade::Fail(reason) => Grade::Fail(format!("{name}: {reason}")),
                Grade::Error(reason) => Grade::Error(format!("{name}: {reason}")),
            };
            report.timeline = run.timeline;
        }
        report
    }

    fn run_under(&self, condition: Condition, command: &[OsString], timeout: Duration) -> Report {
        let (grade, timeline) = match Harness::start(condition, command, timeout) {
            Ok(mut harness) => {
                let grade = match (self.script)(&mut harness) {
                    Ok(()) => Grade::Pass,
                    Err(Grade::Error(reason)) if condition.may_be_rejected() => Grade::Skip(reason),
                    Err(grade) => grade,
                };
                (grade, harness.timeline())
            }
            Err(grade) => (grade, Vec::new()),
        };
        Report {
            grade,
            timeline,
            conditions: Vec::new(),
        }
    }
}

impl Grade {
    fn error(cause: impl std::fmt::Display) -> Self {
        Self::Error(cause.to_string())
    }
}
