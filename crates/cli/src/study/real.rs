//! Scenarios on real servers: one of them told, or all of them judged.

use std::sync::Mutex;

use quorumlock_lab::claims::Findings;
use quorumlock_lab::real;
use quorumlock_lab::scenario::Scenario;
use serde_json::json;

use super::progress::Progress;
use super::run::{judged, line, told, verdicts};
use super::{unknown, verdict, with_page};
use crate::args::study::RealArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::render::Answer;

/// What a scenario came to, or why it could not be staged.
type Staged<'a> = (&'a str, Result<Findings, String>);

pub(super) fn real(args: &RealArgs) -> Result<Answer, Failure> {
    let Some(name) = &args.name else {
        return Ok(all());
    };
    let Some(scenario) = real::all().find(|scenario| scenario.name == name) else {
        if quorumlock_lab::scenario::find(name).is_some() {
            let message = format!(
                "'{name}' cannot run on real servers; simulate it with: quorumlock study run {name}"
            );
            return Err(Failure::bad_input(message));
        }
        let names = real::all().map(|scenario| scenario.name);
        return Err(unknown("real-server scenario", name, names));
    };
    let outcome = real::run(scenario).map_err(|stuck| {
        let message = format!("'{name}' failed to run: {stuck}");
        Failure::new("system", Exit::Other, message)
    })?;
    let again = format!("quorumlock study real {name}");
    let mut json = judged(scenario, &outcome.findings);
    json["replay"] = json!(again);
    let answer = Answer {
        text: told(scenario, &outcome, args.full, "On real servers", &again),
        json: Some(json),
        ..Answer::only(verdict(scenario.is_as_expected(&outcome.findings)))
    };
    let page = || scenario.page(&outcome, &again);
    Ok(with_page(answer, args.page.as_deref(), page))
}

/// Every scenario's verdicts, a line each.
fn all() -> Answer {
    let scenarios: Vec<&Scenario> = real::all().collect();
    let total = scenarios.len();
    let progress = Progress::begin("scenarios", total.try_into().unwrap_or(u64::MAX));
    let staged: Mutex<Vec<Staged<'_>>> = Mutex::default();
    real::run_each(&scenarios, |scenario, outcome| {
        let came = outcome.map(|outcome| outcome.findings);
        if let Ok(mut staged) = staged.lock() {
            staged.push((scenario.name, came.map_err(|stuck| stuck.to_string())));
            progress.set(staged.len().try_into().unwrap_or(u64::MAX));
        }
    });
    drop(progress);
    let staged = staged.into_inner().unwrap_or_default();
    let (mut text, mut right, mut json) = (String::new(), 0, Vec::new());
    for scenario in scenarios {
        match staged.iter().find(|(name, _)| *name == scenario.name) {
            Some((_, Ok(findings))) => {
                right += usize::from(scenario.is_as_expected(findings));
                line(&mut text, &verdicts(scenario, findings));
                json.push(judged(scenario, findings));
            }
            Some((name, Err(stuck))) => {
                line(&mut text, &format!("BAD {name:34} {stuck}"));
                json.push(json!({ "scenario": name, "as_expected": false, "error": stuck }));
            }
            None => {}
        }
    }
    line(
        &mut text,
        &format!("\n{right} of {total} scenarios had the expected verdicts on real servers"),
    );
    Answer {
        text,
        json: Some(json!({ "as_expected": right == total, "scenarios": json })),
        ..Answer::only(verdict(right == total))
    }
}
