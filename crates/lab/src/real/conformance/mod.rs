//! Tests any Redlock client on real masters, through the line protocol in `docs/clients.md`.
//!
//! A driver is a small program that wraps the client in that protocol. Each check gets its own
//! masters and drivers. A driver must first acquire a free lock, so that it cannot pass by refusing
//! everything.

mod checks;
mod driver;
mod harness;
pub(super) mod reference;
mod wire;

pub use self::checks::CHECKS;
pub use self::reference::reference_driver;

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
#[non_exhaustive]
pub struct Report {
    /// The result.
    pub grade: Grade,
    /// Faults, commands, answers and keys, with their time since the start.
    pub timeline: Vec<(Duration, String)>,
}

impl Check {
    /// Runs the check on the driver that `command` starts, waiting up to `timeout` for each answer.
    pub fn run(&self, command: &[OsString], timeout: Duration) -> Report {
        match Harness::start(command, timeout) {
            Ok(mut harness) => Report {
                grade: (self.script)(&mut harness).err().unwrap_or(Grade::Pass),
                timeline: harness.timeline(),
            },
            Err(grade) => Report {
                grade,
                timeline: Vec::new(),
            },
        }
    }
}

impl Grade {
    fn error(cause: impl std::fmt::Display) -> Self {
        Self::Error(cause.to_string())
    }
}
