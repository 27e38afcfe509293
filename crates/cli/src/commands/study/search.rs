//! `study search`: random search, reporting violation counts or a shrunk counterexample.
//!
//! A history is the simulated run of one seed. A world is the distribution that its clients and
//! faults are drawn from, and a claim is a property that is checked, such as mutual exclusion.

use quorumlock_lab::ablation::{self, Ablation, Place};
use quorumlock_lab::claims::{Claim, Verdict};
use quorumlock_lab::narrative::{broken, details, narrate, setting};
use quorumlock_lab::plan::Plan;
use quorumlock_lab::scenario::{Override, ScenarioFile};
use quorumlock_lab::search::shrink::{Shrunk, shrink};
use quorumlock_lab::search::{FAULTS, Found, Plans, Search, World, not_tried};
use serde_json::{Value, json};

use super::portable::text::as_arguments;
use super::progress::Progress;
use super::run::{line, messages};
use super::{not_tried_line, threads, unknown, verdict, with_file, with_page};
use crate::args::study::SearchArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;

pub(super) fn search(args: &SearchArgs, changes: &[Override]) -> Result<Answer, Failure> {
    let world = world_named(&args.world)?;
    let rule = args.without.as_deref().map(rule).transpose()?;
    let plans = Plans::new(world, args.faults(), changes)?;
    if plans.is_plain() && rule.is_some() {
        return Err(Failure::bad_input(
            "--without disables a rule of quorumlock, not of lock=redlock".to_owned(),
        ));
    }
    let draw = |seed| plans.draw(seed).without(rule);

    let progress = Progress::begin("histories", args.seeds());
    let search = Search {
        seeds: args.first_seed()..args.first_seed().saturating_add(args.seeds()),
        stops_at_break: !args.count,
        threads: threads(),
    };
    let found = search.run(&draw, &|done| progress.set(done));
    drop(progress);

    let what = command(args, rule) + &as_arguments(changes);
    let mut text = head(args, changes);
    text.extend(rule.map(|rule| describe_rule(rule, &plans, &search)));
    text += &table(args, &found);
    let mut json = json!({
        "world": world.name(),
        "without": rule.map(|rule| rule.name),
        "from": args.first_seed(),
        "histories": found.histories,
        "events": found.events,
        "cut_short": found.cut_short(),
        "claims": counts(&found),
    });

    let count = if args.count { " --count" } else { "" };
    let (from, seeds) = (args.first_seed(), args.seeds());
    let mut replay = format!("{what} --from {from} --seeds {seeds}{count}");
    let mut counterexample = None;
    if let Some((seed, claim)) = found.first_break().filter(|_| !args.count) {
        let shrunk = shrink(&draw(seed), claim);
        replay = format!("{what} --from {seed} --seeds 1");
        text += &shortest(&shrunk, seed, claim, args.full);
        json["seed"] = json!(seed);
        json["broken"] = json!(claim.name());
        json["fingerprint"] = json!(format!("{:016x}", shrunk.history.fingerprint()));
        counterexample = Some(as_scenario(&shrunk, claim, &replay));
    }

    // A violation is the expected result if a rule is disabled or an assumption does not hold.
    let may_break = rule.is_some() || !world.keeps_assumptions();
    // With `--set`, finding none is fine too: the change may be what prevents it.
    let must_break = may_break && changes.is_empty();
    if found.first_break().is_none() {
        json["not_tried"] = report_untried(&plans, &search, &mut text);
        text += &nothing_found(args, rule, world, must_break);
    }

    line(&mut text, &format!("\nReplay: {replay}"));
    json["replay"] = json!(replay);
    let as_expected = found.first_break().map_or(!must_break, |_| may_break);
    json["as_expected"] = json!(as_expected);
    let answer = Answer {
        text,
        json: Some(json),
        ..Answer::only(verdict(as_expected))
    };
    Ok(with_counterexample(answer, args, counterexample, &replay))
}

fn world_named(name: &str) -> Result<World, Failure> {
    let world = World::ALL.into_iter().find(|world| world.name() == name);
    world.ok_or_else(|| unknown("world", name, World::ALL.iter().map(|world| world.name())))
}

/// Writes the scenario file and the page, if requested.
pub(super) fn with_counterexample(
    answer: Answer,
    args: &SearchArgs,
    file: Option<ScenarioFile>,
    replay: &str,
) -> Answer {
    let Some(file) = file else {
        return answer;
    };
    let answer = with_file(answer, "scenario", args.save.as_deref(), || {
        file.to_string()
    });
    with_page(answer, args.page.as_deref(), || {
        file.page(&file.run(), replay)
    })
}

/// Adds the faults that the search did not try to `text`, and returns them.
fn report_untried(plans: &Plans<'_>, search: &Search, text: &mut String) -> Value {
    let untried = untried(search.seeds.clone().map(|seed| plans.draw(seed)));
    line(text, &format!("\n{}", not_tried_line(&untried)));
    json!(untried)
}

/// The faults that the first thousand of a world's plans lack.
pub(super) fn untried(plans: impl Iterator<Item = Plan>) -> Vec<&'static str> {
    let mut untried = not_tried(plans.take(1_000));
    untried.push("data loss on two masters within one TTL");
    untried
}

/// The remarks on a search without a violation.
fn nothing_found(
    args: &SearchArgs,
    rule: Option<&Ablation>,
    world: World,
    must_break: bool,
) -> String {
    let mut text = String::new();
    if must_break {
        let hint = rule.and_then(|rule| hint_for_rule(rule, world));
        let hint = hint.unwrap_or_else(|| "Increase --seeds".to_owned());
        text +=
            &format!("\nExpected a violation but found none, so the exit status is 1. {hint}\n");
    }
    if args.page.is_some() || args.save.is_some() {
        text += "\nNo violation was found, so no file was written.\n";
    }
    text
}

/// The command without the seeds.
fn command(args: &SearchArgs, rule: Option<&Ablation>) -> String {
    let mut command = format!("quorumlock study search --world {}", args.world);
    if let Some(rule) = rule {
        command += &format!(" --without {}", rule.name);
    }
    if args.faults() != FAULTS {
        command += &format!(" --faults {}", args.faults());
    }
    command
}

/// Suggests how to find this ablation's violation, if `world` is unsuitable.
fn hint_for_rule(rule: &Ablation, world: World) -> Option<String> {
    let found = match rule.found {
        Place::Search => format!("--world {}", World::Assumed.name()),
        Place::Among(other, _) if other == world => return None,
        Place::Among(other, _) => format!("--world {}", other.name()),
        Place::Exhaustive(_) => {
            let name = rule.name;
            return Some(format!(
                "Random search cannot find it; use: quorumlock study exhaust {name}"
            ));
        }
        Place::Scenario(name) => {
            return Some(format!(
                "Random search cannot find it; use: quorumlock study run {name}"
            ));
        }
    };
    let is_here = rule.found == Place::Search && world == World::Assumed;
    (!is_here).then(|| format!("For this rule, search with {found}"))
}

pub(super) fn rule(name: &str) -> Result<&'static Ablation, Failure> {
    let found = ablation::all().find(|row| row.name == name);
    found.ok_or_else(|| unknown("rule", name, ablation::all().map(|row| row.name)))
}

fn head(args: &SearchArgs, changes: &[Override]) -> String {
    let last = args
        .first_seed()
        .saturating_add(args.seeds())
        .saturating_sub(1);
    let seeds = match args.seeds() {
        1 => format!("Seed {last}"),
        _ => format!("Seeds {} to {last}", args.first_seed()),
    };
    let mut text = format!("{seeds} in world '{}'", args.world);
    text.extend(changes.iter().map(|change| format!(", {change}")));
    text
}

/// The heading's words for `--without`. Fenced clients keep some rules, and naive locks have few.
fn describe_rule(rule: &'static Ablation, plans: &Plans<'_>, search: &Search) -> String {
    let is_disabled_in = |seed| {
        let file = ScenarioFile::from_plan(plans.draw(seed).without(Some(rule)));
        file.notes().iter().any(|(_, note)| *note == rule.name)
    };

    if search.seeds.clone().take(1_000).any(is_disabled_in) {
        format!(", without {} ({}): {}", rule.name, rule.rule, rule.without)
    } else {
        format!("; --without {} affects none of these clients", rule.name)
    }
}

/// The number of histories, and each claim's counts.
pub(super) fn table(args: &SearchArgs, found: &Found) -> String {
    let mut text = String::new();
    let each = found.events / found.histories.max(1);
    let histories = match found.histories {
        1 => format!("1 history, {each} events"),
        count => format!("{count} histories, {each} events on average"),
    };
    let is_cut_short = found.histories < args.seeds();
    let ended = if is_cut_short {
        "; stopped at the first violation"
    } else {
        ""
    };
    line(&mut text, &format!("\n{histories}{ended}\n"));
    line(
        &mut text,
        &format!(
            "{:14} {:>10} {:>8}  first seed",
            "claim", "tested in", "broken"
        ),
    );
    for claim in Claim::ALL {
        let count = found.of(claim);
        let first = count
            .first
            .map_or(String::new(), |seed| format!("  {seed}"));
        line(
            &mut text,
            &format!("{claim:14} {:>10} {:>8}{first}", count.tested, count.broken),
        );
    }
    if found.cut_short() > 0 {
        line(
            &mut text,
            &format!(
                "\n{} reached a limit before all clients were done, and uphold nothing.",
                found.cut_short()
            ),
        );
    }
    text
}

pub(super) fn counts(found: &Found) -> Vec<Value> {
    let count = |claim: Claim| {
        let count = found.of(claim);
        json!({ "claim": claim.name(), "tested": count.tested, "broken": count.broken, "first": count.first })
    };
    Claim::ALL.into_iter().map(count).collect()
}

/// Formats a counterexample: seed, settings and trace.
fn shortest(shrunk: &Shrunk, seed: u64, claim: Claim, full: bool) -> String {
    let narrative = narrate(&shrunk.plan, &shrunk.history, &shrunk.findings);
    let mut text = format!(
        "\nSeed {seed} violates '{}'. Smallest counterexample after {} shrinking attempts:\n\n",
        claim.sentence(),
        shrunk.tried
    );
    line(&mut text, &setting(&shrunk.plan));
    let details = details(&shrunk.plan);
    details
        .iter()
        .for_each(|detail| line(&mut text, &detail.to_string()));
    text += &format!("\n{narrative}");
    if full {
        text += &format!("\n{}", messages(&narrative));
    }
    text
}

fn as_scenario(shrunk: &Shrunk, claim: Claim, replay: &str) -> ScenarioFile {
    let mut file = ScenarioFile::from_plan(shrunk.plan.clone());
    file.title = broken(claim).to_owned();
    file.story = "A counterexample found by random search, then shrunk.".to_owned();
    file.source = replay.to_owned();
    file.expected = vec![(claim, Verdict::Broken)];
    file
}
