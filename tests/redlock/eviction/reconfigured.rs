//! An operator changes the memory settings of a server that is in use.

use super::{LEDGER, assert_held, command, evicting, holder_and_rival, listed, overflow};
use crate::fixture::{GENEROUS, builder_for, connect_all_with};
use crate::support::{connect_all, eventually, ms, secs, user_without};
use futures_util::future::join_all;
use quorumlock::{Guard, Redlock, Restarts};
use quorumlock_masters::{Fleet, Server};

/// Longer than a grant relies on a reading of the policy.
const STALE: std::time::Duration = ms(150);

fn unlimited(count: usize, policy: &str) -> Fleet {
    Fleet::with(count, |_| {
        Server::builder().args(["--maxmemory-policy", policy])
    })
    .unwrap()
}

fn set_policy(fleet: &Fleet, policy: &str) {
    for server in fleet.iter() {
        command(server, &format!("CONFIG SET maxmemory-policy {policy}"));
    }
}

/// The ID of the socket that the only handle uses. It tries a second one whenever a reply is late.
fn oldest_socket(server: &Server) -> u64 {
    let clients = command(server, "CLIENT LIST").text();
    let sockets = clients.lines().filter(|it| it.contains("name=quorumlock"));
    let ids = sockets.filter_map(|it| it.strip_prefix("id=")?.split(' ').next()?.parse().ok());
    ids.min().unwrap()
}

async fn hold(redlock: &Redlock) -> Guard {
    redlock.lock("a").ttl(secs(60)).acquire().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_memory_limit_gives_no_second_holder() {
    for (policy, count) in [("volatile-lru", 1), ("volatile-ttl", 3), ("allkeys-lru", 1)] {
        let fleet = unlimited(count, policy);
        let (holder, rival) = holder_and_rival(&fleet).await;
        let _guard = hold(&holder).await;
        assert!(eventually(GENEROUS, || listed(&fleet[0]) == ["a"]).await);

        overflow(&fleet);
        let error = rival.lock("a").try_acquire().await.unwrap_err();
        assert!(error.is_held() || policy == "allkeys-lru", "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acl_without_the_ledger_is_refused_only_once_there_is_a_limit() {
    let fleet = unlimited(1, "volatile-lru");
    let builder = builder_for(user_without(&fleet, &["~quorumlock:ledger"]));
    let redlock = connect_all_with(builder.prefix("locks:")).await;
    let _guard = redlock.lock("a").try_acquire().await.unwrap();
    let notices = redlock.take_notices().join("\n");
    assert!(notices.contains("once it has a memory limit"), "{notices}");

    overflow(&fleet);
    tokio::time::sleep(STALE).await;
    let error = redlock.lock("b").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("~quorumlock:ledger"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_evicts_at_once_gives_no_second_holder() {
    for (count, is_rival_new) in [(1, false), (1, true), (3, false)] {
        let fleet = Fleet::start(count);
        let (holder, mut rival) = holder_and_rival(&fleet).await;
        let _guard = hold(&holder).await;
        fleet.assert_key_on_all("a", GENEROUS);
        assert_held(rival.lock("a"), "before the change").await;

        set_policy(&fleet, "volatile-lru");
        overflow(&fleet);
        tokio::time::sleep(STALE).await;
        if is_rival_new {
            rival = builder_for(fleet.urls()).build().unwrap();
        }
        assert_held(rival.lock("a"), &format!("{count} {is_rival_new}")).await;
    }
}

/// The ledger is old, but lacks the locks from the time between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ledger_that_is_left_from_an_earlier_policy_is_not_trusted() {
    let fleet = evicting(1, "volatile-lru");
    drop(hold(&connect_all(fleet.urls()).await).await);

    set_policy(&fleet, "noeviction");
    let holder = connect_all(fleet.urls()).await;
    let _guard = hold(&holder).await;
    assert!(fleet[0].exists(LEDGER) && listed(&fleet[0]).is_empty());

    set_policy(&fleet, "volatile-lru");
    overflow(&fleet);
    let rival = builder_for(fleet.urls()).build().unwrap();
    assert_held(rival.lock("a"), "after the second change").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_policy_fails_no_try_and_costs_no_lock_or_connection() {
    for restarts in [Restarts::Guarded, Restarts::Off] {
        let fleet = Fleet::start(1);
        let redlock = connect_all_with(builder_for(fleet.urls()).restarts(restarts)).await;
        let guard = hold(&redlock).await;
        let socket = oldest_socket(&fleet[0]);

        for policy in ["volatile-lru", "allkeys-lru", "noeviction"] {
            set_policy(&fleet, policy);
            tokio::time::sleep(STALE).await;

            let tries = (0..1_000).map(|number| redlock.lock(format!("{policy}{number}")));
            let guards = join_all(tries.map(|lock| lock.try_acquire())).await;
            let guards = Vec::from_iter(guards.into_iter().map(Result::unwrap));
            let expected = if policy == "noeviction" { 0 } else { 1_000 };
            let entries = listed(&fleet[0]);
            assert_eq!(
                entries.iter().filter(|it| it.starts_with(policy)).count(),
                expected
            );
            join_all(guards.iter().map(Guard::release)).await;
        }
        guard.extend(secs(60)).await.unwrap();
        assert_eq!(oldest_socket(&fleet[0]), socket, "{restarts:?}");
    }
}
