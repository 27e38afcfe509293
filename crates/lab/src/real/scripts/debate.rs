//! The scenarios of the 2016 debate between Kleppmann and antirez.
//!
//! Each script drives the scenario of the same name in `crates/lab/scenarios`. A number, as in
//! `inject(&[0])`, is the index of a fault in that scenario's plan.

use super::{A, B, LONG, MEDIUM, SHORT, Script};
use crate::history::RequestKind;
use crate::real::RunError;
use crate::real::protocol::Step;
use crate::real::testbed::Testbed;
use quorumlock::quorum::quorum_of;
use quorumlock_masters::Rule;

/// The holder is paused between its last lock check and its write.
fn paused(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Checks)?;
    testbed.inject(&[0])?;
    testbed.finish_one(B)?;
    testbed.clear_faults(&[0])?;
    testbed.finish()
}

/// The holder's write is sent in time, but arrives after the other client has finished.
fn late_write(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Checks)?;
    testbed.inject(&[0])?;
    testbed.run_to(A, Step::Charges(0))?;
    testbed.finish_one(B)?;
    testbed.clear_faults(&[0])?;
    testbed.finish()
}

/// Restarts M3, the only master that both clients reach, while `a` holds the lock.
fn restart_m3(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    let faults = testbed.event_faults();
    testbed.restart(&faults)
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "kleppmann-1-pause",
        ttl: SHORT,
        steps: paused,
    },
    Script {
        name: "kleppmann-1-fenced",
        ttl: SHORT,
        steps: paused,
    },
    Script {
        name: "kleppmann-2-packet",
        ttl: SHORT,
        steps: late_write,
    },
    Script {
        name: "kleppmann-2-fenced",
        ttl: SHORT,
        steps: late_write,
    },
    Script {
        name: "kleppmann-3-clock",
        ttl: LONG,
        steps: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let jump = testbed.event_faults();
            testbed.inject(&jump)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "kleppmann-4-restart",
        ttl: LONG,
        steps: |testbed| {
            restart_m3(testbed)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-4-fsync",
        ttl: LONG,
        steps: |testbed| {
            restart_m3(testbed)?;
            testbed.run_until_denied(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-4-delayed",
        ttl: MEDIUM,
        steps: |testbed| {
            restart_m3(testbed)?;
            testbed.run_until(B, "an attempt", |captured| {
                captured.request.kind == RequestKind::Set
            })?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-5-clock",
        ttl: SHORT,
        steps: |testbed| {
            // Hold the replies, so that the client is paused before it reads any.
            testbed
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Hold));
            testbed.run(A);
            testbed.wait_for("a majority of grants", |testbed| {
                let requests = testbed.requests_of(A);
                let granted = requests
                    .iter()
                    .filter(|captured| captured.is_granted())
                    .count();
                granted >= quorum_of(testbed.plan.setting.masters)
            })?;
            testbed.inject(&[0])?;
            testbed
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Pass));
            testbed.run_to(B, Step::Works)?;
            testbed.clear_faults(&[0])?;
            testbed.run_until_rollback(A)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-6-clock",
        ttl: SHORT,
        steps: |testbed| {
            let slow = testbed.event_faults();
            testbed.inject(&slow)?;
            testbed.run_until_rollback(A)?;
            testbed.run_to(B, Step::Works)?;
            testbed.clear_faults(&slow)?;
            testbed.finish()
        },
    },
];
