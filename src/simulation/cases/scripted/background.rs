//! When a handle repairs masters without being asked to.

use super::intercept::{Gate, LOADING, answer};
use super::{MOMENT, builder, connect, lose_data, masters, next_token, recorded_repair, until};
use crate::lock::Restarts;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::TTL;
use crate::simulation::time::{sleep, span};

#[test]
fn only_a_handle_that_uses_fencing_and_may_write_starts_a_repair() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0]).await;

        let read_only = connect(world, builder(world).restarts(Restarts::ReadOnly)).await;
        next_token(&read_only, "a").await;
        sleep(TTL).await;
        let diagnoses = redlock.diagnose(Restarts::Guarded).await.unwrap();
        assert!(diagnoses[0].needs_repair);

        next_token(&redlock, "a").await;
        until(|| recorded_repair(world, 0).is_some()).await;
    });
}

#[test]
fn a_failed_repair_is_tried_again() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0]).await;

        answer(world, 2, &[("SCAN", LOADING)]);
        next_token(&redlock, "a").await;
        sleep(TTL).await;
        assert_eq!(recorded_repair(world, 0), None);

        answer(world, 2, &[]);
        until(|| recorded_repair(world, 0).is_some()).await;
    });
}

/// Otherwise masters that only short-lived processes use would never be repaired.
#[test]
fn closing_a_handle_waits_for_its_repair() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0]).await;

        // The repair has many round trips left when its first scan runs.
        let gate = Gate::before(world, 2, "SCAN");
        gate.interrupt(next_token(&redlock, "a"), sleep(MOMENT))
            .await;

        let pending = redlock.close(span(TTL)).await;
        assert!(recorded_repair(world, 0).is_some() && !pending.is_repairing());
    });
}
