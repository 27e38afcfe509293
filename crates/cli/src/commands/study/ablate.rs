//! `study ablate`: disables each rule in turn and reports what breaks.
//!
//! A rule is one safety or liveness measure of the protocol. Its `Place` says how the violation is
//! found: by random search, by the model checker, or in a named scenario.

use quorumlock_lab::ablation::{self, Ablation, Place};
use quorumlock_lab::claims::Verdict;
use quorumlock_lab::model_check;
use quorumlock_lab::narrative::broken as broken_words;
use quorumlock_lab::scenario;
use quorumlock_lab::search::{World, draw};
use serde_json::{Value, json};

use super::progress::Progress;
use super::run::line;
use super::search::{rule, untried};
use super::{not_tried_line, threads, verdict};
use crate::args::study::AblateArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;

pub(super) fn ablate(args: &AblateArgs) -> Result<Answer, Failure> {
    let rows: Vec<&'static Ablation> = match &args.rule {
        Some(name) => vec![rule(name)?],
        None => ablation::all().collect(),
    };
    let mut text = format!("Seeds from 0, at most {} for each rule\n\n", args.seeds);
    line(
        &mut text,
        &format!(
            "{:5} {:21} {:>9}  what breaks without it",
            "rule", "name", "seed"
        ),
    );
    let (mut all_found, mut json) = (true, Vec::new());
    for row in rows {
        let (row_text, value) = study(row, args.seeds);
        all_found &= value["found"] == json!(true);
        line(&mut text, &row_text);
        json.push(value);
    }
    if !all_found {
        let seeds = args.seeds;
        let histories = if seeds == 1 { "history" } else { "histories" };
        line(
            &mut text,
            &format!(
                "\nSome rules caused no violation in {seeds} {histories}, so the exit status is 1. \
                 Some violations take thousands of histories to find: increase --seeds."
            ),
        );
    }
    let rule = args
        .rule
        .as_ref()
        .map_or(String::new(), |rule| format!(" {rule}"));
    line(
        &mut text,
        &format!(
            "\nReplay: quorumlock study ablate{rule} --seeds {}",
            args.seeds
        ),
    );
    Ok(Answer {
        text,
        json: Some(json!({ "as_expected": all_found, "rules": json })),
        ..Answer::only(verdict(all_found))
    })
}

/// The result of one ablation.
struct Found {
    /// The first failing seed, for a random search.
    seed: Option<u64>,
    /// The violated claim's name and a description.
    broken: Option<(&'static str, String)>,
}

fn study(row: &'static Ablation, seeds: u64) -> (String, Value) {
    let found = match row.found {
        Place::Search | Place::Among(..) => by_search(row, seeds),
        Place::Exhaustive(_) => by_model_check(row),
        Place::Scenario(name) => by_scenario(name),
    };
    let seed = match (row.found, found.seed) {
        (Place::Exhaustive(_) | Place::Scenario(_), _) => "–".to_owned(),
        (_, Some(seed)) => seed.to_string(),
        (_, None) => "none".to_owned(),
    };
    let why = match row.found {
        Place::Search => String::new(),
        Place::Among(world, why) => format!(" (in '{}': {why})", world.name()),
        Place::Exhaustive(why) => {
            format!(
                " (see `study exhaust {}`; random search misses it: {why})",
                row.name
            )
        }
        Place::Scenario(name) => format!(" (see `study run {name}`)"),
    };
    let (name, what) = found.broken.unzip();
    let mut row_text = format!(
        "{:5} {:21} {seed:>9}  {}: {}{why}",
        row.rule,
        row.name,
        row.without,
        what.as_deref().unwrap_or("no violation found")
    );
    let mut value = json!({
        "rule": row.rule,
        "name": row.name,
        "without": row.without,
        "found": name.is_some(),
        "seed": found.seed,
        "broken": name,
    });
    let world = match row.found {
        Place::Search => Some(World::Assumed),
        Place::Among(world, _) => Some(world),
        Place::Exhaustive(_) | Place::Scenario(_) => None,
    };
    if let Some(world) = world.filter(|_| name.is_none()) {
        let untried = untried((0..seeds).map(|seed| draw(world, seed)));
        row_text += &format!("\n{:39}{}", "", not_tried_line(&untried));
        value["not_tried"] = json!(untried);
    }
    (row_text, value)
}

fn by_search(row: &'static Ablation, seeds: u64) -> Found {
    let progress = Progress::begin(row.name, seeds);
    let found = row.search(seeds, threads(), &|done| progress.set(done));
    let first = found.and_then(|found| found.first_break());
    Found {
        seed: first.map(|(seed, _)| seed),
        broken: first.map(|(_, claim)| (claim.name(), broken_words(claim).to_lowercase())),
    }
}

/// Runs the named scenario and checks its primary claim.
fn by_scenario(name: &str) -> Found {
    let broken = scenario::file(name).and_then(|scenario| {
        let (claim, _) = scenario.expected.first()?;
        let findings = scenario.run().findings;
        findings.broken(*claim)?;
        Some((claim.name(), broken_words(*claim).to_lowercase()))
    });
    Found { seed: None, broken }
}

/// Runs the model check named after the rule.
fn by_model_check(row: &'static Ablation) -> Found {
    let progress = Progress::begin_without_total(row.name);
    let report = model_check::find(row.name)
        .map(|spec| model_check::exhaust(spec, &mut |states| progress.set(states)));
    let findings = report.into_iter().flat_map(|report| report.findings);
    let mut broken = findings.filter(|finding| finding.verdict == Verdict::Broken);
    Found {
        seed: None,
        broken: broken.next().map(|finding| {
            let (promise, steps) = (finding.promise, finding.steps.len());
            let what = format!("{promise} breaks after {steps} steps");
            (promise.name(), what)
        }),
    }
}
