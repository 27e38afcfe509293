//! Scenarios with master restarts and clock steps.

use super::{A, B, EXTENDED, KEPT, LONG, SHORT, Script};
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;

/// M1 restarts, and then M2, while a holds the lock.
fn rolling(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.restart(&[0])?;
    testbed.restart(&[1])
}

/// All masters restart at once.
fn together(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    testbed.restart(&[0, 1, 2])
}

/// Steps the clocks while `a` holds the lock.
fn set_clocks(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    let all = testbed.later();
    testbed.inject(&all)
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "restart-without-quarantine",
        ttl: LONG,
        play: |testbed| {
            rolling(testbed)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "restart-with-quarantine",
        ttl: KEPT,
        play: |testbed| {
            rolling(testbed)?;
            testbed.run(B);
            testbed.finish()
        },
    },
    Script {
        name: "restart-of-all",
        ttl: LONG,
        play: |testbed| {
            testbed.run_to(A, Step::Works)?;
            // A handle that saw the restart would quarantine the masters, so b is a new process
            // and a reconnects only after it.
            testbed.relays_of(A).for_each(|relay| relay.refuse(true));
            testbed.killed.insert(B);
            testbed.clients[usize::from(B)].kill();
            testbed.restart(&[0, 1, 2])?;
            testbed.restart_killed_clients()?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish_one(B)?;
            testbed.relays_of(A).for_each(|relay| relay.refuse(false));
            testbed.finish()
        },
    },
    Script {
        name: "restart-of-all-strict",
        ttl: KEPT,
        play: |testbed| {
            together(testbed)?;
            testbed.run(B);
            testbed.finish()
        },
    },
    Script {
        name: "two-lost-with-healing",
        ttl: EXTENDED,
        play: |testbed| {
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
        play: |testbed| {
            set_clocks(testbed)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "clock-forward-one",
        ttl: LONG,
        play: |testbed| {
            set_clocks(testbed)?;
            testbed.refuse(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "clock-back",
        ttl: SHORT,
        play: |testbed| {
            set_clocks(testbed)?;
            testbed.refuse_for(B, SHORT * 3 / 2)
        },
    },
    Script {
        name: "clock-back-one",
        ttl: SHORT,
        play: |testbed| {
            set_clocks(testbed)?;
            testbed.finish()
        },
    },
];
