//! How long a request takes if it meets a roll call, or what may have become one.

use super::roll_calls::{inject, long_locks, newcomer, passes_everywhere, strike_all};
use super::{MOMENT, builder, connect, set};
use crate::lock::{Lock, Redlock, Restarts};
use crate::master::server_time;
use crate::quorum::{MARKER_KEY, Marker};
use crate::simulation::cases::races::passes_with;
use crate::simulation::plan::{
    Direction, Kind, LONG_TTL, Link, Millis, Plan, ROLL_CALL, ROLL_CALL_LIMIT, Victims,
};
use crate::simulation::time::{now, sleep, span, unless};
use futures_util::future::join_all;
use std::cell::RefCell;

/// Each way. A round trip then takes 42 to 44 ms.
const DELAY: Millis = 20;
/// Ends after one such round trip, and before a second.
const SHORT_WAIT: Millis = 3 * DELAY;

fn lock(redlock: &Redlock, wait: Millis) -> Lock {
    redlock.lock("a").ttl(span(LONG_TTL)).wait(span(wait))
}

/// Requires that a request which may `wait` reports an outage, and returns how long it took.
async fn time_to_fail(redlock: &Redlock, wait: Millis) -> Millis {
    let began = now();
    let error = lock(redlock, wait).acquire().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    now() - began
}

#[test]
fn a_wait_keeps_its_place_in_the_queue_through_a_roll_call() {
    let plan = Plan {
        declared_new: false,
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let (redlock, order) = (newcomer(world), RefCell::new(Vec::new()));
        let take = async |wait| {
            let _guard = lock(&redlock, wait).acquire().await.unwrap();
            order.borrow_mut().push(wait);
        };

        let waits = [2 * ROLL_CALL, ROLL_CALL / 4, 3 * ROLL_CALL];
        join_all(waits.map(take)).await;
        assert_eq!(*order.borrow(), waits);
    });
}

/// Their turns take about 3 s, which leaves no time for a roll call.
#[test]
fn a_thousand_queued_tasks_outlast_a_roll_call() {
    passes_with(&long_locks(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        strike_all(world, Kind::Flush).await;

        let (began, wait) = (now(), 4_000);
        let take = async |_| drop(lock(&redlock, wait).acquire().await.unwrap());
        join_all((0..1_000).map(take)).await;
        assert!(now() - began > wait);
    });
}

/// With three masters, it also ends before the last has answered.
#[test]
fn a_wait_that_ends_just_after_the_check_of_a_flush_outlasts_the_roll_call() {
    passes_everywhere(async |world| {
        let redlock = connect(world, builder(world)).await;
        inject(world, Kind::Delay(Link(Some(0), None), DELAY), LONG_TTL);
        inject(world, Kind::Delay(Link(Some(0), Some(2)), DELAY), LONG_TTL);
        strike_all(world, Kind::Flush).await;

        drop(lock(&redlock, SHORT_WAIT).acquire().await.unwrap());
    });
}

#[test]
fn a_wait_that_ends_just_after_the_check_of_an_evicted_ledger_outlasts_the_roll_call() {
    let plan = Plan {
        eviction: Some("allkeys-lru"),
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let redlock = connect(world, builder(world)).await;
        inject(world, Kind::Delay(Link(Some(0), None), DELAY), LONG_TTL);
        strike_all(world, |master| Kind::Fill(master, Victims::Ledger)).await;

        let began = now();
        drop(lock(&redlock, SHORT_WAIT).acquire().await.unwrap());
        assert!(now() - began > ROLL_CALL);
    });
}

/// The silent master may have its marker, so no roll call can begin without its answer.
#[test]
fn a_wait_ends_on_time_if_masters_are_flushed_and_another_is_silent() {
    const WAIT: Millis = 4 * MOMENT;

    for flushed in [&[0][..], &[0, 2]] {
        passes_with(&long_locks(3), async |world| {
            let redlock = connect(world, builder(world).attempt_timeout(span(MOMENT))).await;
            let cut = Kind::Cut(Link(Some(0), Some(1)), Direction::Requests);
            inject(world, cut, LONG_TTL);
            for master in flushed {
                inject(world, Kind::Flush(*master), 0);
            }
            sleep(1).await;

            let took = time_to_fail(&redlock, WAIT).await;
            assert!(took <= WAIT + 2, "{flushed:?}: after {took} ms");
        });
    }
}

#[test]
fn a_watchful_wait_expects_no_roll_call() {
    let plan = Plan {
        restarts: Restarts::Watchful,
        ..long_locks(1)
    };
    passes_with(&plan, async |world| {
        let redlock = connect(world, builder(world)).await;
        inject(world, Kind::Delay(Link(Some(0), None), DELAY), LONG_TTL);
        strike_all(world, Kind::Flush).await;

        let took = time_to_fail(&redlock, SHORT_WAIT).await;
        assert!(took <= SHORT_WAIT + 2, "after {took} ms");
    });
}

/// Another client has started a quarantine, as after a restart.
#[test]
fn a_wait_expects_no_roll_call_from_a_marker_that_has_only_changed() {
    passes_with(&long_locks(1), async |world| {
        let redlock = connect(world, builder(world)).await;
        inject(world, Kind::Delay(Link(Some(0), None), DELAY), LONG_TTL);

        let server = world.server_of(0);
        let time = server.call(&[b"TIME".to_vec()]).unwrap();
        let quarantine = Marker {
            since: server_time(&time).unwrap(),
            ..world.marker(0).unwrap()
        };
        set(server, MARKER_KEY, quarantine);
        sleep(1).await;

        let took = time_to_fail(&redlock, SHORT_WAIT).await;
        assert!(took <= SHORT_WAIT + 2, "after {took} ms");
    });
}

#[test]
fn endless_flushes_prolong_a_request_by_one_limit() {
    for wait in [0, ROLL_CALL / 2] {
        passes_with(&long_locks(1), async |world| {
            let redlock = connect(world, builder(world)).await;
            strike_all(world, Kind::Flush).await;
            let flush = async {
                loop {
                    sleep(ROLL_CALL / 2).await;
                    strike_all(world, Kind::Flush).await;
                }
            };

            let took = unless(flush, time_to_fail(&redlock, wait)).await.unwrap();
            let expected = wait + ROLL_CALL_LIMIT;
            assert!(took.abs_diff(expected) < MOMENT, "{wait}: after {took} ms");
        });
    }
}
