//! The scenarios of the 2016 debate between Kleppmann and antirez.

use super::{A, B, KEPT, LONG, SHORT, Staged};
use crate::history::Kind;
use crate::real::Stuck;
use crate::real::stage::Stage;
use crate::real::talk::Step;
use quorumlock::quorum::quorum_of;
use quorumlock_masters::Rule;

/// The holder is paused between its last lock check and its write.
fn paused(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Checks)?;
    stage.strike(&[0])?;
    stage.finish_one(B)?;
    stage.mend(&[0])?;
    stage.finish()
}

/// The holder's write is sent in time, but arrives after the other client has finished.
fn late_write(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Checks)?;
    stage.strike(&[0])?;
    stage.run_to(A, Step::Charges(0))?;
    stage.finish_one(B)?;
    stage.mend(&[0])?;
    stage.finish()
}

/// Restarts M3, the only master that both clients reach, while `a` holds the lock.
fn on_m3(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Works)?;
    let faults = stage.later();
    stage.restart(&faults)
}

pub(super) const PLAYS: &[Staged] = &[
    Staged {
        name: "kleppmann-1-pause",
        ttl: SHORT,
        play: paused,
    },
    Staged {
        name: "kleppmann-1-fenced",
        ttl: SHORT,
        play: paused,
    },
    Staged {
        name: "kleppmann-2-packet",
        ttl: SHORT,
        play: late_write,
    },
    Staged {
        name: "kleppmann-2-fenced",
        ttl: SHORT,
        play: late_write,
    },
    Staged {
        name: "kleppmann-3-clock",
        ttl: LONG,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            let jump = stage.later();
            stage.strike(&jump)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "kleppmann-4-restart",
        ttl: LONG,
        play: |stage| {
            on_m3(stage)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "antirez-4-fsync",
        ttl: LONG,
        play: |stage| {
            on_m3(stage)?;
            stage.refuse(B)?;
            stage.finish()
        },
    },
    Staged {
        name: "antirez-4-delayed",
        ttl: KEPT,
        play: |stage| {
            on_m3(stage)?;
            stage.run_until(B, "a marker read on M3", |seen| {
                seen.master == 2 && seen.asked.kind == Kind::Admit && seen.heard.is_some()
            })?;
            stage.finish()
        },
    },
    Staged {
        name: "antirez-5-clock",
        ttl: SHORT,
        play: |stage| {
            // Hold the replies, so that the client is paused before it reads any.
            stage
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Hold));
            stage.run(A);
            stage.wait_for("a majority of grants", |stage| {
                let asked = stage.asked_by(A);
                let granted = asked.iter().filter(|seen| seen.is_granted()).count();
                granted >= quorum_of(stage.plan.setting.masters)
            })?;
            stage.strike(&[0])?;
            stage
                .relays_of(A)
                .for_each(|relay| relay.answers(Rule::Pass));
            stage.run_to(B, Step::Works)?;
            stage.mend(&[0])?;
            stage.give_up(A)?;
            stage.finish()
        },
    },
    Staged {
        name: "antirez-6-clock",
        ttl: SHORT,
        play: |stage| {
            let slow = stage.later();
            stage.strike(&slow)?;
            stage.give_up(A)?;
            stage.run_to(B, Step::Works)?;
            stage.mend(&slow)?;
            stage.finish()
        },
    },
];
