//! The claims about presence, their ablations, and the known ways to two holders.
//!
//! In a counterexample, 1 is the holder, 2 its rival, and 3 has the second lock.

use super::client::{Profile, Role, Version};
use super::world::Fault::{Eviction, Flush, Reset, RestartEmpty, ScriptFlush};
use super::{Bounds, Claim, search};
use crate::model_check::admission::without;
use quorumlock::quorum::{Full, Rules};
use std::hash::Hash;

without! {
    IgnoresHolders: AWAITS_HOLDERS;
    IgnoresDetached: AWAITS_DETACHED;
    IgnoresGaps: UNBROKEN_PRESENCE;
    IgnoresUnsubscribed: HEEDS_UNSUBSCRIBED;
    AlwaysObjects: PUTS_BACK;
    IgnoresTerm: KNOWN_TERM;
}

const HOLDER: Profile = Profile {
    role: Role::Holder,
    version: Version::Current,
    may_freeze: false,
    is_started: true,
};
const RIVAL: Profile = Profile {
    role: Role::Rival,
    is_started: false,
    ..HOLDER
};
/// It knows the server, and so can object to a loss beside a replica.
const EARLY_RIVAL: Profile = Profile {
    is_started: true,
    ..RIVAL
};
const LEADER: Profile = Profile {
    role: Role::Leader,
    ..HOLDER
};
const BYSTANDER: Profile = Profile {
    role: Role::Bystander,
    ..HOLDER
};

impl Profile {
    const fn frozen(mut self) -> Self {
        self.may_freeze = true;
        self
    }

    const fn unsubscribed(mut self) -> Self {
        self.version = Version::Unsubscribed;
        self
    }

    const fn previous(mut self) -> Self {
        self.version = Version::Previous;
        self
    }
}

/// A flush under one lock, which is held from the start and expires at the tick after the last.
const HELD: Bounds<'static> = Bounds {
    clients: &[HOLDER, RIVAL],
    has_replica: false,
    evicts: false,
    may_detach: false,
    faults: &[Flush],
    is_ordered: false,
    has_distinct_claims: false,
    is_held: true,
    grants: 0,
    lifetime: 2,
    ticks: 1,
    claim: Claim::OneHolder,
};
const DETACHABLE: Bounds<'static> = Bounds {
    may_detach: true,
    ..HELD
};
/// The holder takes its lock at any time, and may detach it.
const ANY_TIME: Bounds<'static> = Bounds {
    is_held: false,
    grants: 1,
    ticks: 2,
    ..DETACHABLE
};

#[track_caller]
fn holds(bounds: Bounds<'_>) {
    assert_eq!(search::<Full>(bounds), None);
}

#[track_caller]
fn fails<R: Rules + Eq + Hash>(bounds: Bounds<'_>, counterexample: &str) {
    assert_eq!(search::<R>(bounds).as_deref(), Some(counterexample));
}

/// Asserts that the claim holds under all rules, and how it fails under `R`.
#[track_caller]
fn is_needed<R: Rules + Eq + Hash>(bounds: Bounds<'_>, counterexample: &str) {
    holds(bounds);
    fails::<R>(bounds, counterexample);
}

/// Searches with 0.2.0 in place of each client.
fn search_previous(bounds: Bounds<'_>) -> Option<String> {
    let clients = Vec::from_iter(bounds.clients.iter().map(|client| client.previous()));
    search::<Full>(Bounds {
        clients: &clients,
        ..bounds
    })
}

/// Asserts how the claim fails, and that it holds among clients of 0.2.0.
#[track_caller]
fn fails_unlike_previous(bounds: Bounds<'_>, counterexample: &str) {
    fails::<Full>(bounds, counterexample);
    assert_eq!(search_previous(bounds), None);
}

/// Asserts how the claim fails, and that it also fails among clients of 0.2.0.
#[track_caller]
fn fails_like_previous(bounds: Bounds<'_>, counterexample: &str) {
    fails::<Full>(bounds, counterexample);
    assert!(search_previous(bounds).is_some());
}

/// Among clients that subscribe, a flush and one other fault give no second holder.
mod one_other_fault {
    use super::*;

    #[test]
    fn running_clients_exclude_each_other() {
        holds(Bounds {
            grants: 2,
            ..ANY_TIME
        });
    }

    #[test]
    fn a_frozen_holder_gets_no_rival() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            ..DETACHABLE
        });
    }

    #[test]
    fn a_reset_gives_no_rival() {
        holds(Bounds {
            faults: &[Flush, Reset(1)],
            ..DETACHABLE
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn any_delay_of_two_clients_gives_no_rival() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            ..ANY_TIME
        });
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            has_replica: true,
            ..ANY_TIME
        });
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            lifetime: 3,
            ticks: 2,
            ..DETACHABLE
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_leader_does_not_answer_for_a_frozen_holder() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL, LEADER],
            ..DETACHABLE
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_bystander_that_leaves_does_not_answer_for_a_frozen_holder() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL, BYSTANDER],
            ..HELD
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn resets_of_both_clients_give_no_rival() {
        holds(Bounds {
            faults: &[Flush, Reset(1), Reset(2)],
            ..ANY_TIME
        });
        holds(Bounds {
            clients: &[HOLDER, EARLY_RIVAL],
            faults: &[Flush, Reset(1), Reset(2)],
            has_replica: true,
            ..DETACHABLE
        });
    }

    #[test]
    fn a_second_flush_gives_no_rival() {
        holds(Bounds {
            faults: &[Flush, Flush],
            ..ANY_TIME
        });
    }

    #[test]
    #[ignore = "long: searches"]
    fn a_reset_beside_a_bystander_gives_no_rival() {
        holds(Bounds {
            clients: &[HOLDER, RIVAL, BYSTANDER],
            faults: &[Flush, Reset(1)],
            ..DETACHABLE
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_fault_of_another_client_gives_the_holder_no_rival() {
        for clients in [
            &[HOLDER, RIVAL.frozen(), BYSTANDER],
            &[HOLDER, RIVAL, BYSTANDER.frozen()],
        ] {
            holds(Bounds { clients, ..HELD });
        }
        for faults in [&[Flush, Reset(2)], &[Flush, Reset(3)]] {
            holds(Bounds {
                clients: &[HOLDER, RIVAL, BYSTANDER],
                faults,
                ..HELD
            });
        }
    }

    #[test]
    #[ignore = "long: searches"]
    fn a_leader_shields_a_frozen_holder_from_an_empty_restart() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL, LEADER],
            faults: &[Flush, RestartEmpty],
            is_ordered: true,
            ..HELD
        });
    }

    #[test]
    #[ignore = "long: searches"]
    fn a_second_flush_beside_a_leader_gives_no_rival() {
        holds(Bounds {
            clients: &[HOLDER, RIVAL, LEADER],
            faults: &[Flush, Flush],
            ..HELD
        });
    }

    #[test]
    #[ignore = "long: searches"]
    fn a_second_flush_finds_a_frozen_holder_that_has_answered() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            faults: &[Flush, Flush],
            has_distinct_claims: true,
            ..DETACHABLE
        });
    }

    #[test]
    #[ignore = "long: searches"]
    fn a_flush_of_a_server_that_evicts_gives_no_rival() {
        holds(Bounds {
            faults: &[Flush, Eviction],
            evicts: true,
            ..DETACHABLE
        });
        holds(Bounds {
            faults: &[Flush, Reset(1)],
            evicts: true,
            ..DETACHABLE
        });
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            evicts: true,
            ..DETACHABLE
        });
    }

    #[test]
    fn a_running_holder_survives_an_empty_restart() {
        holds(Bounds {
            faults: &[Flush, RestartEmpty],
            ..DETACHABLE
        });
    }

    #[test]
    fn running_holders_of_any_version_get_no_rival() {
        for (holder, rival) in [
            (HOLDER.previous(), RIVAL),
            (HOLDER, RIVAL.previous()),
            (HOLDER.unsubscribed(), RIVAL),
            (HOLDER, RIVAL.unsubscribed()),
        ] {
            holds(Bounds {
                clients: &[holder, rival],
                may_detach: false,
                ..ANY_TIME
            });
        }
    }
}

/// Locks are granted again, and a flush alone costs no quarantine.
mod recovery {
    use super::*;

    #[test]
    fn every_state_recovers_within_a_quarantine() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            claim: Claim::Recovers,
            ..HELD
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn every_state_recovers_after_any_delay_or_a_reset() {
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            claim: Claim::Recovers,
            ..DETACHABLE
        });
        holds(Bounds {
            faults: &[Flush, Reset(1)],
            claim: Claim::Recovers,
            ..DETACHABLE
        });
        holds(Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            faults: &[Eviction],
            evicts: true,
            claim: Claim::Recovers,
            ..DETACHABLE
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_flush_beside_a_leader_or_a_ledger_costs_no_quarantine() {
        for claim in [Claim::NoQuarantine, Claim::NoLostLock] {
            holds(Bounds {
                clients: &[HOLDER, RIVAL, LEADER],
                claim,
                ..HELD
            });
            holds(Bounds {
                evicts: true,
                claim,
                ..HELD
            });
        }
    }

    #[test]
    #[ignore = "long: simulations"]
    fn a_second_flush_within_a_check_costs_no_quarantine() {
        holds(Bounds {
            faults: &[Flush, Flush],
            has_distinct_claims: true,
            claim: Claim::NoQuarantine,
            ..HELD
        });
    }
}

/// Each rule is needed.
mod ablations {
    use super::*;

    #[test]
    fn a_roll_call_must_wait_for_a_frozen_holder() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            ..HELD
        };
        is_needed::<IgnoresHolders>(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, a tick, 2 reads, 2 counts, 2 commits, \
             2 asks, 2 holds",
        );
    }

    #[test]
    fn a_roll_call_must_wait_for_a_detached_lock() {
        let bounds = DETACHABLE;
        is_needed::<IgnoresDetached>(
            bounds,
            "1 detaches, 1 lets go, 1 leaves, 2 connects, Flush, 2 reads, 2 reads, 2 claims, \
             a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn the_roll_call_of_a_ledger_must_wait_for_both() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            faults: &[Eviction],
            evicts: true,
            ..HELD
        };
        is_needed::<IgnoresHolders>(
            bounds,
            "2 connects, Eviction, 2 reads, a tick, 2 counts, 2 asks, 2 holds",
        );

        let bounds = Bounds {
            faults: &[Eviction],
            evicts: true,
            ..DETACHABLE
        };
        is_needed::<IgnoresDetached>(
            bounds,
            "1 detaches, 1 lets go, 1 leaves, 2 connects, Eviction, 2 reads, 2 counts, a tick, \
             2 reads, 2 counts, 2 asks, 2 holds",
        );
    }

    /// The rule prevents no overlap. It makes sure that the holder is told of one.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_holder_that_was_absent_must_not_put_its_key_back() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            faults: &[Reset(1), Flush, Flush],
            is_ordered: true,
            claim: Claim::NoHiddenRival,
            ..HELD
        };
        is_needed::<IgnoresGaps>(
            bounds,
            "2 connects, Reset(1), Flush, 2 reads, 2 reads, 2 claims, a tick, 2 reads, 2 counts, \
             1 connects, 1 compares, 1 examines, 1 reads, 1 counts, 1 judges, 2 commits, 2 asks, \
             Flush, 1 puts back, 1 confirms",
        );
    }

    #[test]
    fn a_leader_must_object_for_a_holder_that_cannot_subscribe() {
        let bounds = Bounds {
            clients: &[HOLDER.unsubscribed().frozen(), RIVAL, LEADER],
            ..HELD
        };
        is_needed::<IgnoresUnsubscribed>(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, 3 compares, 3 examines, 3 reads, \
             3 judges, 3 puts back, 3 confirms, 3 answers, 3 compares, 3 examines, a tick, \
             2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_replica_must_cause_a_quarantine_for_a_holder_that_cannot_subscribe() {
        let bounds = Bounds {
            clients: &[HOLDER.unsubscribed().frozen(), EARLY_RIVAL],
            has_replica: true,
            ..DETACHABLE
        };
        is_needed::<IgnoresUnsubscribed>(
            bounds,
            "Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, 2 reads, 2 counts, 2 claims, a tick, \
             2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn putting_keys_back_spares_the_quarantine_and_the_lock() {
        let bounds = Bounds {
            claim: Claim::NoQuarantine,
            ..HELD
        };
        is_needed::<AlwaysObjects>(
            bounds,
            "Flush, 1 compares, 1 examines, 1 reads, 1 reads, 1 quarantines",
        );

        let bounds = Bounds {
            claim: Claim::NoLostLock,
            ..HELD
        };
        is_needed::<AlwaysObjects>(
            bounds,
            "2 connects, 2 reads, Flush, 1 compares, 2 asks, 1 examines",
        );
    }

    #[test]
    fn a_known_term_spares_the_quarantine_beside_a_replica() {
        let bounds = Bounds {
            clients: &[HOLDER, EARLY_RIVAL],
            has_replica: true,
            claim: Claim::NoQuarantine,
            ..HELD
        };
        is_needed::<IgnoresTerm>(
            bounds,
            "Flush, 2 asks, 2 reads, 2 counts, 2 reads, 2 counts, 2 quarantines",
        );
    }
}

/// Two holders where a leader's objection, or one to a replica, protects the holder under 0.2.0.
mod unshielded {
    use super::*;

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_holder_that_is_frozen_and_reset_beside_a_leader() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL, LEADER],
            faults: &[Flush, Reset(1)],
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, 3 compares, 3 examines, 3 reads, \
             3 judges, 3 puts back, 3 confirms, 3 answers, 3 compares, 3 examines, Reset(1), \
             a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_holder_that_is_frozen_and_reset_beside_a_replica() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), EARLY_RIVAL],
            faults: &[Flush, Reset(1)],
            has_replica: true,
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, 2 reads, 2 counts, 2 claims, \
             Reset(1), a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_detached_lock_after_script_flush_beside_a_leader() {
        let bounds = Bounds {
            clients: &[HOLDER, RIVAL, LEADER],
            faults: &[Flush, ScriptFlush],
            ..DETACHABLE
        };
        fails_unlike_previous(
            bounds,
            "1 detaches, 1 lets go, 1 leaves, 2 connects, Flush, 2 reads, 2 reads, 2 claims, \
             3 compares, 3 examines, 3 reads, 3 judges, 3 puts back, 3 confirms, 3 answers, \
             3 compares, 3 examines, ScriptFlush, a tick, 2 reads, 2 counts, 2 commits, 2 asks, \
             2 holds",
        );
    }

    #[test]
    fn a_detached_lock_after_script_flush_beside_a_replica() {
        let bounds = Bounds {
            clients: &[HOLDER, EARLY_RIVAL],
            faults: &[Flush, ScriptFlush],
            has_replica: true,
            ..DETACHABLE
        };
        fails_unlike_previous(
            bounds,
            "1 detaches, 1 lets go, 1 leaves, Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, \
             2 reads, 2 counts, 2 claims, ScriptFlush, a tick, 2 reads, 2 counts, 2 commits, \
             2 asks, 2 holds",
        );
    }

    #[test]
    fn a_frozen_holder_that_cannot_subscribe_after_script_flush() {
        let bounds = Bounds {
            clients: &[HOLDER.unsubscribed().frozen(), EARLY_RIVAL],
            faults: &[Flush, ScriptFlush],
            has_replica: true,
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, 2 reads, ScriptFlush, 2 counts, \
             2 claims, a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_frozen_holder_of_the_previous_release() {
        let bounds = Bounds {
            clients: &[HOLDER.previous().frozen(), RIVAL, LEADER],
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, 3 compares, 3 examines, 3 reads, \
             3 judges, 3 puts back, 3 confirms, 3 answers, 3 compares, 3 examines, a tick, \
             2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );

        let bounds = Bounds {
            clients: &[HOLDER.previous().frozen(), EARLY_RIVAL],
            has_replica: true,
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, 2 reads, 2 counts, 2 claims, a tick, \
             2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_detached_lock_of_the_previous_release() {
        let bounds = Bounds {
            clients: &[HOLDER.previous(), EARLY_RIVAL],
            has_replica: true,
            ..DETACHABLE
        };
        fails_unlike_previous(
            bounds,
            "1 detaches, 1 lets go, Flush, 2 asks, 2 rolls back, 2 reads, 2 counts, 2 reads, \
             2 counts, 2 claims, a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_rival_of_the_previous_release_passes_over_a_frozen_holder() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL.previous(), LEADER],
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, 3 compares, 3 examines, 3 reads, \
             3 judges, 3 puts back, 3 confirms, 3 answers, 3 compares, 3 examines, a tick, \
             2 reads, 2 commits, 2 asks, 2 holds",
        );
    }

    /// It has left no trace by the time that the leader looks for one.
    #[test]
    fn a_new_rival_that_cannot_count_passes_over_a_frozen_holder() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL.unsubscribed(), LEADER],
            ..HELD
        };
        fails_unlike_previous(
            bounds,
            "2 connects, Flush, 2 reads, 2 reads, 2 claims, 3 compares, 3 examines, 3 reads, \
             3 judges, 3 puts back, 3 confirms, 3 answers, 3 compares, 3 examines, a tick, \
             2 reads, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_new_rival_that_cannot_count_passes_over_a_detached_lock() {
        let bounds = Bounds {
            clients: &[HOLDER, RIVAL.unsubscribed(), LEADER],
            ..DETACHABLE
        };
        fails_unlike_previous(
            bounds,
            "1 detaches, 1 lets go, 1 leaves, 2 connects, Flush, 2 reads, 2 reads, 2 claims, \
             3 compares, 3 examines, 3 reads, 3 judges, 3 puts back, 3 confirms, 3 answers, \
             3 compares, 3 examines, a tick, 2 reads, 2 commits, 2 asks, 2 holds",
        );
    }
}

/// Other violations. Under 0.2.0, two holders take less in the same set-up.
mod gaps {
    use super::*;

    #[test]
    fn a_frozen_holder_after_an_empty_restart() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            faults: &[Flush, RestartEmpty],
            is_ordered: true,
            ..HELD
        };
        fails_like_previous(
            bounds,
            "Flush, RestartEmpty, 2 connects, 2 reads, 2 reads, 2 claims, a tick, 2 reads, \
             2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_holder_that_is_frozen_and_reset_misses_the_roll_call_of_a_ledger() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            faults: &[Eviction, Reset(1)],
            evicts: true,
            ..HELD
        };
        fails_like_previous(
            bounds,
            "Eviction, 1 reads the ledger, Reset(1), a tick, 2 connects, 2 reads, 2 counts, \
             2 asks, 2 holds",
        );
    }

    /// Both clients have read the same millisecond, and the claim of one arrives after the second flush.
    #[test]
    fn an_answer_counts_for_an_equal_marker_after_a_second_flush() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL],
            faults: &[Flush, Flush],
            ..HELD
        };
        fails_like_previous(
            bounds,
            "2 connects, Flush, 1 compares, 1 examines, 1 reads, 1 reads, 2 reads, 2 reads, \
             1 claims, 1 judges, 1 puts back, 1 confirms, 1 answers, Flush, 2 claims, a tick, \
             2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    /// A claim has the time of its reading, so its roll call ends a quarantine after that.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn a_stale_claim_shortens_the_roll_call_after_a_second_flush() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL.frozen()],
            faults: &[Flush, Flush],
            may_detach: false,
            has_distinct_claims: true,
            ..ANY_TIME
        };
        fails_like_previous(
            bounds,
            "2 connects, Flush, 1 asks, 1 rolls back, 1 reads, 1 reads, 2 reads, 2 reads, \
             1 claims, a tick, 1 reads, 1 counts, 1 commits, 1 asks, 1 holds, Flush, 2 claims, \
             a tick, 2 reads, 2 counts, 2 commits, 2 asks, 2 holds",
        );
    }

    #[test]
    fn a_second_flush_hides_a_rival_that_has_not_counted() {
        let bounds = Bounds {
            clients: &[HOLDER.frozen(), RIVAL.previous()],
            faults: &[Flush, Flush],
            claim: Claim::NoHiddenRival,
            ..HELD
        };
        fails::<Full>(
            bounds,
            "2 connects, Flush, 1 compares, 1 examines, 1 reads, 1 reads, 1 claims, 1 judges, \
             2 reads, a tick, 2 reads, 2 commits, 2 asks, Flush, 1 puts back, 1 confirms",
        );
    }
}
