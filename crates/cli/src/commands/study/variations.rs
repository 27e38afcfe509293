//! `study search SCENARIO --narrow` and `study sweep SCENARIO`: one scenario under many timings.
//!
//! A variation keeps the scenario, but changes when clients start, how long they work and when
//! faults begin.

use std::path::Path;

use quorumlock_lab::claims::{Claim, Verdict};
use quorumlock_lab::page::{Axis, Chart, Line, Numbers, Spacing, charts};
use quorumlock_lab::scenario::{Override, ScenarioFile, Variations};
use quorumlock_lab::search::Found;
use serde_json::json;

use super::portable::text::{as_arguments, shell_assignment, shell_word};
use super::progress::Progress;
use super::run::{format_report, is_scenario, line, load, names};
use super::search::{counts, table, with_counterexample};
use super::{not_tried_line, threads, unknown, verdict, with_page};
use crate::args::study::{SearchArgs, SweepArgs};
use crate::output::failure::Failure;
use crate::output::render::{self, Answer};
use crate::sys::exit::Exit;

const DEFAULT_SWEEP: &str = "ttl=100ms,200ms,500ms,1s,2s,5s,10s,20s";

/// The closing sentence of a search that found no counterexample.
fn conclusion(histories: u64, is_tested: bool) -> String {
    let variations = if histories == 1 {
        "variation"
    } else {
        "variations"
    };
    match is_tested {
        true => format!(
            "No safety violation in {histories} {variations}. That is evidence, not a proof."
        ),
        false => {
            format!("Unknown: none of {histories} {variations} tested a safety claim to its end.")
        }
    }
}

fn tests_safety(found: &Found) -> bool {
    Claim::SAFETY
        .iter()
        .any(|claim| found.of(*claim).tested > 0)
}

/// The scenario to search, and the arguments that name it in a replay command.
pub(super) fn subject(
    path: &Path,
    args: &SearchArgs,
    changes: &[Override],
) -> Result<(ScenarioFile, String), Failure> {
    let without = args
        .without
        .as_ref()
        .map(|rule| format!("without={rule}").parse())
        .transpose()?;
    let changes: Vec<Override> = changes.iter().cloned().chain(without).collect();
    let file = load(path, None, &changes)?;
    file.warnings(&file.run().history)
        .iter()
        .for_each(|warning| render::warn(warning));
    let name = path.to_string_lossy();
    Ok((
        file,
        format!("{}{}", shell_word(&name), as_arguments(&changes)),
    ))
}

pub(super) fn search(
    path: &Path,
    args: &SearchArgs,
    changes: &[Override],
) -> Result<Answer, Failure> {
    let (file, subject) = subject(path, args, changes)?;
    let (variations, seeds) = (Variations::new(&file, args.faults()), args.seeds());
    let progress = Progress::begin("variations", seeds);
    let range = args.first_seed()..args.first_seed() + seeds;
    let found = variations.search(range.clone(), !args.count, threads(), &|done| {
        progress.set(done)
    });
    drop(progress);
    let name = path.to_string_lossy();
    let count = if args.count { " --count" } else { "" };
    let mut replay = format!(
        "quorumlock study search {subject} --faults {} --from {} --seeds {seeds}{count}",
        args.faults(),
        args.first_seed()
    );
    let mut text = format!("Variations of '{}'{}", file.title, table(args, &found));
    let mut json = json!({
        "scenario": name,
        "from": args.first_seed(),
        "histories": found.histories,
        "events": found.events,
        "cut_short": found.cut_short(),
        "claims": counts(&found),
    });
    let example = variations.counterexample(&found);
    let is_safe = example.is_none() && tests_safety(&found);
    if example.is_none() {
        line(
            &mut text,
            &format!("\n{}", conclusion(found.histories, is_safe)),
        );
        let untried = variations.not_tried(range);
        line(&mut text, &not_tried_line(&untried));
        json["not_tried"] = json!(untried);
    }
    let example = example.filter(|_| !args.count).map(|mut example| {
        example.file.expected = vec![(example.claim, Verdict::Broken)];
        replay = format!(
            "quorumlock study run {subject}{}",
            as_arguments(&example.changes)
        );
        let (outcome, seed) = (example.file.run(), format!("Seed {}", example.file.seed));
        text += &format!(
            "\n{}\n\n{}",
            example.description,
            format_report(&example.file, &outcome, args.full, &seed, &replay)
        );
        json["seed"] = json!(example.seed);
        json["description"] = json!(example.description);
        json["broken"] = json!(example.claim.name());
        json["changes"] = example.changes.iter().map(ToString::to_string).collect();
        json["fingerprint"] = json!(format!("{:016x}", outcome.history.fingerprint()));
        example.file
    });
    if example.is_none() {
        line(&mut text, &format!("\nReplay: {replay}"));
    }
    json["replay"] = json!(replay);
    json["as_expected"] = json!(is_safe);
    let answer = Answer {
        text,
        json: Some(json),
        ..Answer::only(verdict(is_safe))
    };
    Ok(with_counterexample(answer, args, example, &replay))
}

pub(super) fn sweep(
    path: &Path,
    args: &SweepArgs,
    changes: &[Override],
) -> Result<Answer, Failure> {
    let name = path.to_string_lossy();
    if !is_scenario(path) {
        let sweeps = quorumlock_lab::sweep::all().iter().map(|sweep| sweep.name);
        let listed = sweeps.clone().collect::<Vec<_>>().join(", ");
        let what = format!("sweep ({listed}) or scenario");
        return Err(unknown(&what, &name, sweeps.chain(names())));
    }
    let file = load(path, None, changes)?;
    let vary = args.vary.as_deref().unwrap_or(DEFAULT_SWEEP);
    let malformed = || {
        Failure::bad_input("--vary: expected KEY=VALUE,VALUE, such as pause=500ms,1s,2s".to_owned())
    };
    let (key, values) = vary.split_once('=').ok_or_else(malformed)?;
    let values: Vec<&str> = values.split(',').map(str::trim).collect();
    let positions: Option<Vec<f64>> = values.iter().map(|value| position(value)).collect();
    let is_chartable = positions.as_ref().is_some_and(|all| all.is_sorted());
    if args.page.is_some() && !is_chartable {
        return Err(Failure::bad_input(
            "--page needs ascending numbers, durations or percentages in --vary".to_owned(),
        ));
    }
    let mut files = vec![file.clone(); values.len()];
    for (file, value) in files.iter_mut().zip(&values) {
        file.apply(&[format!("{key}={value}").parse()?])?;
    }
    let each = u64::from(args.each);
    let progress = Progress::begin("variations", each.saturating_mul(values.len() as u64));
    let points = (0_u64..).zip(&files).map(|(index, file)| {
        Variations::new(file, 0).search(0..each, false, threads(), &|done| {
            progress.set(index * each + done)
        })
    });
    let points: Vec<Found> = points.collect();
    drop(progress);
    let lines = rates(&points);
    let replay = format!(
        "quorumlock study sweep {}{} --vary {} --each {each}",
        shell_word(&name),
        as_arguments(changes),
        shell_assignment(vary)
    );
    let cut_short: Vec<u64> = points.iter().map(Found::cut_short).collect();
    let mut text = sweep_table(&file.title, key, &values, &lines, &cut_short);
    let untried = quorumlock_lab::search::not_tried(files.iter().map(ScenarioFile::plan));
    line(&mut text, &format!("\n{}", not_tried_line(&untried)));
    line(&mut text, &format!("\nReplay: {replay}"));
    let series: Vec<_> = lines
        .iter()
        .map(|(name, points)| json!({ "name": name, "points": points }))
        .collect();
    let json = json!({ "sweeps": [{ "sweep": name, "x": key, "y": Y_LABEL, "values": values, "lines": series, "cut_short": cut_short, "not_tried": untried }] });
    let answer = Answer {
        text,
        json: Some(json),
        ..Answer::only(Exit::Done)
    };
    let unit = if values.iter().any(|value| value.ends_with(['s', 'm', 'h'])) {
        ", ms"
    } else {
        ""
    };
    Ok(with_page(answer, args.page.as_deref(), || {
        page(
            &file.title,
            &format!("{key}{unit}"),
            &positions.unwrap_or_default(),
            &lines,
            &untried,
        )
    }))
}

fn sweep_table(
    title: &str,
    key: &str,
    values: &[&str],
    lines: &[Rates],
    cut_short: &[u64],
) -> String {
    let mut text = format!("{title}\n\n{key} (y: {Y_LABEL}; a dash if no run tested the claim)\n");
    line(&mut text, &row("", values.iter().map(ToString::to_string)));
    let cell = |rate: &Option<f64>| rate.map_or("-".to_owned(), |rate| format!("{rate:.1}"));
    for (claim, rates) in lines {
        line(&mut text, &row(claim, rates.iter().map(cell)));
    }
    if cut_short.iter().any(|count| *count > 0) {
        line(
            &mut text,
            &row("runs cut short", cut_short.iter().map(ToString::to_string)),
        );
    }
    text
}

const Y_LABEL: &str = "claim broken, % of runs";

/// A claim's name, and its violation rate at each point where it was tested.
type Rates = (&'static str, Vec<Option<f64>>);

fn rates(points: &[Found]) -> Vec<Rates> {
    let number = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    let rates = Claim::ALL.into_iter().map(|claim| {
        let rate = |found: &Found| {
            let count = found.of(claim);
            // A run that a limit cut short may still have broken the claim afterwards.
            let decided = (found.histories - found.cut_short()).max(count.broken);
            (count.tested > 0 && decided > 0)
                .then(|| number(count.broken) * 100.0 / number(decided))
        };
        (claim.name(), points.iter().map(rate).collect::<Vec<_>>())
    });
    rates
        .filter(|(_, rates)| rates.iter().any(Option::is_some))
        .collect()
}

fn row(label: &str, cells: impl Iterator<Item = String>) -> String {
    cells.fold(format!("{label:14}"), |row, cell| {
        format!("{row} {cell:>7}")
    })
}

/// A value's place on the axis. Durations count in milliseconds.
fn position(value: &str) -> Option<f64> {
    let number = value
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|number: &f64| number.is_finite());
    number.or_else(|| Some(crate::output::durations::parse(value).ok()?.as_secs_f64() * 1_000.0))
}

/// Charts the claims that broke somewhere, or else all that were tested.
fn page(title: &str, x: &str, positions: &[f64], lines: &[Rates], untried: &[&str]) -> String {
    let breaks = |(_, rates): &&Rates| rates.iter().any(|rate| *rate > Some(0.0));
    let shown = lines
        .iter()
        .filter(|line| breaks(line) || !lines.iter().any(|line| breaks(&line)));
    let lines = shown.map(|(name, rates)| Line {
        name,
        points: positions
            .iter()
            .zip(rates)
            .filter_map(|(x, y)| Some((*x, (*y)?)))
            .collect(),
    });
    let axis = |name| Axis {
        name,
        numbers: Numbers::Plain,
        spacing: Spacing::Even,
    };
    let chart = Chart {
        title: "Violation rates",
        note: "A claim has no point where no run tested it.",
        across: axis(x),
        up: axis(Y_LABEL),
        lines: lines.collect(),
    };
    charts(
        title,
        &format!(
            "Each point summarizes runs that differ in when clients start, how long they work and when faults begin. {}",
            not_tried_line(untried)
        ),
        &[chart],
    )
}
