//! Fencing tokens on masters that evict keys.

use super::{
    SHORT_MAX_TTL, client, command, marker, next_token, ordinary, settings, undeclared, until,
};
use crate::fixture::GENEROUS;
use quorumlock::{Membership, Redlock};
use quorumlock_masters::{Fleet, Server};
use std::time::Duration;

pub(super) const ALLKEYS: [&str; 3] = ["allkeys-lru", "allkeys-lfu", "allkeys-random"];
pub(super) const VOLATILE: [&str; 4] = [
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

pub(super) fn with_policy(count: usize, policy: &str) -> Fleet {
    let fleet = Fleet::start(count);
    for server in fleet.iter() {
        command(server, &format!("CONFIG SET maxmemory-policy {policy}"));
    }
    fleet
}

/// Makes `server` evict all that its policy allows. The marker stays, as a key in constant use does.
pub(super) fn turn_over(server: &Server) {
    let marker = server.get("quorumlock:member").unwrap();
    command(server, "SET cache:page text EX 600");

    // The server evicts before each command, for a limited time. Redis 8 also stops when a sample
    // of a sparse table has no key.
    command(server, "CONFIG SET maxmemory-samples 64");
    command(server, "CONFIG SET maxmemory 1");
    let policy = command(server, "INFO memory").text();
    let is_done = || match policy.contains("policy:allkeys-") {
        true => (0..100).any(|_| command(server, "DBSIZE").as_int() == Some(0)),
        false => !server.exists("cache:page"),
    };
    assert!(quorumlock_masters::eventually(GENEROUS, is_done));
    command(server, "CONFIG SET maxmemory 0");

    let restore: [&[u8]; 3] = [b"SET", b"quorumlock:member", &marker];
    server.command(&restore).unwrap();
}

/// The next token of `a` and its flag, once the lock is released.
async fn use_lock(redlock: &Redlock) -> (u64, bool) {
    let lock = redlock.lock("a").fenced().wait(GENEROUS);
    let guard = lock.acquire().await.unwrap();
    let token = (guard.fence().unwrap().number(), guard.fence_may_repeat());
    guard.release().await.unwrap();
    token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_increase_although_their_counters_and_floors_are_evicted() {
    for (policy, count, is_bounded) in [
        (ALLKEYS[0], 1, false),
        (ALLKEYS[0], 1, true),
        (ALLKEYS[1], 3, false),
        (ALLKEYS[2], 1, false),
    ] {
        let fleet = with_policy(count, policy);
        let running = client(&fleet).await;
        if is_bounded {
            running.bound_fence_storage().await.unwrap();
        }
        for expected in 1..=3 {
            assert_eq!(use_lock(&running).await, (expected, false), "{policy}");
        }

        let mut last = 3;
        for redlock in [running.clone(), client(&fleet).await, running] {
            fleet.iter().for_each(turn_over);
            let (token, is_flagged) = use_lock(&redlock).await;
            assert!(
                token > last && !is_flagged,
                "{policy}: {token} follows {last}"
            );
            last = token;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_eviction_of_expiring_keys_makes_no_token_jump() {
    for policy in VOLATILE {
        let fleet = with_policy(1, policy);
        let redlock = client(&fleet).await;
        assert_eq!(use_lock(&redlock).await, (1, false));

        turn_over(&fleet[0]);
        let redlock = client(&fleet).await;
        assert_eq!(use_lock(&redlock).await, (2, false), "{policy}");
        assert_eq!(next_token(&redlock, "new").await.number(), 1, "{policy}");
    }
}

/// The second token comes from a counter that exists, and repeats one all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_jumps_off_every_token_after_an_eviction_is_flagged() {
    let fleet = with_policy(1, ALLKEYS[0]);
    let connect = || {
        settings(fleet.urls(), SHORT_MAX_TTL)
            .fence_jump(false)
            .connect()
    };
    assert_eq!(use_lock(&connect().await.unwrap()).await, (1, false));

    turn_over(&fleet[0]);
    for expected in 1..=2 {
        assert_eq!(use_lock(&connect().await.unwrap()).await, (expected, true));
    }
}

/// The floor may come from another master's clock. No pause lets this one catch up with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_after_an_eviction_is_flagged_while_the_clock_is_behind_an_earlier_jump() {
    let fleet = undeclared(1);
    command(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    let (first, _) = use_lock(&ordinary(fleet.urls()).await).await;

    let [_, run_id, since, _] = &marker(&fleet[0])[..] else {
        panic!("no marker");
    };
    let ahead = first + 55_000_000;
    let record = format!("{run_id} {since};floor {ahead}");
    let set = ["SET", "quorumlock:repair", &record];
    fleet[0].command(&set).unwrap();

    let redlock = ordinary(fleet.urls()).await;
    assert_eq!(use_lock(&redlock).await, (ahead + 1, false));
    turn_over(&fleet[0]);

    // The attempt that finds the ledger gone takes a token too.
    assert_eq!(use_lock(&redlock).await, (ahead + 2, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_client_notices_a_new_policy_and_remembers_an_eviction() {
    let fleet = Fleet::start(1);
    let redlock = client(&fleet).await;
    assert_eq!(use_lock(&redlock).await, (1, false));

    // The client relies on the old policy for this long.
    command(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    tokio::time::sleep(Duration::from_millis(100)).await;
    turn_over(&fleet[0]);
    let (jumped, _) = use_lock(&redlock).await;
    assert!(jumped > 1);

    turn_over(&fleet[0]);
    command(&fleet[0], "CONFIG SET maxmemory-policy noeviction");
    command(&fleet[0], "CONFIG RESETSTAT");
    assert!(use_lock(&redlock).await.0 > jumped);
}

/// The token is on masters 0 and 1. One evicts it and the other restarts, so no copy has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_master_is_not_restored_from_one_that_has_evicted() {
    for is_repaired in [true, false] {
        let fleet = with_policy(3, ALLKEYS[0]);
        drop(client(&fleet).await);
        for server in fleet.iter().take(2) {
            command(server, "SET quorumlock:fence:a 41");
        }
        turn_over(&fleet[0]);
        fleet[1].restart();

        // The lock of another client keeps master 0 out of the quorum.
        let redlock = client(&fleet).await;
        until(&redlock, 1, |it| it == Membership::Member).await;
        if is_repaired {
            redlock.repair_masters().await.unwrap();
        }
        command(&fleet[0], "SET a another PX 600000");
        assert!(next_token(&redlock, "a").await.number() > 41);
    }
}
