//! Clients that lock through their own connections, as Python's `compat` does.
//!
//! Safety: after a restart, no client that can know of it is cleared while a lost lock may be valid.
//! Liveness: every client is cleared soon after that, whatever was flushed.

use super::regressions::{client, cut, plan};
use crate::__private::as_observer;
use crate::engine::Clearance;
use crate::lock::{Builder, Redlock, Restarts};
use crate::master::Memory;
use crate::quorum::{MARKER_KEY, Marker, ServerTime};
use crate::simulation::draw::Dice;
use crate::simulation::plan::{Data, Fault, Job, Kind, Link, Millis, Plan, TTL};
use crate::simulation::time::{now, sleep, span, together, up_to};
use crate::simulation::world::{self, World};
use crate::sys::random;
use std::cell::RefCell;
use std::collections::BTreeSet;

const RESTART: Millis = 7_000;
const DOWNTIME: Millis = 100;
/// Covers the drift, a client's pause, and the whole seconds of the uptime.
const SLACK: Millis = 2_200;
/// Its handle lasts, but faults disturb it.
const DISTURBED: usize = 1;
/// It often replaces its handle, as after a change of password.
const ROTATING: usize = 2;
/// Each of its requests comes from a new process.
const NEWCOMER: usize = 3;

fn draw(seed: u64) -> Plan {
    let mut dice = Dice(seed);
    let data = dice.pick(&[Data::Empty, Data::Kept, Data::Backup]);
    let mut faults = vec![Fault(Kind::Restart(0, data), RESTART, RESTART + DOWNTIME)];
    for _ in 0..=dice.below(5) {
        let at = 4_500 + dice.below(8_500);
        faults.push(match dice.below(4) {
            0 => Fault(Kind::Reset(Link(Some(DISTURBED), None)), at, at),
            1 => cut(Some(DISTURBED), 0, at, at + 300),
            _ => Fault(Kind::Flush(0), at, at),
        });
    }
    Plan {
        seed,
        masters: 1,
        // This native client quarantines the server after each flush.
        restarts: Restarts::Watchful,
        ..plan(vec![client(Job::Exclusive, 20, 300)], faults)
    }
}

/// The `run_id` and the marker, if the server is up.
fn sighting(world: &World<'_>) -> Option<(String, String)> {
    let server = Some(&world.servers[0]).filter(|server| server.is_up())?;
    let (marker, _) = server.string(MARKER_KEY.as_bytes()).unwrap_or_default();
    Some((server.run_id().to_string(), String::from_utf8(marker).ok()?))
}

/// Judges without a handle, through the client's own connection.
fn relay(server: &Memory, builder: &Builder, earlier: Option<&Clearance>) -> Clearance {
    let call = |words: &[&str]| -> Vec<String> {
        let words = Vec::from_iter(words.iter().map(|word| Vec::from(*word)));
        redis::from_redis_value(server.call(&words).unwrap()).unwrap_or_default()
    };
    let sections = ["server", "replication", "keyspace", "stats", "commandstats"];
    let info = sections.map(|name| call(&["INFO", name])).concat();
    let records = ["member", "lineage", "cause", "flushed"]
        .map(|name| call(&["GET", &format!("quorumlock:{name}")]).concat());
    let replies = [vec![info.join("\n")], call(&["TIME"]), records.into()].concat();
    let replies = std::array::from_fn(|index| Some(&*replies[index]));
    let (clearance, records) = builder.clearance(replies, span(0), true, earlier).unwrap();
    for [key, value, ttl] in &records {
        match ttl.is_empty() {
            true => call(&["SET", key, value]),
            false => call(&["SET", key, value, "PX", ttl]),
        };
    }
    clearance
}

async fn run_client(world: &World<'_>, index: usize, seen: &RefCell<BTreeSet<(usize, &str)>>) {
    let builder = || {
        let builder = world.builder(index, &world.current_settings());
        builder.restarts(Restarts::Guarded)
    };
    let (mut redlock, mut earlier) = (None::<Redlock>, None::<Clearance>);
    loop {
        sleep(up_to(300)).await;
        if index == NEWCOMER || index == ROTATING && random::draw().is_multiple_of(2) {
            redlock = None;
        }
        let Some((run_id, marker)) = sighting(world) else {
            continue;
        };
        let given = earlier.take().filter(|_| index != NEWCOMER);
        // By the seed, clients relay never, half of the time, or always.
        let clearance = earlier.insert(if random::draw() % 2 < world.plan.seed / 60 {
            relay(&world.servers[0], &builder(), given.as_ref())
        } else {
            let redlock = redlock.get_or_insert_with(|| as_observer(builder()).build().unwrap());
            redlock
                .clearance(&run_id, None, &marker, given)
                .await
                .unwrap()
        });
        // Only a client with a history can tell an emptied server from a new one.
        let looks_new = Marker::parse(marker.as_bytes())
            .is_ok_and(|it| it.since == ServerTime::ZERO || it.is_open_to_objection());
        if sighting(world) != Some((run_id, marker)) {
            continue;
        }
        let context = format!("seed {}, client {index} at {}", world.plan.seed, now());
        if clearance.quarantine().unwrap() > span(0) {
            let is_due = (RESTART..RESTART + DOWNTIME + TTL + SLACK).contains(&now());
            assert!(is_due, "needless refusal: {context}: {clearance:?}");
            seen.borrow_mut().insert((index, "refused"));
        } else {
            let is_early = (RESTART + DOWNTIME..RESTART + TTL).contains(&now());
            let can_know = index != NEWCOMER || !looks_new;
            assert!(!(is_early && can_know), "early: {context}: {clearance:?}");
            let waived = clearance.is_waived().then_some((index, "waived"));
            seen.borrow_mut().extend(waived);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn external_locks_wait_for_restarts_and_not_for_flushes() {
    let seen = RefCell::default();
    for seed in 0..180 {
        world::run_beside(&draw(seed), false, async |world| {
            together([DISTURBED, ROTATING, NEWCOMER].map(|it| run_client(world, it, &seen))).await;
        });
    }
    assert_eq!(seen.borrow().len(), 6, "{seen:?}");
}
