//! Scenarios with master restarts and clock steps.
//!
//! Each script drives the scenario of the same name in `crates/lab/scenarios`. A number, as in
//! `restart(&[0])`, is the index of a fault in that scenario's plan.

use super::{A, B, EXTENDED, LONG, MEDIUM, SHORT, Script};
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;

/// In the scenarios `restart-of-all…`, the faults that keep `a` from objecting to the roll call.
const CUTS_OF_A: &[u8] = &[3, 4, 5];

/// Restarts masters while `a` holds the lock, one batch after another, and then starts `b`.
///
/// `a` reconnects only after that. If it noticed its loss first, `b` would have no holder to contend with.
fn b_asks_after_restarts(testbed: &mut Testbed, batches: &[&[u8]]) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.relays_of(A).for_each(|relay| relay.refuse(true));
    for faults in batches {
        testbed.restart(faults)?;
    }

    // `b` sends no request that could be awaited. The history dates its attempt from this call.
    testbed.run(B);
    testbed.relays_of(A).for_each(|relay| relay.refuse(false));
    testbed.finish()
}

/// Runs `steps` while `a` holds the lock, and lets it reconnect only after its last check.
///
/// A holder that reconnects extends at once, which recreates its keys or reveals their loss. These
/// scenarios show the case in which that comes too late.
fn before_a_reconnects(
    testbed: &mut Testbed,
    steps: fn(&mut Testbed) -> Result<(), RunError>,
) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.relays_of(A).for_each(|relay| relay.refuse(true));
    steps(testbed)?;

    testbed.run_to(A, Step::Checks)?;
    testbed.relays_of(A).for_each(|relay| relay.refuse(false));
    testbed.finish()
}

/// Steps the clocks while `a` holds the lock.
fn set_clocks(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    let all = testbed.event_faults();
    testbed.inject(&all)
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "restart-without-quarantine",
        ttl: LONG,
        steps: |testbed| {
            before_a_reconnects(testbed, |testbed| {
                testbed.restart(&[0])?;
                testbed.restart(&[1])?;
                testbed.run_to(B, Step::Works)
            })
        },
    },
    Script {
        name: "restart-with-quarantine",
        ttl: MEDIUM,
        steps: |testbed| b_asks_after_restarts(testbed, &[&[0], &[1]]),
    },
    Script {
        name: "restart-of-all",
        ttl: LONG,
        steps: |testbed| {
            before_a_reconnects(testbed, |testbed| {
                // A handle that saw the restart would quarantine the masters, so `b` is a new process.
                testbed.killed.insert(B);
                testbed.clients[usize::from(B)].kill();
                testbed.inject(CUTS_OF_A)?;
                testbed.restart(&[0, 1, 2])?;
                testbed.restart_killed_clients()?;
                testbed.run_to(B, Step::Works)?;
                testbed.finish_one(B)?;
                testbed.clear_faults(CUTS_OF_A)
            })
        },
    },
    Script {
        name: "restart-of-all-strict",
        ttl: MEDIUM,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.inject(CUTS_OF_A)?;
            testbed.restart(&[0, 1, 2])?;

            testbed.run(B);
            testbed.clear_faults(CUTS_OF_A)?;
            testbed.finish()
        },
    },
    Script {
        name: "two-lost-with-healing",
        ttl: EXTENDED,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            for (fault, master) in [(0, 0), (1, 1)] {
                testbed.restart(&[fault])?;
                testbed.wait_for("the key to be recreated", |testbed| {
                    testbed.look_up(master).is_some()
                })?;
            }
            testbed.finish()
        },
    },
    Script {
        name: "clock-forward",
        ttl: LONG,
        steps: |testbed| {
            set_clocks(testbed)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "clock-forward-one",
        ttl: LONG,
        steps: |testbed| {
            set_clocks(testbed)?;
            testbed.run_until_denied(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "clock-back",
        ttl: SHORT,
        steps: |testbed| {
            set_clocks(testbed)?;
            testbed.run_until_denied_after(B, SHORT * 3 / 2)
        },
    },
    Script {
        name: "clock-back-one",
        ttl: SHORT,
        steps: |testbed| {
            set_clocks(testbed)?;
            testbed.finish()
        },
    },
];
