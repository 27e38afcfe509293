//! `study exhaust`: model-checks every interleaving and prints the shortest counterexamples.

use std::iter::once;

use quorumlock_lab::model_check::{self, CheckSpec, Report};
use serde_json::{Value, json};

use super::progress::Progress;
use super::run::line;
use super::{not_tried_line, unknown, verdict};
use crate::output::failure::Failure;
use crate::output::render::Answer;

/// What no model covers.
const NOT_TRIED: &[&str] = &[
    "runs beyond these bounds and assumptions",
    "late writes to the protected resource",
];

/// The named check, all quick ones, or by default those with all rules enabled.
fn select(name: Option<&str>) -> Result<Vec<&'static CheckSpec>, Failure> {
    let all = model_check::all();
    match name {
        None => Ok(all.filter(|spec| spec.without.is_none()).collect()),
        Some("all") => Ok(all.collect()),
        Some(name) => {
            let names = all.chain(model_check::long()).map(|spec| spec.name);
            let spec = model_check::find(name)
                .ok_or_else(|| unknown("model check", name, once("all").chain(names)))?;
            Ok(vec![spec])
        }
    }
}

pub(super) fn exhaust(name: Option<&str>) -> Result<Answer, Failure> {
    let (mut text, mut as_expected, mut json) = (String::new(), true, Vec::new());
    for spec in select(name)? {
        let what = format!("states of '{}'", spec.name);
        let progress = match spec.states() {
            Some(states) => Progress::begin(&what, states),
            None => Progress::begin_without_total(&what),
        };
        let report = model_check::exhaust(spec, &mut |states| progress.set(states));
        drop(progress);
        as_expected &= report.is_as_expected();
        text += &format_report(spec, &report);
        json.push(to_json(spec, &report));
    }
    line(&mut text, &format!("{}\n", not_tried_line(NOT_TRIED)));
    let name = name.map_or(String::new(), |name| format!(" {name}"));
    line(
        &mut text,
        &format!("Replay: quorumlock study exhaust{name}"),
    );
    Ok(Answer {
        text,
        json: Some(json!({ "as_expected": as_expected, "searches": json, "not_tried": NOT_TRIED })),
        ..Answer::only(verdict(as_expected))
    })
}

fn format_report(spec: &CheckSpec, report: &Report) -> String {
    let mut text = format!("{}: {}\n{}\n", spec.name, spec.title, spec.bounds());
    spec.assumed
        .iter()
        .for_each(|assumed| line(&mut text, &format!("Assumed: {assumed}")));
    let whole = if report.is_complete {
        "complete"
    } else {
        "stopped at the first violation"
    };
    let (states, depth) = (report.states, report.depth);
    line(
        &mut text,
        &format!("{states} states, {whole}; maximum depth {depth}"),
    );
    for finding in &report.findings {
        let (what, count) = finding.threat;
        let tried = if finding.steps.is_empty() {
            format!("(tested {count} times: {})", what.sentence())
        } else {
            format!("(property: {})", finding.promise.sentence())
        };
        line(
            &mut text,
            &format!("{:8} {} {tried}", finding.verdict, finding.promise),
        );
        for (place, step) in finding.steps.iter().enumerate() {
            line(&mut text, &format!("  {:>2}. {step}", place + 1));
        }
    }
    text + "\n"
}

fn to_json(spec: &CheckSpec, report: &Report) -> Value {
    let findings = report.findings.iter().map(|finding| {
        json!({
            "promise": finding.promise.to_string(),
            "verdict": finding.verdict.to_string(),
            "steps": finding.steps,
        })
    });
    json!({
        "search": spec.name,
        "without": spec.without,
        "states": report.states,
        "depth": report.depth,
        "complete": report.is_complete,
        "as_expected": report.is_as_expected(),
        "findings": findings.collect::<Vec<Value>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_adds_the_checks_that_disable_a_rule() {
        let count = |name| select(name).map_or(0, |specs| specs.len());
        assert_eq!(count(Some("all")), model_check::all().count());
        assert!(count(Some("all")) > count(None));
    }
}
