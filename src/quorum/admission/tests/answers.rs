//! Tests of stale replies, and of writes that are conditional on a `run_id`.

use super::*;

#[test]
fn an_answer_that_was_asked_for_before_a_connect_is_no_second_reading() {
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![None; 3]);
    let early = fixture.admission.poll(0, NOW).unwrap();
    fixture.admission.handle_disconnected(1);
    fixture.admission.handle_connected(1);
    fixture.answer(0, &early, NOW);
    for master in [1, 2] {
        let look = fixture.admission.poll(master, NOW).unwrap();
        fixture.answer(master, &look, NOW);
        assert_eq!(fixture.admission.poll(master, NOW), None, "nothing decided");
    }
    let again = fixture.admission.poll(0, NOW).unwrap();
    assert_eq!(again.write, Write::Look);
    fixture.answer(0, &again, NOW);
    assert_eq!(fixture.admission.poll(1, NOW).unwrap().write, Write::Claim);
}

/// Another client may have admitted the others since they were read, and been granted a lock.
#[test]
fn after_a_connect_nothing_is_decided_until_every_master_is_read_again() {
    let states = [MarkerState::Seen, MarkerState::Fresh, MarkerState::Member];
    let others = [None, inherited(), with_another_max_ttl()];
    for marker in states.map(old).into_iter().chain(others) {
        let admitted = old(MarkerState::Member);
        let markers = vec![None, marker, admitted, admitted];
        let mut fixture = Fixture::new(5, RestartPolicy::Usual, markers);
        (0..3).for_each(|master| fixture.read(master));
        assert_eq!(fixture.next_write(0), None, "master 3 is unread");

        fixture.admission.handle_connected(3);
        for master in [3, 2, 0] {
            fixture.read(master);
        }
        assert_eq!(fixture.next_write(0), None, "{marker:?} is stale");
        assert!(fixture.next_write(1).is_some(), "{marker:?} stays stale");
    }
}

#[test]
fn a_claim_that_cannot_be_committed_yet_is_read_again_too() {
    let markers = vec![None, old(MarkerState::Fresh), None];
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
    (0..2).for_each(|master| fixture.read(master));
    fixture.admission.handle_connected(2);
    assert_eq!(fixture.next_write(1), Some(Write::Look));
}

#[test]
fn new_process_on_an_open_connection_counts_as_a_reconnect() {
    let markers = vec![Some(member("now", ServerTime::ZERO)); 3];
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
    fixture.settle(NOW);
    fixture.servers[1].0 = facts("other");
    let reading = reading(fixture.servers[1].0, fixture.servers[1].1, T, NOW);
    fixture.admission.handle_answer(1, &reading);
    assert_eq!(fixture.admission.view(1).known, Known::Unread);
    assert_eq!(fixture.votes(NOW), [0, 2]);
    assert_eq!(fixture.settle(NOW), [(1, Write::Quarantine)]);
}

#[test]
fn a_write_is_meant_for_the_process_that_was_read() {
    let mut fixture = Fixture::new(1, RestartPolicy::Usual, vec![None]);
    let look = fixture.admission.poll(0, NOW).unwrap();
    assert_eq!(look.run_id, None);
    fixture.answer(0, &look, NOW);
    let claim = fixture.admission.poll(0, NOW).unwrap();
    assert_eq!(claim.run_id, "now".parse().ok());
    for marker in [None, Some(member("before", ServerTime::ZERO))] {
        assert_eq!(result(&claim, marker, &facts("other")), marker);
    }
    assert!(fixture.admission.poll(0, NOW).is_none(), "asked once");
}

#[test]
fn what_was_admitted_can_be_compared_with_what_is_stored() {
    let marker = member("now", ServerTime::ZERO);
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, vec![Some(marker); 3]);
    assert_eq!(fixture.admission.admitted(0, NOW), None);
    fixture.settle(NOW);
    assert_eq!(fixture.admission.admitted(0, NOW), Some(marker));
    fixture.admission.handle_disconnected(0);
    assert_eq!(fixture.admission.admitted(0, NOW), None);
}

#[test]
fn a_reply_after_a_disconnect_is_ignored() {
    let markers = vec![Some(member("now", ServerTime::ZERO)); 3];
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
    let look = fixture.admission.poll(0, NOW).unwrap();
    fixture.admission.handle_disconnected(0);
    fixture.answer(0, &look, NOW);
    assert_eq!(fixture.admission.verdict(0, NOW), Verdict::Away);
}

#[test]
fn a_marker_with_another_max_ttl_is_not_changed() {
    let theirs = Marker {
        max_ttl: Duration::from_secs(1),
        ..member("before", ServerTime::ZERO)
    };
    for write in [
        Write::Look,
        Write::Claim,
        Write::Commit,
        Write::Quarantine,
        Write::Seen,
    ] {
        let order = Order::new(write, None, &config(3, RestartPolicy::Usual));
        let left = result(&order, Some(theirs), &facts("now"));
        assert_eq!(left, Some(theirs), "{write:?}");
    }
}
