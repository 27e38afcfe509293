//! When a denied probe replaces an earlier outage as the cause of a wait.

use super::super::*;
use crate::quorum::Vote;

fn probe_denied_by_the_first_of(masters: usize) -> Refused {
    let mut tally = Tally::new(masters);
    tally.record(0, Vote::Denied);
    Refused {
        outcome: AcquireOutcome::Refused,
        held: true,
        tally,
        denied_by_probe: true,
        reconnected: false,
        round_time: Duration::from_millis(1),
        probe: Some(0),
        quorum_at: None,
        slow: Members::NONE,
    }
}

#[test]
fn a_denial_ends_an_outage_if_its_master_completes_a_quorum() {
    assert!(probe_denied_by_the_first_of(1).ends_outage(Members::from_iter([0])));
    assert!(probe_denied_by_the_first_of(3).ends_outage(Members::from_iter([0, 1])));
}

#[test]
fn a_denial_says_nothing_of_the_other_masters() {
    let refused = probe_denied_by_the_first_of(3);
    assert!(!refused.ends_outage(Members::from_iter([1, 2])));
    assert!(!refused.ends_outage(Members::from_iter([0, 1, 2])));
}

#[test]
fn a_failed_minority_was_no_outage() {
    let refused = probe_denied_by_the_first_of(3);
    assert!(!refused.ends_outage(Members::NONE));
    assert!(!refused.ends_outage(Members::from_iter([0])));
}

#[test]
fn a_refusal_that_is_due_to_failures_ends_no_outage() {
    let refused = Refused {
        held: false,
        ..probe_denied_by_the_first_of(3)
    };
    assert!(!refused.ends_outage(Members::from_iter([0, 1])));
}
