//! Tests of waiting under contention: probing, and deferring to a queue.

use super::*;
use crate::quorum::Members;

#[test]
fn every_second_timer_driven_attempt_asks_all_masters() {
    let mut waiting = subscribed();
    let fanouts: Vec<_> = (0..4)
        .map(|_| {
            let fanout = waiting.begin_try(at(40));
            waiting.handle_refusal(at(40), 0);
            fanout
        })
        .collect();
    let (one, all) = (Fanout::ProbeFirst, Fanout::All);
    assert_eq!(fanouts, [one, all, one, all]);
}

#[test]
fn a_long_run_of_probes_ends_with_an_attempt_on_all_masters() {
    let check = |step: u64, draw: u64, expected: &[u64]| {
        let mut waiting = subscribed();
        let mut together = Vec::new();
        for name in 0..120 {
            let now = at(1_000 + name * step);
            release(&mut waiting, name, now);
            if waiting.begin_try(now) == Fanout::All {
                together.push(name);
            }
            waiting.handle_refusal(now, draw);
        }
        assert_eq!(together, expected, "{step} ms apart, draw {draw}");
    };
    check(1, 0, &[50, 101]);
    check(1, 255, &[100]);
    // With wake-ups this far apart, timer-driven attempts occur in between.
    check(60, 0, &[]);
}

/// After 50 ms of probes, one attempt goes to all masters and a new run begins.
#[test]
fn a_full_or_timer_driven_attempt_resets_the_run_of_probes() {
    for outvoted in [false, true] {
        let mut waiting = subscribed();
        for (name, now) in [(1, at(1_000)), (2, at(1_030))] {
            release(&mut waiting, name, now);
            assert_eq!(waiting.begin_try(now), Fanout::ProbeFirst);
            waiting.handle_refusal(now, 0);
        }
        if outvoted {
            waiting.handle_probe_outvoted();
            release(&mut waiting, 3, at(1_040));
        }
        waiting.begin_try(at(1_040));
        waiting.handle_refusal(at(1_040), 0);
        release(&mut waiting, 4, at(1_055));
        let fanout = waiting.begin_try(at(1_055));
        assert_eq!(fanout, Fanout::ProbeFirst, "{outvoted}");
    }
}

#[test]
fn a_queue_defers_attempts_for_a_bounded_time() {
    let mut waiting = subscribed();
    release(&mut waiting, 1, at(100));
    for now in [100, 3_000] {
        waiting.handle_queue(true, at(now));
        assert_eq!(waiting.poll_next(), Next::PauseUntil(at(5_100)));
    }
    assert!(!waiting.wants_subscription());
    waiting.begin_try(at(5_100));
    assert_eq!(
        waiting.handle_refusal(at(5_100), 0),
        Next::PauseUntil(at(10_100))
    );
    waiting.handle_queue(false, at(6_000));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(5_101)));
}

#[test]
fn a_queue_leaves_time_for_the_first_and_last_attempts() {
    let mut waiting = Waiting::begin(
        Retry::default(),
        WaitPolicy::AtMost(ms(400)),
        MASTERS,
        at(0),
    );
    waiting.handle_queue(true, at(0));
    assert_eq!(waiting.poll_next(), Next::PauseUntil(at(200)));
    waiting.begin_try(at(200));
    assert_eq!(
        waiting.handle_refusal(at(201), 0),
        Next::PauseUntil(at(390))
    );
}

#[test]
fn an_outvoted_probe_is_followed_by_one_attempt_on_all_masters() {
    let mut waiting = subscribed();
    release(&mut waiting, 1, at(100));
    assert_eq!(waiting.begin_try(at(100)), Fanout::ProbeFirst);
    waiting.handle_probe_outvoted();
    waiting.handle_refusal(at(101), 0);
    for (name, fanout) in [(2, Fanout::All), (3, Fanout::ProbeFirst)] {
        release(&mut waiting, name, at(100 + name));
        assert_eq!(waiting.begin_try(at(100 + name)), fanout);
        waiting.handle_refusal(at(100 + name), 0);
    }
}

#[test]
fn without_probing_attempts_ask_all_masters() {
    let retry = Retry::default().with_probing(false);
    let mut waiting = Waiting::begin(retry, WaitPolicy::Forever, MASTERS, at(0));
    waiting.begin_try(at(0));
    waiting.handle_refusal(at(0), u64::MAX);
    release(&mut waiting, 1, at(3));
    assert_eq!(waiting.begin_try(at(3)), Fanout::All);
}

#[test]
fn the_probe_master_depends_on_the_key_and_the_available_masters() {
    let all: Members = (0..5).collect();
    let mut seen = Members::NONE;
    for number in 0..100_u32 {
        let key = number.to_be_bytes();
        let first = probe_master(&key, all, 5).unwrap();
        assert_eq!(probe_master(&key, all, 5), Some(first));
        let others = all.without([first].into_iter().collect());
        assert_eq!(probe_master(&key, others, 5), Some((first + 1) % 5));
        seen.insert(first);
    }
    assert_eq!(seen, all, "every master is somebody's first");
    // Clients of different versions have to agree, too.
    for (key, first) in [(&b"payment:4821"[..], 2), (b"b", 4), (b"c", 1)] {
        assert_eq!(probe_master(key, all, 5), Some(first));
    }
    assert_eq!(probe_master(b"a", Members::NONE, 5), None);
    assert_eq!(probe_master(b"a", Members::NONE, 0), None);
}
