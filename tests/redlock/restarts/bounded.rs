//! The migration to fencing counters that expire.
//!
//! An expired counter continues from its *floor*, one of 4,096 keys per master that resources share
//! by hash.

use super::{client, command, next_token, populate, until};
use crate::fixture::GENEROUS;
use crate::support::eventually;
use quorumlock::Membership;
use quorumlock_masters::{Fleet, Server};

/// Waits until only the floors and the marker remain.
async fn assert_bounded(server: &Server) {
    // DBSIZE would include expired keys that the server has not collected yet.
    let size = || command(server, "EVAL return#redis.call('KEYS','*') 0").as_int();
    assert!(
        eventually(GENEROUS, || size() == Some(4_096 + 1)).await,
        "{:?} keys",
        size()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn tokens_keep_growing_after_their_counters_expire() {
    let fleet = Fleet::start(3);
    let connected = client(&fleet).await;
    for server in fleet.iter().take(2) {
        populate(server, 2_000);
        command(server, "SET quorumlock:fence:quorumlock:1 obsolete-note");
    }
    for server in fleet.iter() {
        command(server, "ACL SETUSER default -incr");
    }
    let mut last = next_token(&connected, "a").await;
    assert!(
        fleet
            .iter()
            .all(|server| server.pttl("quorumlock:fence:a").is_none())
    );
    for idle in [1_999, 2_000] {
        client(&fleet).await.bound_fence_storage().await.unwrap();
        drop(
            connected
                .lock_all(["b", "c"])
                .fenced()
                .wait(GENEROUS)
                .acquire()
                .await
                .unwrap(),
        );
        let token = next_token(&connected, "a").await;
        assert!(token > std::mem::replace(&mut last, token));
        for server in fleet.iter() {
            assert_bounded(server).await;
        }
        assert!(next_token(&connected, &idle.to_string()).await.number() > idle);
    }
    // The stored format: FNV-1a of "a" is 0xe40c292c, which is 2348 modulo 4,096.
    let floor = Some(last.to_string().into_bytes());
    assert!(
        fleet
            .iter()
            .any(|server| server.get("quorumlock:floor:2348") == floor)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_master_can_be_migrated() {
    let fleet = Fleet::start(1);
    let redlock = client(&fleet).await;
    populate(&fleet[0], 2_000);
    command(&fleet[0], "CONFIG SET maxmemory 1");
    client(&fleet).await.bound_fence_storage().await.unwrap();
    assert_bounded(&fleet[0]).await;
    command(&fleet[0], "CONFIG SET maxmemory 0");
    assert!(next_token(&redlock, "2000").await.number() > 2_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_interrupted_migration_is_completed_by_the_next() {
    let fleet = Fleet::start(3);
    let redlock = client(&fleet).await;
    fleet.iter().for_each(|server| populate(server, 2_000));
    command(&fleet[0], "ACL SETUSER default -scan");
    redlock.bound_fence_storage().await.unwrap_err();
    assert!(!fleet[1].exists("quorumlock:floor:0"), "nothing has begun");
    command(&fleet[0], "ACL SETUSER default +scan -pexpire");
    redlock.bound_fence_storage().await.unwrap_err();
    assert_bounded(&fleet[1]).await;
    assert!(next_token(&redlock, "2000").await.number() > 2_000);
    command(&fleet[0], "ACL SETUSER default +pexpire");
    redlock.bound_fence_storage().await.unwrap();
    assert_bounded(&fleet[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_scan_a_name_is_restored_from_its_floors() {
    let fleet = Fleet::start(3);
    let redlock = client(&fleet).await;
    fleet.iter().take(2).for_each(|server| populate(server, 50));
    redlock.bound_fence_storage().await.unwrap();
    assert_bounded(&fleet[1]).await;
    command(&fleet[2], "ACL SETUSER default -scan");
    fleet[0].restart();
    let redlock = client(&fleet).await;
    until(&redlock, 0, |it| it == Membership::Member).await;
    let first = next_token(&redlock, "50").await;
    assert!(
        eventually(GENEROUS, || fleet[0]
            .pttl("quorumlock:fence:quorumlock:50")
            .is_some())
        .await
    );
    fleet[1].kill();
    assert!(first.number() > 50 && next_token(&redlock, "50").await > first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_access_to_floors_cannot_declare_a_master_repaired() {
    let fleet = Fleet::start(3);
    client(&fleet).await.bound_fence_storage().await.unwrap();
    fleet[0].restart();
    for server in fleet.iter() {
        command(
            server,
            "ACL SETUSER default resetkeys ~quorumlock:[^f]* ~quorumlock:fence:*",
        );
    }
    let error = client(&fleet).await.repair_masters().await.unwrap_err();
    assert!(error.to_string().contains("~quorumlock:floor:*"), "{error}");
}
