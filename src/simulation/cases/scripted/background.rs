//! When a handle repairs masters without being asked to.

use super::intercept::{Gate, LOADING, answer};
use super::{
    MOMENT, builder, connect, lose_data, mark, masters, next_token, recorded_repair, set, until,
};
use crate::lock::Restarts;
use crate::master::REPAIR_KEY;
use crate::master::restart::repair::{Repaired, admission_of};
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

/// A flush breaks no connection, nor does a user with `INFO` who fills in the marker's `run_id`.
#[test]
fn a_handle_that_has_missed_an_admission_keeps_its_record() {
    passes_with(&masters(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        lose_data(world, &redlock, &[0]).await;
        answer(world, 2, &[("SCAN", LOADING)]);
        next_token(&redlock, "a").await;
        sleep(TTL).await;

        // Other clients admit the master again, and repair it.
        let server = world.server_of(0);
        mark(server, world.marker(0).unwrap().since.plus(span(1)));
        let admission = admission_of(world.marker(0).unwrap());
        set(server, REPAIR_KEY, Repaired::default().record(&admission));

        answer(world, 2, &[]);
        sleep(4 * TTL).await;
        assert_eq!(recorded_repair(world, 0), Some(Repaired::default()));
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
