//! Operations that resemble a failback, and must cost nothing.

use super::replication::{
    assert_locks, await_acknowledgements, await_replication, forbid_listing, info_has,
    on_redis_7_and_8, restart_empty,
};
use super::{admit, admitted, assert_first_admission, builder, command, wipe};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::{is_quarantined, until};
use crate::support::{block_on, eventually, ms, secs};
use futures_util::future::join_all;
use quorumlock::Restarts;
use quorumlock_masters::{Group, Server, ServerBuilder};
use std::process::Command;
use std::time::Duration;

const TTL: Duration = secs(60);

on_redis_7_and_8!(
    a_replica_cannot_store_its_snapshot,
    backups_and_reset_statistics,
    replicas_restart_in_turn,
    the_first_client_comes_long_after_a_failover,
);

/// Checks a new client too, and that the group still has its first admission.
async fn assert_undisturbed(group: &Group) {
    assert_locks(&connect_with(builder(&group.url(0), TTL)).await).await;
    assert_first_admission(&group[0]);
}

async fn a_replica_cannot_store_its_snapshot(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    let redlock = admitted(&group.url(0), TTL).await;
    // As on a full disk, each transfer ends in an error.
    let snapshot = group[2].folder().join("dump.rdb");
    drop(std::fs::remove_file(&snapshot));
    std::fs::create_dir(snapshot).unwrap();
    command(&group[2], "REPLICAOF NO ONE");
    command(
        &group[2],
        &format!("REPLICAOF 127.0.0.1 {}", group[0].port()),
    );
    while group[2].log().matches("Failed trying to rename").count() < 3 {
        assert_locks(&redlock).await;
        tokio::time::sleep(ms(10)).await;
    }
    assert_undisturbed(&group).await;
}

async fn backups_and_reset_statistics(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    admit(builder(&group.url(0), TTL)).await;
    for _ in 0..2 {
        let mut backup = Command::new("redis-cli");
        backup
            .args(["-u", &group[0].url(), "--rdb"])
            .arg(group[0].folder().join("backup"));
        assert!(backup.output().unwrap().status.success());
    }
    assert_undisturbed(&group).await;
    // Clients that cannot list links rely on this.
    assert_eq!(group[0].get("quorumlock:confirm").unwrap(), b"syncs 4");

    let running = connect_with(builder(&group.url(0), TTL)).await;
    command(&group[0], "CONFIG RESETSTAT");
    assert_locks(&running).await;
    let is_counted = || group[0].get("quorumlock:confirm").unwrap() == b"syncs 0";
    assert!(eventually(GROUP_LIMIT, is_counted).await);
    assert_undisturbed(&group).await;
}

async fn replicas_restart_in_turn(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    let redlock = admitted(&group.url(0), TTL).await;
    command(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
    restart_empty(&group[1]);
    await_replication(&group[0], "state=wait_bgsave").await;
    let tries = join_all((0..1_000).map(|_| redlock.lock("hot").try_acquire())).await;
    let refused = tries
        .iter()
        .filter(|it| it.as_ref().is_err_and(|error| error.is_held()));
    assert_eq!((refused.count(), tries.iter().flatten().count()), (999, 1));
    assert_undisturbed(&group).await;
    command(&group[0], "CONFIG SET repl-diskless-sync-delay 0");

    // An idle client keeps the record current.
    for replica in [2, 1] {
        await_acknowledgements(&group[0], 2).await;
        let record = || group[0].get("quorumlock:links");
        let before = record();
        restart_empty(&group[replica]);
        assert!(eventually(GROUP_LIMIT, || record() != before).await);
    }
    assert_locks(&redlock).await;
    assert_undisturbed(&group).await;
}

async fn the_first_client_comes_long_after_a_failover(settings: ServerBuilder) {
    let group = Group::with(2, &settings);
    let client = |index| builder(&group.url(index), ms(900)).attempt_timeout(secs(5));
    admit(client(0)).await;
    await_acknowledgements(&group[0], 2).await;
    wipe(&group[0]);
    group.promote(1);
    let is_young =
        |age| command(&group[1], "CLIENT LIST TYPE replica").contains(&format!(" age={age} "));
    assert!(eventually(GROUP_LIMIT, || !(0..3).any(is_young)).await);
    let redlock = client(1).connect().await.unwrap();
    assert_eq!(redlock.memberships(), [quorumlock::Membership::Member]);
}

/// The accepted cost: this is what a failback looks like.
#[test]
fn both_links_breaking_at_once_quarantine_the_primary_and_end_no_hold() {
    block_on(async {
        let group = Group::start(2);
        let redlock = admitted(&group.url(0), TTL).await;
        let holder = super::acquire(&redlock, "held").await;
        command(&group[0], "CLIENT KILL TYPE replica");
        until(&redlock, 0, is_quarantined).await;
        assert!(info_has(&group[0], "stats", "sync_full:2"));
        super::uptime::assert_extends(&holder).await;
    });
}

#[test]
fn a_client_that_loses_the_permission_falls_back_to_the_count() {
    block_on(async {
        let group = Group::with(2, &Server::builder());
        let redlock = admitted(&group.url(0), TTL).await;
        let records_links =
            async || redlock.diagnose(Restarts::Guarded).await.unwrap()[0].records_links;
        assert_eq!(records_links().await, Some(true));
        forbid_listing(&group);
        drop(super::acquire(&redlock, "b").await);
        assert_eq!(records_links().await, Some(false));
        command(&group[0], "ACL LOG RESET");
        assert_undisturbed(&group).await;
        assert!(!command(&group[0], "ACL LOG").contains("client|list"));
    });
}
