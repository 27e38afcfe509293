//! The fall-back for users who cannot list links, which counts full synchronizations.

use super::replication::{
    assert_locks, assert_quarantined, attach, await_acknowledgements, await_replication,
    forbid_listing, info_has, replication_field, restart_empty,
};
use super::short_timeouts::{admitted, builder};
use super::uptime::{assert_extends, assert_refused_with};
use super::{acquire, admit, command};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::{faults, is_quarantined, until};
use crate::support::{block_on, eventually, secs};
use quorumlock::FaultKind;
use quorumlock_masters::{Flavour, Group, Server, ServerBuilder, Wire};

fn counting(settings: &ServerBuilder) -> Group {
    let group = Group::with(2, settings);
    forbid_listing(&group);
    group
}

/// A group whose primary counts a synchronization when it lists the link, on any server.
fn group_without_rdb_channel() -> Group {
    let server = Server::start();
    let has_channel = command(&server, "CONFIG GET repl-rdb-channel").contains("yes");
    let args = ["--repl-rdb-channel", "no"]
        .into_iter()
        .filter(|_| has_channel);
    counting(&Server::builder().args(args))
}

#[test]
fn a_primary_that_regains_its_majority_is_quarantined() {
    block_on(async {
        // The promoted replica dies or returns too. The client stays connected, or is new.
        for (returning, is_running) in [(&[2][..], true), (&[2, 1], false)] {
            let (group, ttl) = (counting(&Server::builder()), secs(60));
            let first = admitted(&group.url(0), ttl).await;
            let running = is_running.then_some(first);
            group.promote(1);
            let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
            for replica in returning {
                group.follow(*replica, 0);
            }
            await_acknowledgements(&group[0], returning.len()).await;
            let redlock = match running {
                Some(redlock) => redlock,
                None => connect_with(builder(&group.url(0), ttl)).await,
            };
            assert_quarantined(&redlock, &rival).await;
        }
    });
}

/// The primary still lists the replicas that have left, so only an acknowledgement counts.
#[test]
fn a_silent_replica_does_not_count_as_one_that_stayed() {
    block_on(async {
        for (silent, restarted) in [(1, 2), (2, 1)] {
            let group = counting(&Server::builder());
            admit(builder(&group.url(0), secs(60))).await;
            group[silent].pause();
            restart_empty(&group[restarted]);
            await_acknowledgements(&group[0], 1).await;
            assert!(info_has(&group[0], "replication", "connected_slaves:2"));
            let client = builder(&group.url(0), secs(60)).connect_timeout(secs(1));
            until(&client.build().unwrap(), 0, is_quarantined).await;
        }
    });
}

/// Such a link is listed with `offset=0`, like one that is still synchronizing.
#[test]
fn a_replica_that_left_just_after_reconnecting_hides_no_failover() {
    block_on(async {
        let (group, ttl) = (counting(&Server::builder()), secs(60));
        admit(builder(&group.url(0), ttl)).await;
        group.promote(1);
        let id = replication_field(&group[0], "master_replid");
        let offset = replication_field(&group[0], "master_repl_offset");
        let _dead_link = attach(&group[0], &group[1], &format!("{id} {offset}"));
        await_replication(&group[0], "state=online,offset=0,").await;
        let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
        group.follow(2, 0);
        await_acknowledgements(&group[0], 1).await;
        assert_quarantined(&connect_with(builder(&group.url(0), ttl)).await, &rival).await;
    });
}

/// With its RDB channel, Redis 8 counts a synchronization only at the replica's second connection.
#[test]
#[ignore = "needs redis-8"]
fn redis_8_counts_late_and_hides_no_failover() {
    block_on(async {
        let settings = Server::builder().flavour(Flavour::Redis8);
        let (group, ttl) = (counting(&settings), secs(60));
        admit(builder(&group.url(0), ttl)).await;
        group.promote(1);
        let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
        group.follow(2, 0);
        let mut link = Wire::connect(group[0].address(), GROUP_LIMIT).unwrap();
        let introduction = "REPLCONF listening-port 1 capa eof capa rdb-channel-repl";
        link.call(&Vec::from_iter(introduction.split(' '))).unwrap();
        link.call(&["PSYNC", "?", "-1"]).unwrap();
        let redlock = connect_with(builder(&group.url(0), ttl)).await;
        assert_refused_with(&redlock, &["a failover cannot be ruled out"]).await;
        drop(link);
        until(&redlock, 0, is_quarantined).await;
        assert_quarantined(&redlock, &rival).await;
    });
}

#[test]
#[ignore = "needs redis-8"]
fn redis_8_counts_late_and_keeps_holders_while_a_replica_waits() {
    block_on(async {
        let group = counting(&Server::builder().flavour(Flavour::Redis8));
        let redlock = admitted(&group.url(0), secs(60)).await;
        let holder = acquire(&redlock, "held").await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
        restart_empty(&group[1]);
        assert!(eventually(GROUP_LIMIT, || info_has(&group[0], "stats", "sync_full:3")).await);
        assert_refused_with(&redlock, &["a failover cannot be ruled out"]).await;
        assert_extends(&holder).await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 0");
        let guard = redlock.lock("a").fenced().wait(GROUP_LIMIT).acquire().await;
        assert!(!guard.unwrap().fence_may_repeat());
    });
}

#[test]
fn restarting_one_replica_at_a_time_pauses_no_lock() {
    block_on(async {
        let group = group_without_rdb_channel();
        let redlock = admitted(&group.url(0), secs(60)).await;
        // Locks are granted before, during and after a synchronization.
        command(&group[0], "CONFIG SET repl-diskless-sync yes");
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
        restart_empty(&group[1]);
        await_replication(&group[0], "state=wait_bgsave").await;
        assert_locks(&redlock).await;
        assert_locks(&connect_with(builder(&group.url(0), secs(60))).await).await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 0");
        await_acknowledgements(&group[0], 2).await;
        assert_locks(&redlock).await;

        // An idle client keeps the record up to date.
        for replica in [2, 1] {
            let record = || group[0].get("quorumlock:confirm");
            let before = record();
            restart_empty(&group[replica]);
            assert!(eventually(GROUP_LIMIT, || record() != before).await);
            await_acknowledgements(&group[0], 2).await;
        }
        assert_locks(&redlock).await;
        assert_locks(&connect_with(builder(&group.url(0), secs(60))).await).await;
    });
}

/// A replica can acknowledge its snapshot before the primary has noticed the end of the transfer.
/// It then goes online, but receives no writes until its next acknowledgement, a second later.
#[test]
fn a_replica_that_has_acknowledged_only_its_snapshot_pauses_no_lock() {
    block_on(async {
        for (delay, state) in [(600, "wait_bgsave"), (0, "online")] {
            let group = group_without_rdb_channel();
            admit(builder(&group.url(0), secs(60))).await;
            group[2].kill();
            command(&group[0], "CONFIG SET repl-diskless-sync yes");
            let setting = format!("CONFIG SET repl-diskless-sync-delay {delay}");
            command(&group[0], &setting);
            let mut link = attach(&group[0], &group[2], "? -1");
            await_replication(&group[0], &format!("state={state},offset=0,")).await;
            link.send(b"REPLCONF ACK 1\r\n").unwrap();
            await_replication(&group[0], &format!("state={state},offset=1,")).await;
            assert_locks(&connect_with(builder(&group.url(0), secs(60))).await).await;
        }
    });
}

#[test]
fn synchronizations_that_break_off_pause_no_lock() {
    block_on(async {
        let group = group_without_rdb_channel();
        let redlock = admitted(&group.url(0), secs(60)).await;
        group[2].kill();
        command(&group[0], "CONFIG SET repl-diskless-sync yes");
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
        for _ in 0..3 {
            let link = attach(&group[0], &group[2], "? -1");
            await_replication(&group[0], "state=wait_bgsave").await;
            assert_locks(&redlock).await;
            drop(link);
            await_replication(&group[0], "connected_slaves:1").await;
            assert_locks(&redlock).await;
        }
    });
}

/// A group of format 3 has `1` in place of the count.
#[test]
fn a_missing_record_is_rewritten_and_reset_statistics_are_not_trusted() {
    block_on(async {
        let group = counting(&Server::builder());
        admit(builder(&group.url(0), secs(60))).await;
        command(&group[0], "SET quorumlock:confirm 1");
        let redlock = connect_with(builder(&group.url(0), secs(60))).await;
        drop(redlock.lock("a").try_acquire().await.unwrap());
        assert_eq!(group[0].get("quorumlock:confirm").unwrap(), b"syncs 2");

        command(&group[0], "CONFIG RESETSTAT");
        let refused = redlock.lock("b").try_acquire().await.unwrap_err();
        until(&redlock, 0, is_quarantined).await;
        let kinds = [FaultKind::NotAdmitted, FaultKind::Quarantined].map(Some);
        assert!(kinds.contains(&faults(&refused)[0]), "{refused}");
    });
}
