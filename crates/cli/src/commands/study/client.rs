//! `study client`: prints the report card of a Redlock implementation.

use quorumlock_lab::real::conformance::{CHECKS, Check, Grade, Report, reference_driver};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::progress::Progress;
use super::run::line;
use super::{threads, unknown, verdict};
use crate::args::study::ClientArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::output::sanitize::escape_controls;
use crate::sys::exit::Exit;

/// The most checks that run at once. Each has five servers, and some measure time.
const CONCURRENCY: usize = 4;

pub(super) fn client(args: &ClientArgs) -> Result<Answer, Failure> {
    let names = || CHECKS.iter().map(|check| check.name);
    if let Some(name) = args
        .check
        .iter()
        .find(|name| !names().any(|known| known == *name))
    {
        return Err(unknown("check", name, names()));
    }
    let command = match args.command.is_empty() {
        true => reference_driver()
            .map_err(|error| Failure::system("cannot find this program", &error))?,
        false => args.command.clone(),
    };
    let is_wanted =
        |check: &&Check| args.check.is_empty() || args.check.iter().any(|name| name == check.name);
    let checks: Vec<&Check> = CHECKS.iter().filter(is_wanted).collect();
    let card = run_checks(&checks, &command, args.reply_timeout);
    let has_error = card
        .iter()
        .any(|(_, report)| matches!(report.grade, Grade::Error(_)));
    let violates = card
        .iter()
        .any(|(check, report)| check.is_required && matches!(report.grade, Grade::Fail(_)));
    let mut text = format_card(&card);
    if card.len() < checks.len() {
        line(&mut text, "\nThe other checks were not run.");
    }
    let checks: Vec<Value> = card.iter().map(to_json).collect();
    Ok(Answer {
        text: escape_controls(&text),
        json: Some(json!({ "passed": !has_error && !violates, "checks": checks })),
        ..Answer::only(if has_error {
            Exit::BadInput
        } else {
            verdict(!violates)
        })
    })
}

fn run_checks<'a>(
    checks: &[&'a Check],
    command: &[OsString],
    timeout: Duration,
) -> Vec<(&'a Check, Report)> {
    let progress = Progress::begin("checks", checks.len() as u64);
    let reports = vec![OnceLock::new(); checks.len()];
    let next = AtomicUsize::new(0);
    let run_next = || {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let check = checks.get(index)?;
        let report = reports[index].get_or_init(|| check.run(command, timeout));
        progress.set(reports.iter().filter_map(OnceLock::get).count() as u64);
        Some(report)
    };
    // A driver that does not work at all would repeat its error in every check, so one goes first.
    let is_broken = run_next().is_some_and(|report| {
        matches!(report.grade, Grade::Error(_)) && report.conditions.is_empty()
    });
    if !is_broken {
        std::thread::scope(|scope| {
            for _ in 0..threads().min(CONCURRENCY) {
                scope.spawn(|| while run_next().is_some() {});
            }
        });
    }
    let reports = reports.into_iter().map_while(OnceLock::into_inner);
    checks.iter().copied().zip(reports).collect()
}

fn describe(grade: &Grade) -> (&'static str, Option<&str>) {
    match grade {
        Grade::Pass => ("pass", None),
        Grade::Fail(reason) => ("FAIL", Some(reason)),
        Grade::Skip(reason) => ("skip", Some(reason)),
        Grade::Error(reason) => ("ERROR", Some(reason)),
    }
}

fn format_card(card: &[(&Check, Report)]) -> String {
    let mut text = String::new();
    for group in card.chunk_by(|one, next| one.0.is_required == next.0.is_required) {
        text += match group[0].0.is_required {
            true => "Required by the specification\n",
            false => "Advised, or beyond the specification\n",
        };
        for (check, report) in group {
            let (grade, _) = describe(&report.grade);
            line(
                &mut text,
                &format!("  {grade:5} {:16} {}", check.name, check.requirement),
            );
        }
    }
    let count = |grade| {
        card.iter()
            .filter(|(_, report)| describe(&report.grade).0 == grade)
            .count()
    };
    if count("ERROR") == 0 {
        line(
            &mut text,
            &format!(
                "\n{} passed, {} failed, {} skipped",
                count("pass"),
                count("FAIL"),
                count("skip")
            ),
        );
    }
    for (check, report) in card {
        if let (grade, Some(reason)) = describe(&report.grade) {
            line(
                &mut text,
                &format!(
                    "\n{grade} {}: {}",
                    check.name,
                    reason.replace('\n', "\n  | ")
                ),
            );
        }
        if report.grade == Grade::Pass {
            for (condition, grade) in &report.conditions {
                if let Grade::Skip(reason) = grade {
                    let reason = reason.replace('\n', "\n  | ");
                    line(
                        &mut text,
                        &format!("\nnot observed in {}: {condition}: {reason}", check.name),
                    );
                }
            }
        }
        if matches!(report.grade, Grade::Fail(_) | Grade::Error(_)) {
            for (at, event) in &report.timeline {
                line(&mut text, &format!("{:>7} ms  {event}", at.as_millis()));
            }
        }
    }
    text
}

fn to_json((check, report): &(&Check, Report)) -> Value {
    let (grade, reason) = describe(&report.grade);
    let timeline = report
        .timeline
        .iter()
        .map(|(at, event)| json!({ "at_ms": at.as_millis(), "event": event.trim() }));
    let conditions = report.conditions.iter().map(|(condition, grade)| {
        let (grade, reason) = describe(grade);
        json!({ "condition": condition, "grade": grade.to_lowercase(), "reason": reason })
    });
    json!({
        "check": check.name,
        "required": check.is_required,
        "grade": grade.to_lowercase(),
        "reason": reason,
        "conditions": conditions.collect::<Vec<_>>(),
        "timeline": timeline.collect::<Vec<_>>(),
    })
}
