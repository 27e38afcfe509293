//! Tests of the verdicts of built-in scenarios with changed settings.
//!
//! They cover runs that a time or event limit stops, settings that do not apply, the plain Redlock
//! client (`lock=redlock`) and the search over random variations of a scenario.

use super::tests::changed;
use super::*;
use crate::claims::Judge;
use crate::narrative::narrate;
use crate::rng::SeededRng;
use crate::scenario::files;
use crate::search::{World, draw};
use crate::simulator::run_into;
use std::time::Duration;

/// Runs a built-in scenario with overrides in the syntax of `--set`, separated by spaces.
fn run(name: &str, changes: &str) -> Outcome {
    let (file, result) = changed(name, changes);
    result.unwrap();
    file.run()
}

#[test]
fn faults_play_out_beyond_the_time_limit() {
    for (name, changes, claim, verdict) in [
        (
            "kleppmann-2-packet",
            "fault.1.for=90s",
            Claim::InOrder,
            Verdict::Broken,
        ),
        (
            "kleppmann-2-packet",
            "fault.1.for=1h",
            Claim::InOrder,
            Verdict::Broken,
        ),
        (
            "kleppmann-2-fenced",
            "fault.1.for=90s",
            Claim::InOrder,
            Verdict::Upheld,
        ),
        (
            "payment-paused-holder",
            "pause=120s",
            Claim::Once,
            Verdict::Broken,
        ),
        (
            "payment-paused-holder",
            "time-limit=2s",
            Claim::Once,
            Verdict::Broken,
        ),
        (
            "majority-cut",
            "fault.1.for=8s",
            Claim::Progress,
            Verdict::Upheld,
        ),
        (
            "payment-fenced",
            "fault.1.at=1h",
            Claim::Once,
            Verdict::Upheld,
        ),
    ] {
        assert_eq!(
            run(name, changes).findings.verdict(claim),
            verdict,
            "{name} {changes}"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_run_that_a_limit_stops_has_no_verdict() {
    for (changes, reason) in [
        ("fault.1=none lock=redlock work=1h", "event limit"),
        // Without a connection an attempt has two events, so its number is the first to run out.
        (
            "fault.1=none lock=redlock time-limit=1h b.connect=1h",
            "event limit",
        ),
        ("fault.1=none time-limit=50ms", "time limit"),
        ("fault.1=none lock=setnx time-limit=50ms", "time limit"),
        (
            "fault.1=none new-deployment=on time-limit=1ms",
            "time limit",
        ),
    ] {
        let Outcome {
            plan,
            history,
            findings,
        } = run("payment-paused-holder", changes);
        for claim in Claim::ALL {
            assert_eq!(
                findings.verdict(claim),
                Verdict::Unknown,
                "{changes}: {claim}"
            );
            assert!(
                findings.why_unknown(claim).unwrap().ends_with(reason),
                "{changes}"
            );
        }
        let headline = narrate(&plan, &history, &findings).summary.headline;
        assert!(
            headline.starts_with("No verdict") && headline.ends_with(reason),
            "{headline}"
        );
    }
}

/// A history that is cut short, by either limit, must not uphold a claim that the whole one breaks.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn longer_limits_never_turn_upheld_into_broken() {
    let (mut draws, mut upheld, mut hidden) = (SeededRng::new(31), 0, 0);
    let builtin = files().map(|(.., file)| file.clone());
    let random = World::ALL.into_iter().cycle().zip(0..300);
    for file in
        builtin.chain(random.map(|(world, seed)| ScenarioFile::from_plan(draw(world, seed))))
    {
        let mut plan = file.plan();
        let mut whole = History::default();
        // Even the faults that count as permanent end within this limit.
        plan.setting.ends = Time::from_millis(300_000);
        run_into(&plan, &mut whole);
        let long = Judge::default().judge(&plan, &whole);
        for _ in 0..8 {
            let count =
                1 + usize::try_from(draws.below(whole.events.len().min(2_000) as u64 - 1)).unwrap();
            let at = whole.events[count].at;
            let stopped = History {
                events: whole.events[..count].to_vec(),
                ended: at,
            };
            let by_events = Judge::default()
                .stopping_after(count - 1)
                .judge(&plan, &stopped);
            let mut short = file.clone();
            short.setting.ends = at.plus(draws.span(Duration::ZERO, Duration::from_millis(20)));
            let mut history = History::default();
            run_into(&short.plan(), &mut history);
            let by_time = Judge::default().judge(&short.plan(), &history);
            let played_out = short.run().findings;
            for (claim, found) in Claim::ALL.into_iter().flat_map(|claim| {
                [by_events, by_time, played_out].map(|found| (claim, found.verdict(claim)))
            }) {
                let is_broken = long.verdict(claim) == Verdict::Broken;
                assert!(
                    found != Verdict::Upheld || !is_broken,
                    "{claim} after {count} events\n{short}"
                );
                upheld += u32::from(found == Verdict::Upheld);
                hidden += u32::from(found == Verdict::Unknown && is_broken);
            }
        }
    }
    assert!(
        upheld > 1_000 && hidden > 200,
        "{upheld} upheld, {hidden} violations beyond a limit"
    );
}

#[test]
fn a_setting_that_cannot_apply_changes_nothing() {
    for (name, base, setting) in [
        ("payment-no-lock", "seed=1", "fencing=on"),
        ("payment-no-lock", "seed=1", "check-owner-token=on"),
        ("payment-token", "seed=1", "fencing=on"),
        ("payment-blind-delete", "seed=1", "check-owner-token=on"),
        ("payment-paused-holder", "seed=1", "check-fence=on"),
        ("payment-paused-holder", "lock=redlock", "fencing=on"),
        (
            "payment-no-ttl",
            "work=2s fault.1.after=500ms",
            "watchdog=on",
        ),
        ("payment-watchdog", "seed=1", "clock-offset=1h"),
    ] {
        let (before, after) = (run(name, base), run(name, &format!("{base} {setting}")));
        assert!(before.history == after.history, "{name} {setting}");
        assert!(
            after.findings.all_broken().eq(before.findings.all_broken()),
            "{name} {setting}"
        );
    }
}

/// The debate is that of 2016 between Kleppmann and antirez; see `docs/studying.md`.
#[test]
fn the_plain_client_behaves_as_the_debate_says() {
    for (name, claim, verdict) in [
        ("payment-paused-holder", Claim::Once, Verdict::Broken),
        ("payment-five-masters", Claim::OneHolder, Verdict::Upheld),
        ("payment-watchdog", Claim::Once, Verdict::Upheld),
        ("kleppmann-2-packet", Claim::InOrder, Verdict::Broken),
        ("antirez-1-token", Claim::InOrder, Verdict::Upheld),
        ("kleppmann-3-clock", Claim::OneHolder, Verdict::Broken),
        ("kleppmann-4-restart", Claim::OneHolder, Verdict::Broken),
        ("antirez-4-fsync", Claim::OneHolder, Verdict::Upheld),
        ("antirez-5-clock", Claim::OneHolder, Verdict::Upheld),
        ("antirez-6-clock", Claim::OneHolder, Verdict::Upheld),
        ("drift-within", Claim::OneHolder, Verdict::Upheld),
        ("minority-cut", Claim::Progress, Verdict::Upheld),
        ("majority-cut", Claim::Progress, Verdict::Broken),
        // Only quorumlock has a quarantine.
        ("restart-with-quarantine", Claim::OneHolder, Verdict::Broken),
    ] {
        for seed in 0..10 {
            let findings = run(name, &format!("lock=redlock seed={seed}")).findings;
            assert_eq!(findings.verdict(claim), verdict, "{name} with seed {seed}");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn the_plain_client_excludes_others_under_network_faults() {
    let (file, _) = changed(
        "payment-watchdog",
        "masters=5 lock=redlock b.lock=quorumlock",
    );
    let found = Variations::new(&file, 4).search(500..1_500, false, 2, &|_| {});
    let count = found.of(Claim::OneHolder);
    assert!(count.broken == 0 && count.tested > 500, "{found:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn variations_break_a_green_run_unless_it_is_fenced() {
    for (changes, is_safe) in [
        ("pause=900ms", false),
        ("pause=300ms", false),
        ("fencing=on", true),
    ] {
        let (file, _) = changed("payment-paused-holder", changes);
        assert_eq!(file.run().findings.verdict(Claim::Once), Verdict::Upheld);
        let variations = Variations::new(&file, 4);
        let found = variations.search(0..if is_safe { 1_500 } else { 20_000 }, true, 2, &|_| {});
        let example = variations.counterexample(&found);
        assert_eq!(example.is_none(), is_safe, "{changes}: {example:?}");
        if let Some(Counterexample {
            claim,
            file: varied,
            ..
        }) = example
        {
            assert_eq!(varied.run().findings.verdict(claim), Verdict::Broken);
            assert_eq!(varied.faults[0].span, file.faults[0].span);
        }
    }
}

#[test]
fn every_built_in_scenario_states_its_assumption() {
    for (name, _, file) in files() {
        assert_eq!(file.notes_for(&file.run()), file.notes(), "{name}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_acquisition_is_one_step() {
    let fenced = files().map(|(name, ..)| changed(name, "fencing=on").0);
    let random = (0..60).map(|seed| ScenarioFile::from_plan(draw(World::Counters, seed)));
    for file in fenced.chain(random) {
        let Outcome {
            plan,
            history,
            findings,
        } = file.run();
        let holds = history
            .events
            .iter()
            .filter(|event| matches!(event.what, EventKind::Holds { .. }));
        let steps = narrate(&plan, &history, &findings).steps;
        let told = steps
            .iter()
            .filter(|step| step.text.to_string().contains(" acquires "));
        assert_eq!(told.count(), holds.count(), "{file}");
    }
}

/// In the playground, a dragged fault snaps to events, which must include its original trigger.
#[test]
fn a_moved_fault_can_snap_back_to_its_trigger() {
    for (name, _, original) in files() {
        for index in 0..original.faults.len() {
            let (moved, _) = changed(name, &format!("fault.{}.at=77ms", index + 1));
            let points = moved.snap_points(index, original);
            let current = original
                .snap_points(index, original)
                .into_iter()
                .find(|point| point.is_current);
            let current = current.expect(name);
            assert_eq!(
                Some(current.at),
                original.faults(&original.run().history)[index].at,
                "{name}"
            );
            assert!(
                points
                    .iter()
                    .any(|point| (point.at, &point.when) == (current.at, &current.when)),
                "{name}"
            );
        }
    }
}
