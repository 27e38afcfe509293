//! `study search SCENARIO`: a verdict, and a counterexample if there is one, for each kind of fault.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use quorumlock_lab::claims::Verdict;
use quorumlock_lab::scenario::{Counterexample, Examination, FaultClass, Override, ScenarioFile};
use quorumlock_lab::search::Found;
use serde_json::{Value, json};

use super::portable::rows::{add_counterexample, answer, to_json};
use super::portable::text::as_arguments;
use super::progress::Progress;
use super::run::{format_report, line};
use super::search::{counts, with_counterexample};
use super::variations::subject;
use super::{not_tried_line, verdict};
use crate::args::study::SearchArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;

/// The default number of variations for each kind of fault.
const SEEDS: u64 = 5_000;
/// By default a kind also ends after this many events, about a second's work, so that a scenario with
/// long runs is answered as quickly.
const EVENTS: u64 = 10_000_000;

pub(super) fn search(
    path: &Path,
    args: &SearchArgs,
    changes: &[Override],
) -> Result<Answer, Failure> {
    let (file, subject) = subject(path, args, changes)?;
    let rows = examine_all(&file, args.seeds);
    let mut text = format!("Variations of '{}', by kind of fault\n\n", file.title);
    let (mut total, mut kinds) = (Found::default(), Vec::new());
    for row in &rows {
        total.merge(&row.found);
        kinds.push(report_row(row, &subject, &mut text));
    }
    let mut untried = common(rows.iter().map(|row| row.not_tried.clone()));
    untried.push("combinations of these kinds");
    line(&mut text, &format!("\n{}", not_tried_line(&untried)));
    line(&mut text, "An upheld row is evidence, not a proof.");
    let is_safe = rows.iter().all(|row| row.verdict == Verdict::Upheld);
    let seeds = args
        .seeds
        .map_or(String::new(), |seeds| format!(" --seeds {seeds}"));
    let mut replay = format!("quorumlock study search {subject}{seeds}");
    line(&mut text, &format!("\nReplay: {replay}"));
    let mut json = json!({
        "scenario": path.to_string_lossy(),
        "from": 0,
        "histories": total.histories,
        "events": total.events,
        "cut_short": total.cut_short(),
        "claims": counts(&total),
        "kinds": kinds,
        "not_tried": untried,
        "as_expected": is_safe,
    });
    let first = rows.into_iter().find_map(|row| row.counterexample);
    let first = first.map(|mut example| {
        replay = run_command(&subject, &example);
        add_counterexample(&mut json, &example);
        json["description"] = json!(example.description);
        example.file.expected = vec![(example.claim, Verdict::Broken)];
        example.file
    });
    match &first {
        Some(file) if args.full => {
            let seed = format!("Seed {}", file.seed);
            text += &format!(
                "\n{}",
                format_report(file, &file.run(), true, &seed, &replay)
            );
        }
        None if args.page.is_some() || args.save.is_some() => {
            line(
                &mut text,
                "\nThere is no counterexample, so no file was written.",
            );
        }
        _ => {}
    }
    json["replay"] = json!(replay);
    let answer = Answer {
        text,
        json: Some(json),
        ..Answer::only(verdict(is_safe))
    };
    Ok(with_counterexample(answer, args, first, &replay))
}

/// Adds a row and the command for its counterexample to `text`, and returns them as JSON.
fn report_row(row: &Examination, subject: &str, text: &mut String) -> Value {
    let (name, count) = (row.class.name(), row.found.histories);
    let (verdict, description) = (row.verdict, &row.description);
    let runs = if count == 1 { "run " } else { "runs" };
    line(
        text,
        &format!("{name:12} {verdict:7} {count:>5} {runs}  {description}"),
    );
    if let Some(example) = &row.counterexample {
        let answers = Vec::from_iter(row.claims.iter().map(answer));
        line(text, &format!("    {}", answers.join(" ")));
        line(text, &format!("    {}", run_command(subject, example)));
    }
    for example in row.claims.iter().flat_map(|one| &one.counterexample) {
        line(text, &format!("    {}", example.description));
        line(text, &format!("    {}", run_command(subject, example)));
    }
    to_json(row, "replay", |example| run_command(subject, example))
}

fn run_command(subject: &str, example: &Counterexample) -> String {
    format!(
        "quorumlock study run {subject}{}",
        as_arguments(&example.changes)
    )
}

/// Examines each kind of fault on a thread of its own.
fn examine_all(file: &ScenarioFile, seeds: Option<u64>) -> Vec<Examination> {
    let (progress, done) = (
        Progress::begin_without_total("variations"),
        AtomicU64::new(0),
    );
    let goes_on = |found: &Found| {
        progress.set(done.fetch_add(1, Ordering::Relaxed));
        match seeds {
            Some(seeds) => found.histories < seeds,
            None => found.histories < SEEDS && found.events < EVENTS,
        }
    };
    std::thread::scope(|scope| {
        let spawn = |class: &'static FaultClass| scope.spawn(|| file.examine(*class, &goes_on));
        let threads: Vec<_> = FaultClass::ALL.iter().map(spawn).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// The names that every list has.
pub(super) fn common(lists: impl Iterator<Item = Vec<&'static str>>) -> Vec<&'static str> {
    let common = lists.reduce(|mut common, list| {
        common.retain(|name| list.contains(name));
        common
    });
    common.unwrap_or_default()
}
