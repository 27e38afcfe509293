//! A restarted master gets all its fencing counters back, and is then as good as any other.

use super::{SHORT_MAX_TTL, client, command, next_token, populate, settings};
use crate::fixture::{GENEROUS, connect_with};
use crate::support::{calls, eventually};
use quorumlock_masters::{Fleet, Server};
use std::cell::Cell;

fn is_repaired(server: &Server) -> bool {
    server
        .get("quorumlock:repair")
        .is_some_and(|record| record.ends_with(b";complete"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_fenced_handle_repairs_a_master_so_that_another_may_fail() {
    let fleet = Fleet::with(3, |_| Server::builder().persistent()).unwrap();
    let redlock = client(&fleet).await;
    let before = next_token(&redlock, "idle").await;
    fleet[0].restart();
    assert!(eventually(GENEROUS, || is_repaired(&fleet[0])).await);
    fleet[1].kill();
    let later = client(&fleet).await;
    assert!(next_token(&later, "idle").await > before);
    next_token(&later, "new").await;
    assert!(
        !fleet[0].exists("quorumlock:fence:quorumlock:new"),
        "no note per name is needed"
    );
}

async fn rolling_restart(bounded: bool) {
    let fleet = Fleet::start(5);
    let worker = client(&fleet).await;
    // The counters are on a bare quorum, and need more than one page of SCAN.
    fleet
        .iter()
        .take(3)
        .for_each(|server| populate(server, 1_200));
    if bounded {
        worker.bound_fence_storage().await.unwrap();
    }
    let done = Cell::new(false);
    let load = async {
        let mut last = next_token(&worker, "busy").await;
        while !done.get() {
            let token = next_token(&worker, "busy").await;
            assert!(token > std::mem::replace(&mut last, token));
            next_token(&worker, &format!("new:{token}")).await;
            tokio::time::sleep(super::ms(10)).await;
        }
        last
    };
    let restarts = async {
        for server in fleet.iter() {
            server.restart();
            client(&fleet).await.repair_masters().await.unwrap();
        }
        done.set(true);
    };
    let (mut busy, ()) = tokio::join!(load, restarts);
    let network = quorumlock_masters::Network::around(fleet);
    let pairs = (0..5).flat_map(|one| (0..one).map(move |other| [one, other]));
    for (idle, down) in (1_100..).zip(pairs) {
        network.heal();
        down.iter()
            .for_each(|master| network.relays[*master].refuse(true));
        let redlock = connect_with(settings(network.relay_urls(), SHORT_MAX_TTL)).await;
        assert!(next_token(&redlock, &idle.to_string()).await.number() > idle);
        let token = next_token(&redlock, "busy").await;
        assert!(token > std::mem::replace(&mut busy, token));
        next_token(&redlock, &format!("later:{idle}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn tokens_grow_through_a_rolling_restart_and_any_two_masters_may_fail_afterwards() {
    rolling_restart(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_rolling_restart_keeps_bounded_storage_intact() {
    rolling_restart(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_repair_names_its_cause_and_resumes() {
    let fleet = Fleet::start(3);
    drop(client(&fleet).await);
    fleet.iter().for_each(|server| populate(server, 2_000));
    // The last source is copied first.
    command(&fleet[1], "SET quorumlock:fence:bad nonsense");
    fleet[0].restart();
    let error = client(&fleet).await.repair_masters().await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("quorumlock:fence:bad on master 2"),
        "{error}"
    );
    assert!(!is_repaired(&fleet[0]));
    command(&fleet[1], "SET quorumlock:fence:bad 7");
    // The copy of a counter reads its expiry.
    let reads = calls(&fleet[2], "pttl");
    client(&fleet).await.repair_masters().await.unwrap();
    assert_eq!((calls(&fleet[2], "pttl"), reads >= 2_000), (reads, true));
    assert_eq!(fleet[0].get("quorumlock:fence:bad").unwrap(), b"7");
    // The counters, plus the restart marker and the two records of the repair.
    assert_eq!(command(&fleet[0], "DBSIZE").as_int(), Some(2_001 + 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_jump_a_lost_majority_is_repaired_only_if_the_loss_is_accepted() {
    let fleet = Fleet::start(3);
    drop(client(&fleet).await);
    populate(&fleet[2], 9);
    fleet.iter().take(2).for_each(Server::restart);
    let builder = quorumlock::Redlock::builder()
        .masters(fleet.urls())
        .max_ttl(SHORT_MAX_TTL);
    let redlock = builder
        .attempt_timeout(GENEROUS)
        .fence_jump(false)
        .build()
        .unwrap();
    let error = redlock.repair_masters().await.unwrap_err();
    assert!(error.to_string().contains("switched off"), "{error}");
    let flagged = redlock
        .lock("8")
        .fenced()
        .wait(GENEROUS)
        .acquire()
        .await
        .unwrap()
        .fence_may_repeat();
    assert!(flagged);
    redlock.repair_masters_accepting_loss().await.unwrap();
    fleet[2].kill();
    assert!(next_token(&redlock, "8").await.number() > 9);
    assert!(next_token(&redlock, "9").await.number() > 9);
}

/// Only the second master records the floor, and it is gone when the name is next locked.
#[tokio::test]
async fn a_counter_that_is_restored_by_name_keeps_the_clock_floor() {
    let fleet = Fleet::start(3);
    let redlock = client(&fleet).await;
    fleet[..2].iter().for_each(|server| server.restart());
    next_token(&redlock, "other").await;
    let has_floor = || {
        command(&fleet[1], "GET quorumlock:repair")
            .text()
            .contains(";floor ")
    };
    assert!(eventually(GENEROUS, has_floor).await);

    command(&fleet[2], "ACL SETUSER default -scan");
    fleet[0].restart();
    // A refused attempt restores the counter, and stores no token.
    super::hold(&fleet, &[0, 1, 2], "holder", GENEROUS * 6);
    crate::support::completes(async {
        while !fleet[0].exists("quorumlock:fence:quorumlock:a") {
            redlock
                .lock("a")
                .fenced()
                .wait(SHORT_MAX_TTL / 4)
                .acquire()
                .await
                .unwrap_err();
        }
    })
    .await;
    drop(redlock);
    super::hold(&fleet, &[], "", GENEROUS);
    fleet[1].kill();
    assert!(next_token(&client(&fleet).await, "a").await.number() > u32::MAX.into());
}
