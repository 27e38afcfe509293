//! What a roll call writes, and who waits for it.

use super::*;

pub(super) fn editor(policy: RestartPolicy) -> MarkerEditor {
    MarkerEditor::new(config(1, policy), None)
}

pub(super) fn ago(span: Duration) -> ServerTime {
    facts("now").time.minus(span)
}

pub(super) fn claimed(since: ServerTime) -> Marker {
    Marker {
        state: MarkerState::Fresh,
        ..member("now", since)
    }
}

pub(super) fn called(since: ServerTime) -> Marker {
    Marker {
        by_roll_call: true,
        ..member("now", since)
    }
}

fn edit(write: Write, seen: Observation, remembered: Option<Marker>) -> Option<Marker> {
    let editor = editor(RestartPolicy::Usual);
    let order = Order::new(write, None, &editor.config());
    editor.edit(0, order, &seen, &[knowing(remembered)], NOW)
}

#[test]
fn a_commit_dates_the_marker_from_the_possible_loss() {
    let began = ago(ROLL_CALL);
    let flushed = Observation::new(facts("now"), Some(claimed(began)));
    let untouched = Observation {
        never_deleted: true,
        ..flushed
    };
    let known = Some(member("now", ServerTime::ZERO));

    for (seen, remembered, lost_at) in [
        (untouched, None, ago(facts("now").uptime)),
        (flushed, None, began),
        (untouched, known, began),
    ] {
        let expected = called(lost_at.minus(QUARANTINE));
        assert_eq!(edit(Write::Commit, seen, remembered), Some(expected));
    }
}

#[test]
fn no_commit_precedes_the_end_of_the_roll_call_by_the_servers_clock() {
    let began = ago(ROLL_CALL).plus(Duration::from_millis(1));
    let seen = Observation::new(facts("now"), Some(claimed(began)));
    assert_eq!(edit(Write::Commit, seen, None), None);
}

#[test]
fn only_an_operators_word_makes_a_master_new() {
    let empty = Observation::new(facts("now"), None);
    let declared = Observation {
        is_declared_new: true,
        ..empty
    };
    let in_roll_call = Observation::new(facts("now"), Some(claimed(ago(Duration::ZERO))));
    let new = Some(member("now", ServerTime::ZERO));

    assert_eq!(
        edit(Write::Claim, declared, None),
        Some(claimed(ServerTime::ZERO))
    );
    assert_eq!(edit(Write::DeclareNew, empty, None), new);
    assert_eq!(edit(Write::DeclareNew, in_roll_call, None), new);

    // A later admission vouches for the locks, but not for counters and periods.
    let since = ago(QUARANTINE);
    let admitted = Observation::new(facts("now"), Some(called(since)));
    assert_eq!(edit(Write::DeclareNew, admitted, None), None);
    assert_eq!(
        edit(Write::AdmitByHand, admitted, None),
        Some(member("now", since))
    );
}

/// The declaration can come back with a snapshot, or be copied to a replica.
#[test]
fn a_declaration_that_a_master_is_new_changes_nothing_but_its_first_claim() {
    let quarantined = Some(member("now", ago(Duration::ZERO)));
    let in_roll_call = Some(claimed(ago(Duration::ZERO)));

    for (write, stored) in [
        (Write::Claim, quarantined),
        (Write::Commit, in_roll_call),
        (Write::Look, in_roll_call),
        (Write::Seen, None),
        (Write::Quarantine, None),
        (Write::Quarantine, inherited()),
    ] {
        let seen = Observation::new(facts("now"), stored);
        let declared = Observation {
            is_declared_new: true,
            ..seen
        };
        let expected = edit(write, seen, None);
        assert_eq!(edit(write, declared, None), expected, "{write:?}");
    }
}

/// The `compat` of 0.2 grants locks during that roll call, so the restart may have lost some.
#[test]
fn the_roll_call_of_the_only_masters_previous_process_shows_a_restart() {
    let stored = Marker {
        state: MarkerState::Fresh,
        ..member("before", ago(T))
    };
    let seen = Observation::new(facts("now"), Some(stored));

    for (masters, status) in [(1, MarkerStatus::Inherited), (3, MarkerStatus::Missing)] {
        let editor: MarkerEditor = MarkerEditor::new(config(masters, RestartPolicy::Usual), None);
        assert_eq!(editor.read(&seen, &mut knowing(None), NOW).marker, status);
    }
}

#[test]
fn a_strict_client_waits_a_quarantine_after_the_loss_of_a_roll_call() {
    let marker = Some(called(ago(QUARANTINE)));
    for (policy, wait) in [
        (RestartPolicy::Usual, None),
        (
            RestartPolicy::Strict,
            Some(QUARANTINE + Drift::default().of(QUARANTINE)),
        ),
    ] {
        let mut fixture = Fixture::new(1, policy, vec![marker]);
        assert_eq!(fixture.settle(NOW), []);
        assert_eq!(
            fixture.admission.votes_from(NOW),
            wait.map(|wait| NOW.plus(wait))
        );
    }
}

#[test]
fn requests_wait_only_for_a_roll_call_that_can_give_a_quorum() {
    let fresh = Some(claimed(ago(Duration::ZERO)));
    let voting = Some(member("now", ServerTime::ZERO));
    let quarantined = Some(member("now", ago(Duration::ZERO)));

    for (policy, markers, awaits) in [
        (RestartPolicy::Usual, [fresh, fresh, quarantined], true),
        (RestartPolicy::Usual, [fresh, voting, quarantined], true),
        (RestartPolicy::Usual, [fresh, voting, voting], false),
        (
            RestartPolicy::Usual,
            [fresh, quarantined, quarantined],
            false,
        ),
        (RestartPolicy::ReadOnly, [fresh, fresh, fresh], false),
    ] {
        let mut fixture = Fixture::new(3, policy, markers.into());
        fixture.settle(NOW);
        assert_eq!(
            fixture.admission.awaits_roll_call(NOW),
            awaits,
            "{markers:?}"
        );
    }
}

#[test]
fn no_commit_relies_on_a_member_that_was_read_before_the_flush() {
    let markers = vec![Some(member("now", ServerTime::ZERO)); 3];
    let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
    fixture.settle(NOW);

    // All masters are flushed. Another client claims one of them, and exits.
    for (_, marker) in &mut fixture.servers {
        *marker = None;
    }
    fixture.servers[1].1 = Some(claimed(ago(ROLL_CALL)));

    fixture.admission.handle_connected(1);
    let written = fixture.settle(NOW);
    assert!(written.starts_with(&[(0, Write::Claim)]), "{written:?}");

    let (end, _) = fixture.end_roll_call();
    assert_eq!(fixture.votes(end), [0, 1, 2]);
}
