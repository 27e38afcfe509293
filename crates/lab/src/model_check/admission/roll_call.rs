//! Masters that are flushed or emptied together, and the holders that object to their roll call.
//!
//! No check here limits how many masters lose their data. `left` holds the budgets of master
//! restarts, client crashes and ticks.

use super::ablations::breaks;
use super::claims::{objection_is_heeded, one_holder, usable_after_roll_call};
use super::model::{Bounds, Coverage, Premise, search};
use super::version::{Holders, Settings, Version};
use super::world::{Action, Restart};
use super::{DEFAULTS, DEPLOYED, TWO_RESTARTS, assert_upheld};
use quorumlock::quorum::Full;

/// All masters of an established deployment are flushed at once. The first client is connected.
const FLUSH: Bounds = Bounds {
    settings: Settings {
        holders: Holders::Running,
        ..DEFAULTS
    },
    start: DEPLOYED.split_at(DEPLOYED.len() - 1).0,
    left: [1, 0, 1],
    restarts: &[],
    restarts_of_all: &[Restart::Flushed],
    premise: Premise::Anything,
    ..TWO_RESTARTS
};

/// Like [`FLUSH`], but the first client already holds the lock, with a bare quorum so far.
fn held(holders: Holders) -> Bounds {
    let sets = [Action::Set(0, 0), Action::Set(0, 1)];
    Bounds {
        settings: Settings {
            holders,
            ..FLUSH.settings
        },
        start: [FLUSH.start, &sets].concat().leak(),
        ..FLUSH
    }
}

/// Asserts that there is one holder, and that it took an objection.
fn assert_one_holder(name: &str, bounds: &Bounds) -> Coverage {
    let found = search::<Full>(bounds, one_holder);
    assert_upheld(name, &found);

    let coverage = found.coverage;
    assert!(coverage.forgot_all_while_held, "no holder lost all keys");
    assert!(coverage.objected, "no holder objected");
    coverage
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn no_two_holders_after_a_flush_of_all_masters() {
    let coverage = assert_one_holder("flush of all", &FLUSH);
    assert!(coverage.contended, "never contended");
    assert!(coverage.grant_refused, "no grant met a changed marker");
    assert!(coverage.granted_after_roll_call, "no roll call succeeded");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn no_two_holders_after_an_empty_restart_of_all_masters() {
    let bounds = Bounds {
        left: [1, 0, 2],
        restarts_of_all: &[Restart::Empty],
        ..FLUSH
    };
    let coverage = assert_one_holder("restart of all", &bounds);
    assert!(coverage.contended, "never contended");
    assert!(coverage.granted_after_roll_call, "no roll call succeeded");
    assert!(coverage.came_back, "no quarantine ended");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn no_two_holders_when_masters_are_flushed_one_after_another() {
    let mut bounds = held(Holders::Running);
    let flushes = [0, 1].map(|m| Action::Restart(m, Restart::Flushed));
    bounds.start = [bounds.start, &flushes].concat().leak();
    bounds.restarts = &[Restart::Flushed];
    bounds.restarts_of_all = &[];

    let coverage = assert_one_holder("flushes of each", &bounds);
    assert!(coverage.grant_refused, "no grant met a changed marker");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_late_objection_still_starts_a_quarantine() {
    let bounds = Bounds {
        restarts_of_all: &[Restart::Flushed, Restart::Empty],
        locks: false,
        ..held(Holders::Late)
    };
    let found = search::<Full>(&bounds, objection_is_heeded);
    assert_upheld("late objection", &found);
    assert!(found.coverage.objected_late, "no objection was late");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn flushed_masters_vote_after_one_roll_call_if_no_lock_is_held() {
    let bounds = Bounds {
        left: [1, 1, 1],
        locks: false,
        ..FLUSH
    };
    let found = search::<Full>(&bounds, usable_after_roll_call);
    assert_upheld("flush without locks", &found);
    assert!(found.coverage.claim_raced, "never claimed by both");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_holder_that_still_has_its_keys_does_not_object() {
    let bounds = Bounds {
        restarts_of_all: &[Restart::Evicted],
        locks: false,
        ..held(Holders::Late)
    };
    let found = search::<Full>(&bounds, usable_after_roll_call);
    assert_upheld("evicted markers", &found);
    assert!(found.coverage.claim_raced, "never claimed by both");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_roll_call_that_takes_no_time_gives_two_holders() {
    let mut bounds = held(Holders::Running);
    bounds.settings.roll_call = 0;
    breaks(
        "no roll call",
        &search::<Full>(&bounds, one_holder),
        &[
            "all restart: Flushed",
            "1's SET reaches C",
            "1 reads A",
            "1 reads B",
            "1 sends claim to A",
            "1 sends claim to B",
            "2 connects to A",
            "2 connects to B",
            "2 sends commit to A",
            "2 sends commit to B",
            "2's SET reaches A",
            "2's SET reaches B",
        ],
    );
}

#[test]
fn a_holder_that_does_not_object_gets_a_rival() {
    let found = search::<Full>(&held(Holders::Silent), one_holder);
    breaks(
        "no objection",
        &found,
        &[
            "2 connects to A",
            "2 connects to B",
            "all restart: Flushed",
            "2 connects to C",
            "2 reads A",
            "2 reads B",
            "2 sends claim to A",
            "2 sends claim to B",
            "2 sends claim to C",
            "a tick",
            "2 sends commit to A",
            "2 sends commit to B",
            "2's SET reaches A",
            "2's SET reaches B",
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_client_that_does_not_check_its_grants_becomes_a_second_holder() {
    let bounds = Bounds {
        clients: [Version::Current, Version::Unchecked],
        ..held(Holders::Running)
    };
    breaks(
        "no grant check",
        &search::<Full>(&bounds, one_holder),
        &[
            "2 connects to A",
            "2 connects to B",
            "all restart: Flushed",
            "2's SET reaches A",
            "2's SET reaches B",
        ],
    );
}
