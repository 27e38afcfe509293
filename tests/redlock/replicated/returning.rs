//! A primary that is replaced and gets its majority back, and replicas that merely restart.

use super::uptime::{assert_extends, assert_refused_with};
use super::{SOON, acquire, admit, admitted, builder, command, connect, wipe};
use crate::restarts::{faults, is_quarantined, until};
use crate::support::{block_on, eventually, secs};
use quorumlock::{FaultKind, Guard, Membership, Redlock};
use quorumlock_masters::{Flavour, Group, SentinelGroup, Server, Wire};

fn info_has(server: &Server, section: &str, text: &str) -> bool {
    command(server, &format!("INFO {section}")).contains(text)
}

/// A group whose primary counts a synchronization when it lists the link, on any server.
fn group_without_rdb_channel() -> Group {
    let server = Server::start();
    let has_channel = command(&server, "CONFIG GET repl-rdb-channel").contains("yes");
    let args = ["--repl-rdb-channel", "no"]
        .into_iter()
        .filter(|_| has_channel);
    Group::with(2, &Server::builder().args(args))
}

/// Waits until all `replicas` have acknowledged a new write.
async fn await_acknowledgements(primary: &Server, replicas: usize) {
    let mut wire = Wire::connect(primary.address(), SOON).unwrap();
    let acknowledged = || {
        wire.call(&["SET", "probe", "1"]).unwrap();
        let count = wire.call(&["WAIT", &replicas.to_string(), "100"]).unwrap();
        count.as_int() == replicas.try_into().ok()
    };
    assert!(eventually(SOON, acknowledged).await);
}

fn restart_empty(replica: &Server) {
    wipe(replica);
    replica.restart();
}

/// Attaches to `primary` in the name of `replica`, to hold a state that a real replica only passes.
fn attach(primary: &Server, replica: &Server, position: &str) -> Wire {
    let mut wire = Wire::connect(primary.address(), SOON).unwrap();
    let port = replica.address().port().to_string();
    let introduction = ["REPLCONF", "listening-port", &port, "capa", "eof"];
    wire.call(&introduction).unwrap();
    wire.send(format!("PSYNC {position}\r\n").as_bytes())
        .unwrap();
    wire
}

fn replication_field(server: &Server, name: &str) -> String {
    let info = command(server, "INFO replication");
    let value = info.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim_start_matches(':').to_owned()
}

async fn await_replication(primary: &Server, text: &str) {
    let is_listed = || info_has(primary, "replication", text);
    assert!(eventually(SOON, is_listed).await, "{text}");
}

async fn assert_locks(redlock: &Redlock) {
    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());
    guard.release().await.unwrap();
}

/// The former primary must not grant the lock that its rival has granted.
async fn assert_quarantined(redlock: &Redlock, rival: &Guard) {
    until(redlock, 0, |state| state != Membership::Unknown).await;
    let refused = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(rival.is_held() && !refused.is_held(), "{refused}");
    until(redlock, 0, is_quarantined).await;
}

#[test]
fn sentinel_promotes_a_former_primary_that_it_never_demoted() {
    block_on(async {
        let group = SentinelGroup::start(2);
        command(&group[2], "CONFIG SET replica-priority 0");
        admit(builder(&group.url(), secs(60))).await;
        group[0].pause();
        assert_eq!(group.await_failover(), 1);
        let leader = &group.sentinels()[2];
        let has_ended = || !command(leader, "SENTINEL MASTER locks").contains("in_progress");
        assert!(eventually(SOON, has_ended).await);
        await_acknowledgements(&group[1], 1).await;
        // The admission saves waiting for the quarantine.
        let lock = admitted(&Group::url(&group, 1), secs(60)).await.lock("a");
        let rival = lock.ttl(secs(60)).acquire().await.unwrap();
        // Sentinel demotes an unexpected primary after four of these periods, 8 s by default.
        drop(leader.command(&["SENTINEL", "DEBUG", "PUBLISH-PERIOD", "600000"]));
        group[1].kill();
        group[0].resume();
        assert_eq!(group.await_failover(), 0);
        await_acknowledgements(&group[0], 1).await;
        let client = builder(&group.url(), secs(60)).restarts(quorumlock::Restarts::Strict);
        assert_quarantined(&client.connect().await.unwrap(), &rival).await;
    });
}

#[test]
fn a_primary_that_regains_its_majority_is_quarantined() {
    block_on(async {
        // The promoted replica dies or returns too. The client stays connected, or is new.
        for (returning, is_running) in [(&[2][..], true), (&[2, 1], false)] {
            let (group, ttl) = (Group::start(2), secs(60));
            let running = Some(admitted(&group.url(0), ttl).await).filter(|_| is_running);
            group.promote(1);
            let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
            for replica in returning {
                group.follow(*replica, 0);
            }
            await_acknowledgements(&group[0], returning.len()).await;
            let redlock = match running {
                Some(redlock) => redlock,
                None => connect(&group.url(0), ttl).await,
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
            let group = Group::start(2);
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
        let (group, ttl) = (Group::start(2), secs(60));
        admit(builder(&group.url(0), ttl)).await;
        group.promote(1);
        let id = replication_field(&group[0], "master_replid");
        let offset = replication_field(&group[0], "master_repl_offset");
        let _dead_link = attach(&group[0], &group[1], &format!("{id} {offset}"));
        await_replication(&group[0], "state=online,offset=0,").await;
        let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
        group.follow(2, 0);
        await_acknowledgements(&group[0], 1).await;
        assert_quarantined(&connect(&group.url(0), ttl).await, &rival).await;
    });
}

/// With its RDB channel, Redis 8 counts a synchronization only at the replica's second connection.
#[test]
#[ignore = "needs Redis 8"]
fn redis_8_counts_late_and_hides_no_failover() {
    block_on(async {
        let settings = Server::builder().flavour(Flavour::Redis8);
        let (group, ttl) = (Group::with(2, &settings), secs(60));
        admit(builder(&group.url(0), ttl)).await;
        group.promote(1);
        let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
        group.follow(2, 0);
        let mut link = Wire::connect(group[0].address(), SOON).unwrap();
        let introduction = "REPLCONF listening-port 1 capa eof capa rdb-channel-repl";
        link.call(&Vec::from_iter(introduction.split(' '))).unwrap();
        link.call(&["PSYNC", "?", "-1"]).unwrap();
        let redlock = connect(&group.url(0), ttl).await;
        assert_refused_with(&redlock, &["a failover cannot be ruled out"]).await;
        drop(link);
        until(&redlock, 0, is_quarantined).await;
        assert_quarantined(&redlock, &rival).await;
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn redis_8_counts_late_and_keeps_holders_while_a_replica_waits() {
    block_on(async {
        let group = Group::with(2, &Server::builder().flavour(Flavour::Redis8));
        let redlock = admitted(&group.url(0), secs(60)).await;
        let holder = acquire(&redlock, "held").await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 600");
        restart_empty(&group[1]);
        assert!(eventually(SOON, || info_has(&group[0], "stats", "sync_full:3")).await);
        assert_refused_with(&redlock, &["a failover cannot be ruled out"]).await;
        assert_extends(&holder).await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 0");
        let guard = redlock.lock("a").fenced().wait(SOON).acquire().await;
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
        assert_locks(&connect(&group.url(0), secs(60)).await).await;
        command(&group[0], "CONFIG SET repl-diskless-sync-delay 0");
        await_acknowledgements(&group[0], 2).await;
        assert_locks(&redlock).await;

        // An idle client keeps the record up to date.
        for replica in [2, 1] {
            let record = || group[0].get("quorumlock:confirm");
            let before = record();
            restart_empty(&group[replica]);
            assert!(eventually(SOON, || record() != before).await);
            await_acknowledgements(&group[0], 2).await;
        }
        assert_locks(&redlock).await;
        assert_locks(&connect(&group.url(0), secs(60)).await).await;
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
            assert_locks(&connect(&group.url(0), secs(60)).await).await;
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

/// Version 0.1.1 overwrites the record with each confirmation.
#[test]
fn a_missing_record_is_rewritten_and_reset_statistics_are_not_trusted() {
    block_on(async {
        let group = Group::start(2);
        admit(builder(&group.url(0), secs(60))).await;
        command(&group[0], "SET quorumlock:confirm 1");
        let redlock = connect(&group.url(0), secs(60)).await;
        drop(redlock.lock("a").try_acquire().await.unwrap());
        assert_eq!(group[0].get("quorumlock:confirm").unwrap(), b"syncs 2");

        command(&group[0], "CONFIG RESETSTAT");
        let refused = redlock.lock("b").try_acquire().await.unwrap_err();
        until(&redlock, 0, is_quarantined).await;
        let kinds = [FaultKind::NotAdmitted, FaultKind::Quarantined].map(Some);
        assert!(kinds.contains(&faults(&refused)[0]), "{refused}");
    });
}

/// In a rolling upgrade, the last client of version 0.1.1 stops after its successor has connected.
#[test]
fn a_running_client_restores_the_record_that_an_earlier_release_erased() {
    block_on(async {
        let (group, ttl) = (Group::start(2), secs(60));
        let running = admitted(&group.url(0), ttl).await;
        drop(acquire(&running, "b").await);
        let record = || group[0].get("quorumlock:confirm");
        let before = record();
        command(&group[0], "SET quorumlock:confirm 1");
        let is_restored = eventually(SOON, || record() == before).await;

        group.promote(1);
        let rival = acquire(&admitted(&group.url(1), ttl).await, "a").await;
        group.follow(2, 0);
        await_acknowledgements(&group[0], 1).await;
        assert_quarantined(&running, &rival).await;
        assert!(is_restored);
    });
}
