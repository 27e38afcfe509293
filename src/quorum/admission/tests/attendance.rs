//! When a roll call may end, and which traces it looks for.

use super::roll_call::{ago, claimed, editor};
use super::*;
use crate::quorum::MAX_CLOCK_LEAD;

const MILLI: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_hours(1);

fn count(present: u64, answered: u64, has_detached_lock: bool) -> Attendance {
    Attendance {
        present,
        answered,
        has_detached_lock,
    }
}

fn postponement(count: Attendance, age: Duration) -> Option<Postponed> {
    count.postponement::<Full>(age, &config(1, RestartPolicy::Usual), NOW)
}

#[test]
fn a_roll_call_waits_for_its_holders_but_no_longer_than_a_quarantine() {
    let early = ROLL_CALL.saturating_sub(MILLI);
    let last = QUARANTINE.saturating_sub(MILLI);

    #[rustfmt::skip]
    let cases = [
        ("its fixed time",          count(0, 0, false), early,      None,                        false),
        ("a holder in that time",   count(1, 0, false), early,      None,                        false),
        ("nobody",                  count(0, 0, false), ROLL_CALL,  None,                        true),
        ("all have answered",       count(3, 3, false), ROLL_CALL,  None,                        true),
        ("two are missing",         count(3, 1, false), ROLL_CALL,  Some(Awaited::Holders(2)),   false),
        ("a detached lock",         count(1, 1, true),  ROLL_CALL,  Some(Awaited::DetachedLock), false),
        ("it outlasts a holder",    count(1, 0, true),  ROLL_CALL,  Some(Awaited::DetachedLock), false),
        ("the last moment",         count(1, 0, false), last,       Some(Awaited::Holders(1)),   false),
        ("every lock has expired",  count(1, 0, true),  QUARANTINE, None,                        true),
    ];
    for (case, count, age, awaited, is_complete) in cases {
        let config = config(1, RestartPolicy::Usual);
        let found = postponement(count, age).map(|it| it.awaited);
        assert_eq!(found, awaited, "{case}");
        assert_eq!(
            count.is_complete::<Full>(age, &config),
            is_complete,
            "{case}"
        );
    }
}

#[test]
fn counts_get_rarer_and_the_last_one_is_at_the_end() {
    let (holder, detached) = (count(1, 0, false), count(0, 0, true));

    // The age, the pause until the next count and the time that is left, in milliseconds.
    #[rustfmt::skip]
    let cases = [
        (holder,   2_000,  100,   58_602, false),
        (holder,   3_600,  400,   57_002, false),
        (holder,   4_000,  500,   56_602, true),
        (holder,   30_000, 1_000, 30_602, true),
        (holder,   60_502, 103,   100,    true),
        (detached, 2_000,  100,   58_602, true),
    ];
    for (count, age, pause, left, is_overdue) in cases {
        let found = postponement(count, MILLI * age).unwrap();
        let left = MILLI * left;

        assert_eq!(NOW.until(found.recount_at), MILLI * pause, "{age}");
        assert_eq!(
            NOW.until(found.latest_end),
            left + Drift::default().of(left),
            "{age}"
        );
        assert_eq!(found.is_overdue, is_overdue, "{age}");
    }
}

#[test]
fn a_commit_is_withheld_while_a_holder_is_missing() {
    let editor = editor(RestartPolicy::Usual);
    let order = Order::new(Write::Commit, None, &editor.config());

    for (attendance, age, commits) in [
        (count(2, 2, false), ROLL_CALL, true),
        (count(2, 1, false), ROLL_CALL, false),
        (count(0, 0, true), ROLL_CALL, false),
        (count(2, 1, true), QUARANTINE, true),
    ] {
        let seen = Observation {
            attendance,
            ..Observation::new(facts("now"), Some(claimed(ago(age))))
        };
        let written = editor.edit(0, order, &seen, &[Remembered::default()], NOW);
        let reading = editor.read(&seen, &mut Remembered::default(), NOW);

        assert_eq!(written.is_some(), commits, "{attendance:?}");
        assert_eq!(reading.postponed.is_none(), commits, "{attendance:?}");
    }
}

#[test]
fn a_trace_is_found_while_its_lock_can_be_valid_and_lapses_with_its_period() {
    let config = config(1, RestartPolicy::Usual);

    for (trace, length) in [(Trace::Detached, HOUR), (Trace::Unsubscribed, HOUR * 24)] {
        let began = ServerTime::ZERO.plus(length * 100);
        let next = began.plus(length);
        assert_eq!(trace.period_of(began), 100);
        assert_eq!(trace.period_of(next.minus(MILLI)), 100);

        let first = began.minus(QUARANTINE).minus(MAX_CLOCK_LEAD);
        let lapsed = next.plus(MAX_CLOCK_LEAD);
        for (time, periods) in [
            (first.minus(MILLI), 99..=99),
            (first, 99..=100),
            (began.plus(length / 2), 100..=100),
            (lapsed.minus(MILLI), 100..=101),
            (lapsed, 101..=101),
        ] {
            assert_eq!(
                trace.periods_at(time, &config),
                periods,
                "{trace:?} {time:?}"
            );
        }
    }
}
