//! Replies and broken sockets that come at an awkward moment of a round.

use super::*;
use crate::master::Floors;

#[test]
fn a_failed_raise_blames_no_master_whose_raise_is_unanswered() {
    let mut fixture = Fixture::new(5);
    let mut result = fixture.acquire_fenced("a");

    // A bare quorum grants the lock, and two of its counters are behind.
    for (master, counter) in [(0, 7), (1, 1), (2, 1)] {
        fixture.exchange(master, &Value::Int(counter));
    }
    assert_eq!(fixture.written(2), 1);
    fixture.exchange(1, &error("LOADING try again later"));

    let answers = result.try_recv().unwrap().err().unwrap().answers;
    let blamed = (0..5).filter(|master| answers[*master].fault_kind().is_some());
    assert_eq!(Vec::from_iter(blamed), [1], "{answers:?}");
}

/// A waiter keeps its earlier error if an attempt was cut short.
#[test]
fn a_reset_shows_no_outage_if_the_wait_ends_before_another_attempt_could() {
    let lost = || Fault::new(FaultKind::ConnectionLost);
    let reconnecting = || Status::Reconnecting(lost());
    for (left, next, expected) in [
        (TIMEOUT / 2, None, AcquireOutcome::CutShort),
        (TIMEOUT / 2, Some(Status::Up), AcquireOutcome::CutShort),
        (
            TIMEOUT / 2,
            Some(Status::Down(lost())),
            AcquireOutcome::Refused,
        ),
        (TIMEOUT * 2, None, AcquireOutcome::Refused),
    ] {
        let mut fixture = Fixture::new(1);
        let (_, mut result) = fixture.acquire_by("a", Some(fixture.now.plus(left)));
        assert_eq!(fixture.written(0), 1);

        let link = fixture.client.link_mut(0);
        link.set_status(reconnecting(), fixture.now);
        if let Some(status) = next {
            link.set_status(status, fixture.now);
        }
        fixture.client.advance(fixture.now);
        assert_eq!(refusal(&mut result), expected, "{left:?} left");
    }
}

#[test]
fn a_contender_that_is_reported_after_the_round_does_not_stop_the_catch_up() {
    let mut fixture = Fixture::new(3);
    let _lock = fixture.hold("a");

    // The first extension succeeds without master 2, which then reports another client's key.
    fixture.now = fixture.now.plus(TTL / 3);
    (0..2).for_each(|master| fixture.exchange(master, &Value::Int(1)));
    assert_eq!(fixture.written(2), 1);
    fixture.wait(TIMEOUT);
    fixture.reply(2, vec![Value::Int(0)]);
    assert_eq!(extensions(&fixture), 0);

    // That master is tried again after a second, long before the next regular extension.
    fixture.wait(Duration::from_millis(1_500));
    assert_eq!(fixture.written(2), 1);
}

/// Counters expire under bounded storage, so a token that is not in the floor could be issued again.
#[test]
fn counters_that_are_behind_are_raised_with_their_floors() {
    let mut fixture = Fixture::new(3);
    (0..3).for_each(|master| fixture.client.link_mut(master).floors = true);
    let mut result = fixture.acquire_fenced("a");
    let floor = String::from_utf8(Floors::default().of(b"a")).unwrap();

    assert_eq!(fixture.written(2), 1);
    fixture.exchange(0, &Value::Int(7));
    fixture.exchange(1, &Value::Int(1));
    let raise = format!("Raise a quorumlock:fence:a {floor} 7");
    assert_eq!(fixture.commands(1), [raise]);
    fixture.reply(1, vec![Value::Int(1)]);
    let (_lock, _) = result.try_recv().unwrap().unwrap();

    // The third is raised in the background, and `close` waits for that.
    fixture.reply(2, vec![Value::Int(1)]);
    let spread = format!("Spread quorumlock:fence:a {floor} 7");
    assert_eq!(fixture.commands(2), [spread]);
    assert_eq!(fixture.client.pending_raises(), 1);
    fixture.reply(2, vec![Value::Int(1)]);
    assert_eq!(fixture.client.pending_raises(), 0);
}
