//! The payment scenarios.
//!
//! Each script drives the scenario of the same name in `crates/lab/scenarios`. A number, as in
//! `inject(&[0])`, is the index of a fault in that scenario's plan.

use super::{A, B, C, EXTENDED, LONG, SHORT, Script};
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;

/// The holder checks its lock and is paused until the other client has acquired and finished.
fn paused(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Checks)?;
    testbed.inject(&[0])?;
    testbed.finish_one(B)?;
    testbed.clear_faults(&[0])?;
    testbed.finish()
}

/// The holder dies without releasing, and the other client is denied for longer than a TTL.
fn blocked_forever(testbed: &mut Testbed, dies_at: Step) -> Result<(), RunError> {
    testbed.run_to(A, dies_at)?;
    testbed.inject(&[0])?;
    testbed.run_until_denied_after(B, SHORT * 3 / 2)
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "payment-no-lock",
        ttl: LONG,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-no-ttl",
        ttl: SHORT,
        steps: |testbed| blocked_forever(testbed, Step::Works),
    },
    Script {
        name: "payment-two-commands",
        ttl: SHORT,
        steps: |testbed| blocked_forever(testbed, Step::Granted),
    },
    Script {
        name: "payment-one-command",
        ttl: SHORT,
        steps: |testbed| {
            testbed.run_to(A, Step::Granted)?;
            testbed.inject(&[0])?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-blind-delete",
        ttl: SHORT,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish_one(A)?;
            testbed.run_to(C, Step::Holds)?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-token",
        ttl: SHORT,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish_one(A)?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-watchdog",
        ttl: EXTENDED,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.run_until_denied_after(B, EXTENDED * 5 / 4)?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-watchdog-starved",
        ttl: SHORT,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.inject(&[0])?;
            testbed.run_to(B, Step::Works)?;
            testbed.clear_faults(&[0])?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-watchdog-apart",
        ttl: EXTENDED,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            testbed.inject(&[0])?;
            testbed.run_until_denied_after(B, EXTENDED * 5 / 4)?;
            testbed.clear_faults(&[0])?;
            testbed.finish()
        },
    },
    Script {
        name: "payment-paused-holder",
        ttl: SHORT,
        steps: paused,
    },
    Script {
        name: "payment-fenced",
        ttl: SHORT,
        steps: paused,
    },
    Script {
        name: "payment-idempotency-key",
        ttl: SHORT,
        steps: paused,
    },
];
