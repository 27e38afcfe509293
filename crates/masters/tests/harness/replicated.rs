//! Replicated deployments: their faults and failovers have the effects that tests rely on.

use std::time::Duration;

use quorumlock_masters::{Cluster, Group, Reply, SentinelGroup, Server, Wire};

const KEY: &str = "{locks}:a";

/// Writes the key, and returns whether a replica confirmed it in time.
fn is_confirmed(server: &Server, millis: &str) -> bool {
    let mut wire = Wire::connect(server.address(), Duration::from_secs(30)).unwrap();
    wire.call(&["SET", KEY, "value"]).unwrap();
    wire.call(&["WAIT", "1", millis]).unwrap() != Reply::Int(0)
}

#[test]
fn an_isolated_primary_keeps_writing_beside_the_promoted_one() {
    let group = Group::start(2);
    assert!(is_confirmed(&group[0], "20000"));
    group.isolate(0);
    assert!(!is_confirmed(&group[0], "100"));
    group.promote(1);
    assert!(is_confirmed(&group[1], "20000"));
    assert!(!is_confirmed(&group[0], "100"));
}

#[test]
fn sentinel_replaces_an_isolated_primary_and_fails_back() {
    let group = SentinelGroup::start(2);
    group.isolate(0);
    assert_eq!(group.await_failover(), 1);
    assert!(!is_confirmed(&group[0], "100"));
    group.heal(0);
    group.await_replicas();
    assert_eq!(group.force_failover(), 0);
    assert!(is_confirmed(&group[0], "20000"));
}

#[test]
fn a_cluster_replaces_an_isolated_primary_and_fails_back() {
    let cluster = Cluster::start(2);
    let old = cluster.primary(KEY);
    cluster.isolate(old);
    assert_eq!(cluster.await_failover(KEY), old + 1);
    assert!(!is_confirmed(&cluster[old], "100"));
    cluster.heal(old);
    cluster.await_replicas();
    assert_eq!(cluster.force_failover(KEY), old);
    cluster.await_replicas();
    assert!(is_confirmed(&cluster[old], "20000"));

    cluster.migrate(KEY).finish();
    assert_ne!(cluster.primary(KEY), old);
    assert!(cluster[cluster.primary(KEY)].exists(KEY));
}

#[test]
fn primary_waits_while_a_slot_is_unassigned() {
    let cluster = Cluster::start(0);
    let (primary, slot) = (cluster.primary(KEY), cluster.slot(KEY).to_string());
    let observer = cluster.last().unwrap();
    observer.command(&["CLUSTER", "DELSLOTS", &slot]).unwrap();
    assert_eq!(cluster.primary(KEY), primary);
}
