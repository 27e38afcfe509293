//! `study real`: runs scenarios on real servers.

use std::sync::Mutex;

use quorumlock_lab::claims::Findings;
use quorumlock_lab::real;
use quorumlock_lab::scenario;
use serde_json::json;

use super::progress::Progress;
use super::run::{format_report, line, verdicts, verdicts_json};
use super::{unknown, verdict, with_page};
use crate::args::study::RealArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// A scenario's name with its verdicts, or the reason it failed to run.
type RunResult<'a> = (&'a str, Result<Findings, String>);

pub(super) fn real(args: &RealArgs) -> Result<Answer, Failure> {
    let Some(name) = &args.name else {
        return Ok(all());
    };
    let Some((_, scenario)) = real::all().find(|(other, _)| other == name) else {
        if scenario::file(name).is_some() {
            let message = format!(
                "'{name}' cannot run on real servers; simulate it with: quorumlock study run {name}"
            );
            return Err(Failure::bad_input(message));
        }
        let names = real::all().map(|(name, _)| name);
        return Err(unknown("real-server scenario", name, names));
    };
    let outcome = real::run(name).map_err(|error| {
        let message = format!("'{name}' failed to run: {error}");
        Failure::new("system", Exit::Other, message)
    })?;
    let replay = format!("quorumlock study real {name}");
    let mut json = verdicts_json(name, &scenario.expected, &outcome.findings);
    json["replay"] = json!(replay);
    let answer = Answer {
        text: format_report(scenario, &outcome, args.full, "On real servers", &replay),
        json: Some(json),
        ..Answer::only(verdict(scenario.is_as_expected(&outcome.findings)))
    };
    let page = || scenario.page(&outcome, &replay);
    Ok(with_page(answer, args.page.as_deref(), page))
}

/// Every scenario's verdicts, a line each.
fn all() -> Answer {
    let scenarios: Vec<_> = real::all().collect();
    let total = scenarios.len();
    let progress = Progress::begin("scenarios", total.try_into().unwrap_or(u64::MAX));
    let results: Mutex<Vec<RunResult<'_>>> = Mutex::default();
    real::run_each(&scenarios, |name, _, outcome| {
        let actual = outcome.map(|outcome| outcome.findings);
        if let Ok(mut results) = results.lock() {
            results.push((name, actual.map_err(|error| error.to_string())));
            progress.set(results.len().try_into().unwrap_or(u64::MAX));
        }
    });
    drop(progress);
    let results = results.into_inner().unwrap_or_default();
    let (mut text, mut matched, mut json) = (String::new(), 0, Vec::new());
    for (name, scenario) in scenarios {
        match results.iter().find(|(other, _)| *other == name) {
            Some((_, Ok(findings))) => {
                matched += usize::from(scenario.is_as_expected(findings));
                line(&mut text, &verdicts(name, &scenario.expected, findings));
                json.push(verdicts_json(name, &scenario.expected, findings));
            }
            Some((_, Err(error))) => {
                line(&mut text, &format!("BAD {name:34} {error}"));
                json.push(json!({ "scenario": name, "as_expected": false, "error": error }));
            }
            None => {}
        }
    }
    line(
        &mut text,
        &format!("\n{matched} of {total} scenarios had the expected verdicts on real servers"),
    );
    Answer {
        text,
        json: Some(json!({ "as_expected": matched == total, "scenarios": json })),
        ..Answer::only(verdict(matched == total))
    }
}
