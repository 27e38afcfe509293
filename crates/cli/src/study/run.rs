//! `study list`, `study run` and `study all`: simulated scenarios.

use std::fmt::Write as _;

use quorumlock_lab::claims::{Claim, Findings, Verdict};
use quorumlock_lab::history::History;
use quorumlock_lab::plan::Plan;
use quorumlock_lab::real;
use quorumlock_lab::scenario::{self, Outcome, Scenario};
use quorumlock_lab::telling::{setting, tell};
use serde_json::{Value, json};

use super::{unknown, verdict, with_page};
use crate::args::study::RunArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::render::Answer;

/// Lists the scenarios by family.
pub(super) fn list() -> Answer {
    let mut text = String::new();
    let mut family = None;
    for scenario in scenario::all() {
        if family != Some(scenario.family) {
            family = Some(scenario.family);
            let break_before = if text.is_empty() { "" } else { "\n" };
            line(
                &mut text,
                &format!("{break_before}{}", scenario.family.title()),
            );
        }
        let mark = if can_be_real(scenario) { "*" } else { " " };
        line(
            &mut text,
            &format!("{mark} {:34} {}", scenario.name, scenario.title),
        );
    }
    line(
        &mut text,
        "\n* also runs on real servers, with `study real`",
    );
    let json = scenario::all().map(|scenario| {
        json!({
            "name": scenario.name,
            "family": scenario.family.title(),
            "title": scenario.title,
            "twin": scenario.twin,
            "real": can_be_real(scenario),
        })
    });
    Answer {
        text,
        json: Some(json!({ "scenarios": json.collect::<Vec<Value>>() })),
        ..Answer::only(Exit::Done)
    }
}

fn can_be_real(scenario: &Scenario) -> bool {
    real::all().any(|real| real.name == scenario.name)
}

/// Runs one scenario and prints its trace.
pub(super) fn run(args: &RunArgs) -> Result<Answer, Failure> {
    let Some(scenario) = scenario::find(&args.name) else {
        return Err(unknown(
            "scenario",
            &args.name,
            scenario::all().map(|of| of.name),
        ));
    };
    let outcome = scenario.run(args.seed);
    let seed = format!("Seed {}", outcome.plan.seed);
    let replay = format!(
        "quorumlock study run {} --seed {}",
        scenario.name, outcome.plan.seed
    );
    let as_expected = scenario.is_as_expected(&outcome.findings);
    let answer = Answer {
        text: format_report(scenario, &outcome, args.full, &seed, &replay),
        json: Some(json!({
            "scenario": scenario.name,
            "seed": outcome.plan.seed,
            "events": outcome.history.events.len(),
            "fingerprint": format!("{:016x}", outcome.history.fingerprint()),
            "as_expected": as_expected,
            "claims": claims(scenario, &outcome.findings),
            "replay": replay,
        })),
        ..Answer::only(verdict(as_expected))
    };
    let page = || scenario.page(&outcome, &replay);
    Ok(with_page(answer, args.page.as_deref(), page))
}

/// Formats a run: description, settings, trace, verdicts and replay command.
pub(super) fn format_report(
    scenario: &Scenario,
    outcome: &Outcome,
    full: bool,
    from: &str,
    replay: &str,
) -> String {
    let telling = tell(&outcome.plan, &outcome.history, &outcome.findings);
    let mut text = format!("{}\n\n{}\n", scenario.title, scenario.story);
    line(&mut text, &format!("\nAssumption: {}", scenario.assumption));
    line(&mut text, &format!("Source: {}", scenario.told_by));
    line(&mut text, &format!("{from}: {}", setting(&outcome.plan)));
    if full {
        text += &dump_plan(&outcome.plan);
    }
    text += &format!("\n{telling}\n");
    if full {
        line(&mut text, &dump_events(&outcome.history));
    }
    for (claim, expected) in scenario.expected {
        let actual = outcome.findings.verdict(*claim);
        let note = if actual == *expected {
            "as expected"
        } else {
            "NOT as expected"
        };
        line(
            &mut text,
            &format!("{actual:8} {} ({note})", claim.sentence()),
        );
    }
    line(&mut text, &format!("\nReplay: {replay}"));
    text
}

/// Dumps the plan in `Debug` format.
pub(super) fn dump_plan(plan: &Plan) -> String {
    let mut text = format!("{:?}\n", plan.setting);
    let clients = plan.clients.iter();
    clients.for_each(|client| line(&mut text, &format!("{client:?}")));
    let faults = plan.faults.iter();
    faults.for_each(|fault| line(&mut text, &format!("{fault:?}")));
    text
}

/// Dumps every event in `Debug` format.
pub(super) fn dump_events(history: &History) -> String {
    let mut text = "All events:\n".to_owned();
    for event in &history.events {
        let at = event.at.to_string();
        line(&mut text, &format!("{at:>14}  {:?}", event.what));
    }
    text
}

/// Every scenario's verdicts, a line each.
pub(super) fn all(seed: Option<u64>) -> Answer {
    let (mut text, mut right, mut json) = (String::new(), 0, Vec::new());
    for scenario in scenario::all() {
        let findings = scenario.run(seed).findings;
        right += usize::from(scenario.is_as_expected(&findings));
        line(&mut text, &verdicts(scenario, &findings));
        json.push(verdicts_json(scenario, &findings));
    }
    let all = json.len();
    line(
        &mut text,
        &format!("\n{right} of {all} scenarios had the expected verdicts"),
    );
    let seed = seed.map_or(String::new(), |seed| format!(" --seed {seed}"));
    line(&mut text, &format!("Replay: quorumlock study all{seed}"));
    Answer {
        text,
        json: Some(json!({ "as_expected": right == all, "scenarios": json })),
        ..Answer::only(verdict(right == all))
    }
}

/// A scenario's verdicts in a line.
pub(super) fn verdicts(scenario: &Scenario, findings: &Findings) -> String {
    let verdicts = scenario.expected.iter().map(|(claim, expected)| {
        let actual = findings.verdict(*claim);
        let wrong = if actual == *expected {
            ""
        } else {
            " (NOT as expected)"
        };
        format!("{claim} {actual}{wrong}")
    });
    let verdicts: Vec<String> = verdicts.collect();
    let as_expected = scenario.is_as_expected(findings);
    let mark = if as_expected { "ok " } else { "BAD" };
    format!("{mark} {:34} {}", scenario.name, verdicts.join(", "))
}

/// A scenario's verdicts as JSON.
pub(super) fn verdicts_json(scenario: &Scenario, findings: &Findings) -> Value {
    json!({
        "scenario": scenario.name,
        "as_expected": scenario.is_as_expected(findings),
        "claims": claims(scenario, findings),
    })
}

fn claims(scenario: &Scenario, findings: &Findings) -> Vec<Value> {
    let claim = |(claim, expected): &(Claim, Verdict)| {
        json!({
            "claim": claim.name(),
            "verdict": findings.verdict(*claim).to_string(),
            "expected": expected.to_string(),
        })
    };
    scenario.expected.iter().map(claim).collect()
}

/// Adds a line; writing to a string cannot fail.
pub(super) fn line(text: &mut String, words: &str) {
    writeln!(text, "{words}").unwrap_or_default();
}
