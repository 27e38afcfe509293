//! What [`MarkerEditor`] reads into a stored marker, and what it stores.

use super::*;
use crate::quorum::admission::editor::GroupEvidence;
use MarkerState::{Fresh, Member, Seen};
use Write::{AdmitByHand, Claim, Commit, Look, Quarantine};

const ZERO: ServerTime = ServerTime::ZERO;

/// The server time that many seconds ago. The process started ten seconds ago.
fn ago(seconds: u64) -> ServerTime {
    facts("now").time.minus(Duration::from_secs(seconds))
}

fn editor(masters: usize, policy: RestartPolicy) -> MarkerEditor {
    MarkerEditor::new(config(masters, RestartPolicy::Usual), None).with_policy(policy)
}

fn stored(state: MarkerState, run_id: &str, since: ServerTime) -> Observation {
    let marker = Marker {
        state,
        ..member(run_id, since)
    };
    Observation::new(facts("now"), Some(marker))
}

/// The state and the time of the marker that `write` stores on the first master.
fn edit(
    editor: MarkerEditor,
    write: Write,
    seen: Observation,
    remembered: Option<Marker>,
) -> Option<(MarkerState, ServerTime)> {
    let order = Order::new(write, None, &editor.config());
    let marker = editor.edit(0, order, &seen, &[knowing(remembered)], NOW)?;
    Some((marker.state, marker.since))
}

#[test]
fn a_quarantine_counts_from_the_start_of_the_process_only_if_nothing_was_lost_later() {
    let usual = editor(3, RestartPolicy::Usual);
    let strict = editor(3, RestartPolicy::Strict);
    let used = Some(member("before", ZERO));

    let flushed = Observation::new(facts("now"), None);
    let untouched = Observation {
        never_deleted: true,
        ..flushed
    };
    let restarted = stored(Member, "before", ZERO);
    let mut promoted = stored(Member, "now", ZERO);
    promoted.lineage_changed = true;
    promoted.server.promoted = true;
    let mut ancient = untouched;
    ancient.server.uptime = Duration::MAX;

    #[rustfmt::skip]
    let cases = [
        ("a restart with data",          usual,  Quarantine,  restarted, None, Some((Member, ago(10)))),
        ("a restart without data",       usual,  Quarantine,  untouched, None, Some((Member, ago(10)))),
        ("a flush",                      usual,  Quarantine,  flushed,   None, Some((Member, ago(0)))),
        ("a promotion",                  usual,  Quarantine,  promoted,  None, Some((Member, ago(0)))),
        ("the predecessor was in use",   usual,  Quarantine,  restarted, used, Some((Member, ago(0)))),
        ("strict mode",                  strict, Quarantine,  restarted, None, Some((Member, ago(0)))),
        ("never as if nothing was lost", usual,  Quarantine,  ancient,   None, Some((Member, ServerTime::LONG_AGO))),
        ("an unknown history",           usual,  Write::Seen, untouched, None, Some((Seen, ago(10)))),
        ("and a flush",                  usual,  Write::Seen, flushed,   None, Some((Seen, ago(0)))),
        ("a known master has a history", usual,  Write::Seen, untouched, used, Some((Member, ago(0)))),
        ("a new deployment",             usual,  Claim,       untouched, None, Some((Fresh, ago(0)))),
        ("a known master is not new",    usual,  Claim,       untouched, used, Some((Member, ago(0)))),
        ("a read writes nothing",        usual,  Look,        untouched, used, None),
        ("a declared master is intact",  usual,  Commit,      stored(Fresh, "now", ZERO),    None, Some((Member, ZERO))),
        ("seen after a flush",           usual,  Quarantine,  stored(Seen, "now", ago(3)),   None, Some((Member, ago(3)))),
        ("a claim spares a quarantine",  usual,  Claim,       stored(Member, "now", ago(3)), None, None),
        ("an old member keeps its time", usual,  AdmitByHand, stored(Member, "now", ago(90)), None, None),
    ];
    for (case, editor, write, seen, remembered, expected) in cases {
        assert_eq!(edit(editor, write, seen, remembered), expected, "{case}");
    }
}

#[test]
fn a_groups_quarantine_counts_from_when_its_primary_certainly_took_the_lead() {
    let three = editor(3, RestartPolicy::Usual);
    let sole = editor(1, RestartPolicy::Usual);
    let used = Some(member("before", ZERO));

    let group = |seen, may_be_new, link_age: Option<u64>| Observation {
        group: Some(GroupEvidence {
            may_be_new,
            link_age: link_age.map(Duration::from_secs),
        }),
        never_deleted: true,
        ..seen
    };
    let empty = |may_be_new| group(Observation::new(facts("now"), None), may_be_new, Some(900));
    let linked = |since, age| group(stored(Member, "before", since), false, age);
    let unadmitted = group(stored(Seen, "before", ZERO), false, Some(900));
    let after = |time: ServerTime| time.plus(Duration::from_millis(1));

    // A link's age counts less the maximum TTL and a second, which are 61 s.
    #[rustfmt::skip]
    let cases = [
        ("the uptime proves nothing",  three, Quarantine,  linked(ZERO, None),           None, (Member, ago(0))),
        ("nor does a young link",      three, Quarantine,  linked(ZERO, Some(61)),       None, (Member, ago(0))),
        ("an old link",                three, Quarantine,  linked(ZERO, Some(81)),       None, (Member, ago(20))),
        ("the predecessor was in use", three, Quarantine,  linked(ZERO, Some(81)),       used, (Member, ago(0))),
        ("a new admission differs",    three, Quarantine,  linked(ago(5), Some(81)),     None, (Member, after(ago(5)))),
        ("but is never in the future", three, Quarantine,  linked(ago(0), Some(81)),     None, (Member, ago(0))),
        ("nor like a manual one",      three, Quarantine,  linked(ZERO, Some(u64::MAX)), None, (Member, after(ServerTime::LONG_AGO))),
        ("a flush leaves links old",   three, Quarantine,  empty(false),                 None, (Member, ago(0))),
        ("even if it was seen since",  three, Quarantine,  unadmitted,                   None, (Member, ago(0))),
        ("other masters vouch for it", three, Claim,       empty(false),                 None, (Fresh, ago(0))),
        ("alone it is never new",      sole,  Claim,       empty(false),                 None, (Member, ago(0))),
        ("unless an operator says so", sole,  Claim,       empty(true),                  None, (Fresh, ago(0))),
        ("who may vouch for all data", sole,  AdmitByHand, empty(false),                 None, (Member, ServerTime::LONG_AGO)),
        ("but otherwise for locks",    three, AdmitByHand, empty(false),                 None, (Member, ago(0).minus(QUARANTINE))),
    ];
    for (case, editor, write, seen, remembered, expected) in cases {
        let written = edit(editor, write, seen, remembered);
        assert_eq!(written, Some(expected), "{case}");
    }
}

#[test]
fn a_marker_that_treats_a_known_member_as_new_is_disregarded() {
    let editor = editor(3, RestartPolicy::Usual);
    let known = Some(member("before", ZERO));

    for (seen, counts) in [
        (stored(Member, "now", ago(3)), true),
        (stored(Member, "now", ZERO), false),
        (stored(Fresh, "now", ago(3)), false),
        (stored(Seen, "now", ago(3)), false),
    ] {
        let expected = seen.marker.filter(|_| counts);
        assert_eq!(
            accepted(editor, &seen, knowing(known)),
            expected,
            "{seen:?}"
        );
    }

    let inherited = editor.read(&stored(Member, "before", ZERO), &mut knowing(known), NOW);
    assert_eq!(inherited.marker, MarkerStatus::Inherited);
}

#[test]
fn only_a_member_marker_of_the_running_process_and_an_accepted_ttl_is_a_membership() {
    let editor = editor(3, RestartPolicy::Usual);
    let admitted = stored(Member, "now", ZERO);
    assert_eq!(
        editor.membership(&admitted, &knowing(None), NOW),
        admitted.marker
    );

    let mut foreign = admitted;
    foreign.marker.as_mut().unwrap().max_ttl = T * 3;
    let inherited = stored(Member, "before", ZERO);
    for seen in [foreign, inherited, stored(Fresh, "now", ZERO)] {
        assert_eq!(
            editor.membership(&seen, &knowing(None), NOW),
            None,
            "{seen:?}"
        );
    }
}

#[test]
fn while_the_max_ttl_changes_the_longer_one_counts_and_the_stored_one_stays() {
    for next in [T / 2, T * 2] {
        let editor = MarkerEditor::<Full>::new(config(3, RestartPolicy::Usual), Some(next));
        let longer = next.max(T);
        assert_eq!(editor.config().max_ttl, longer);

        let marker = |max_ttl| Marker {
            max_ttl,
            ..member("before", ZERO)
        };
        let seen = |ttl: Option<_>| Observation::new(facts("now"), ttl.map(marker));
        for (ttl, status) in [
            (T, MarkerStatus::Own(marker(longer))),
            (next, MarkerStatus::Own(marker(longer))),
            (T * 3, MarkerStatus::OtherTtl(marker(T * 3))),
        ] {
            let seen = Observation::new(facts("before"), Some(marker(ttl)));
            assert_eq!(editor.read(&seen, &mut knowing(None), NOW).marker, status);
        }

        // Without an accepted value of its own, a master gets the next one once any other has it.
        for (own, others, expected) in [
            (Some(T), [next, next], T),
            (Some(next), [T, T], next),
            (None, [T, T], T),
            (None, [T, next], next),
            (Some(T * 3), [T, T], T),
        ] {
            let order = Order::new(AdmitByHand, None, &editor.config());
            let remembered = [None, Some(marker(others[0])), Some(marker(others[1]))].map(knowing);
            let written = editor.edit(0, order, &seen(own), &remembered, NOW).unwrap();
            assert_eq!(written.max_ttl, expected, "{own:?}, {others:?}");
        }
    }
}
