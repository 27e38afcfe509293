//! `study list`, `study run`, `study export` and `study all`: simulated scenarios.
//!
//! A scenario expects a verdict (upheld, broken or unknown) for some claims, which are properties
//! such as mutual exclusion.

use std::fmt::{Display, Write as _};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use quorumlock_lab::claims::{Claim, Findings, Verdict};
use quorumlock_lab::narrative::{Narrative, details, exact, narrate, setting};
use quorumlock_lab::real;
use quorumlock_lab::scenario::{self, Outcome, Override, ScenarioFile};
use serde_json::{Value, json};

use super::portable::playground::scenarios;
use super::portable::text::{as_arguments, shell_word};
use super::{unknown, verdict, with_page};
use crate::args::study::{RunArgs, ScenarioArgs};
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::output::{names, render};
use crate::sys::exit::Exit;

/// Lists the scenarios by family.
pub(super) fn list() -> Answer {
    let mut text = String::new();
    let mut last = "";
    for (name, family, file) in scenario::files() {
        if std::mem::replace(&mut last, family) != family {
            let break_before = if text.is_empty() { "" } else { "\n" };
            line(&mut text, &format!("{break_before}{family}"));
        }
        let mark = if can_be_real(name) { "*" } else { " " };
        line(&mut text, &format!("{mark} {name:34} {}", file.title));
    }
    line(
        &mut text,
        "\n* also runs on real servers, with `study real`",
    );
    let json = scenarios().map(|(name, mut json)| {
        json["real"] = json!(can_be_real(name));
        json
    });
    Answer {
        text,
        json: Some(json!({ "scenarios": json.collect::<Vec<Value>>() })),
        ..Answer::only(Exit::Done)
    }
}

fn can_be_real(name: &str) -> bool {
    real::all().any(|(other, _)| other == name)
}

/// The names of the built-in scenarios.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    scenario::files().map(|(name, ..)| name)
}

/// Whether an argument names a built-in scenario or a file.
pub(super) fn is_scenario(path: &Path) -> bool {
    let name = path.to_string_lossy();
    scenario::file(&name).is_some() || name.contains(['/', '.']) || path.exists()
}

/// Finds a built-in scenario or reads a file, and applies the changes.
pub(super) fn load(
    path: &Path,
    seed: Option<u64>,
    changes: &[Override],
) -> Result<ScenarioFile, Failure> {
    let name = path.to_string_lossy();
    let mut file = match scenario::file(&name) {
        Some(file) => file.clone(),
        None if is_scenario(path) => read(path)?,
        None => return Err(unknown("scenario", &name, names())),
    };
    file.seed = seed.unwrap_or(file.seed);
    for warning in file.apply(changes)? {
        render::warn(&warning);
    }
    Ok(file)
}

fn read(path: &Path) -> Result<ScenarioFile, Failure> {
    let invalid =
        |error: &dyn Display| Failure::bad_input(format!("{}: {error}", names::show_path(path)));
    let (mut bytes, limit) = (Vec::new(), ScenarioFile::MAX_BYTES as u64 + 1);
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|error| invalid(&error))?;
    ScenarioFile::parse(&bytes).map_err(|error| invalid(&error))
}

/// Prints a scenario as TOML.
pub(super) fn export(args: &ScenarioArgs, changes: &[Override]) -> Result<Answer, Failure> {
    let text = load(&args.name, args.seed, changes)?.to_string();
    Ok(Answer {
        json: Some(json!({ "toml": text })),
        text,
        ..Answer::only(Exit::Done)
    })
}

/// Runs one scenario and prints its trace.
pub(super) fn run(args: &RunArgs, changes: &[Override]) -> Result<Answer, Failure> {
    let scenario = &load(&args.scenario.name, args.scenario.seed, changes)?;
    let outcome = scenario.run();
    for warning in scenario.warnings(&outcome.history) {
        render::warn(&warning);
    }
    let name = args.scenario.name.to_string_lossy();
    let seed = format!("Seed {}", scenario.seed);
    let replay = format!(
        "quorumlock study run {} --seed {}{}",
        shell_word(&name),
        scenario.seed,
        as_arguments(changes)
    );
    let as_expected = scenario.is_as_expected(&outcome.findings);
    let mut json = json!({
        "scenario": name,
        "seed": outcome.plan.seed,
        "events": outcome.history.events.len(),
        "fingerprint": format!("{:016x}", outcome.history.fingerprint()),
        "as_expected": as_expected,
        "claims": claims(&scenario.expected, &outcome.findings),
        "replay": replay,
    });
    if args.full {
        json["steps"] = super::history::steps(&outcome);
        json["history"] = super::history::events(&outcome);
    }
    let answer = Answer {
        text: format_report(scenario, &outcome, args.full, &seed, &replay),
        json: Some(json),
        ..Answer::only(verdict(as_expected))
    };
    let page = || scenario.page(&outcome, &replay);
    Ok(with_page(answer, args.page.as_deref(), page))
}

/// Formats a run: description, settings, trace, verdicts and replay command.
///
/// `from` introduces the settings, such as "Seed 7" or "On real servers".
pub(super) fn format_report(
    scenario: &ScenarioFile,
    outcome: &Outcome,
    full: bool,
    from: &str,
    replay: &str,
) -> String {
    let narrative = narrate(&outcome.plan, &outcome.history, &outcome.findings);
    let mut text = format!("{}\n\n", scenario.title);
    if !scenario.story.is_empty() {
        line(&mut text, &format!("{}\n", scenario.story));
    }
    for (label, note) in scenario.notes_for(outcome) {
        line(&mut text, &format!("{label}: {note}"));
    }
    line(&mut text, &format!("{from}: {}", setting(&outcome.plan)));
    if full {
        for detail in details(&outcome.plan) {
            line(&mut text, &detail.to_string());
        }
    }
    text += &format!("\n{narrative}\n");
    if full {
        line(&mut text, &messages(&narrative));
    }
    for (claim, expected) in reported(&scenario.expected, &outcome.findings) {
        if expected.is_none() && !outcome.findings.bears_on(claim) {
            continue;
        }
        let actual = outcome.findings.verdict(claim);
        let note = match expected {
            Some(expected) if expected == actual => " (as expected)",
            Some(_) => " (NOT as expected)",
            None => "",
        };
        let reason = outcome
            .findings
            .why_unknown(claim)
            .map_or(String::new(), |reason| format!(": {reason}"));
        line(
            &mut text,
            &format!(
                "{actual:8} {}{reason}{note}",
                outcome.findings.sentence(claim)
            ),
        );
    }
    line(&mut text, &format!("\nReplay: {replay}"));
    text
}

/// Every request to a master with its outcome, by the time at which it was sent.
pub(super) fn messages(narrative: &Narrative) -> String {
    let mut text = format!("Messages to masters: {}\n", narrative.exchanges.len());
    for exchange in &narrative.exchanges {
        let at = exchange.sent.map(exact).unwrap_or_default();
        line(&mut text, &format!("{at:>14}  {}", exchange.sentence()));
    }
    text
}

/// Every scenario's verdicts, a line each.
pub(super) fn all(seed: Option<u64>) -> Answer {
    let (mut text, mut matched, mut json) = (String::new(), 0, Vec::new());
    for (name, _, file) in scenario::files() {
        let mut file = file.clone();
        file.seed = seed.unwrap_or(file.seed);
        let findings = file.run().findings;
        matched += usize::from(file.is_as_expected(&findings));
        line(&mut text, &verdicts(name, &file.expected, &findings));
        json.push(verdicts_json(name, &file.expected, &findings));
    }
    let all = json.len();
    line(
        &mut text,
        &format!("\n{matched} of {all} scenarios had the expected verdicts"),
    );
    let seed = seed.map_or(String::new(), |seed| format!(" --seed {seed}"));
    line(&mut text, &format!("Replay: quorumlock study all{seed}"));
    Answer {
        text,
        json: Some(json!({ "as_expected": matched == all, "scenarios": json })),
        ..Answer::only(verdict(matched == all))
    }
}

/// A scenario's verdicts in a line.
pub(super) fn verdicts(name: &str, expected: &[(Claim, Verdict)], findings: &Findings) -> String {
    let verdicts = expected.iter().map(|(claim, expected)| {
        let actual = findings.verdict(*claim);
        let wrong = if actual == *expected {
            ""
        } else {
            " (NOT as expected)"
        };
        format!("{claim} {actual}{wrong}")
    });
    let verdicts: Vec<String> = verdicts.collect();
    let mark = if is_met(expected, findings) {
        "ok "
    } else {
        "BAD"
    };
    format!("{mark} {name:34} {}", verdicts.join(", "))
}

/// A scenario's verdicts as JSON.
pub(super) fn verdicts_json(
    name: &str,
    expected: &[(Claim, Verdict)],
    findings: &Findings,
) -> Value {
    json!({ "scenario": name, "as_expected": is_met(expected, findings), "claims": claims(expected, findings) })
}

fn is_met(expected: &[(Claim, Verdict)], findings: &Findings) -> bool {
    expected
        .iter()
        .all(|(claim, verdict)| findings.verdict(*claim) == *verdict)
}

/// The claims with an expected verdict or, if there are none, all that were tested or cut short.
fn reported(expected: &[(Claim, Verdict)], findings: &Findings) -> Vec<(Claim, Option<Verdict>)> {
    if expected.is_empty() {
        let tested = Claim::ALL
            .into_iter()
            .filter(|claim| findings.is_tested(*claim) || findings.why_unknown(*claim).is_some());
        return tested.map(|claim| (claim, None)).collect();
    }
    expected
        .iter()
        .map(|(claim, verdict)| (*claim, Some(*verdict)))
        .collect()
}

fn claims(expected: &[(Claim, Verdict)], findings: &Findings) -> Vec<Value> {
    let claim = |(claim, expected): (Claim, Option<Verdict>)| {
        let mut json = json!({
            "claim": claim.name(),
            "verdict": findings.verdict(claim).to_string(),
            "expected": expected.map(|expected| expected.to_string()),
        });
        if let Some(reason) = findings.why_unknown(claim) {
            json["reason"] = json!(reason);
        }
        json
    };
    reported(expected, findings)
        .into_iter()
        .map(claim)
        .collect()
}

/// Adds a line; writing to a string cannot fail.
pub(super) fn line(text: &mut String, words: &str) {
    writeln!(text, "{words}").unwrap_or_default();
}
