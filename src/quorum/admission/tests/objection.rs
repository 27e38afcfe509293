//! Who objects to a roll call, and for how long.

use super::roll_call::{ago, called, claimed, editor};
use super::*;
use crate::quorum::admission::editor::GroupEvidence;

const NEW_GROUP: GroupEvidence = GroupEvidence {
    may_be_new: true,
    link_age: None,
};

fn with_lost_lock(membership: Option<Marker>) -> Remembered {
    Remembered {
        lost_until: Some(NOW.plus(T)),
        ..knowing(membership)
    }
}

fn write(
    editor: MarkerEditor,
    write: Write,
    seen: &Observation,
    known: Remembered,
) -> Option<Marker> {
    let order = Order::new(write, None, &editor.config());
    editor.edit(0, order, seen, &[known], NOW)
}

/// It may have had its key on another master, and never have seen this one vote.
#[test]
fn a_lost_lock_is_quarantined_from_now_whatever_the_uptime() {
    let seen = Observation {
        never_deleted: true,
        ..Observation::new(facts("now"), None)
    };
    let written = write(
        editor(RestartPolicy::Usual),
        Write::Claim,
        &seen,
        with_lost_lock(None),
    );
    assert_eq!(written, Some(member("now", ago(Duration::ZERO))));
}

#[test]
fn a_holder_does_not_wait_for_the_other_masters_before_it_objects() {
    let editor: MarkerEditor = MarkerEditor::new(config(3, RestartPolicy::Usual), None);
    let emptied = Observation::new(facts("now"), None);
    let intact = Some(member("now", ServerTime::ZERO));

    for (mut known, status) in [
        (with_lost_lock(intact), MarkerStatus::Inherited),
        (knowing(intact), MarkerStatus::Missing),
    ] {
        assert_eq!(editor.read(&emptied, &mut known, NOW).marker, status);
    }
}

#[test]
fn a_loss_that_a_reading_has_met_is_examined_at_the_next_check() {
    let editor = editor(RestartPolicy::Usual);
    let intact = Some(member("now", ServerTime::ZERO));
    let mut known = knowing(intact);

    editor.read(&Observation::new(facts("now"), intact), &mut known, NOW);
    assert!(!known.must_examine(false));

    // A second loss comes while the first is being examined.
    let emptied = Observation::new(facts("now"), None);
    editor.read(&emptied, &mut known, NOW);
    let losses = known.unexamined_losses;
    editor.read(&emptied, &mut known, NOW);
    known.handle_examined(losses, None);
    assert!(known.must_examine(false));
}

/// An operator may declare any server new that looks so.
#[test]
fn a_marker_with_another_run_id_continues_an_admission_only_if_it_completes_a_hidden_one() {
    let editor = editor(RestartPolicy::Usual).watchful(true);

    for (run_id, lacks_known_script, continues) in [
        ("-", false, true),
        ("-", true, false),
        ("before", false, false),
        ("before", true, false),
    ] {
        let mut seen = Observation::new(facts("now"), Some(member("now", ServerTime::ZERO)));
        seen.identity.lacks_known_script = lacks_known_script;

        let found = accepted(
            editor,
            &seen,
            knowing(Some(member(run_id, ServerTime::ZERO))),
        );
        assert_eq!(found.is_some(), continues, "{run_id} {lacks_known_script}");
    }
}

#[test]
fn a_client_objects_only_with_a_reason_but_then_also_late() {
    let usual = editor(RestartPolicy::Usual);
    let knew = |run_id, since| knowing(Some(member(run_id, since)));
    let intact = knew("now", ServerTime::ZERO);
    let plain = Observation::new(facts("now"), None);
    let with = |change: fn(&mut Observation)| {
        let mut seen = plain;
        change(&mut seen);
        seen
    };

    #[rustfmt::skip]
    let cases = [
        ("an idle client",          usual, plain, intact, false),
        ("an earlier roll call",    usual, plain, knowing(Some(called(ago(QUARANTINE * 2)))), false),
        ("a past quarantine",       usual, plain, knew("now", ago(QUARANTINE * 2)), false),
        ("its script has survived", usual, plain, knew("-", ServerTime::ZERO), false),
        ("a lost lock",             usual, plain, with_lost_lock(intact.membership), true),
        ("another process",         usual, plain, knew("before", ServerTime::ZERO), true),
        ("its script is gone",      usual, with(|it| it.identity.lacks_known_script = true), knew("-", ServerTime::ZERO), true),
        ("replication",             usual, with(|it| it.replicated = true), intact, true),
        ("a group",                 usual, with(|it| it.group = Some(NEW_GROUP)), intact, true),
        ("a running quarantine",    usual, plain, knew("now", ago(T)), true),
        ("a watchful client",       usual.watchful(true), plain, intact, true),
        ("a strict client",         editor(RestartPolicy::Strict), plain, intact, true),
    ];
    for (case, editor, seen, known, objects) in cases {
        let now = ago(Duration::ZERO);
        let read = |marker| accepted(editor, &Observation { marker, ..seen }, known);
        let expected = match objects {
            true => member("now", now),
            false => claimed(now),
        };
        assert_eq!(
            write(editor, Write::Claim, &seen, known),
            Some(expected),
            "{case}"
        );

        for marker in [claimed(now), called(ago(QUARANTINE))] {
            assert_eq!(read(Some(marker)).is_none(), objects, "{case}: {marker}");
        }

        // Neither another client's objection nor an operator's admission is replaced.
        for marker in [member("now", now), member("now", ago(QUARANTINE))].map(Some) {
            assert_eq!(read(marker), marker, "{case}");
        }
    }
}

#[test]
fn an_objection_expires_once_the_loss_is_known_to_be_a_quarantine_ago() {
    let just_under = QUARANTINE.saturating_sub(Duration::from_millis(1));
    let lost = |span: Duration| called(ago(span + QUARANTINE));
    let long = QUARANTINE * 3;

    #[rustfmt::skip]
    let cases = [
        ("a restart",                  "before", lost(QUARANTINE),    QUARANTINE,     false),
        ("a recent restart",           "before", lost(just_under),    long,           true),
        ("a predecessor that served",  "before", lost(long),          just_under,     true),
        ("also if that was long ago",  "before", lost(long),          QUARANTINE * 2, true),
        ("an abandoned roll call",     "before", claimed(ago(long)),  long,           false),
        ("a server declared new",      "before", member("now", ServerTime::ZERO), long, true),
        ("a flush beside a replica",   "now",    lost(QUARANTINE),    Duration::ZERO, false),
        ("a recent flush",             "now",    lost(just_under),    long,           true),
    ];
    for (case, run_id, stored, silent_for, objects) in cases {
        let seen = Observation {
            replicated: true,
            ..Observation::new(facts("now"), Some(stored))
        };
        let known = Remembered {
            contact: NOW.minus(silent_for),
            ..knowing(Some(member(run_id, ServerTime::LONG_AGO)))
        };

        let found = accepted(editor(RestartPolicy::Usual), &seen, known);
        assert_eq!(found.is_none(), objects, "{case}");

        let watchful = editor(RestartPolicy::Usual).watchful(true);
        for cautious in [watchful, editor(RestartPolicy::Strict)] {
            let found = accepted(cautious, &seen, known);
            assert_eq!(found.is_none(), objects || run_id == "before", "{case}");
        }
    }
}

#[test]
fn a_client_that_is_the_first_to_notice_an_old_loss_starts_no_quarantine() {
    let long = QUARANTINE * 3;
    let mut emptied = Observation::new(facts("now"), None);
    (emptied.server.uptime, emptied.never_deleted) = (long, true);
    let with = |change: fn(&mut Observation)| {
        let mut seen = emptied;
        change(&mut seen);
        seen
    };

    let restored = with(|it| it.marker = inherited());
    let promoted = Observation {
        group: Some(GroupEvidence {
            may_be_new: false,
            link_age: Some(long + T + Duration::from_secs(1)),
        }),
        ..restored
    };
    let (roll_call, served) = (claimed(ago(Duration::ZERO)), member("now", ago(long)));
    let quarantine = member("now", ago(Duration::ZERO));

    #[rustfmt::skip]
    let cases = [
        ("an empty restart",        Write::Claim,      emptied,                               roll_call),
        ("a restart with data",     Write::Quarantine, restored,                              served),
        ("a group's failover",      Write::Quarantine, promoted,                              served),
        ("a flush since",           Write::Claim,      with(|it| it.never_deleted = false),   quarantine),
        ("a promotion at any time", Write::Claim,      with(|it| it.server.promoted = true),  quarantine),
    ];
    for (case, order, seen, expected) in cases {
        let editor = editor(RestartPolicy::Usual);
        let thawed = Remembered {
            contact: NOW.minus(long),
            ..knowing(inherited())
        };
        assert_eq!(
            write(editor, order, &seen, thawed),
            Some(expected),
            "{case}"
        );

        let running = write(editor, order, &seen, knowing(inherited()));
        assert_eq!(running, Some(quarantine), "{case}");
    }
}
