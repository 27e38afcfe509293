//! Ablations: each check removes an admission rule and must find a counterexample.
//!
//! In the traces, 1 and 2 are clients, and A, B and C are masters. Each master has a marker key.
//! For a new deployment a client *claims* the masters and then *commits* them, which makes them
//! *members* that may vote. A master whose past is unknown is marked *seen*.

use super::claims::{back_after_t, one_holder, usable_after_roll_call};
use super::model::{Bounds, Found, Premise, search};
use super::world::{Action, Restart};
use super::{NEW_DEPLOYMENT, ONE_RESTART, TWO_REACHED, assert_upheld};
use crate::ablation::{OnePhase, OneReading};
use quorumlock::quorum::{Rules, Write};

macro_rules! without {
    ($($(#[$doc:meta])* $name:ident: $($rule:ident),+;)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        struct $name;

        impl Rules for $name {
            $(const $rule: bool = false;)+
        }
    )* };
}

pub(in super::super) use without;

without! {
    /// A *seen* marker counts only after it has been rewritten as *member*.
    WithoutAgedSeen: AGED_SEEN_COUNTS;
    /// A quorum with no member is treated as a new deployment.
    FreshByQuorum: FRESH_BY_ALL;
    /// Like `FreshByQuorum`, and a claim also ends a quarantine.
    FreshByQuorumOverQuarantine: FRESH_BY_ALL, CLAIM_SPARES_QUARANTINE;
    /// A promoted replica's age is its process uptime.
    WithoutPromotion: PROMOTED_IS_YOUNG;
}

/// [`ONE_RESTART`], limited to the given kinds of restart.
const fn with(restarts: &'static [Restart]) -> Bounds {
    Bounds {
        restarts,
        ..ONE_RESTART
    }
}

pub(super) fn breaks(name: &str, found: &Found, expected: &[&str]) {
    let trace = found.broken.as_deref().expect("a violation");
    println!(
        "{name}, after {} states:\n    {}",
        found.states,
        trace.join("\n    ")
    );
    assert_eq!(trace, expected, "{name}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn an_old_reading_of_one_master_is_enough_for_two_holders() {
    let bounds = with(&[Restart::Empty]);
    breaks(
        "without the second reading",
        &search::<OneReading>(&bounds, one_holder),
        &[
            "1 connects to A",
            "1 connects to B",
            "1 connects to C",
            "1 sends claim to A",
            "1 sends claim to B",
            "1 sends claim to C",
            "1 sends commit to A",
            "2 connects to B",
            "1 sends commit to B",
            "1's SET reaches A",
            "1's SET reaches B",
            "2 connects to C",
            "A restarts: Empty",
            "2 connects to A",
            "2 sends claim to A",
            "2 sends commit to A",
            "2 sends commit to C",
            "2's SET reaches A",
            "2's SET reaches C",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_quorum_without_a_member_is_no_new_deployment() {
    let bounds = with(&[Restart::Empty]);
    breaks(
        "fresh by a quorum",
        &search::<FreshByQuorum>(&bounds, one_holder),
        &[
            "1 connects to A",
            "1 connects to B",
            "1 reads A",
            "1 sends claim to A",
            "1 sends claim to B",
            "1 sends commit to A",
            "1 sends commit to B",
            "1's SET reaches A",
            "1's SET reaches B",
            "2 connects to C",
            "A restarts: Empty",
            "2 connects to A",
            "2 reads C",
            "2 sends claim to A",
            "2 sends claim to C",
            "2 sends commit to A",
            "2 sends commit to C",
            "2's SET reaches A",
            "2's SET reaches C",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_promoted_replica_is_younger_than_its_process() {
    let bounds = with(&[Restart::Promoted]);
    breaks(
        "a promoted replica as old as its process",
        &search::<WithoutPromotion>(&bounds, one_holder),
        &[
            "1 connects to A",
            "1 connects to B",
            "1 connects to C",
            "1 reads A",
            "1 reads B",
            "1 sends claim to A",
            "1 sends claim to B",
            "1 sends claim to C",
            "1 sends commit to A",
            "1 sends commit to B",
            "1 sends commit to C",
            "1's SET reaches A",
            "1's SET reaches B",
            "2 connects to C",
            "A restarts: Promoted",
            "2 connects to A",
            "2 reads C",
            "2 sends quarantine to A",
            "2's SET reaches A",
            "2's SET reaches C",
        ],
    );
}

/// Under the full rules, a late claim can only meet the quarantine of a master that lost no data,
/// so mutual exclusion holds without this rule. It is needed if a quorum with no member suffices
/// for a claim. The search starts just before a late claim.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_claim_may_not_end_a_quarantine() {
    let bounds = Bounds {
        start: &[
            Action::Connect(0, 0),
            Action::Connect(0, 1),
            Action::Read(0, 0),
            Action::Send(0, 0, Write::Claim),
            Action::Send(0, 1, Write::Claim),
            Action::Connect(1, 1),
            Action::Connect(1, 2),
            Action::Read(1, 1),
            Action::Send(0, 0, Write::Commit),
        ],
        left: [1, 1, 0],
        premise: Premise::OneWithinTOrNoMember,
        ..with(&[Restart::Empty])
    };
    let spared = search::<FreshByQuorum>(&bounds, one_holder);
    assert_upheld("fresh by a quorum", &spared);
    breaks(
        "a claim that ends a quarantine",
        &search::<FreshByQuorumOverQuarantine>(&bounds, one_holder),
        &[
            "1 connects to C",
            "1 reads A",
            "1 sends commit to B",
            "1 sends quarantine to C",
            "1's SET reaches A",
            "1's SET reaches B",
            "A restarts: Empty",
            "2 sends claim to C",
            "2 crashes",
            "2 connects to A",
            "2 connects to C",
            "2 reads A",
            "2 sends claim to A",
            "2 sends commit to A",
            "2 sends commit to C",
            "2's SET reaches A",
            "2's SET reaches C",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn without_a_commit_phase_the_first_client_locks_out_the_second() {
    breaks(
        "without the commit phase",
        &search::<OnePhase>(&NEW_DEPLOYMENT, usable_after_roll_call),
        &[
            "1 connects to A",
            "1 connects to B",
            "1 connects to C",
            "1 reads A",
            "1 reads B",
            "1 sends claim to A",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn an_aged_seen_has_to_count_towards_the_quorum() {
    breaks(
        "an aged seen that does not count",
        &search::<WithoutAgedSeen>(&TWO_REACHED, back_after_t),
        &["1 connects to A"],
    );
}
