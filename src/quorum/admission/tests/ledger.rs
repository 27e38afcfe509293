//! The roll call of a ledger that its master can evict.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A sole master whose quarantine has this much `left`, and whose ledger has this age.
fn admission(left: Duration, ledger_age: Duration) -> Admission {
    let since = facts("now").time.minus(QUARANTINE).plus(left);
    let reading = Reading {
        ledger_age: Some(ledger_age),
        is_ledger_open: false,
        postponed: None,
        ..reading(facts("now"), Some(member("now", since)), T, NOW)
    };

    let mut admission = Admission::new(config(1, RestartPolicy::Usual));
    admission.handle_connected(0);
    admission.handle_answer(0, &reading);
    admission
}

#[test]
fn a_master_votes_once_its_ledger_is_a_whole_roll_call_old() {
    let end = NOW.plus(ROLL_CALL).minus(SECOND);
    for left in [Duration::ZERO, SECOND / 2] {
        let young = admission(left, SECOND);
        assert_eq!(
            young.verdict(0, NOW),
            Verdict::Undecided { until: Some(end) }
        );
        assert!(young.awaits_ledger(0, NOW) && young.awaits_roll_call(NOW));

        assert_eq!(young.next_due(end.minus(SECOND / 4)), Some(end));
        assert_eq!(young.verdict(0, end), Verdict::Counts);
        assert!(!young.awaits_roll_call(end));
    }
    assert_eq!(
        admission(Duration::ZERO, ROLL_CALL).verdict(0, NOW),
        Verdict::Counts
    );
}

#[test]
fn a_new_ledger_does_not_hide_a_longer_quarantine() {
    let quarantined = admission(T, Duration::ZERO);
    let end = NOW.plus(T + Drift::default().of(T));
    assert_eq!(quarantined.verdict(0, NOW), Verdict::QuarantinedUntil(end));
    assert!(!quarantined.awaits_roll_call(NOW));
}

/// An answer from then may have missed a holder that has been entered since.
#[test]
fn the_verdict_for_an_earlier_moment_goes_by_the_ledgers_age_then() {
    let complete = admission(Duration::ZERO, ROLL_CALL + SECOND);
    assert!(!complete.awaits_ledger(0, NOW.minus(SECOND)));
    assert!(complete.awaits_ledger(0, NOW.minus(SECOND * 2)));
}
