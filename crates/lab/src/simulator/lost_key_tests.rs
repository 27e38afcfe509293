//! Flushes and evictions: the simulated client has the library's defences, and their limits.

use crate::claims::{Claim, Verdict};
use crate::history::EventKind;
use crate::narrative::accuracy_tests::{changed, trace_of};
use crate::rng::SeededRng;
use crate::scenario::{Outcome, file};
use std::time::Duration;

/// When client b first acquires the lock.
fn b_acquires(run: &Outcome) -> Duration {
    let mut events = run.history.events.iter();
    let held = events
        .find(|event| matches!(event.what, EventKind::Holds { token, .. } if token.client == 1));
    Duration::from_nanos(held.unwrap().at.as_nanos())
}

#[test]
fn each_defence_decides_its_scenario() {
    use Verdict::{Broken, Upheld};

    let cut =
        |masters| format!("fault={{kind='cut',client='a',master={masters},for='5s',at='40ms'}}");
    let block = "fault={kind='block',client='a',for='3s',at='40ms'}";

    #[rustfmt::skip]
    let cases: &[(&str, &[&str], Verdict)] = &[
        ("flush", &["lock=quorumlock"], Upheld),
        ("flush", &["persistence=always"], Broken),
        ("flush-roll-call", &["restarts=off"], Broken),
        ("flush-roll-call", &["b.connect=200ms"], Upheld),
        ("flush-roll-call", &["masters=1", "watchdog=off"], Upheld),
        ("flush-roll-call", &["permits=1"], Upheld),
        ("flush-roll-call", &[block], Upheld),
        ("flush-roll-call", &[&cut("3")], Upheld),
        ("flush-roll-call", &[&cut("[1,2,3]")], Broken),
        ("flush-frozen-holder", &["restarts=strict"], Upheld),
        // The marker on M3 shows that the others are not new.
        ("flush-frozen-holder", &["fault.2.master=[1,2]", "b.connect=200ms"], Upheld),
        ("eviction", &["lock=quorumlock"], Upheld),
        ("eviction-ledger", &["restarts=off"], Upheld),
        // Both clients must keep the ledger.
        ("eviction-ledger", &["a.lock=redlock"], Broken),
        ("eviction-ledger", &["b.lock=redlock"], Broken),
    ];

    for (name, changes, expected) in cases {
        let verdict = changed(name, changes).findings.verdict(Claim::OneHolder);
        assert_eq!(verdict, *expected, "{name} {changes:?}");
    }
}

#[test]
fn a_flush_that_hits_no_long_hold_costs_one_roll_call_even_for_a_single_try() {
    for once in ["try-once=off", "try-once=on"] {
        let waited = b_acquires(&changed("flush-roll-call", &["a.work=100ms", once]));
        assert!(
            (2_250..2_300).contains(&waited.as_millis()),
            "{once}: {waited:?}"
        );
    }
}

#[test]
fn tokens_grow_across_a_flush() {
    for name in ["flush-roll-call", "flush-frozen-holder"] {
        let findings = changed(name, &["fencing=on"]).findings;

        for claim in [Claim::FencesGrow, Claim::Once] {
            assert_eq!(findings.verdict(claim), Verdict::Upheld, "{name}: {claim}");
        }
    }
}

#[test]
fn the_holder_of_an_evicted_lock_loses_it_at_its_next_extension() {
    let trace = trace_of("eviction-ledger", &["a.work=5s"]);

    let (before, _) = trace.split_once("b acquires").unwrap();
    assert!(
        before.contains("a detects that it has lost the lock"),
        "{trace}"
    );
}

#[test]
fn the_entry_of_a_crashed_holder_lasts_for_its_ttl() {
    let run = changed(
        "eviction-ledger",
        &["fault={kind='crash',client='a',at='100ms'}"],
    );

    assert!((10_000..10_500).contains(&b_acquires(&run).as_millis()));
}

#[test]
fn an_eviction_is_refused_for_the_locks_whose_ledger_is_not_simulated() {
    let mut scenario = file("eviction-ledger").unwrap().clone();

    let error = scenario.apply(&["permits=2".parse().unwrap()]).unwrap_err();
    assert!(
        error.to_string().contains("evict is not simulated"),
        "{error}"
    );
}

#[test]
fn a_running_holder_stays_alone_whenever_and_wherever_keys_are_lost() {
    for seed in 0..60 {
        let draws = &mut SeededRng::new(seed);
        let name = draws.one_of(&["flush-roll-call", "eviction-ledger"]);
        let masters = draws.one_of(&["1", "[1,2]", "[2,3]", "[1,2,3]"]);
        let after = draws.below(4_000);
        let changes = [
            format!("seed={seed}"),
            format!("fault.1.master={masters}"),
            format!("fault.1.after={after}ms"),
            format!("a.work={}ms", after + 500 + draws.below(6_000)),
            format!("b.start={}ms", 10 + draws.below(after + 400)),
            format!("watchdog={}", draws.happens(500)),
        ];

        let findings = changed(name, &changes.each_ref().map(String::as_str)).findings;
        assert_eq!(
            findings.verdict(Claim::OneHolder),
            Verdict::Upheld,
            "{name} {changes:?}"
        );
        assert_eq!(
            Vec::from_iter(findings.all_broken()),
            [],
            "{name} {changes:?}"
        );
    }
}
