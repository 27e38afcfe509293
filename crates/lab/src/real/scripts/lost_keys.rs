//! Scenarios in which running masters are flushed, or evict a key.
//!
//! Each script drives the scenario of the same name in `crates/lab/scenarios`.

use super::{A, B, LONG, Script};
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;
use quorumlock::quorum::ROLL_CALL;
use std::time::Duration;

/// A TTL under which a roll call ends before the first extension, so that only the holder's
/// objection can keep a rival out.
const OUTLASTS_ROLL_CALL: Duration = ROLL_CALL.saturating_mul(4);

/// Injects all faults while `a` holds the lock.
fn lose_keys(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    let all = testbed.event_faults();
    testbed.inject(&all)
}

fn both_hold(testbed: &mut Testbed) -> Result<(), RunError> {
    lose_keys(testbed)?;
    testbed.run_to(B, Step::Works)?;
    testbed.finish()
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "flush",
        ttl: LONG,
        steps: both_hold,
    },
    Script {
        name: "flush-roll-call",
        ttl: OUTLASTS_ROLL_CALL,
        steps: |testbed| {
            lose_keys(testbed)?;
            testbed.run_until_rollback(B)?;
            testbed.let_pass(ROLL_CALL + ROLL_CALL / 8)?;
            testbed.finish()
        },
    },
    Script {
        name: "flush-frozen-holder",
        ttl: LONG,
        steps: |testbed| {
            lose_keys(testbed)?;
            testbed.finish_one(B)?;
            // The first fault is the pause of `a`.
            testbed.clear_faults(&[0])?;
            testbed.finish()
        },
    },
    Script {
        name: "eviction",
        ttl: LONG,
        steps: both_hold,
    },
    Script {
        name: "eviction-ledger",
        ttl: LONG,
        steps: |testbed| {
            lose_keys(testbed)?;
            testbed.run_until_denied(B)?;
            testbed.finish()
        },
    },
];
