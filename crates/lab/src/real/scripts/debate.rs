//! The scenarios of the 2016 debate between Kleppmann and antirez.

use super::{A, B, KEPT, LONG, SHORT, Script};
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
fn on_m3(testbed: &mut Testbed) -> Result<(), RunError> {
    testbed.run_to(A, Step::Works)?;
    let faults = testbed.later();
    testbed.restart(&faults)
}

pub(super) const SCRIPTS: &[Script] = &[
    Script {
        name: "kleppmann-1-pause",
        ttl: SHORT,
        play: paused,
    },
    Script {
        name: "kleppmann-1-fenced",
        ttl: SHORT,
        play: paused,
    },
    Script {
        name: "kleppmann-2-packet",
        ttl: SHORT,
        play: late_write,
    },
    Script {
        name: "kleppmann-2-fenced",
        ttl: SHORT,
        play: late_write,
    },
    Script {
        name: "kleppmann-3-clock",
        ttl: LONG,
        play: |testbed| {
            testbed.run_to(A, Step::Works)?;
            let jump = testbed.later();
            testbed.inject(&jump)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "kleppmann-4-restart",
        ttl: LONG,
        play: |testbed| {
            on_m3(testbed)?;
            testbed.run_to(B, Step::Works)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-4-fsync",
        ttl: LONG,
        play: |testbed| {
            on_m3(testbed)?;
            testbed.refuse(B)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-4-delayed",
        ttl: KEPT,
        play: |testbed| {
            on_m3(testbed)?;
            testbed.run_until(B, "an attempt", |seen| seen.asked.kind == RequestKind::Set)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-5-clock",
        ttl: SHORT,
        play: |testbed| {
            // Hold the replies, so that the client is paused before it reads any.
            testbed
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Hold));
            testbed.run(A);
            testbed.wait_for("a majority of grants", |testbed| {
                let asked = testbed.requests_of(A);
                let granted = asked.iter().filter(|seen| seen.is_granted()).count();
                granted >= quorum_of(testbed.plan.setting.masters)
            })?;
            testbed.inject(&[0])?;
            testbed
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Pass));
            testbed.run_to(B, Step::Works)?;
            testbed.clear_faults(&[0])?;
            testbed.give_up(A)?;
            testbed.finish()
        },
    },
    Script {
        name: "antirez-6-clock",
        ttl: SHORT,
        play: |testbed| {
            let slow = testbed.later();
            testbed.inject(&slow)?;
            testbed.give_up(A)?;
            testbed.run_to(B, Step::Works)?;
            testbed.clear_faults(&slow)?;
            testbed.finish()
        },
    },
];
