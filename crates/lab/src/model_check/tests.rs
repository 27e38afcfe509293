//! Every check must reach its expected verdicts. Debug builds shrink the slow ones.
#![expect(
    clippy::print_stdout,
    reason = "state counts and traces, for `--nocapture`"
)]

use super::group::Groups;
use super::report::{Property, Report};
use super::rival::Rivals;
use super::spec::{EVEN, FenceBounds, LockBounds, Space};
use super::{CheckSpec, CoverageEvent, all, exhaust, find};
use crate::ablation;
use crate::claims::{Claim, Verdict};

fn run(check: &CheckSpec) -> Report {
    let report = exhaust(check, &mut |_| {});
    println!("{}: {}\n  {}", check.name, check.title, check.bounds());
    println!("  {} states, depth {}", report.states, report.depth);
    for finding in &report.findings {
        let (what, count) = finding.threat;
        println!(
            "  {}: {}; {count} times {}",
            finding.promise,
            finding.verdict,
            what.sentence()
        );
        finding.steps.iter().for_each(|step| println!("    {step}"));
    }
    report
}

fn spec_named(name: &str) -> CheckSpec {
    *find(name).expect("a search of this name")
}

/// Shrinks the bounds so that a debug build takes seconds, or returns `None` if that is impossible.
fn smaller(check: &CheckSpec) -> Option<CheckSpec> {
    let space = match check.space {
        Space::Lock(bounds, run) => Space::Lock(
            LockBounds {
                attempts: 1,
                late: 0,
                ..bounds
            },
            run,
        ),
        Space::Fences(bounds, run) if bounds.attempts == 2 => Space::Fences(
            FenceBounds {
                late: 0,
                counters: EVEN,
                ..bounds
            },
            run,
        ),
        Space::Fences(..) => return None,
        Space::Rivals(rivals) => Space::Rivals(Rivals {
            new_links: 1,
            ..rivals
        }),
        Space::Groups(groups) => Space::Groups(Groups {
            faults: groups.faults - 1,
            ..groups
        }),
    };
    Some(CheckSpec { space, ..*check })
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn every_search_comes_to_what_it_must() {
    for check in all() {
        let is_whole = !cfg!(debug_assertions) || check.without.is_some();
        let Some(check) = (if is_whole {
            Some(*check)
        } else {
            smaller(check)
        }) else {
            println!("{}: only in release", check.name);
            continue;
        };
        let report = run(&check);
        assert!(report.is_as_expected(), "{}", check.name);
        assert_eq!(
            report.is_complete,
            check.without.is_none(),
            "{}",
            check.name
        );
        if let Some(states) = check.states().filter(|_| is_whole) {
            assert_eq!(report.states, states, "{}", check.name);
        }
        if check.name == "lock" {
            assert_threatened(&report);
            let least = if is_whole { 1_000_000 } else { 100_000 };
            assert!(report.states > least, "only {} states", report.states);
        }
    }
}

/// Asserts that each coverage event of the lock model occurred often.
fn assert_threatened(report: &Report) {
    // The events up to `Returned` do not involve fencing.
    let is_possible = |what: &&CoverageEvent| **what <= CoverageEvent::Returned;
    for what in CoverageEvent::ALL.iter().filter(is_possible) {
        let count = report.sometimes.iter().find(|(other, _)| other == what);
        let count = count.map_or(0, |(_, count)| *count);
        assert!(count >= 100, "only {count} times {}", what.sentence());
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_promise_that_nothing_threatens_is_unknown() {
    let mut no_extensions = smaller(&spec_named("lock")).expect("a smaller space");
    if let Space::Lock(bounds, _) = &mut no_extensions.space {
        bounds.extensions = 0;
    }
    let report = run(&no_extensions);
    assert_eq!(report.verdict(Property::LostIsFinal), Verdict::Unknown);
    assert_eq!(
        report.verdict(Property::Of(Claim::OneHolder)),
        Verdict::Upheld
    );
    assert_eq!(report.verdict(Property::LockOrder), Verdict::Unknown);
}

/// Asserts that `expected` is the shortest counterexample found for the property.
fn breaks(name: &str, promise: Property, expected: &[&str]) {
    let report = run(&spec_named(name));
    let finding = report
        .findings
        .iter()
        .find(|finding| finding.promise == promise);
    assert_eq!(finding.expect("a finding").steps, expected, "{name}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_clock_that_is_set_forward_makes_two_holders() {
    breaks(
        "clocks",
        Property::Of(Claim::OneHolder),
        &[
            "a begins attempt a1: SET to M1, M2, M3",
            "M1 grants a1 (reply delivered)",
            "M2 grants a1",
            "a learns that M2 granted: it holds the lock",
            "b begins attempt b1: SET to M1, M2, M3",
            "M3 grants b1 (reply delivered)",
            "the key of a1 on M1 expires",
            "M1 grants b1",
            "b learns that M1 granted: it holds the lock, and so does a",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_master_that_forgot_and_votes_at_once_makes_two_holders() {
    breaks(
        "quarantine",
        Property::Of(Claim::OneHolder),
        &[
            "a begins attempt a1: SET to M1, M2, M3",
            "M1 grants a1 (reply delivered)",
            "M2 grants a1",
            "a learns that M2 granted: it holds the lock",
            "M1 restarts and loses its data",
            "b begins attempt b1: SET to M1, M2, M3",
            "M1 grants b1 (reply delivered)",
            "M3 grants b1",
            "b learns that M3 granted: it holds the lock, and so does a",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_validity_from_the_last_answer_makes_two_holders() {
    breaks(
        "elapsed",
        Property::Of(Claim::OneHolder),
        &[
            "a begins attempt a1: SET to M1, M2, M3",
            "M1 grants a1 (reply delivered)",
            "M2 grants a1",
            "the validity of a1 ends, unnoticed by a",
            "a learns that M2 granted: it holds the lock",
            "b begins attempt b1: SET to M1, M2, M3",
            "M3 grants b1 (reply delivered)",
            "the key of a1 on M1 expires",
            "M1 grants b1",
            "b learns that M1 granted: it holds the lock, and so does a",
        ],
    );
}

#[test]
fn a_release_that_does_not_compare_deletes_what_is_not_its_own() {
    breaks(
        "compare-on-release",
        Property::Of(Claim::OwnKeysOnly),
        &[
            "a begins attempt a1: SET to M1, M2, M3",
            "a times out and rolls back a1",
            "b begins attempt b1: SET to M1, M2, M3",
            "M1 grants b1 (reply delivered)",
            "a late or duplicate delete of a1 reaches M1 and deletes the key of b1",
        ],
    );
}

#[test]
fn one_search_gives_one_report() {
    let [first, second] = [(), ()].map(|()| run(&spec_named("fresh-token")));
    assert_eq!(first.states, second.states);
    assert_eq!(first.findings, second.findings);
    assert_eq!(first.sometimes, second.sometimes);
}

/// A rule has the same name and number here as in the simulator's ablations.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn rules_are_called_as_in_the_ablations() {
    let rules = all().filter(|check| check.without.is_some_and(|rule| rule.starts_with('R')));
    // The simulator cannot disable the rules of a replicated group.
    let rules = rules.filter(|check| !matches!(check.space, Space::Groups(_) | Space::Rivals(_)));
    let mut count = 0;
    for check in rules {
        let ablation = ablation::all().find(|ablation| ablation.name == check.name);
        assert_eq!(
            ablation.map(|ablation| ablation.rule),
            check.without,
            "{}",
            check.name
        );
        count += 1;
    }
    assert_eq!(count, 10, "ablated rules");
}

#[test]
fn one_search_of_links_holds_and_the_count_misses_a_snapshot() {
    let links = smaller(&spec_named("group-links")).expect("smaller bounds");
    assert!(run(&links).is_as_expected());
    let steps = &run(&spec_named("group-replica-returns")).findings[0].steps;
    assert!(
        steps
            .iter()
            .any(|step| step.ends_with("without a full synchronization")),
        "{steps:?}"
    );
}
