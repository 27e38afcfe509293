//! The payment scenarios.

use super::{A, B, C, EXTENDED, LONG, SHORT, Staged};
use crate::real::Stuck;
use crate::real::stage::Stage;
use crate::real::talk::Step;

/// The holder checks its lock and is paused until the other client has acquired and finished.
fn paused(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Checks)?;
    stage.strike(&[0])?;
    stage.finish_one(B)?;
    stage.mend(&[0])?;
    stage.finish()
}

/// The holder dies without releasing, and the other client is denied for longer than a TTL.
fn in_vain(stage: &mut Stage, dies_at: Step) -> Result<(), Stuck> {
    stage.run_to(A, dies_at)?;
    stage.strike(&[0])?;
    stage.refuse_for(B, SHORT * 3 / 2)
}

pub(super) const PLAYS: &[Staged] = &[
    Staged {
        name: "payment-no-lock",
        ttl: LONG,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-no-ttl",
        ttl: SHORT,
        play: |stage| in_vain(stage, Step::Works),
    },
    Staged {
        name: "payment-two-commands",
        ttl: SHORT,
        play: |stage| in_vain(stage, Step::Granted),
    },
    Staged {
        name: "payment-one-command",
        ttl: SHORT,
        play: |stage| {
            stage.run_to(A, Step::Granted)?;
            stage.strike(&[0])?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-blind-delete",
        ttl: SHORT,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.run_to(B, Step::Works)?;
            stage.finish_one(A)?;
            stage.run_to(C, Step::Holds)?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-token",
        ttl: SHORT,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.run_to(B, Step::Works)?;
            stage.finish_one(A)?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-watchdog",
        ttl: EXTENDED,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.refuse_for(B, EXTENDED * 5 / 4)?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-watchdog-starved",
        ttl: SHORT,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.strike(&[0])?;
            stage.run_to(B, Step::Works)?;
            stage.mend(&[0])?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-watchdog-apart",
        ttl: EXTENDED,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            stage.strike(&[0])?;
            stage.refuse_for(B, EXTENDED * 5 / 4)?;
            stage.mend(&[0])?;
            stage.finish()
        },
    },
    Staged {
        name: "payment-paused-holder",
        ttl: SHORT,
        play: paused,
    },
    Staged {
        name: "payment-fenced",
        ttl: SHORT,
        play: paused,
    },
    Staged {
        name: "payment-idempotency-key",
        ttl: SHORT,
        play: paused,
    },
];
