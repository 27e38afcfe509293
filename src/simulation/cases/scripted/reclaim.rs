//! A holder on a sole server puts its keys back in a quarantine, unless a rival may have had them.

use super::intercept::Gate;
use super::presence::FROZEN;
use super::roll_calls::{acquire, holder, inject, long_locks, newcomer, until_quarantined};
use super::{MOMENT, flush, get, has_warned, restart};
use crate::simulation::cases::races::passes_with;
use crate::simulation::cases::regressions::{client, passing_histories, plan};
use crate::simulation::plan::{
    Data, FOREVER, Fault, HOLD_CHECK, Job, Kind, LONG_TTL, Plan, ROLL_CALL,
};
use crate::simulation::time::{now, sleep, span};
use crate::simulation::world::World;

async fn restart_empty(world: &World<'_>) {
    inject(world, Kind::Restart(0, Data::Empty), MOMENT);
    sleep(2 * MOMENT).await;
}

#[test]
fn every_kind_of_holder_outlasts_two_losses_in_a_row() {
    let empty = |at| Fault(Kind::Restart(0, Data::Empty), at, at + 500);
    let flushed = |at| Fault(Kind::Flush(0), at, at);
    let jobs = [
        Job::Exclusive,
        Job::Fenced,
        Job::Set,
        Job::Leader,
        Job::Reader,
        Job::Permit(1),
    ];

    for job in jobs {
        for losses in [
            [empty(3_000), empty(5_000)],
            [empty(3_000), flushed(5_000)],
            [flushed(3_000), empty(4_000)],
        ] {
            let plan = Plan {
                masters: 1,
                ttl: LONG_TTL,
                duration: 3 * LONG_TTL,
                ..plan(vec![client(job, FOREVER, 1); 2], losses.to_vec())
            };

            for history in passing_histories(&plan) {
                let is_unbroken = history.holds.iter().all(|it| it.until >= plan.duration);
                assert!(is_unbroken, "{job:?} {losses:?}: {:?}", history.holds);
            }
        }
    }
}

/// The second loss comes at each step of the holder's pass. It may cost the lock, but gives it no rival.
#[test]
fn a_second_loss_during_the_pass_gives_no_rival() {
    for (lag, is_restart) in (0..16).flat_map(|lag| [(lag, false), (lag, true)]) {
        passes_with(&long_locks(1), async |world| {
            let (_redlock, guard) = holder(world).await;
            restart_empty(world).await;
            until_quarantined(world).await;

            sleep(lag).await;
            match is_restart {
                true => restart(world.server_of(0), Data::Empty),
                false => flush(world.server_of(0)),
            }
            sleep(HOLD_CHECK).await;
            drop(acquire(&newcomer(world), "a").await);
            assert!(!guard.is_held());
        });
    }
}

#[test]
fn a_holder_that_has_objected_late_reclaims_nothing_after_the_next_loss_either() {
    passes_with(&long_locks(1), async |world| {
        let (redlock, guard) = holder(world).await;
        let thawed = now() + 2 * ROLL_CALL;
        inject(world, FROZEN, 2 * ROLL_CALL);
        restart_empty(world).await;
        let rival = newcomer(world);
        acquire(&rival, "a").await.release().await.unwrap();

        sleep(thawed - now() + HOLD_CHECK).await;
        until_quarantined(world).await;
        restart_empty(world).await;
        sleep(HOLD_CHECK).await;

        assert_eq!(get(world.server_of(0), "a"), None);
        assert!(guard.extend(span(LONG_TTL)).await.is_err() && !has_warned(&redlock, "back"));
    });
}

/// A rival could come and go while the holder's `SET` is on its way.
#[test]
fn a_lock_is_lost_if_an_operator_ends_the_quarantine_before_its_key_is_back() {
    passes_with(&long_locks(1), async |world| {
        let (_redlock, guard) = holder(world).await;
        let gate = Gate::before(world, 0, "SET a");
        restart_empty(world).await;
        gate.reached().await;

        newcomer(world).admit_masters(&[0]).await.unwrap();
        gate.open();
        sleep(MOMENT).await;
        assert!(!guard.is_held());
    });
}
