//! Which maximum TTL a client takes for the deployment's, while it changes from `T` to `NEXT`.

use super::*;

const NEXT: Duration = Duration::from_mins(2);

fn editor(next: Option<Duration>) -> MarkerEditor {
    MarkerEditor::new(config(3, RestartPolicy::Usual), next)
}

fn evidence(run_id: &str, max_ttl: Option<Duration>) -> TtlEvidence {
    let marker = max_ttl.map(|max_ttl| Marker {
        max_ttl,
        ..member(run_id, ServerTime::ZERO)
    });
    TtlEvidence {
        seen: Observation::new(facts("now"), marker),
        unconfirmed: false,
    }
}

fn live(ttl: Duration) -> TtlEvidence {
    evidence("now", Some(ttl))
}

fn stale(ttl: Duration) -> TtlEvidence {
    evidence("before", Some(ttl))
}

#[test]
fn a_new_marker_gets_the_old_max_ttl_only_if_the_change_was_certainly_not_made() {
    let empty = evidence("now", None);
    let knew_next = stale(NEXT).seen.marker;

    #[rustfmt::skip]
    let cases: [(_, &[_], _, _); 8] = [
        ("a live marker decides",        &[empty, live(T)],               None,      Some(T)),
        ("one change is enough",         &[empty, live(T), live(NEXT)],   None,      Some(NEXT)),
        ("a stale one shows the change", &[empty, stale(T), stale(NEXT)], None,      Some(NEXT)),
        ("and so does a remembered one", &[empty],                        knew_next, Some(NEXT)),
        ("unless it was taken back",     &[empty, live(T), stale(NEXT)],  knew_next, Some(T)),
        ("the third master may have it", &[empty, stale(T)],              None,      None),
        ("or it may have been lost",     &[empty],                        None,      None),
        ("no master has it",             &[empty, stale(T), empty],       None,      Some(T)),
    ];
    for (case, answered, remembered, expected) in cases {
        let agreed = editor(Some(NEXT)).agreed_max_ttl(answered, &[knowing(remembered)]);
        assert_eq!(agreed, expected, "{case}");
    }

    // A client that accepts one value has nothing to ask.
    assert_eq!(editor(None).agreed_max_ttl(&[empty], &[]), Some(T));
}

#[test]
fn a_marker_with_another_max_ttl_is_corrected_only_from_a_more_reliable_one() {
    let unconfirmed = |evidence| TtlEvidence {
        unconfirmed: true,
        ..evidence
    };
    let mut unadmitted = live(T);
    unadmitted.seen.marker = old(MarkerState::Seen);

    #[rustfmt::skip]
    let cases = [
        (stale(NEXT),             live(T),              Some(T)),
        (unconfirmed(live(NEXT)), stale(T),             Some(T)),
        (stale(NEXT),             stale(T),             None),
        (live(NEXT),              live(T),              None),
        (stale(NEXT),             unconfirmed(live(T)), None),
        (stale(NEXT),             unadmitted,           None),
        (stale(NEXT),             live(T * 3),          None),
    ];
    for (disputed, other, expected) in cases {
        let corrected = editor(None).overrule(&disputed, &[other]);
        assert_eq!(corrected, expected, "{disputed:?}, {other:?}");
    }
}

#[test]
fn a_max_ttl_is_confirmed_only_if_every_master_was_read_and_none_has_another() {
    let ours = old(MarkerState::Member);
    for (markers, read, is_unanimous) in [
        (vec![ours, None, inherited()], 3, true),
        (vec![ours, ours, ours], 2, false),
        (vec![ours, ours], 2, false),
        (vec![ours, ours, with_another_max_ttl()], 3, false),
    ] {
        let mut fixture = Fixture::new(3, RestartPolicy::Usual, markers);
        (0..read).for_each(|master| fixture.read(master));
        assert_eq!(fixture.admission.is_unanimous(), is_unanimous);
    }
}
