//! Failovers, flushes, clients that remember a master, and changes of the maximum TTL.
//!
//! `left` holds the budgets of master restarts, client crashes and ticks.

use super::ablations::without;
use super::claims::{first_client_waits, not_poisoned, one_holder, votes_after_uptime};
use super::model::{Bounds, Invariant, Premise, search};
use super::version::Version::{Changing, Current, Misconfigured};
use super::world::Restart;
use super::{DEPLOYED, TWO_RESTARTS, assert_upheld};
use crate::ablation::NoLineage;
use quorumlock::quorum::{Full, Rules};

without! {
    Forgetful: REMEMBERS_MEMBERS;
    AnyTtl: AGREED_TTL;
    TrustsUptime: FLUSHED_IS_YOUNG;
    IgnoresOtherKeys: REPLACED_IS_YOUNG;
    FromFirstContact: QUARANTINE_FROM_START;
    ShortQuarantine: QUARANTINE_COVERS_BOTH_TTLS;
}

/// One restart of these kinds in an established deployment.
const fn after(restarts: &'static [Restart]) -> Bounds {
    Bounds {
        left: [1, 0, 2],
        restarts,
        ..TWO_RESTARTS
    }
}

/// Asserts that a property holds under all rules, and fails under `R`.
fn is_needed<R: Rules>(bounds: &Bounds, full: Invariant<Full>, ablated: Invariant<R>) {
    let name = std::any::type_name::<R>();
    assert_upheld(name, &search(bounds, full));
    println!("{:?}", search(bounds, ablated).broken.expect(name));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn lineage_exposes_a_failover_and_back() {
    is_needed::<NoLineage>(&after(&[Restart::FailedBack]), one_holder, one_holder);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_quarantine_counts_from_the_start_of_the_process() {
    let bounds = Bounds {
        locks: false,
        ..after(&[Restart::Empty, Restart::Whole])
    };
    is_needed::<FromFirstContact>(&bounds, votes_after_uptime, votes_after_uptime);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_flushed_master_is_younger_than_its_process() {
    is_needed::<TrustsUptime>(&after(&[Restart::Flushed]), one_holder, one_holder);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_lock_on_another_master_exposes_a_replaced_server() {
    let bounds = Bounds {
        premise: Premise::LocksAreVisible,
        ..after(&[Restart::Replaced])
    };
    is_needed::<IgnoresOtherKeys>(&bounds, one_holder, one_holder);
}

#[test]
fn a_client_that_knew_the_masters_waits_even_if_all_masters_are_emptied() {
    let bounds = Bounds {
        // The first client stays connected.
        start: &DEPLOYED[..DEPLOYED.len() - 1],
        // The claim is about that one, so the search must not take the two for interchangeable.
        clients: [Current, Changing],
        left: [1, 0, 1],
        restarts_of_all: &[Restart::Empty],
        locks: false,
        premise: Premise::Anything,
        ..after(&[])
    };
    is_needed::<Forgetful>(&bounds, first_client_waits, first_client_waits);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_misconfigured_client_writes_no_marker() {
    let bounds = Bounds {
        clients: [Current, Misconfigured],
        locks: false,
        premise: Premise::OneWithinTOrNoMember,
        ..TWO_RESTARTS
    };
    is_needed::<AnyTtl>(&bounds, not_poisoned, not_poisoned);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn the_quarantine_covers_both_ttls_during_a_change() {
    let bounds = Bounds {
        clients: [Current, Changing],
        ..after(&[Restart::Empty])
    };
    is_needed::<ShortQuarantine>(&bounds, one_holder, one_holder);
}
