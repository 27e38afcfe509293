//! A primary that is replaced, and gets its majority back without having been demoted.

use super::other_cluster::{join, node};
use super::replication::{
    assert_quarantined, await_acknowledgements, forbid_listing, info_has, on_redis_7_and_8,
};
use super::{acquire, admit, builder, command, short_timeouts};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{block_on, eventually, secs};
use quorumlock::Guard;
use quorumlock_masters::{
    Cluster, Flavour, Group, Relay, Rule, SentinelGroup, Server, ServerBuilder,
};
use std::time::Duration;

const TTL: Duration = secs(60);

on_redis_7_and_8!(
    a_replica_returns_from_its_snapshot,
    a_replica_returns_through_the_rival,
    the_cut_links_are_still_listed,
    sentinels_are_told_to_monitor_the_former_primary,
    sentinel_undoes_a_promotion_by_hand,
    a_cluster_forgets_the_rival,
);

/// Takes the lock on a promoted replica. The admission saves waiting for the quarantine.
async fn lock_on(url: &str) -> Guard {
    short_timeouts::admitted(url, TTL)
        .await
        .lock("a")
        .ttl(TTL)
        .acquire()
        .await
        .unwrap()
}

async fn under_sentinel(settings: &ServerBuilder) -> SentinelGroup {
    let group = SentinelGroup::around(Group::with(2, settings), settings);
    command(&group[2], "CONFIG SET replica-priority 0");
    admit(short_timeouts::builder(&group.url(), TTL)).await;
    group
}

/// Hangs the primary until the first replica has taken over and granted the lock.
async fn replace_hung_primary(group: &SentinelGroup) -> Guard {
    group[0].pause();
    assert_eq!(group.await_failover(), 1);
    let leader = &group.sentinels()[2];
    let has_ended = || !command(leader, "SENTINEL MASTER locks").contains("in_progress");
    assert!(eventually(GROUP_LIMIT, has_ended).await);
    await_acknowledgements(&group[1], 1).await;
    // Sentinel demotes an unexpected primary after four of these periods, 8 s by default.
    drop(leader.command(&["SENTINEL", "DEBUG", "PUBLISH-PERIOD", "600000"]));
    lock_on(&Group::url(group, 1)).await
}

async fn assert_noticed(primary: &Server, url: &str, rival: &Guard) {
    await_acknowledgements(primary, 1).await;
    assert_quarantined(
        &connect_with(short_timeouts::builder(url, TTL)).await,
        rival,
    )
    .await;
}

#[test]
fn sentinel_promotes_a_former_primary_that_it_never_demoted() {
    block_on(async {
        let group = under_sentinel(&Server::builder()).await;
        // Even the count notices this.
        forbid_listing(&group);
        let rival = replace_hung_primary(&group).await;
        group[1].kill();
        group[0].resume();
        assert_eq!(group.await_failover(), 0);
        assert_noticed(&group[0], &group.url(), &rival).await;
    });
}

async fn a_replica_returns_from_its_snapshot(settings: ServerBuilder) {
    let group = under_sentinel(&settings).await;
    let running = connect_with(short_timeouts::builder(&group.url(), TTL)).await;
    let path = group[2].folder().join("dump.rdb");
    command(&group[2], "SAVE");
    let snapshot = std::fs::read(&path).unwrap();
    let rival = replace_hung_primary(&group).await;
    group[1..].iter().for_each(Server::kill);
    group[0].resume();
    std::fs::write(path, snapshot).unwrap();
    group[2].restart();
    assert_eq!(group.await_failover(), 0);
    assert!(info_has(&group[0], "stats", "sync_full:2"));
    assert_noticed(&group[0], &group.url(), &rival).await;
    assert_quarantined(&running, &rival).await;
}

async fn a_replica_returns_through_the_rival(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    admit(builder(&group.url(0), TTL)).await;
    group.promote(1);
    let rival = lock_on(&group.url(1)).await;
    command(&group[0], "SET passed-on 1");
    group.follow(1, 0);
    let has_it = || {
        group[2]
            .command(&["GET", "passed-on"])
            .is_ok_and(|it| it.text() == "1")
    };
    assert!(eventually(GROUP_LIMIT, has_it).await);
    group.follow(2, 0);
    assert!(info_has(&group[0], "stats", "sync_full:3"));
    assert_noticed(&group[0], &group.url(0), &rival).await;
}

async fn the_cut_links_are_still_listed(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    let relay = Relay::to(group[0].address());
    for replica in &group[1..] {
        command(replica, &format!("REPLICAOF 127.0.0.1 {}", relay.port()));
    }
    await_acknowledgements(&group[0], 2).await;
    admit(short_timeouts::builder(&group.url(0), TTL)).await;
    let running = short_timeouts::builder(&group.url(0), TTL)
        .connect_timeout(secs(2))
        .attempt_timeout(secs(1));
    let running = running.connect().await.unwrap();
    drop(acquire(&running, "b").await);
    relay.both(Rule::Delay(TTL));
    group.promote(1);
    let rival = lock_on(&group.url(1)).await;
    group.follow(2, 0);
    assert!(info_has(&group[0], "replication", "connected_slaves:3"));
    assert_quarantined(&running, &rival).await;
}

/// While it synchronizes, such a replica has two links, and only one has the announced address.
#[test]
#[ignore = "needs valkey-9"]
fn a_dual_channel_hides_no_failback_on_valkey_9() {
    block_on(async {
        let args = [
            "--dual-channel-replication-enabled",
            "yes",
            "--replica-announce-ip",
            "localhost",
        ];
        let group = Group::with(2, &Server::builder().flavour(Flavour::Valkey9).args(args));
        admit(builder(&group.url(0), TTL)).await;
        group.promote(1);
        let rival = lock_on(&group.url(1)).await;
        group.follow(2, 0);
        command(&group[0], "CONFIG SET rdb-key-save-delay 600000000");
        command(
            &group[1],
            &format!("REPLICAOF 127.0.0.1 {}", group[0].port()),
        );
        let has_both = || info_has(&group[0], "replication", "connected_slaves:3");
        assert!(eventually(GROUP_LIMIT, has_both).await);
        assert_noticed(&group[0], &group.url(0), &rival).await;
    });
}

async fn sentinels_are_told_to_monitor_the_former_primary(settings: ServerBuilder) {
    let group = under_sentinel(&settings).await;
    let rival = replace_hung_primary(&group).await;
    let monitor = format!("SENTINEL MONITOR locks 127.0.0.1 {} 2", group[0].port());
    for line in ["SENTINEL REMOVE locks", &monitor] {
        group
            .sentinels()
            .iter()
            .for_each(|sentinel| drop(command(sentinel, line)));
    }
    group[0].resume();
    (1..3).for_each(|replica| group.follow(replica, 0));
    assert_noticed(&group[0], &group.url(), &rival).await;
}

async fn sentinel_undoes_a_promotion_by_hand(settings: ServerBuilder) {
    let group = under_sentinel(&settings).await;
    // The Sentinels must not see the promotion before the lock is taken.
    let set_period = |period| {
        let line = format!("SENTINEL DEBUG PUBLISH-PERIOD {period}");
        group
            .sentinels()
            .iter()
            .for_each(|sentinel| drop(command(sentinel, &line)));
    };
    set_period(600_000);
    group.promote(1);
    let rival = lock_on(&Group::url(&group, 1)).await;
    set_period(100);
    assert_noticed(&group[0], &group.url(), &rival).await;
}

async fn a_cluster_forgets_the_rival(settings: ServerBuilder) {
    let cluster = Cluster::with(2, &settings);
    let url = |index: usize| format!("redis+cluster://{}?replicas=2", cluster[index].address());
    admit(short_timeouts::builder(&url(0), TTL)).await;
    let ids = [1, 2].map(|index| command(&cluster[index], "CLUSTER MYID"));
    cluster.isolate(0);
    let promoted = cluster.await_failover("{locks}");
    await_acknowledgements(&cluster[promoted], 1).await;
    let rival = lock_on(&url(promoted)).await;
    cluster[1..3].iter().for_each(Server::kill);
    for node in cluster.iter().filter(|node| node.is_running()) {
        for id in &ids {
            drop(node.command(&["CLUSTER", "FORGET", id]));
        }
    }
    cluster.heal(0);
    let replica = node(&settings).start().unwrap();
    join(&replica, &cluster[0]).await;
    assert_noticed(&cluster[0], &url(0), &rival).await;
}
