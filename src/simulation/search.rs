//! The random search, and the tests of the simulation itself.
#![expect(clippy::print_stdout, reason = "reports what was searched")]

use super::checks::{
    Check, EVICTED_LOCK, LEDGER_PROLONGED, RELISTED, Violation, required_situations,
};
use super::network::Segment;
use super::plan::{Direction, Plan};
use super::shrink::shrink;
use super::{draw, world};
use crate::sys::lock;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::panic::catch_unwind;
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

/// The number of histories in which every dangerous situation must arise.
const HISTORIES: usize = 500;
/// A debug build is ten times slower.
const DEFAULT_SEEDS: Range<u64> = 0..if cfg!(debug_assertions) {
    4
} else {
    HISTORIES as u64
};

/// The seeds in `QUORUMLOCK_SEEDS`, as `FIRST..END`.
fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("QUORUMLOCK_SEEDS") else {
        return DEFAULT_SEEDS;
    };
    let range = text
        .split_once("..")
        .and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range
        .filter(|range| !range.is_empty())
        .expect("QUORUMLOCK_SEEDS must be like 0..1000")
}

/// Yields each seed with its violations and situations, as soon as its history has ended.
fn run_on_all_cores(
    draw: fn(u64) -> Plan,
    seeds: Range<u64>,
) -> mpsc::Receiver<(u64, Vec<Violation>, Vec<String>)> {
    let (seeds, (sender, results)) = (Arc::new(Mutex::new(seeds)), mpsc::channel());
    for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
        let (seeds, sender) = (Arc::clone(&seeds), sender.clone());
        thread::spawn(move || {
            while let Some(seed) = { lock(&seeds).next() } {
                let result = match catch_unwind(|| world::run(&draw(seed), false)) {
                    Ok(report) => (
                        seed,
                        report.violations,
                        report.history.situations.into_keys().collect(),
                    ),
                    Err(_) => {
                        let (check, detail) = (Check::Report, "a panic".to_owned());
                        (
                            seed,
                            vec![Violation {
                                check,
                                at: 0,
                                detail,
                            }],
                            Vec::new(),
                        )
                    }
                };
                if sender.send(result).is_err() {
                    break;
                }
            }
        });
    }
    results
}

#[test]
fn random_histories_pass_every_check() {
    search(draw::plan, seeds(), required_situations(), HISTORIES);
}

/// It has the first third of the seeds.
#[test]
fn histories_on_evicting_masters_pass_every_check() {
    let Range { start, end } = seeds();
    let required = [EVICTED_LOCK, RELISTED, LEDGER_PROLONGED].map(str::to_owned);
    let seeds = start..start + (end - start).div_ceil(3);
    search(draw::evicting_plan, seeds, required.into(), HISTORIES / 3);
}

/// Each of the `required` situations must arise if there are `enough` seeds.
///
/// With `QUORUMLOCK_CHECK` set, the search ends at the first failure of that check, or of `any`.
fn search(draw: fn(u64) -> Plan, range: Range<u64>, required: Vec<String>, enough: usize) {
    let seeds = || range.clone();
    let only = std::env::var("QUORUMLOCK_CHECK").ok();
    let is_selected = |violation: &&Violation| {
        let name = format!("{:?}", violation.check);
        only.as_ref()
            .is_none_or(|only| only == "any" || *only == name)
    };
    let mut failures = BTreeMap::<Check, Vec<u64>>::new();
    let mut situations = BTreeMap::from_iter(required.into_iter().map(|name| (name, 0)));
    for (done, (seed, violations, arisen)) in (1..).zip(run_on_all_cores(draw, seeds())) {
        if let Some(Violation { check, at, detail }) = violations.iter().find(is_selected) {
            println!("seed {seed} at {at} ms: {check:?}: {detail}");
            failures.entry(*check).or_default().push(seed);
            if only.is_some() {
                break;
            }
        }
        for situation in arisen {
            *situations.entry(situation).or_default() += 1;
        }
        if done % 1_000 == 0 {
            println!("{done} of {} histories have run", seeds().count());
        }
    }
    println!(
        "of the seeds {:?}, this many histories had: {situations:#?}",
        seeds()
    );
    if std::env::var_os("QUORUMLOCK_NO_SHRINK").is_none() {
        for (check, seeds) in &failures {
            let plan = shrink(draw(seeds[0]), *check);
            println!(
                "{check:?}, shrunk from seed {}:\n{}",
                seeds[0],
                plan.to_source()
            );
        }
    }
    assert!(failures.is_empty(), "failing seeds: {failures:?}");
    situations.retain(|_, count| *count == 0);
    assert!(
        situations.is_empty() || seeds().count() < enough,
        "these never arose: {:?}",
        situations.keys()
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_gives_the_same_trace_in_two_processes() {
    let run = || {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["search::print_traces", "--nocapture"]);
        let output = command
            .env("QUORUMLOCK_TRACE", "1")
            .env("QUORUMLOCK_SEEDS", "0..25")
            .output()
            .unwrap();
        assert!(output.status.success());
        let text = String::from_utf8(output.stdout).unwrap();
        Vec::from_iter(
            text.lines()
                .filter(|line| line.starts_with('@'))
                .map(str::to_owned),
        )
    };
    let (first, second) = (run(), run());
    assert!(first.len() > 10_000, "only {} lines", first.len());
    assert_eq!(
        first.iter().zip(&second).find(|(one, other)| one != other),
        None
    );
    assert_eq!(first.len(), second.len());
}

/// With `QUORUMLOCK_TRACE` set, prints the plans and traffic of the seeds. The value `evicting`
/// selects that search.
#[test]
fn print_traces() {
    let selected = std::env::var("QUORUMLOCK_TRACE").ok();
    let draw = match selected.as_deref() {
        Some("evicting") => draw::evicting_plan,
        _ => draw::plan,
    };
    for seed in selected.map_or(0..1, |_| seeds()) {
        let trace = trace(&draw(seed));
        // A plan may keep all clients from connecting, but the first one does not.
        assert!(seed > 0 || trace.contains("HELLO"));
        println!("{trace}");
    }
}

pub(super) fn trace(plan: &Plan) -> String {
    describe(plan, &world::run(plan, true))
}

/// The plan, and the traffic of a run that has kept it.
pub(super) fn describe(plan: &Plan, report: &world::Report) -> String {
    let mut text = format!("{}\n", plan.to_source());
    for segment in &report.traffic {
        let Segment {
            sent,
            client,
            master,
            ..
        } = segment;
        let arrow = if segment.direction == Direction::Requests {
            '>'
        } else {
            '<'
        };
        writeln!(
            text,
            "@{sent} c{client}{arrow}m{master} {}",
            words(&segment.bytes)
        )
        .unwrap();
    }
    report
        .history
        .holds
        .iter()
        .for_each(|hold| writeln!(text, "@{hold:?}").unwrap());
    report
        .violations
        .iter()
        .for_each(|violation| writeln!(text, "@{violation:?}").unwrap());
    text
}

/// RESP as one line, without lengths, script texts, or the words that identify this process.
fn words(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let shorten = |word: &str| match word {
        _ if word.contains("redis.") => crate::master::script_name(word.as_bytes()),
        // A holder record, which has the process ID. Its label comes last, and may be empty.
        _ if word.ends_with(" candidate") || word.ends_with(' ') => "HOLDER".to_owned(),
        _ if word.starts_with("quorumlock:")
            && word.ends_with(&format!(":{}", std::process::id()))
            && !word.contains("floor") =>
        {
            "NAME".to_owned()
        }
        _ => word.to_owned(),
    };
    let words = text.split("\r\n").filter(|word| !word.starts_with('$'));
    Vec::from_iter(words.map(shorten)).join(" ")
}
