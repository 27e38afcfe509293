//! Where a story gives a time, an order or a cause, its run bears that out.

use super::file;
use crate::claims::{Claim, Verdict};
use crate::history::{EventKind, RequestKind};
use crate::narrative::accuracy_tests::{changed, trace_of};
use std::collections::BTreeSet;

/// A scenario, words of its story, and words of the steps that confirm them, in their order.
#[rustfmt::skip]
const FACTS: &[(&str, &str, &[&str])] = &[
    ("payment-no-lock", "5 ms apart", &[" 0 ms    a reads", " 5 ms    b reads", "a charges", "b charges"]),
    ("payment-two-commands", "crashes between the two commands", &["it grants it, but a crashes", "a's key still exists"]),
    ("payment-blind-delete", "c then acquires the lock while b is still working", &["M1 deletes b's key", "c acquires", "b charges"]),
    ("payment-watchdog", "three times a second", &["extends it nine times", "3,002 ms    a charges", "b acquires", "already paid"]),
    ("payment-fenced-writes", "Worker a then resumes and writes", &["b reads", "a resumes", "a charges", "again: a did so"]),
    ("kleppmann-1-pause", "charges the account for its own payment, after the newer holder", &["a is paused", "b finds its lock still valid and charges", "a resumes", "!! a charges"]),
    ("kleppmann-2-packet", "The first write then arrives, after that of the newer holder", &["b acquires", "for payment 2", "!! a charges"]),
    ("replica-returns", "returns to it", &["b acquires", "1,500 ms    The third node returns to M1", "a acquires"]),
    ("ghost-script", "reply NOSCRIPT", &["0 ms    a asks", "a rolls back", "!! The rollback of a fails on all three masters", "NOSCRIPT", "a's key expires"]),
    ("drift-within", "0.9", &[" 0 ms    The clocks of all five masters run 0.9 % fast", "a acquires"]),
    ("clock-apart", "hours", &[" 0 ms    The masters' clocks are", "a acquires"]),
    ("kleppmann-1-fenced", "now with token 3, and repeat its read", &["a is rejected", "presenting token 3: unpaid", "a finds its lock still valid and charges"]),
    ("kleppmann-2-packet", "Just before its validity ends, a deletes its key", &["validity is about to end", "M1 deletes the key", "b acquires", "for payment 2", "a charges"]),
    ("antirez-3-slewed", "deletes its keys before b acquires", &["valid until 29,698 ms", "M1, M2 and M3 delete the key", "b acquires"]),
    ("antirez-4-delayed", "until the quarantine ends, long after a has finished", &["quarantine until 1,141 ms", "503 ms    a releases", "1,154 ms    b acquires"]),
    ("antirez-6-clock", "still holds it when the network recovers", &["b acquires", "a can reach", "held by b", "b releases", "a acquires"]),
    ("fencing-counters", "three different payments", &["account for payment 1", "account for payment 2", "account for payment 3"]),
    ("restart-with-quarantine", "By the time it acquires the lock, a has made the payment", &["b cannot request", "a finds its lock still valid and charges", "b acquires"]),
    ("restart-of-all", "b acquires the lock that a still holds", &["a roll call waits for objections", "Nobody has objected", "It is also held by a"]),
    ("old-readings", "M3 votes", &["M3 crashes", "b can reach M3", "Nobody has objected", "M2 and M3 grant it", "It is also held by a"]),
    ("old-readings-renewed", "it reads the other masters again", &["b can reach M3", "b checks whether all three masters may vote: M3 is in quarantine", "a releases", "b acquires"]),
    ("two-lost-with-healing", "has the key again before the second restarts", &["M1 lacked the key and now has it", "M2 crashes"]),
    ("stale-primary", "quarantines M4 for the maximum TTL, then acquires", &["quarantine until 1,226 ms", "1,298 ms    b asks M1, M2 and M4 for the lock: M2 and M4 grant it"]),
    ("stale-primary-stopped", "on M1 and M2, while M4 is still in quarantine", &["quarantine until 1,227 ms", "M1 deletes the key", " 989 ms    b asks M1 and M2 for the lock: all grant it"]),
    ("stale-primary-confirmed", "deletes its keys, and only then", &["M1 and M3 delete the key", "b asks M1 and M2 for the lock: all grant it"]),
    ("flush", "both charge the account", &["are flushed", "all grant it", "It is also held by a", "b finds its lock still valid and charges", "again: b did so"]),
    ("flush-roll-call", "finds its key gone, and objects", &["are flushed", "markers have changed. No quorum: b rolls back", "a roll call waits", "it is gone from all three", "a objects", "in quarantine", "a releases", "b acquires"]),
    ("flush-frozen-holder", "After two seconds it acquires the lock", &["a is paused", "are flushed", "a roll call waits", "Nobody has objected", "It is also held by a", "a resumes", "again: b did so"]),
    ("eviction", "The two masters grant the lock", &["M1 and M2 evict", "M1 and M2 grant it", "It is also held by a", "again: b did so"]),
    ("eviction-ledger", "When a releases the lock, b acquires it", &["M1 and M2 evict", "their ledgers list a", "503 ms    a releases", "505 ms    b acquires", "already paid"]),
    ("clock-back", "still blocked when the run ends after 20 seconds", &["run ends at 20,000 ms, with work left for b"]),
    ("drift-beyond", "validity lasts over a second longer", &["valid until 29,698 ms", "28,572 ms    a's key expires", "b acquires", "a releases"]),
    ("split-votes", "first probe the same master, M2", &["c rolls back", "a probes M2 first", "c probes M2 first", "b acquires"]),
    ("late-undo-same-token", "a later attempt succeeds", &["a tries six more times", "a acquires", "The rollback deletes a's newer key", "b acquires"]),
    ("late-undo-fresh-token", "The tokens do not match", &["a acquires", "The rollback does not match a's newer key"]),
    ("minority-cut", "cut off from M4 and M5", &["a and b are cut off from M4 and M5", "a acquires", "b acquires"]),
    ("permits", "a permit that has been released", &["c rolls back", "releases the lock", "c acquires a permit"]),
    ("shared", "when the last reader has left", &["remove it from the readers", "remove it from the readers", "c acquires"]),
    ("reader-deletes-key", "deletes the whole key", &["a releases the lock and finishes: all three masters delete the key", "c acquires", "b releases"]),
    ("period-without-record", "keep no record of the period", &["a is done, but the masters keep no record", "b finds no record"]),
    ("basics-split-vote", "retries are denied until a releases", &["b rolls back", "a still holds the lock", "a releases", "b acquires"]),
    ("basics-validity", "Only then do its keys expire", &["valid until 988 ms", "gives up", "a's key expires", "b acquires"]),
];

#[test]
fn stories_tell_their_steps_in_order() {
    for (name, said, steps) in FACTS {
        let story = &file(name).unwrap().story;
        assert!(story.contains(said), "{name} does not say: {said}");

        let trace = trace_of(name, &[]);
        let mut rest = trace.as_str();
        for step in *steps {
            let found = rest.split_once(step);
            rest = found.unwrap_or_else(|| panic!("{name}: {step}\n{trace}")).1;
        }
    }
}

#[test]
fn the_probe_ends_a_split_vote_without_any_random_delay() {
    let run = changed("split-votes", &["max-latency=100us"]);
    let events = &run.history.events;

    let retries = events.iter().filter_map(|event| match event.what {
        EventKind::Sent(request)
            if request.kind == RequestKind::Set && request.token.attempt == 2 =>
        {
            Some((event.at, request.master))
        }
        _ => None,
    });
    let first_three: BTreeSet<_> = retries.take(3).collect();
    assert_eq!(first_three.len(), 1, "all ask one master at one time");

    let winner = events.iter().find_map(|event| match event.what {
        EventKind::Holds { token, .. } => Some(token),
        _ => None,
    });
    assert_eq!(winner.unwrap().attempt, 2);
}

#[test]
fn both_cures_of_a_lost_counter_leave_no_claim_in_doubt() {
    for cure in ["restarts=default", "persistence=always"] {
        assert!(file("fencing-counter-lost").unwrap().story.contains(cure));
        let findings = changed("fencing-counter-lost", &[cure]).findings;

        assert!(findings.bears_on(Claim::FencesGrow));
        for claim in Claim::ALL.into_iter().filter(|one| findings.bears_on(*one)) {
            assert_eq!(findings.verdict(claim), Verdict::Upheld, "{cure}: {claim}");
        }
    }
}

#[cfg(feature = "real")]
#[test]
fn a_claim_that_a_stall_has_put_in_doubt_stays_in_view() {
    let mut findings = changed("basics-healthy", &[]).findings;
    assert!(!findings.bears_on(Claim::FencesGrow));

    findings.withdraw_stalled(Claim::FencesGrow);
    assert!(findings.bears_on(Claim::FencesGrow));
}
