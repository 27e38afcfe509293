//! Which masters get a ledger, and which are refused for the lack of one.

use super::{LEDGER, assert_held, command, evicting, listed, overflow};
use crate::fixture::{GENEROUS, builder_for, connect_all_with, connect_with};
use crate::support::{calls, connect_all, eventually, secs, user_without};
use quorumlock::{ErrorKind, Redlock};
use quorumlock_masters::{Fleet, Server, Stopwatch};

const LEDGER_RULES: [&str; 5] = ["+hget", "+hset", "+hdel", "+hscan", "~quorumlock:ledger"];

async fn service(urls: Vec<String>) -> Redlock {
    connect_all_with(builder_for(urls).prefix("locks:")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_cannot_evict_gets_the_plain_set_under_any_acl() {
    for settings in [
        ["--maxmemory", "8mb", "--maxmemory-policy", "noeviction"],
        ["--maxmemory", "0", "--maxmemory-policy", "allkeys-lru"],
    ] {
        let fleet = Fleet::with(1, |_| Server::builder().args(settings)).unwrap();
        let redlock = service(user_without(&fleet, &LEDGER_RULES)).await;

        let scripts = calls(&fleet[0], "eval");
        let _guard = redlock.lock("a").try_acquire().await.unwrap();
        assert_eq!(calls(&fleet[0], "eval"), scripts, "{settings:?}");
        assert!(!fleet[0].exists(LEDGER));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_shipped_acl_keeps_the_ledger_with_or_without_info() {
    for missing in [&[][..], &["+info"]] {
        let fleet = evicting(1, "volatile-lru");
        let urls = user_without(&fleet, missing);
        let (holder, rival) = (service(urls.clone()).await, service(urls).await);

        let _guard = holder.lock("a").acquire().await.unwrap();
        overflow(&fleet);
        assert_held(rival.lock("a"), &format!("{missing:?}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hidden_policy_is_not_refused_without_the_ledger() {
    let fleet = Fleet::start(1);
    let redlock = service(user_without(&fleet, &["+info", "~quorumlock:ledger"])).await;
    drop(redlock.lock("a").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicting_master_is_refused_without_any_one_of_the_ledger_s_permissions() {
    let fleet = evicting(1, "volatile-lru");
    for rule in LEDGER_RULES {
        let builder = builder_for(user_without(&fleet, &[rule])).prefix("locks:");
        let redlock = builder.build().unwrap();

        let error = redlock.lock("a").acquire().await.unwrap_err();
        assert_ne!(error.kind(), ErrorKind::GaveUp);
        for remedy in [
            "noeviction",
            "+hget +hset +hdel +hscan",
            "~quorumlock:ledger",
        ] {
            assert!(error.to_string().contains(remedy), "{rule}: {error}");
        }
        assert!(!fleet[0].exists("locks:a"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_remedy_ends_the_refusal_for_a_running_client() {
    for remedy in [
        "ACL SETUSER quorumlock ~quorumlock:ledger",
        "CONFIG SET maxmemory-policy noeviction",
    ] {
        let fleet = evicting(1, "volatile-lru");
        let builder = builder_for(user_without(&fleet, &["~quorumlock:ledger"]));
        let redlock = builder.prefix("locks:").build().unwrap();
        assert!(redlock.lock("a").try_acquire().await.is_err());

        command(&fleet[0], remedy);
        let watch = Stopwatch::start();
        while let Err(error) = redlock.lock("a").try_acquire().await {
            assert!(watch.elapsed() < GENEROUS, "{remedy}: {error}");
            tokio::time::sleep(secs(1) / 10).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_minority_that_forbids_the_ledger_stops_no_lock() {
    let fleet = Fleet::start(3);
    command(&fleet[0], "CONFIG SET maxmemory 8mb");
    command(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    let builder = builder_for(user_without(&fleet, &LEDGER_RULES)).prefix("locks:");

    let redlock = connect_with(builder).await;
    let _guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(fleet.holders("locks:a"), [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn running_clients_follow_a_new_policy_and_enter_the_locks_that_they_hold() {
    let fleet = Fleet::start(1);
    let holder = connect_all(fleet.urls()).await;
    let guard = holder.lock("a").ttl(secs(60)).without_watchdog();
    let guard = guard.acquire().await.unwrap();

    command(&fleet[0], "CONFIG SET maxmemory 8mb");
    command(&fleet[0], "CONFIG SET maxmemory-policy volatile-lru");
    assert!(eventually(3 * GENEROUS, || listed(&fleet[0]) == ["a"]).await);
    assert!(guard.is_held());

    overflow(&fleet);
    assert_held(
        connect_all(fleet.urls()).await.lock("a"),
        "after the change",
    )
    .await;
}
