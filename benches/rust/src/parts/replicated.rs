//! The cost of confirmed writes: a primary with two replicas against one unreplicated server.
//!
//! Confirmation should add one round trip to the replicas to an acquisition. To count round trips,
//! a group replicates through relays that delay each direction.

use crate::load::{Load, Side};
use crate::numbers::percentile;
use crate::process::raise_descriptor_limit;
use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::{Group, Relay, Rule, Server, Stopwatch, Wire, eventually};
use std::slice;
use std::time::Duration;

/// The one-way delay to distant replicas, far above the cost of processing.
const DISTANCE: Duration = Duration::from_millis(5);
const SOON: Duration = Duration::from_secs(10);

async fn connect(group: &Group) -> Redlock {
    let redlock = Redlock::connect([group.url(0)]).await.unwrap();
    redlock.admit_masters(&[0]).await.unwrap();
    redlock
}

/// Makes the replicas follow the primary through relays.
fn move_replicas_away(group: &Group) -> Vec<Relay> {
    let move_away = |replica: &Server| {
        let relay = Relay::to(group[0].address());
        relay.both(Rule::Delay(DISTANCE));
        let port = relay.port().to_string();
        replica.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
        let info = || replica.command(&["INFO", "replication"]).unwrap().text();
        assert!(eventually(SOON, || info().contains("link_status:up")));
        relay
    };
    group[1..].iter().map(move_away).collect()
}

/// What `WAIT` adds to a write without any lock logic, in microseconds.
fn round_trip_to_replicas(primary: &Server) -> f64 {
    let mut wire = Wire::connect(primary.address(), SOON).unwrap();
    let mut p50 = |commands: &str| {
        let mut times = [(); 200].map(|()| {
            let watch = Stopwatch::start();
            wire.send(commands.as_bytes()).unwrap();
            commands.lines().for_each(|_| drop(wire.receive().unwrap()));
            watch.elapsed()
        });
        percentile(&mut times, 50)
    };
    p50("SET raw 1\r\nWAIT 1 0\r\n") - p50("SET raw 1\r\n")
}

async fn extra_round_trips(single: &Redlock) -> f64 {
    let group = Group::start(2);
    let _relays = move_replicas_away(&group);
    let distant = connect(&group).await;

    let load = Load {
        span: Duration::from_secs(3),
        ..Load::of(1)
    };
    let unreplicated = load.round(&Side("unreplicated", single, &[])).await;
    let confirmed = load.round(&Side("group", &distant, &[])).await;
    (confirmed.acquire_p50 - unreplicated.acquire_p50) / round_trip_to_replicas(&group[0])
}

/// Listing the replication links takes a server longer if it has many clients.
async fn beside_idle_connections(quiet: &Redlock) {
    let group = Group::with(2, &Server::builder().args(["--maxclients", "11000"]));
    let crowded = connect(&group).await;
    let open = |_| {
        let mut wire = Wire::connect(group[0].address(), SOON).unwrap();
        wire.call(&["PING"]).unwrap();
        wire
    };
    let _idle = Vec::from_iter((0..10_000).map(open));

    for tasks in [1, 512] {
        println!("{tasks} tasks, beside idle connections");
        let ours = Side("10,000", &crowded, &[]);
        Load::of(tasks)
            .compare(ours, Side("none", quiet, &[]))
            .await;
    }
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    raise_descriptor_limit();
    let server = Server::start();
    let single = Redlock::connect([server.url()]).await.unwrap();
    let extra = extra_round_trips(&single).await;
    report.at_most("extra round trips to distant replicas", extra, 1.4);

    println!("512 tasks");
    let group = Group::start(2);
    let confirmed = connect(&group).await;
    let ours = Side("group", &confirmed, &group[..1]);
    let unreplicated = Side("unreplicated", &single, slice::from_ref(&server));
    let ratios = Load::of(512).compare(ours, unreplicated).await;
    report.at_least(
        "cycles/s, ratio to an unreplicated server",
        ratios.rate,
        0.4,
    );

    beside_idle_connections(&confirmed).await;
}
