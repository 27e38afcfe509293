//! A holder on a sole server puts its keys back after a flush, unless a rival may have had them.

use super::intercept::Gate;
use super::presence::{FROZEN, pause_of_others};
use super::roll_calls::{
    acquire, holder, inject, long_locks, newcomer, record_hold, strike_all, until_all,
    until_quarantined,
};
use super::{MOMENT, builder, connect, get, has_warned, next_token};
use crate::lock::{Guard, Released, Verdict};
use crate::quorum::MarkerState;
use crate::simulation::cases::races::passes_with;
use crate::simulation::cases::regressions::{client, passing_histories, plan};
use crate::simulation::checks::PUT_BACK;
use crate::simulation::plan::{
    FOREVER, Fault, HOLD_CHECK, Job, Kind, LONG_TTL, Link, Plan, ROLL_CALL, TIMEOUT,
};
use crate::simulation::time::{now, sleep, span};
use crate::simulation::world::World;

fn has_key(world: &World<'_>, guard: &Guard) -> bool {
    get(world.server_of(0), "a").as_deref() == Some(guard.token())
}

#[test]
fn every_kind_of_holder_outlasts_two_flushes() {
    for job in [
        Job::Exclusive,
        Job::Fenced,
        Job::Set,
        Job::Leader,
        Job::Reader,
        Job::Permit(1),
    ] {
        let flushes = [3_000, 8_000].map(|at| Fault(Kind::Flush(0), at, at));
        let plan = Plan {
            masters: 1,
            ttl: LONG_TTL,
            ..plan(vec![client(job, FOREVER, 1); 2], flushes.into())
        };

        for history in passing_histories(&plan) {
            assert!(history.situations.contains_key(PUT_BACK), "{job:?}");
            let is_unbroken = |until| until >= plan.duration;
            assert!(
                history.holds.iter().all(|it| is_unbroken(it.until)),
                "{job:?}"
            );
        }
    }
}

#[test]
fn a_holder_keeps_its_lock_and_its_token_and_others_wait_one_roll_call() {
    for info in [true, false] {
        passes_with(
            &Plan {
                info,
                ..long_locks(1)
            },
            async |world| {
                let redlock = connect(world, builder(world)).await;
                let lock = redlock.lock("a").ttl(span(LONG_TTL)).fenced();
                let guard = lock.acquire().await.unwrap();
                let fence = guard.fence().unwrap().number();
                strike_all(world, Kind::Flush).await;

                assert!(pause_of_others(world).await < ROLL_CALL + TIMEOUT);
                assert!(has_key(world, &guard) && has_warned(&redlock, "put 1 held lock back"));
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);

                let (next, may_repeat) = next_token(&newcomer(world), "a").await;
                assert!(next > fence && !may_repeat);
            },
        );
    }
}

#[test]
fn an_extension_or_a_release_that_meets_the_flush_first_succeeds() {
    passes_with(&long_locks(1), async |world| {
        let (_redlock, guard) = holder(world).await;
        strike_all(world, Kind::Flush).await;
        guard.extend(span(LONG_TTL)).await.unwrap();

        strike_all(world, Kind::Flush).await;
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert!(pause_of_others(world).await < ROLL_CALL + TIMEOUT);
    });
}

#[test]
fn a_flush_while_keys_are_put_back_costs_no_lock() {
    // The second flush comes before the key is written, or at a later step of the holder.
    for lag in 0..10 {
        passes_with(&long_locks(1), async |world| {
            let (_redlock, guard) = holder(world).await;
            let gate = Gate::before(world, 0, "SET a");
            strike_all(world, Kind::Flush).await;

            gate.reached().await;
            inject(world, Kind::Flush(0), 0);
            sleep(1).await;
            gate.open();
            sleep(lag).await;
            if lag > 0 {
                strike_all(world, Kind::Flush).await;
            }

            let pause = pause_of_others(world).await;
            assert!(pause < ROLL_CALL + TIMEOUT, "{lag}: {pause} ms");
            assert!(guard.is_held() && has_key(world, &guard), "{lag}");
        });
    }
}

/// The rival comes and goes while the holder's `SET` is on its way.
#[test]
fn a_lock_is_lost_if_a_client_that_cannot_count_ends_the_roll_call_first() {
    passes_with(&long_locks(1), async |world| {
        let redlock = connect(world, builder(world).attempt_timeout(span(2 * ROLL_CALL))).await;
        let lock = redlock.lock("a").ttl(span(LONG_TTL)).without_watchdog();
        let guard = lock.acquire().await.unwrap();
        let gate = Gate::before(world, 0, "SET a");
        strike_all(world, Kind::Flush).await;
        gate.reached().await;

        // The gate holds back every `SET a`, so the rival takes that lock in a set.
        inject(world, Kind::NoPresence(1), LONG_TTL);
        inject(world, FROZEN, ROLL_CALL + 2 * TIMEOUT);
        let rival = newcomer(world);
        let lock = rival.lock_all(["a", "b"]).ttl(span(LONG_TTL));
        lock.acquire().await.unwrap().release().await.unwrap();
        gate.open();

        sleep(3 * TIMEOUT).await;
        assert!(!guard.is_held());
        until_quarantined(world).await;
    });
}

#[test]
fn a_holder_that_was_frozen_and_reset_objects_at_its_next_check() {
    for has_rival_left in [false, true] {
        passes_with(&long_locks(1), async |world| {
            let (redlock, guard) = holder(world).await;
            let thawed = now() + 2 * ROLL_CALL;
            inject(world, FROZEN, 2 * ROLL_CALL);
            inject(world, Kind::Reset(Link(Some(0), None)), 0);
            strike_all(world, Kind::Flush).await;

            let rival = newcomer(world);
            let second = acquire(&rival, "a").await;
            if has_rival_left {
                // It finds a roll call, but not the one that has passed over it.
                second.release().await.unwrap();
                strike_all(world, Kind::Flush).await;
            }

            sleep(thawed - now() + HOLD_CHECK + MOMENT).await;
            assert!(has_rival_left || !guard.is_held());
            until_quarantined(world).await;

            // After the second flush, nothing shows the rival. Only the report of the reclaim is left.
            assert_eq!(guard.extend(span(LONG_TTL)).await.is_ok(), has_rival_left);
            assert_eq!(
                has_warned(&redlock, "back during its quarantine"),
                has_rival_left
            );
        });
    }
}

#[test]
fn a_forced_release_stands_after_the_keys_were_put_back() {
    passes_with(&long_locks(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        let guard = acquire(&redlock, "a").await;
        strike_all(world, Kind::Flush).await;
        until_all(world, |marker| marker.state == MarkerState::Fresh).await;
        sleep(MOMENT).await;
        assert!(has_key(world, &guard));

        let delete = ["DEL", "a"].map(Vec::from);
        world.server_of(0).call(&delete).unwrap();
        sleep(HOLD_CHECK + MOMENT).await;
        assert!(guard.extend(span(LONG_TTL)).await.is_err());
        assert!(!has_key(world, &guard));
    });
}

/// Each call reads the keys before they are back, and then waits for the roll call.
#[test]
fn a_status_or_a_leader_that_reveals_the_flush_shows_the_holder() {
    for asks_for_leader in [false, true] {
        passes_with(&long_locks(1), async |world| {
            let redlock = connect(world, builder(world)).await;
            let election = redlock.election("a").ttl(span(LONG_TTL));
            let guard = election.campaign("first").await.unwrap().into_guard();
            record_hold(world, &guard);
            let inspector = connect(world, builder(world)).await;
            strike_all(world, Kind::Flush).await;

            if asks_for_leader {
                let leader = inspector.election("a").leader().await.unwrap().unwrap();
                assert_eq!(leader.term(), guard.fence().unwrap().number());
            } else {
                let status = inspector.status("a").await.unwrap();
                assert!(
                    matches!(status.verdict(), Verdict::Held { .. }),
                    "{status:?}"
                );
            }
        });
    }
}
