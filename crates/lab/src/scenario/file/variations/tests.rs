//! What the brief search must find. Above all, it must not show in green what 5,000 runs break.

use super::super::fault::Kind;
use super::draw::parse;
use super::planned::MAX_PLANNED;
use super::{Examination, FaultClass, Override, ScenarioFile, Variations};
use crate::claims::{Claim, Verdict};
use crate::scenario;
use std::collections::BTreeSet;

const LONG_RUNS: u64 = 5_000;

/// Built-in scenarios with changes that a reader might try.
const CHANGED: [&str; 40] = [
    "payment-five-masters lock=redlock",
    "payment-five-masters lock=redlock try-once=on",
    "payment-five-masters lock=redlock masters=3",
    "payment-five-masters lock=redlock masters=4",
    "payment-five-masters lock=redlock ttl=10s",
    "payment-five-masters restarts=off",
    "payment-five-masters restarts=strict",
    "payment-five-masters fencing=on restarts=off",
    "payment-five-masters masters=7 watchdog=off",
    "payment-five-masters b.lock=redlock",
    "payment-paused-holder pause=500ms",
    "payment-paused-holder pause=500ms watchdog=off",
    "payment-paused-holder ttl=20s",
    "payment-paused-holder fault.1=none drift=2%",
    "payment-paused-holder fault.1=none b.drift=-10%",
    "payment-paused-holder fault.1=none write-gap=400ms",
    "payment-paused-holder fault.1=none lock=redlock persistence=everysec",
    "payment-paused-holder fault.1=none min-latency=5ms max-latency=20ms",
    "payment-paused-holder check-owner-token=on",
    "payment-fenced restarts=strict persistence=always",
    "payment-fenced masters=3 restarts=off",
    "payment-watchdog watchdog=off",
    "antirez-4-delayed lock=redlock",
    "antirez-4-delayed lock=redlock fault.3.for=1100ms",
    "antirez-4-delayed lock=redlock fault.3.for=1100ms max-ttl=3s extension-ttl=3s",
    "antirez-4-delayed max-ttl=3s extension-ttl=3s",
    "antirez-4-fsync persistence=everysec",
    "restart-with-quarantine masters=5 lock=redlock",
    "restart-with-quarantine fault.2=none lock=redlock fault.1.for=1500ms max-ttl=5s extension-ttl=5s",
    "restart-with-quarantine new-deployment=on",
    "restart-without-quarantine masters=4",
    "restart-without-quarantine masters=5 try-once=on",
    "restart-of-all masters=5",
    "clock-forward-one fault.1.by=500ms",
    "clock-forward-one masters=3 lock=redlock",
    "list-two-added fault.1=none",
    "list-swapped fault.1=none",
    "permits masters=5 restarts=off",
    "shared restarts=off try-once=on",
    "once-per masters=5 persistence=always",
];

/// A built-in scenario with the changes that follow its name.
fn load(line: &str) -> ScenarioFile {
    let mut words = line.split(' ');
    let mut file = scenario::file(words.next().unwrap()).unwrap().clone();
    let changes: Vec<Override> = words.map(|change| change.parse().unwrap()).collect();
    file.apply(&changes).unwrap();
    file
}

/// The settings whose row of this class repeats no earlier one. Many scenarios differ only in their
/// faults, which most rows replace.
fn distinct_settings(class: FaultClass) -> Vec<&'static str> {
    let mut seen = BTreeSet::new();
    let lines = scenario::files().map(|(name, ..)| name).chain(CHANGED);
    let distinct = lines.filter(|line| {
        let file = load(line);
        let mut plan = file.plan();
        if class != FaultClass::Own {
            plan.faults.clear();
        }

        seen.insert(format!("{plan:?}"))
    });
    distinct.collect()
}

/// The claims that a row shows in green: all if it is upheld, or else those with their own verdict.
fn green_claims(row: &Examination) -> Vec<Claim> {
    if row.verdict == Verdict::Upheld {
        return Claim::SAFETY.to_vec();
    }
    let upheld = row
        .claims
        .iter()
        .filter(|one| one.verdict == Verdict::Upheld);
    upheld.map(|one| one.claim).collect()
}

/// Asserts that the brief search of a scenario's own faults finds two holders and two charges, and
/// returns the scenario in which it does.
fn break_own_row(line: &str) -> ScenarioFile {
    let file = load(line);
    assert!(file.run().findings.broken(Claim::OneHolder).is_none());

    let row = file.examine_briefly(FaultClass::Own);
    for result in &row.claims {
        assert_eq!(result.verdict, Verdict::Broken, "{}", row.description);
    }
    row.counterexample.unwrap().file
}

#[test]
fn a_bare_quorum_is_combined_with_the_scenarios_fault_and_an_aimed_rival() {
    // A rival that tries once must be aimed.
    let found = break_own_row("payment-five-masters lock=redlock try-once=on b.start=5s");
    let kinds = Vec::from_iter(found.faults.iter().map(|fault| fault.kind));
    assert_eq!(kinds, [Kind::Failover, Kind::Cut]);

    break_own_row("payment-five-masters lock=redlock");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_extension_that_outlasts_a_delayed_restart_is_found() {
    let delayed = "antirez-4-delayed lock=redlock fault.3.for=1100ms";
    break_own_row(&format!("{delayed} max-ttl=3s extension-ttl=3s"));

    let row = load(delayed).examine_briefly(FaultClass::Own);
    assert_eq!(row.verdict, Verdict::Upheld, "{}", row.description);
}

#[test]
fn a_known_counterexample_breaks_its_row_in_the_first_run() {
    for (name, class) in [
        ("late-undo-same-token", FaultClass::Network),
        ("kleppmann-5-asking", FaultClass::Restart),
        ("short-extension", FaultClass::Pause),
    ] {
        for seed in 2..6 {
            let file = load(&format!("{name} seed={seed}"));
            let row = file.examine(class, &|found| found.histories == 0);
            for result in &row.claims {
                assert_eq!(result.verdict, Verdict::Broken, "{name}: {result:?}");
            }
        }
    }
}

#[test]
fn clients_start_at_the_same_instant() {
    let found = break_own_row("list-two-added fault.1=none").plan();
    assert_eq!(found.clients[0].starts, found.clients[1].starts);
    assert_eq!(found.faults, []);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn planned_variations_add_only_faults_of_their_class() {
    use Kind::{ClockJump, Crash, Cut, DelayWrite, Failover, Pause, Restart};
    let faulty = load("payment-five-masters");
    let faultless = load("payment-five-masters fault.1=none");
    for (file, class, allowed) in [
        (&faultless, FaultClass::Own, &[][..]),
        (&faulty, FaultClass::Own, &[Failover, Cut]),
        (&faulty, FaultClass::Network, &[Cut]),
        (&faulty, FaultClass::ClientCrash, &[Crash]),
        (&faulty, FaultClass::Restart, &[Restart, Cut]),
        (&faulty, FaultClass::Pause, &[Pause, DelayWrite]),
        (&faulty, FaultClass::ClockJump, &[ClockJump, Cut]),
    ] {
        let variations = Variations {
            class,
            is_narrow: false,
            ..Variations::new(file, 0)
        };
        for changes in (0..MAX_PLANNED).filter_map(|seed| variations.planned(seed)) {
            let varied = variations
                .vary(&[parse(&changes)])
                .expect("a valid scenario");
            let mut kinds = varied.faults.iter().map(|fault| fault.kind);
            assert!(kinds.all(|kind| allowed.contains(&kind)), "{changes:?}");
        }
    }
}

/// The rows of one class in which a long search breaks a claim that the brief one shows in green.
#[expect(clippy::print_stdout, reason = "the figures of the manual")]
fn missed_rows(class: FaultClass) -> Vec<(&'static str, FaultClass)> {
    let settings = distinct_settings(class);
    let mut green_rows = 0;
    let mut missed = Vec::new();
    for &line in &settings {
        let file = load(line);
        let green = green_claims(&file.examine_briefly(class));
        if green.is_empty() {
            continue;
        }
        green_rows += 1;

        let long = file.examine(class, &|found| found.histories < LONG_RUNS);
        let first_break = |claim: &Claim| Some((long.found.of(*claim).first?, claim.name()));
        if let Some((seed, claim)) = green.iter().filter_map(first_break).min() {
            println!("{line}, {}: seed {seed} breaks {claim}", class.name());
            missed.push((line, class));
        }
    }

    let (name, rows) = (class.name(), settings.len());
    println!("{name}: {rows} rows, {green_rows} with a green claim");
    missed
}

#[test]
#[ignore = "long: searches"]
fn no_claim_is_green_in_a_brief_search_if_a_long_one_breaks_it() {
    let missed: Vec<_> = std::thread::scope(|scope| {
        let spawn = |class: &'static FaultClass| scope.spawn(|| missed_rows(*class));
        let threads = Vec::from_iter(FaultClass::ALL.iter().map(spawn));
        let results = threads.into_iter().map(|thread| thread.join().unwrap());
        results.flatten().collect()
    });
    assert_eq!(missed, []);
}
