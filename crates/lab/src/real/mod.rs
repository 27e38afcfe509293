//! Runs scenarios on real servers, with real process and network faults.
//!
//! The masters are `redis-server` processes and the clients are copies of the current executable.
//! The calling process coordinates them, advancing on observed events rather than on time. The
//! result is a [`History`](crate::history::History) that is checked against the same claims as a
//! simulated one. Scenarios that disable a rule, suspend a host or change a clock's rate can only
//! be simulated.
//!
//! In every scenario, a job reads an account and charges it unless that has been done. The account
//! is the resource that the lock protects.
//!
//! | file | job |
//! |---|---|
//! | `scripts.rs`, `scripts/` | the script for each supported scenario |
//! | `testbed.rs`, `inject.rs` | servers, relays and client processes; fault injection |
//! | `coordinator.rs`, `protocol.rs` | client breakpoints and the control protocol |
//! | `client/` | the client processes |
//! | `capture.rs`, `record.rs`, `record/` | building a history from captured traffic |
//! | `measured.rs` | the plan with measured durations |
//! | [`soak`] | random faults for any duration |
//! | [`conformance`] | a report card for any Redlock client |
//!
//! A program that uses this module must call [`hidden_mode`] at the start of `main`.

mod capture;
mod client;
mod clock;
pub mod conformance;
mod coordinator;
mod inject;
mod measured;
mod protocol;
mod record;
mod scripts;
pub mod soak;
mod testbed;

use self::scripts::Script;
use self::testbed::Testbed;
use crate::claims::Judge;
use crate::narrative::narrate;
use crate::plan::{LockModel, Plan, Setting};
use crate::scenario::{self, Outcome, ScenarioFile};
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The hidden first argument of a client's process.
const HIDDEN: &str = "@laboratory-client";

/// Runs this process as a scenario's client if the arguments request it. Call it first in `main`.
#[expect(
    clippy::print_stderr,
    reason = "a client's stderr is the log that the coordinator reads"
)]
pub fn hidden_mode(arguments: &[OsString]) -> Option<ExitCode> {
    let main = match arguments.get(1)?.to_str()? {
        HIDDEN => client::main,
        conformance::reference::HIDDEN => conformance::reference::main,
        _ => return None,
    };
    Some(match main(arguments.get(2..)?) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::FAILURE
        }
    })
}

/// The scenarios that can run on real servers, with their names, in reading order.
pub fn all() -> impl Iterator<Item = (&'static str, &'static ScenarioFile)> {
    scenario::files().filter_map(|(name, _, file)| find(name).map(|_| (name, file)))
}

/// Runs the built-in scenario of this name on real servers.
///
/// # Errors
/// The scenario is not in [`all`], a program is missing, or an expected event did not occur. An
/// error is not a verdict on the lock.
pub fn run(name: &str) -> Result<Outcome, RunError> {
    let script = find(name).ok_or_else(|| {
        RunError::new(format!(
            "{name} cannot run on real servers; it can only be simulated"
        ))
    })?;
    let mut testbed = Testbed::start(script.name, script.plan())?;
    (script.steps)(&mut testbed)?;
    let history = record::history(&testbed);
    let mut plan = measured::measured(&testbed.plan, &history);
    drop(testbed);
    let findings = Judge::after(0).judge_story(&plan, &history);
    let exchanges = narrate(&plan, &history, &findings).exchanges;
    measured::measure_delays(&mut plan, &exchanges);
    Ok(Outcome {
        plan,
        history,
        findings,
    })
}

/// The number of concurrent scenarios. They mostly wait for keys to expire.
const CONCURRENCY: usize = 8;

/// Runs scenarios concurrently and calls `callback` with each result as it completes.
///
/// # Panics
/// If `callback` panics.
pub fn run_each<'a>(
    scenarios: &[(&'a str, &ScenarioFile)],
    callback: impl Fn(&'a str, &ScenarioFile, Result<Outcome, RunError>) + Sync,
) {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some((name, file)) = scenarios.get(next.fetch_add(1, Ordering::Relaxed)) {
            callback(name, file, run(name));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(work);
        }
    });
}

fn find(name: &str) -> Option<&'static Script> {
    scripts::all().find(|script| script.name == name)
}

impl Script {
    /// The scenario's plan, with TTLs long enough for a busy host.
    fn plan(&self) -> Plan {
        #[expect(
            clippy::expect_used,
            reason = "a test checks that every script has a scenario"
        )]
        let scenario = scenario::file(self.name).expect("a scenario with the script's name");
        let mut plan = scenario.plan();
        plan.model = LockModel {
            is_real: true,
            plain: plan.model.plain,
            ..LockModel::default()
        };
        plan.setting.ttl = self.ttl;
        plan.setting.max_ttl = self.ttl;
        plan.setting.soon = scripts::SOON;
        // A real run ends with its script, not at the planned time.
        plan.setting.ends = Setting::default().ends;
        plan
    }
}

/// An error that prevented a run on real servers from completing.
#[derive(Clone, Debug)]
pub struct RunError(String);

impl RunError {
    fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RunError {}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string())
    }
}
