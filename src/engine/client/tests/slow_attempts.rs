//! The two rules of `revalidation.rs`, which keep a restart during an attempt from letting one master
//! count for two clients.

use super::*;
use crate::quorum::InvalidMarker;

/// Longer than an attempt may take without a second round.
const SLOW: Duration = Duration::from_millis(1_001);
const LONG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn patient(masters: usize) -> Fixture {
    let mut fixture = Fixture::new(masters);
    fixture.client.cx.quorum_config.timeout = Some(LONG_TIMEOUT);
    fixture
}

/// Master 0 grants the attempt at once, and master 1 after `delay`. No other has answered.
pub(super) fn grant_after(fixture: &mut Fixture, delay: Duration) {
    for master in fixture.core.all_masters().iter() {
        assert_eq!(fixture.commands(master), ["SET a NX PX 30000"]);
    }
    fixture.reply(0, vec![Value::Okay]);
    fixture.wait(delay);
    fixture.reply(1, vec![Value::Okay]);
}

#[test]
fn only_a_slow_quorum_of_three_or_more_masters_needs_a_second_round() {
    for (masters, delay, is_granted) in
        [(3, millis(1_000), true), (3, SLOW, false), (2, SLOW, true)]
    {
        let mut fixture = patient(masters);
        let (_, mut result) = fixture.acquire("a");
        grant_after(&mut fixture, delay);

        let outcome = result.try_recv().ok().map(|result| result.is_ok());
        assert_eq!(outcome, is_granted.then_some(true), "{masters}, {delay:?}");
    }
}

#[test]
fn a_slow_quorum_counts_only_if_its_keys_are_found_again() {
    for (found, is_granted) in [(EXTENDED, true), (NOT_OURS, false), (MISSING, false)] {
        let mut fixture = patient(3);
        let (_, mut result) = fixture.acquire("a");
        grant_after(&mut fixture, SLOW);

        // A later grant might not overlap the first, so it cannot replace a key that is gone.
        fixture.reply(2, vec![Value::Okay]);
        assert_eq!(fixture.commands(2), NOTHING);
        for (master, reply) in [(0, EXTENDED), (1, found)] {
            assert!(result.is_empty());
            assert_eq!(fixture.commands(master), ["Extend a 30000"]);
            fixture.reply(master, vec![reply]);
        }

        if is_granted {
            assert!(result.try_recv().unwrap().is_ok());
            assert_eq!(fixture.commands(0), NOTHING);
        } else {
            // Waiters may have seen a quorum of these keys, so they are notified.
            assert_eq!(refusal(&mut result), AcquireOutcome::TooSlow);
            assert_eq!(fixture.commands(0), ["Release a"]);
        }
    }
}

/// The master may have loaded an old copy of the key from its disk.
#[test]
fn a_master_that_has_restarted_since_its_grant_takes_no_part_in_the_second_round() {
    for restarts_early in [true, false] {
        let mut fixture = patient(3);
        let (_, mut result) = fixture.acquire("a");
        fixture.exchange(0, &Value::Okay);
        if restarts_early {
            fixture.restart(0);
        }

        assert_eq!(fixture.written(1), 1);
        fixture.wait(SLOW);
        fixture.reply(1, vec![Value::Okay]);
        if !restarts_early {
            fixture.restart(0);
        }

        assert_eq!(refusal(&mut result), AcquireOutcome::TooSlow);
        assert_eq!(fixture.commands(0), ["Release a"]);
    }
}

#[test]
fn the_second_round_ends_when_the_caller_can_no_longer_use_the_lock() {
    let validity = TTL.saturating_sub(Drift::default().of(TTL));
    let two_seconds = millis(2_000);

    for (wait, min_validity, end) in [
        (None, Duration::ZERO, SLOW + LONG_TIMEOUT),
        (Some(two_seconds), Duration::ZERO, two_seconds),
        (None, validity.saturating_sub(two_seconds), two_seconds),
    ] {
        let mut fixture = patient(3);
        let request = AcquireRequest {
            min_validity,
            ..fixture.request("a", wait.map(|wait| fixture.now.plus(wait)))
        };
        let (_, mut result) = fixture.attempt(request);
        grant_after(&mut fixture, SLOW);

        fixture.wait(end.saturating_sub(SLOW + millis(1)));
        assert!(result.is_empty(), "{wait:?}, {min_validity:?}");
        fixture.wait(millis(1));
        assert_eq!(refusal(&mut result), AcquireOutcome::TooSlow);
    }
}

#[test]
fn a_key_is_recreated_on_a_restarted_master_only_if_the_lock_outlasts_any_unchecked_attempt() {
    // The lock must stay valid for 1,012 ms. An extension loses about 12 ms to the drift too.
    let quarantined = Verdict::QuarantinedUntil(Moment::MAX);
    for (ttl, verdict, recreates) in [
        (1_020, quarantined, false),
        (1_020, Verdict::Undecided { until: None }, false),
        (1_020, Verdict::Away, false),
        (1_020, Verdict::BadMarker(InvalidMarker::Text), false),
        (1_020, Verdict::Counts, true),
        (1_030, quarantined, true),
    ] {
        let mut fixture = Fixture::new(3);
        // The watchdog leaves this lock alone, since its caller has not received it.
        let lock = fixture.grant("a", TTL);
        fixture.wait(TIMEOUT);
        fixture.reconnect(2);
        fixture.change_voter(2, |voter| voter.verdict = verdict);

        let _result = fixture.extend(&lock, millis(ttl));
        for (master, reply) in [(2, MISSING), (0, EXTENDED), (1, EXTENDED)] {
            fixture.exchange(master, &reply);
        }

        let expected = recreates.then(|| format!("SET a NX PX {ttl}"));
        assert_eq!(fixture.commands(2), Vec::from_iter(expected));
    }
}

#[test]
fn a_fenced_attempt_starts_with_a_preflight_while_a_quorum_is_silent() {
    let mut fixture = Fixture::new(3);
    let _unanswered = fixture.acquire("other");
    (0..3).for_each(|master| assert_eq!(fixture.written(master), 1));
    fixture.reply(2, vec![Value::Nil]);
    fixture.now = fixture.now.plus(TIMEOUT);

    let _result = fixture.acquire_fenced("a");
    assert_eq!(fixture.commands(2), ["Preflight a"]);
}
