//! Scenarios with master restarts and clock steps.

use super::{A, B, EXTENDED, KEPT, LONG, SHORT, Staged};
use crate::history::Kind;
use crate::real::Stuck;
use crate::real::stage::Stage;
use crate::real::talk::Step;

/// M1 restarts, and then M2, while a holds the lock.
fn rolling(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Works)?;
    stage.restart(&[0])?;
    stage.restart(&[1])
}

/// All masters restart at once.
fn together(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Works)?;
    stage.restart(&[0, 1, 2])
}

/// Waits until `b` has read the marker of the restarted M1.
fn look_up(stage: &Stage) -> Result<(), Stuck> {
    stage.run_until(B, "a marker read on M1", |seen| {
        seen.master == 0 && seen.asked.kind == Kind::Admit && seen.heard.is_some()
    })
}

/// Steps the clocks while `a` holds the lock.
fn set_clocks(stage: &mut Stage) -> Result<(), Stuck> {
    stage.run_to(A, Step::Works)?;
    let all = stage.later();
    stage.strike(&all)
}

pub(super) const PLAYS: &[Staged] = &[
    Staged {
        name: "restart-without-quarantine",
        ttl: LONG,
        play: |stage| {
            rolling(stage)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "restart-with-quarantine",
        ttl: KEPT,
        play: |stage| {
            rolling(stage)?;
            look_up(stage)?;
            stage.finish()
        },
    },
    Staged {
        name: "restart-of-all",
        ttl: LONG,
        play: |stage| {
            together(stage)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "restart-of-all-strict",
        ttl: KEPT,
        play: |stage| {
            together(stage)?;
            look_up(stage)?;
            // `b` starts acquiring while `a` holds the lock and every master is quarantined.
            stage.run(B);
            stage.finish()
        },
    },
    Staged {
        name: "two-lost-with-healing",
        ttl: EXTENDED,
        play: |stage| {
            stage.run_to(A, Step::Works)?;
            for (fault, master) in [(0, 0), (1, 1)] {
                stage.restart(&[fault])?;
                stage.wait_for("the key to be recreated", |stage| {
                    stage.look_up(master).is_some()
                })?;
            }
            stage.finish()
        },
    },
    Staged {
        name: "clock-forward",
        ttl: LONG,
        play: |stage| {
            set_clocks(stage)?;
            stage.run_to(B, Step::Works)?;
            stage.finish()
        },
    },
    Staged {
        name: "clock-forward-one",
        ttl: LONG,
        play: |stage| {
            set_clocks(stage)?;
            stage.refuse(B)?;
            stage.finish()
        },
    },
    Staged {
        name: "clock-back",
        ttl: SHORT,
        play: |stage| {
            set_clocks(stage)?;
            stage.refuse_for(B, SHORT * 3 / 2)
        },
    },
    Staged {
        name: "clock-back-one",
        ttl: SHORT,
        play: |stage| {
            set_clocks(stage)?;
            stage.finish()
        },
    },
];
