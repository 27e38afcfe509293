//! Every scenario reaches its verdicts for any seed and has a twin with a different outcome.

use super::*;
use crate::ablation;
use crate::claims::{Claim, Verdict};
use crate::narrative::narrate;
use crate::plan::Trigger;
use crate::simulator::run_into;
use std::collections::BTreeSet;

fn run_seed(scenario: &ScenarioFile, seed: u64) -> Outcome {
    let mut scenario = scenario.clone();
    scenario.seed = seed;
    scenario.run()
}

/// The seed changes delays, backoff and interleaving, but never a verdict.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn every_scenario_comes_to_the_verdicts_expected_for_any_seed() {
    let mut wrong = Vec::new();
    for (name, _, scenario) in files() {
        for seed in 0..200 {
            let findings = run_seed(scenario, seed).findings;
            if !scenario.is_as_expected(&findings) {
                let found = scenario.expected.iter().map(|(claim, _)| *claim);
                let found: Vec<_> = found
                    .map(|claim| (claim, findings.verdict(claim)))
                    .collect();
                wrong.push(format!("{name} with seed {seed}: {found:?}"));
                break;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A scenario that credits a rule must fail when that rule is disabled.
#[test]
fn scenario_fails_without_the_rule_it_credits() {
    for name in ["drift-within", "antirez-3-slewed"] {
        let mut scenario = file(name).expect(name).clone();
        scenario.without = ablation::all().find(|rule| rule.name == "drift");
        for seed in 0..200 {
            let verdict = run_seed(&scenario, seed).findings.verdict(Claim::OneHolder);
            assert_eq!(verdict, Verdict::Broken, "{name} with seed {seed}");
        }
    }
}

#[test]
fn a_fenced_read_prevents_the_second_charge_that_fenced_writes_allow() {
    let mut scenario = file("payment-fenced-writes").unwrap().clone();
    assert_eq!(
        scenario.run().findings.verdict(Claim::Once),
        Verdict::Broken
    );

    scenario
        .apply(&["b.fence-reads=on".parse().unwrap()])
        .unwrap();
    let findings = scenario.run().findings;
    assert_eq!(findings.verdict(Claim::Once), Verdict::Upheld);
    assert_eq!(findings.verdict(Claim::InOrder), Verdict::Upheld);
}

/// Covers every claim, not only those that the scenario lists.
#[test]
fn where_all_assumptions_are_kept_nothing_at_all_breaks() {
    let within_assumptions =
        files().filter(|(.., scenario)| scenario.assumption.starts_with("all hold"));
    let mut count = 0;
    for (name, _, scenario) in within_assumptions {
        for seed in 0..50 {
            let findings = run_seed(scenario, seed).findings;
            let broken: Vec<Claim> = findings.all_broken().collect();
            assert_eq!(broken, [], "{name} with seed {seed}");
        }
        count += 1;
    }
    assert!(count > 5, "only {count} scenarios");
}

/// A run without contention, or whose fault never triggers, must not uphold the claims concerned.
#[test]
fn what_nothing_threatened_is_unknown() {
    let verdict = |plan: &Plan, claim| {
        let mut history = History::default();
        run_into(plan, &mut history);
        Judge::default().judge_story(plan, &history).verdict(claim)
    };
    let contended = b"version = 1
        client = [{}, { start = '50ms' }]
        fault = [{ kind = 'restart', master = 1, for = '5ms', when = 'a holds', after = '10ms' }]";
    let contended = ScenarioFile::parse(contended).unwrap().plan();
    let mut alone = contended.clone();
    alone.clients[1].starts = std::time::Duration::from_secs(1);
    let mut untriggered = contended.clone();
    untriggered.faults[0].when = Trigger::Loses(0);
    for claim in [Claim::OneHolder, Claim::Once, Claim::Progress] {
        assert_eq!(verdict(&contended, claim), Verdict::Upheld, "{claim}");
        assert_eq!(verdict(&untriggered, claim), Verdict::Unknown, "{claim}");
    }
    assert_eq!(verdict(&alone, Claim::OneHolder), Verdict::Unknown);
    for claim in [
        Claim::Alive,
        Claim::InOrder,
        Claim::NothingLeft,
        Claim::Kept,
    ] {
        assert_eq!(verdict(&alone, claim), Verdict::Unknown, "{claim}");
    }
}

/// Each of these isolates one flaw of a design, or shows Redlock at work.
#[test]
fn other_kinds_of_lock_and_the_basics_break_only_by_a_flaw() {
    let families = ["Permits, read locks and periods", "The basics"];
    let scenarios = Vec::from_iter(files().filter(|(_, family, _)| families.contains(family)));
    assert!(scenarios.len() > 10);

    for (name, _, original) in scenarios {
        let twin = file(&original.twin).expect(name);
        assert_ne!(twin.expected[0], original.expected[0], "{name}");
        for seed in 0..50 {
            let findings = run_seed(original, seed).findings;
            assert!(
                original.is_as_expected(&findings),
                "{name} {seed}: {findings:?}"
            );
            assert!(
                original.model().flaw.is_some() || findings.all_broken().next().is_none(),
                "{name} {seed}"
            );
        }
    }
}

#[test]
fn no_verdict_expected_is_unknown() {
    for (name, _, scenario) in files() {
        assert!(!scenario.expected.is_empty(), "{name}");
        let known = |(_, verdict): &(Claim, Verdict)| *verdict != Verdict::Unknown;
        assert!(scenario.expected.iter().all(known), "{name}");
    }
}

#[test]
fn every_scenario_has_a_twin_that_ends_differently() {
    for (name, family, scenario) in files() {
        let twin = files().find(|(other, ..)| *other == scenario.twin);
        let (_, twin_family, twin) = twin.expect(name);
        // The basics all end well, so their twins are the failures of other families.
        assert_eq!(twin_family == family, family != "The basics", "{name}");

        let differs = |(claim, verdict): &(Claim, Verdict)| {
            let other = twin.expected.iter().find(|(other, _)| other == claim);
            other.is_some_and(|(_, other)| other != verdict)
        };
        assert!(scenario.expected.iter().any(differs), "{name}");
    }
}

/// The violation in a page's headline must be an expected one.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn the_headline_is_what_the_story_is_about() {
    for (name, _, scenario) in files() {
        for seed in 0..50 {
            let Outcome {
                plan,
                history,
                findings,
            } = run_seed(scenario, seed);
            let breaks = narrate(&plan, &history, &findings).summary.breaks;
            if let Some((claim, _)) = breaks.first() {
                let expected = scenario.expected.contains(&(*claim, Verdict::Broken));
                assert!(expected, "{name} with seed {seed}: {claim}");
            }
        }
    }
}

#[test]
fn names_are_unique() {
    let names: BTreeSet<&str> = files().map(|(name, ..)| name).collect();
    assert_eq!(names.len(), files().count());
}

#[test]
fn every_file_is_embedded() {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios"));
    assert_eq!(folder.unwrap().count(), files().count());
}

#[test]
fn stories_are_short() {
    let sentences = |scenario: &ScenarioFile| {
        let ends = [". ", "? ", "! "].map(|end| scenario.story.matches(end).count());
        ends.iter().sum::<usize>() + 1
    };
    let wrong: Vec<&str> = files()
        .filter(|(.., scenario)| !(3..=7).contains(&sentences(scenario)))
        .map(|(name, ..)| name)
        .collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}
