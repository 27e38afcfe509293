//! Scenarios reach the same verdicts on real servers as in simulation.
//!
//! This binary also runs the client processes ([`real::hidden_mode`]), so it has its own `main`.
//! It imitates libtest's arguments and output for nextest. Arguments filter scenarios by substring.
#![expect(clippy::print_stdout, reason = "it says what a test runner says")]

use quorumlock_lab::claims::{Claim, Verdict};
use quorumlock_lab::narrative::narrate;
use quorumlock_lab::real::{self, RunError, soak};
use quorumlock_lab::scenario::{Outcome, ScenarioFile};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(status) = real::hidden_mode(&arguments) {
        return status;
    }
    let words = arguments.iter().skip(1).filter_map(|word| word.to_str());
    // `terse` is the value of `--format`, not a filter.
    let words: Vec<&str> = words
        .filter(|word| !word.starts_with('-') && *word != "terse")
        .collect();
    let has_flag = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let exact = has_flag("--exact");
    let is_wanted = |name: &str| {
        let matches = |word: &&str| name == *word || (!exact && name.contains(word));
        !has_flag("--ignored") && (words.is_empty() || words.iter().any(matches))
    };
    if has_flag("--list") {
        let names = real::all().map(|(name, _)| name).chain(["a_short_soak"]);
        for name in names.filter(|name| is_wanted(name)) {
            println!("{name}: test");
        }
        return ExitCode::SUCCESS;
    }
    let scenarios: Vec<_> = real::all().filter(|(name, _)| is_wanted(name)).collect();
    let failed = AtomicUsize::new(0);
    real::run_each(&scenarios, |name, scenario, outcome| {
        match compare(name, scenario, outcome) {
            Ok(()) => println!("test {name} ... ok"),
            Err(why) => {
                failed.fetch_add(1, Ordering::Relaxed);
                println!("test {name} ... FAILED\n{why}");
            }
        }
    });
    let mut failed = failed.into_inner();
    let mut all = scenarios.len();
    if is_wanted("a_short_soak") {
        all += 1;
        match a_short_soak() {
            Ok(()) => println!("test a_short_soak ... ok"),
            Err(why) => {
                failed += 1;
                println!("test a_short_soak ... FAILED\n{why}");
            }
        }
    }
    let (passed, result) = (all - failed, if failed == 0 { "ok" } else { "FAILED" });
    println!("\ntest result: {result}. {passed} passed; {failed} failed; 0 ignored");
    ExitCode::from(u8::from(failed > 0))
}

/// A short run of `quorumlock study soak`: no claim is violated, and the main ones are tested.
fn a_short_soak() -> Result<(), String> {
    let soaked = soak::run(3, Duration::from_secs(12), |_| {});
    let report = soaked.map_err(|error| error.to_string())?;
    if let Some(failure) = &report.broke {
        let part = &failure.part;
        let trace = narrate(&part.plan, &part.history, &part.findings);
        return Err(format!("{}\n{trace}", failure.why));
    }
    let main_claims = [
        Claim::OneHolder,
        Claim::Once,
        Claim::FencesGrow,
        Claim::Progress,
    ];
    let is_untested = |claim: &&Claim| report.of(**claim).tested == 0;
    if let Some(untested) = main_claims.iter().find(is_untested) {
        return Err(format!("{untested} was never put to the test"));
    }
    let injected: u64 = report.faults.values().sum();
    if injected < 10 || report.hand_overs < 10 || !report.is_good() {
        return Err(format!("{report:?}"));
    }
    Ok(())
}

/// Checks that both the real run and a simulation reach the scenario's expected verdicts.
fn compare(
    name: &str,
    scenario: &ScenarioFile,
    outcome: Result<Outcome, RunError>,
) -> Result<(), String> {
    let real = outcome.map_err(|error| error.to_string())?;
    write_page(name, scenario, &real).map_err(|error| error.to_string())?;
    let simulated = scenario.run().findings;
    let differs = |(claim, expected): &&(Claim, Verdict)| {
        [real.findings.verdict(*claim), simulated.verdict(*claim)] != [*expected; 2]
    };
    let Some((claim, expected)) = scenario.expected.iter().find(differs) else {
        return Ok(());
    };
    Err(format!(
        "{claim} is {} here, {} simulated, and should be {expected}\n{}",
        real.findings.verdict(*claim),
        simulated.verdict(*claim),
        narrate(&real.plan, &real.history, &real.findings)
    ))
}

/// Saves the run's HTML page next to those of the simulations, for manual inspection.
fn write_page(name: &str, scenario: &ScenarioFile, real: &Outcome) -> std::io::Result<()> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pages/real");
    std::fs::create_dir_all(&folder)?;
    let replay = format!("quorumlock study real {name}");
    let text = scenario.page(real, &replay);
    std::fs::write(folder.join(format!("{name}.html")), text)
}
