//! When a flush is only a flush: a holder puts its keys back, and a replica is no reason to object.

use super::roll_call::{ago, called, claimed, editor};
use super::*;
use crate::quorum::admission::editor::GroupEvidence;

fn of_three() -> MarkerEditor {
    MarkerEditor::new(config(3, RestartPolicy::Usual), None)
}

fn restoring(run_id: &str) -> Remembered {
    Remembered {
        restoring_until: Some(NOW.plus(T)),
        ..knowing(Some(member(run_id, ServerTime::ZERO)))
    }
}

fn in_roll_call(change: fn(&mut Observation)) -> Observation {
    let mut seen = Observation::new(facts("now"), Some(claimed(ago(Duration::ZERO))));
    change(&mut seen);
    seen
}

fn in_group(seen: &mut Observation) {
    seen.group = Some(GroupEvidence {
        may_be_new: true,
        link_age: None,
    });
}

#[test]
fn only_an_ordinary_holder_on_a_sole_server_sets_out_to_put_keys_back() {
    let usual = editor(RestartPolicy::Usual);

    #[rustfmt::skip]
    let cases = [
        ("an ordinary holder",       usual,                         true,  true,  true),
        ("it has subscribed late",   usual,                         false, true,  false),
        ("another cannot subscribe", usual,                         true,  false, false),
        ("several masters",          of_three(),                    true,  true,  false),
        ("a watchful one",           usual.watchful(true),          true,  true,  false),
        ("a strict one",             editor(RestartPolicy::Strict), true,  true,  false),
    ];
    for (case, editor, is_ahead, are_subscribed, expected) in cases {
        let mut presence = Presence::default();
        presence.attend(is_ahead);
        assert_eq!(
            editor.may_restore(&presence, are_subscribed),
            expected,
            "{case}"
        );
    }
}

#[test]
fn keys_are_put_back_only_in_a_roll_call_without_another_objection() {
    let editor = editor(RestartPolicy::Usual);
    let running = in_roll_call(|_| {});
    let also_lost = Remembered {
        lost_until: Some(NOW.plus(T)),
        ..restoring("now")
    };
    let ended = in_roll_call(|it| it.marker = Some(called(ago(QUARANTINE))));

    #[rustfmt::skip]
    let cases = [
        ("a flush",               running,                                      restoring("now"),    true),
        ("another process",       running,                                      restoring("before"), false),
        ("an unrestorable lock",  running,                                      also_lost,           false),
        ("the roll call is over", ended,                                        restoring("now"),    false),
        ("declared new",          in_roll_call(|it| it.is_declared_new = true), restoring("now"),    false),
        ("a group",               in_roll_call(in_group),                       restoring("now"),    false),
    ];
    for (case, seen, known, restores) in cases {
        let expected = seen.marker.filter(|_| restores);
        assert_eq!(
            editor.roll_call_to_restore_in(&seen, &known, NOW),
            expected,
            "{case}"
        );
        assert_eq!(accepted(editor, &seen, known), expected, "{case}");
    }
}

#[test]
fn a_holder_objects_unless_its_keys_are_back() {
    for are_back in [true, false] {
        let mut known = restoring("now");
        known.handle_restored(are_back);

        let found = accepted(editor(RestartPolicy::Usual), &in_roll_call(|_| {}), known);
        assert_eq!(found.is_some(), are_back);
        assert_eq!(known.has_lost_lock(NOW), !are_back);
        assert_eq!(known.restoring_until, None);
        assert!(!known.has_lost_lock(NOW.plus(T)));
    }
}

#[test]
fn a_replica_is_no_reason_to_object_in_a_known_term() {
    let usual = editor(RestartPolicy::Usual);
    let plain = in_roll_call(|_| {});

    #[rustfmt::skip]
    let cases = [
        ("a flush of the primary",     usual,                plain,                  true,  true,  false),
        ("another term",               usual,                plain,                  false, true,  true),
        ("a holder cannot subscribe",  usual,                plain,                  true,  false, true),
        ("several masters",            of_three(),           plain,                  true,  true,  true),
        ("a group",                    usual,                in_roll_call(in_group), true,  true,  true),
        ("a watchful client",          usual.watchful(true), plain,                  true,  true,  true),
    ];
    for (case, editor, seen, is_known_term, are_holders_subscribed, objects) in cases {
        let seen = Observation {
            replicated: true,
            is_known_term,
            are_holders_subscribed,
            ..seen
        };
        let known = knowing(Some(member("now", ServerTime::ZERO)));
        assert_eq!(accepted(editor, &seen, known).is_none(), objects, "{case}");
    }
}
