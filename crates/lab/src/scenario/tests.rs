//! Every scenario reaches its verdicts for any seed and has a twin with a different outcome.

use super::*;
use crate::ablation::NoDrift;
use crate::narrative::narrate;
use crate::plan::Trigger;
use crate::rules::All;
use crate::run_into;
use std::collections::BTreeSet;

/// The seed changes delays, backoff and interleaving, but never a verdict.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn every_scenario_comes_to_the_verdicts_expected_for_any_seed() {
    let mut wrong = Vec::new();
    for scenario in all() {
        for seed in 0..200 {
            let findings = scenario.run(Some(seed)).findings;
            if !scenario.is_as_expected(&findings) {
                let found = scenario.expected.iter().map(|(claim, _)| *claim);
                let found: Vec<_> = found
                    .map(|claim| (claim, findings.verdict(claim)))
                    .collect();
                wrong.push(format!("{} with seed {seed}: {found:?}", scenario.name));
                break;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A scenario that credits a rule must fail when that rule is disabled.
#[test]
fn scenario_fails_without_the_rule_it_credits() {
    let broken_without = |name: &str, run: fn(&Plan, &mut History), claim| {
        let scenario = find(name).expect(name);
        for seed in 0..200 {
            let findings = Scenario { run, ..*scenario }.run(Some(seed)).findings;
            let verdict = findings.verdict(claim);
            assert_eq!(verdict, Verdict::Broken, "{name} with seed {seed}");
        }
    };
    broken_without("drift-within", run_into::<NoDrift>, Claim::OneHolder);
    broken_without("antirez-3-slewed", run_into::<NoDrift>, Claim::OneHolder);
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
    let within_assumptions = all().filter(|scenario| scenario.assumption.starts_with("all hold"));
    let mut count = 0;
    for scenario in within_assumptions {
        for seed in 0..50 {
            let findings = scenario.run(Some(seed)).findings;
            let broken: Vec<Claim> = findings.all_broken().collect();
            assert_eq!(broken, [], "{} with seed {seed}", scenario.name);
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
        run_into::<All>(plan, &mut history);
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

#[test]
fn files_without_a_family_reach_their_verdicts_and_differ_from_their_twins() {
    for (name, _, original) in files().skip(all().count()) {
        let twin = file(&original.twin).expect(name);
        assert_ne!(twin.expected[0], original.expected[0], "{name}");
        for seed in 0..50 {
            let mut copy = original.clone();
            copy.seed = seed;
            let findings = copy.run().findings;
            assert!(
                copy.is_as_expected(&findings),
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
    for scenario in all() {
        assert!(!scenario.expected.is_empty(), "{}", scenario.name);
        let known = |(_, verdict): &(Claim, Verdict)| *verdict != Verdict::Unknown;
        assert!(scenario.expected.iter().all(known), "{}", scenario.name);
    }
}

#[test]
fn every_scenario_has_a_twin_that_ends_differently() {
    for scenario in all() {
        let twin = find(scenario.twin).expect(scenario.name);
        assert_eq!(twin.family, scenario.family, "{}", scenario.name);
        let differs = |(claim, verdict): &(Claim, Verdict)| {
            let other = twin.expected.iter().find(|(other, _)| other == claim);
            other.is_some_and(|(_, other)| other != verdict)
        };
        assert!(scenario.expected.iter().any(differs), "{}", scenario.name);
    }
}

/// The violation in a page's headline must be an expected one.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn the_headline_is_what_the_story_is_about() {
    for scenario in all() {
        for seed in 0..50 {
            let Outcome {
                plan,
                history,
                findings,
            } = scenario.run(Some(seed));
            let breaks = narrate(&plan, &history, &findings).summary.breaks;
            if let Some((claim, _)) = breaks.first() {
                let expected = scenario.expected.contains(&(*claim, Verdict::Broken));
                assert!(expected, "{} with seed {seed}: {claim}", scenario.name);
            }
        }
    }
}

#[test]
fn names_are_unique_and_families_stand_together() {
    let names: BTreeSet<&str> = all().map(|scenario| scenario.name).collect();
    assert_eq!(names.len(), all().count());
    assert!(all().map(|scenario| scenario.family).is_sorted());
    for scenario in all() {
        assert_eq!(
            find(scenario.name).map(|found| found.title),
            Some(scenario.title)
        );
    }
}

#[test]
fn every_file_is_embedded() {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios"));
    assert_eq!(folder.unwrap().count(), files().count());
}

#[test]
fn stories_are_short() {
    let sentences = |scenario: &Scenario| {
        let ends = [". ", "? ", "! "].map(|end| scenario.story.matches(end).count());
        ends.iter().sum::<usize>() + 1
    };
    let is_long = |scenario: &&Scenario| !(3..=7).contains(&sentences(scenario));
    let wrong: Vec<&str> = all()
        .filter(is_long)
        .map(|scenario| scenario.name)
        .collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}
