//! Whom a roll call waits for, and when it ends.

use super::intercept::{Action, intercept};
use super::roll_calls::{
    acquire, assert_excluded, holder, inject, long_locks, newcomer, passes_everywhere, strike_all,
    until_all, until_quarantined,
};
use super::{MOMENT, builder, connect};
use crate::lock::Guard;
use crate::quorum::MarkerState;
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{
    Direction, HOLD_CHECK, Kind, LONG_TTL, Link, Millis, Plan, ROLL_CALL, TIMEOUT, Threads, Victims,
};
use crate::simulation::time::{now, sleep, span, unless};
use crate::simulation::world::World;
use redis::Value;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const HOLDER: Link = Link(Some(0), None);
pub(super) const FROZEN: Kind = Kind::Pause(0, Threads::All);
const BUSY: &str = "-BUSY a script is running\r\n";

/// How many sockets a roll call of the first master would wait for.
fn present(world: &World<'_>) -> i64 {
    let words = ["PUBSUB", "NUMSUB", "quorumlock:roll:0"].map(Vec::from);
    let reply: Value = world.server_of(0).call(&words).unwrap();
    redis::from_redis_value::<(String, i64)>(reply).unwrap().1
}

/// How long a new client waits for a lock that nobody has.
pub(super) async fn pause_of_others(world: &World<'_>) -> Millis {
    let began = now();
    drop(acquire(&newcomer(world), "other").await);
    now() - began
}

/// Requires that a new client does not get the lock `a` while `guard` is held.
async fn assert_no_rival(world: &World<'_>, guard: &Guard) {
    drop(acquire(&newcomer(world), "a").await);
    assert!(!guard.is_held());
}

#[test]
fn a_roll_call_ends_soon_after_an_absent_holder_has_answered() {
    const ABSENCE: Millis = 2 * ROLL_CALL;

    for kind in [
        FROZEN,
        Kind::Cut(HOLDER, Direction::Both),
        Kind::Cut(HOLDER, Direction::Replies),
    ] {
        passes_with(&long_locks(1), async |world| {
            let (_redlock, guard) = holder(world).await;
            inject(world, kind, ABSENCE);
            strike_all(world, Kind::Flush).await;

            let pause = pause_of_others(world).await;
            let expected = ABSENCE..ABSENCE + 2 * HOLD_CHECK;
            assert!(expected.contains(&pause), "{kind:?}: {pause} ms");
            guard.extend(span(LONG_TTL)).await.unwrap();
        });
    }
}

#[test]
fn a_roll_call_waits_a_quarantine_for_a_holder_that_stays_away() {
    for kind in [FROZEN, Kind::Death(0)] {
        passes_everywhere(async |world| {
            let (_redlock, guard) = holder(world).await;
            // Unlike a dead process, this handle would go on to close its silent sockets.
            inject(world, FROZEN, 2 * LONG_TTL);
            inject(world, kind, 2 * LONG_TTL);
            strike_all(world, Kind::Flush).await;

            let began = now();
            assert_excluded(world, &guard).await;
            assert!(
                now() - began < LONG_TTL + 2 * TIMEOUT,
                "{} ms",
                now() - began
            );
        });
    }
}

/// The flush comes at each phase of the holder's checks.
#[test]
fn a_distant_holder_gets_no_rival() {
    for (delay, info) in [(150, false), (300, true), (1_000, true)] {
        for phase in (0..HOLD_CHECK).step_by(250) {
            passes_with(
                &Plan {
                    info,
                    ..long_locks(1)
                },
                async |world| {
                    let (_redlock, guard) = holder(world).await;
                    inject(world, Kind::Delay(HOLDER, delay), 2 * LONG_TTL);
                    sleep(HOLD_CHECK + phase).await;
                    strike_all(world, Kind::Flush).await;
                    assert_no_rival(world, &guard).await;
                },
            );
        }
    }
}

#[test]
fn a_stall_during_a_roll_call_gives_no_rival() {
    for stall in [ROLL_CALL, 2 * ROLL_CALL] {
        passes_everywhere(async |world| {
            let (_redlock, guard) = holder(world).await;
            strike_all(world, Kind::Flush).await;

            let stall = async {
                until_all(world, |marker| marker.state == MarkerState::Fresh).await;
                (0..world.plan.masters).for_each(|it| inject(world, Kind::Hang(it), stall));
            };
            tokio::join!(biased; assert_no_rival(world, &guard), stall);
        });
    }
}

#[test]
fn a_holder_subscribes_again_after_a_reset() {
    passes_everywhere(async |world| {
        let (_redlock, guard) = holder(world).await;
        inject(world, Kind::Reset(HOLDER), 0);
        sleep(MOMENT).await;

        inject(world, FROZEN, 2 * LONG_TTL);
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

#[test]
fn a_second_flush_waits_for_a_holder_that_has_answered_the_first() {
    passes_with(&long_locks(1), async |world| {
        let (_redlock, guard) = holder(world).await;
        strike_all(world, Kind::Flush).await;
        sleep(HOLD_CHECK + TIMEOUT).await;

        inject(world, FROZEN, 2 * LONG_TTL);
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

#[test]
fn a_process_that_is_frozen_after_its_release_is_not_awaited() {
    // A busy handle lingers for a quarter of a second.
    for (locks, idle) in [(1, 0), (10, 300)] {
        passes_everywhere(async |world| {
            let redlock = world.connect(0, &world.current_settings()).await;
            for _ in 0..locks {
                acquire(&redlock, "a").await.release().await.unwrap();
            }
            sleep(idle).await;

            inject(world, FROZEN, 2 * LONG_TTL);
            strike_all(world, Kind::Flush).await;
            assert!(pause_of_others(world).await < ROLL_CALL + TIMEOUT);
        });
    }
}

/// The handle has been subscribed for a second when its second lock is still young.
#[test]
fn overlapping_short_holds_start_no_quarantine_on_several_masters() {
    passes_with(&long_locks(3), async |world| {
        let redlock = connect(world, builder(world)).await;
        let first = acquire(&redlock, "a").await;
        sleep(600).await;
        let second = acquire(&redlock, "b").await;
        drop(first);

        sleep(300).await;
        strike_all(world, Kind::Flush).await;
        sleep(400).await;
        drop(second);
        assert!(pause_of_others(world).await < ROLL_CALL + TIMEOUT);
    });
}

/// The handle is gone by the end of the roll call.
#[test]
fn a_detached_lock_prolongs_a_roll_call_even_if_that_has_begun() {
    for is_flushed_first in [false, true] {
        passes_everywhere(async |world| {
            let (redlock, guard) = holder(world).await;
            let valid_until = span(now()) + guard.remaining();
            let rival = newcomer(world);
            if is_flushed_first {
                strike_all(world, Kind::Flush).await;
                assert!(unless(sleep(MOMENT), acquire(&rival, "a")).await.is_none());
            }

            drop(guard.into_parts());
            assert!(redlock.close(span(MOMENT)).await.is_empty());
            if !is_flushed_first {
                strike_all(world, Kind::Flush).await;
            }

            drop(acquire(&rival, "a").await);
            assert!(span(now()) >= valid_until, "granted at {} ms", now());
        });
    }
}

#[test]
fn a_new_ledger_waits_for_a_frozen_holder() {
    let plan = Plan {
        eviction: Some("allkeys-lru"),
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let (_redlock, guard) = holder(world).await;
        inject(world, FROZEN, 2 * ROLL_CALL);
        strike_all(world, |master| Kind::Fill(master, Victims::All)).await;

        let pause = pause_of_others(world).await;
        let expected = 2 * ROLL_CALL..2 * ROLL_CALL + 2 * HOLD_CHECK;
        assert!(expected.contains(&pause), "{pause} ms");
        assert_excluded(world, &guard).await;
    });
}

#[test]
fn a_holder_that_cannot_subscribe_objects() {
    passes_everywhere(async |world| {
        inject(world, Kind::NoPresence(0), 3 * LONG_TTL);
        let (_redlock, guard) = holder(world).await;
        strike_all(world, Kind::Flush).await;

        until_quarantined(world).await;
        assert_excluded(world, &guard).await;
    });
}

/// The other holder would otherwise put its keys back, and the roll call would end.
#[test]
fn a_trace_makes_others_object_for_a_frozen_holder_that_cannot_subscribe() {
    passes_with(&long_locks(1), async |world| {
        inject(world, Kind::NoPresence(0), 3 * LONG_TTL);
        let (_redlock, guard) = holder(world).await;
        let other = newcomer(world);
        let _other = acquire(&other, "b").await;

        inject(world, FROZEN, 2 * LONG_TTL);
        strike_all(world, Kind::Flush).await;
        assert_excluded(world, &guard).await;
    });
}

#[test]
fn a_client_that_cannot_subscribe_pays_only_a_roll_call_for_a_harmless_flush() {
    passes_everywhere(async |world| {
        inject(world, Kind::NoPresence(0), 3 * LONG_TTL);
        let (redlock, guard) = holder(world).await;
        guard.release().await.unwrap();
        strike_all(world, Kind::Flush).await;

        let began = now();
        drop(acquire(&redlock, "a").await);
        assert!(now() - began < ROLL_CALL + TIMEOUT);
    });
}

#[test]
fn a_rejected_subscription_or_unsubscription_is_repeated() {
    for (command, expected) in [("SUBSCRIBE", [0, 1, 0, 0]), ("UNSUBSCRIBE", [1, 1, 1, 0])] {
        passes_with(&long_locks(1), async |world| {
            let redlock = connect(world, builder(world)).await;
            let is_first = AtomicBool::new(true);
            intercept(world, 0, move |_, request| {
                match request.starts_with(command) && is_first.swap(false, Relaxed) {
                    true => Action::Reply(BUSY),
                    false => Action::Run,
                }
            });

            // It is counted just after the grant and the release, and a while after each.
            let counts = async || {
                sleep(MOMENT).await;
                let first = present(world);
                sleep(2 * TIMEOUT).await;
                [first, present(world)]
            };
            let guard = acquire(&redlock, "a").await;
            let held = counts().await;
            guard.release().await.unwrap();
            assert_eq!([held, counts().await].concat(), expected, "{command}");
        });
    }
}

#[test]
fn a_rejected_trace_is_repeated() {
    passes_with(&long_locks(1), async |world| {
        let (_redlock, guard) = holder(world).await;
        inject(world, Kind::Reject(0, "BUSY"), MOMENT);
        drop(guard.into_parts());
        sleep(2 * TIMEOUT).await;

        strike_all(world, Kind::Flush).await;
        assert!(pause_of_others(world).await >= LONG_TTL);
    });
}

fn caches() -> Plan {
    Plan {
        eviction: Some("allkeys-lru"),
        ..long_locks(3)
    }
}

/// The fault that removes a marker leaves the statistics alone.
fn count_an_eviction(world: &World<'_>, master: usize) {
    let server = world.server_of(master);
    super::set(server, "page", 1);
    server.fill(|key, _| key == b"page");
}

/// The client notices each loss by itself, while the other masters are still members.
#[test]
fn markers_that_are_evicted_in_turn_cost_roll_calls() {
    passes_with(&caches(), async |world| {
        let redlock = connect(world, builder(world)).await;
        for master in 0..3 {
            count_an_eviction(world, master);
            inject(world, Kind::Evict(master), 0);
            sleep(1).await;

            let began = now();
            drop(acquire(&redlock, "b").await);
            assert!(now() - began < ROLL_CALL + TIMEOUT, "{} ms", now() - began);
            sleep(MOMENT).await;
        }
    });
}

#[test]
fn losses_in_turn_give_a_frozen_holder_no_rival() {
    for loss in [Kind::Flush, Kind::Evict] {
        passes_with(&caches(), async |world| {
            let rival = newcomer(world);
            super::until_all_vote(world, &rival).await;
            let (_redlock, guard) = holder(world).await;
            inject(world, FROZEN, 2 * LONG_TTL);

            for master in 0..3 {
                count_an_eviction(world, master);
                inject(world, loss(master), 0);
                sleep(1).await;
                rival.lock("a").try_acquire().await.unwrap_err();
            }
            drop(acquire(&rival, "a").await);
            assert!(!guard.is_held());
        });
    }
}
