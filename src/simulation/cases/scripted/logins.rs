//! The round trips before a new handle's first lock, and a loss of data between them.

use super::intercept::{Action, intercept};
use super::{MOMENT, builder, connect, flush, masters};
use crate::config::Topology;
use crate::quorum::MARKER_KEY;
use crate::simulation::cases::races::passes_with;
use crate::simulation::history::Outage;
use crate::simulation::plan::{FOREVER, Fault, Kind, Link, Millis, Plan, Replicated, TTL};
use crate::simulation::time::{now, span};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// So long that the network's own few milliseconds do not add up to another.
const ROUND_TRIP: Millis = 2 * MOMENT;

/// Asserts the round trips from before a handle connects to masters in use until it holds a lock.
fn assert_round_trips(plan: &Plan, expected: Millis) {
    passes_with(plan, async |world| {
        drop(connect(world, builder(world)).await);
        let delay = Kind::Delay(Link(Some(0), None), ROUND_TRIP / 2);
        world.faults.add(Fault(delay, now(), FOREVER), None);

        let began = now();
        let redlock = builder(world).connect().await.unwrap();
        let _guard = redlock.lock("a").ttl(span(TTL)).acquire().await.unwrap();
        assert_eq!((now() - began) / ROUND_TRIP, expected);
    });
}

#[test]
fn the_first_lock_follows_the_connection_hello_and_one_more_round_trip() {
    assert_round_trips(&masters(1), 4);
    assert_round_trips(&masters(3), 4);
}

#[test]
fn a_ledger_adds_one_round_trip_to_the_first_lock() {
    let plan = Plan {
        eviction: Some("volatile-lru"),
        ..masters(1)
    };
    assert_round_trips(&plan, 5);
}

#[test]
fn a_group_adds_its_probes_and_two_confirmed_readings() {
    let group = Some(Replicated {
        topology: Topology::Single,
        replicas: 2,
        confirms: true,
        lists_links: true,
    });
    let plan = Plan {
        group,
        ..masters(1)
    };
    assert_round_trips(&plan, 7);
}

#[test]
fn a_flush_just_after_the_handshakes_reading_gives_no_second_holder() {
    passes_with(&masters(1), async |world| {
        let holder = connect(world, builder(world)).await;
        let guard = holder.lock("a").ttl(span(TTL)).acquire().await.unwrap();
        super::roll_calls::record_hold(world, &guard);
        world.history.borrow_mut().outages.push(Outage {
            master: 0,
            from: now(),
            until: now() + MOMENT,
            is_down: false,
            is_quarantined: true,
            loses_keys: true,
        });

        // The rival's reading shows a member, and its `SET` finds no key.
        let has_flushed = AtomicBool::new(false);
        intercept(world, 0, move |server, request| {
            if request.starts_with("SET a") && !has_flushed.swap(true, Relaxed) {
                assert!(server.string(MARKER_KEY.as_bytes()).is_some());
                flush(server);
            }
            Action::Run
        });

        let rival = builder(world).connect().await.unwrap();
        let second = rival.lock("a").ttl(span(TTL)).try_acquire().await;
        assert!(second.is_err() && guard.is_held());
    });
}
