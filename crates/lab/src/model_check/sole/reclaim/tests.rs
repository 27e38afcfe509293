//! The claims about reclaim, an ablation for each of its conditions, and its gaps.
//!
//! In a history, a step without a subject is the holder's.

use super::Harm::{Hidden, SecondHolder};
use super::server::Loss::{self, Flush, Move, MoveToNew, Promotion, Restart, RestartEmpty};
use super::server::Snapshot::{Complete, Oldest, Stale};
use super::world::Gap;
use super::world::Incident::{ForcedRelease, Rival};
use super::{Bounds, Finding, Harm, search};
use crate::model_check::admission::without;
use quorumlock::quorum::{Full, Rules};

without! {
    IgnoresQuarantine: RECLAIM_NEEDS_QUARANTINE;
    IgnoresRecord: RECLAIM_NEEDS_RECORD;
    IgnoresSuccession: RECLAIM_AVOIDS_SUCCESSOR;
    ReclaimsAgain: RECLAIMS_ONCE;
}

const ANY: &[Loss] = &[
    RestartEmpty,
    Restart(Stale),
    Restart(Complete),
    Flush,
    Promotion(Stale),
    Promotion(Complete),
    Move,
    // As a first loss, this is the same as `Stale`.
    Restart(Oldest),
];

/// The steps from the loss of a connection to the first write.
const PREPARES: &str = "reads, quarantines, begins a pass, may reclaim, reads its key";
const WRITES: &str = "writes, reads back, ends the pass";
const OUTLIVES_OLD_KEY: &str = "writes, a tick, extends, a tick, the old primary grants";

fn after<'a>(losses: &'a [&'a [Loss]]) -> Bounds<'a> {
    Bounds {
        losses,
        are_losses_apart: false,
        may_admit_by_hand: true,
        gap: None,
    }
}

/// Asserts that reclaim does no harm, and returns the other findings.
#[track_caller]
fn is_harmless(bounds: Bounds<'_>) -> Vec<Finding> {
    let (harms, others): (Vec<_>, Vec<_>) = search::<Full>(bounds, &[])
        .into_iter()
        .partition(|(finding, _)| matches!(finding, Finding::Harm(..)));
    assert_eq!(harms, []);
    Vec::from_iter(others.into_iter().map(|(finding, _)| finding))
}

fn history<R: Rules>(bounds: Bounds<'_>, wanted: Finding) -> Option<String> {
    let mut found = search::<R>(bounds, &[wanted]).into_iter();
    found.find_map(|(finding, history)| (finding == wanted).then_some(history))
}

#[track_caller]
fn fails<R: Rules>(bounds: Bounds<'_>, harm: Harm, counterexample: &[&str]) {
    let found = history::<R>(bounds, Finding::Harm(harm, bounds.gap));
    assert_eq!(found, Some(counterexample.join(", ")));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn reclaim_does_no_harm_after_one_loss() {
    assert!(is_harmless(after(&[ANY])).contains(&Finding::ExpiredInPass));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn reclaim_does_no_harm_after_two_losses() {
    for first in ANY.iter().filter(|loss| **loss != Restart(Oldest)) {
        is_harmless(after(&[&[*first], ANY]));
    }
}

#[test]
fn no_key_comes_back_after_a_promotion_or_a_move() {
    assert_eq!(is_harmless(after(&[&[Promotion(Stale), Move]])), []);
}

#[test]
fn a_holder_keeps_its_lock_through_a_restart() {
    for loss in [RestartEmpty, Restart(Stale)] {
        let expected = format!("{loss:?}, {PREPARES}, {WRITES}, a tick, extends");
        let found = history::<Full>(after(&[&[loss]]), Finding::Kept);
        assert_eq!(found, Some(expected));
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_holder_keeps_its_lock_through_two_restarts() {
    for first in [RestartEmpty, Restart(Stale), Restart(Complete)] {
        for second in [RestartEmpty, Restart(Stale)] {
            for are_losses_apart in [false, true] {
                let losses: &[&[Loss]] = &[&[first], &[second]];
                let bounds = Bounds {
                    are_losses_apart,
                    may_admit_by_hand: false,
                    ..after(losses)
                };
                let found = history::<Full>(bounds, Finding::Kept);
                assert!(found.is_some(), "{bounds:?}");
            }
        }
    }
}

/// The second record names the admission before the latest.
#[test]
fn a_holder_keeps_its_lock_through_two_restarts_from_one_snapshot() {
    let bounds = Bounds {
        are_losses_apart: true,
        may_admit_by_hand: false,
        ..after(&[&[Restart(Oldest)], &[Restart(Oldest)]])
    };
    assert!(history::<Full>(bounds, Finding::Kept).is_some());
}

/// `reclaim_does_no_harm_after_one_loss` covers the same bounds under all rules.
mod ablations {
    use super::*;

    #[test]
    fn a_write_after_the_quarantine_hides_a_rival() {
        let rival = "an admission by hand, the rival locks, the rival releases";
        let steps = ["RestartEmpty", PREPARES, rival, WRITES];
        fails::<IgnoresQuarantine>(after(&[&[RestartEmpty]]), Hidden(Rival), &steps);
    }

    #[test]
    fn without_the_record_a_late_objection_hides_a_rival() {
        let steps = [
            "RestartEmpty, reads, a newcomer claims, a tick, a newcomer commits, the rival locks",
            "quarantines, begins a pass, may reclaim, reads its key, the rival releases",
            WRITES,
        ];
        fails::<IgnoresRecord>(after(&[&[RestartEmpty]]), Hidden(Rival), &steps);
    }

    #[test]
    fn a_key_on_a_successor_gives_two_holders() {
        for loss in [Promotion(Stale), Move] {
            let steps = [&format!("{loss:?}"), PREPARES, OUTLIVES_OLD_KEY];
            fails::<IgnoresSuccession>(after(&[&[loss]]), SecondHolder, &steps);
        }
    }

    #[test]
    fn a_second_pass_undoes_a_forced_release() {
        let again = "begins a pass, may reclaim, a forced release, reads its key";
        let steps = ["RestartEmpty", PREPARES, WRITES, again, WRITES];
        fails::<ReclaimsAgain>(after(&[&[RestartEmpty]]), Hidden(ForcedRelease), &steps);
    }
}

/// The harm that reclaim does under all rules.
mod gaps {
    use super::*;

    #[track_caller]
    fn is_open(gap: Gap, losses: &[&[Loss]], harm: Harm, counterexample: &[&str]) {
        let bounds = Bounds {
            gap: Some(gap),
            may_admit_by_hand: counterexample.concat().contains("by hand"),
            ..after(losses)
        };
        fails::<Full>(bounds, harm, counterexample);
    }

    /// Another library, `compat` or the mode `off` leaves no trace once it has released.
    #[test]
    fn a_rival_that_ignores_the_quarantine_is_hidden() {
        let rival = "the rival locks, the rival releases";
        let steps = ["RestartEmpty", PREPARES, rival, WRITES];
        is_open(
            Gap::UncheckedRival,
            &[&[RestartEmpty]],
            Hidden(Rival),
            &steps,
        );
    }

    /// The holder takes the loss for the reason that its key is missing.
    #[test]
    fn a_loss_undoes_a_forced_release() {
        let steps = ["a forced release, RestartEmpty", PREPARES, WRITES];
        is_open(
            Gap::LossAfterRelease,
            &[&[RestartEmpty]],
            Hidden(ForcedRelease),
            &steps,
        );
    }

    /// The second loss erases the admission under which the rival got the lock. If that still has it,
    /// the holder also extends beside it.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_second_loss_hides_the_rival_of_a_frozen_holder() {
        let losses: &[&[Loss]] = &[&[RestartEmpty], &[RestartEmpty]];
        let rival = "RestartEmpty, a newcomer claims, a tick, a newcomer commits, the rival locks";
        for (harm, end) in [
            (Hidden(Rival), WRITES),
            (SecondHolder, "writes, extends, a tick"),
        ] {
            let steps = [rival, "RestartEmpty", PREPARES, end];
            is_open(Gap::LossAfterUnseenRival, losses, harm, &steps);
        }
    }

    /// A pass cannot tell a key that was deleted from one that the snapshot lacked.
    #[test]
    fn a_pass_undoes_a_forced_release_before_its_first_read() {
        let steps = [
            "Restart(Complete), reads, quarantines, begins a pass, may reclaim",
            "a forced release, reads its key",
            WRITES,
        ];
        is_open(
            Gap::ReleaseBeforePass,
            &[&[Restart(Complete)]],
            Hidden(ForcedRelease),
            &steps,
        );
    }

    /// Only its uptime or its promotion shows a successor. A new process has neither.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_successor_that_looks_restarted_gives_two_holders() {
        let gap = Gap::SuccessorLooksRestarted;
        let steps = ["MoveToNew", PREPARES, OUTLIVES_OLD_KEY];
        is_open(gap, &[&[MoveToNew]], SecondHolder, &steps);

        let steps = ["Promotion(Stale), RestartEmpty", PREPARES, OUTLIVES_OLD_KEY];
        is_open(
            gap,
            &[&[Promotion(Stale)], &[RestartEmpty]],
            SecondHolder,
            &steps,
        );
    }

    /// A holder whose key was replicated outlives the old primary's key without reclaim too, but there
    /// the next loss ends its hold.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_holder_that_has_survived_a_failover_reclaims_beside_the_old_primary() {
        let losses: &[&[Loss]] = &[&[Promotion(Complete)], &[RestartEmpty]];
        let survives = "Promotion(Complete), reads, quarantines, begins a pass, finds its key";
        let steps = [survives, "RestartEmpty", PREPARES, OUTLIVES_OLD_KEY];
        is_open(Gap::LossOfReplicatedKey, losses, SecondHolder, &steps);
    }
}
