//! A holder keeps its lock while its primary and a majority of the group are well.

use super::{KEY, acquire, admitted, command, short_timeouts, wipe};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{block_on, eventually, flavours, secs};
use futures_util::future::join_all;
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Group, SentinelGroup, Server};
use std::time::Duration;

const TTL: Duration = secs(60);

/// Closes the connections of clients, but not those of replicas and Sentinels.
pub(super) fn reset_clients(server: &Server) {
    command(server, "CLIENT KILL USER default");
}

/// An extension fails while the client is reconnecting.
pub(super) async fn assert_extends(guard: &Guard) {
    let extended = async {
        while guard.extend(TTL).await.is_err() {
            pause().await
        }
    };
    let outcome = tokio::time::timeout(GROUP_LIMIT / 2, extended).await;
    assert!(outcome.is_ok(), "{:?}", guard.extend(TTL).await);
}

async fn pause() {
    tokio::time::sleep(crate::support::ms(50)).await;
}

/// Waits until an attempt fails with all of these words, and checks that none succeeds.
pub(super) async fn assert_refused_with(redlock: &Redlock, words: &[&str]) {
    let watch = quorumlock_masters::Stopwatch::start();
    loop {
        let error = redlock.lock("b").try_acquire().await.unwrap_err();
        if words.iter().all(|word| error.to_string().contains(word)) {
            return;
        }
        assert!(watch.elapsed() < GROUP_LIMIT / 2, "{words:?}: {error}");
        pause().await;
    }
}

#[test]
fn a_full_primary_extends_and_releases() {
    block_on(async {
        for flavour in flavours() {
            let group = Group::with(2, &Server::builder().flavour(flavour));
            let redlock = admitted(&group.url(0), TTL).await;
            let guards = join_all(["a", "c", "d"].map(|name| acquire(&redlock, name))).await;
            let record = group[0].get("quorumlock:confirm");
            command(&group[0], "CONFIG SET maxmemory 1");
            for extended in join_all(guards.iter().map(|guard| guard.extend(TTL))).await {
                extended.unwrap();
            }
            assert_refused_with(&redlock, &["out of memory"]).await;
            reset_clients(&group[0]);
            assert_extends(&guards[0]).await;
            assert_eq!(guards[0].release().await.unwrap(), Released::WasOurs);
            for node in group.iter() {
                assert_eq!(node.get("quorumlock:confirm"), record);
                assert_eq!(command(node, "PTTL quorumlock:confirm"), "-1");
            }
        }
    });
}

#[test]
fn a_full_primary_without_a_majority_confirms_nothing() {
    block_on(async {
        let group = Group::start(2);
        let redlock = short_timeouts::admitted(&group.url(0), secs(4)).await;
        let guard = acquire(&redlock, "a").await;
        command(&group[0], "CONFIG SET maxmemory 1");
        group[1..].iter().for_each(Server::pause);
        // The key outlasts this TTL, so the extension itself writes nothing.
        let error = guard.extend(secs(1)).await.unwrap_err();
        assert!(error.to_string().contains("0 of the 1 needed"), "{error}");
    });
}

#[test]
fn without_sentinels_a_client_returns_to_its_primary() {
    block_on(async {
        for fault in [Server::kill, Server::pause] {
            let group = SentinelGroup::start(2);
            let redlock = short_timeouts::admitted(&group.url(), TTL).await;
            let guard = acquire(&redlock, "a").await;
            group.sentinels().iter().for_each(fault);
            reset_clients(&group[0]);
            assert_extends(&guard).await;
            join_all(["b", "c", "d"].map(|name| acquire(&redlock, name))).await;
            assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_last_known_primary_grants_nothing_once_it_is_replaced() {
    block_on(async {
        let group = SentinelGroup::start(2);
        let confirmed = short_timeouts::admitted(&group.url(), TTL).await;
        let url = group.url().replace("replicas=2", "replicas=0");
        let unconfirmed = connect_with(short_timeouts::builder(&url, TTL)).await;
        let guard = acquire(&confirmed, "a").await;
        group.sentinels().iter().for_each(Server::kill);
        group.isolate(0);
        group.promote(1);
        reset_clients(&group[0]);
        assert_refused_with(&confirmed, &["not confirmed by its replicas"]).await;
        assert_refused_with(&unconfirmed, &["no primary found"]).await;
        guard.extend(TTL).await.unwrap_err();
    });
}

/// It could be the primary of another group, whose replicas would confirm.
#[test]
fn another_process_at_the_last_known_address_is_not_used() {
    block_on(async {
        let group = SentinelGroup::start(2);
        let redlock = admitted(&group.url(), TTL).await;
        drop(acquire(&redlock, "a").await);
        assert!(eventually(GROUP_LIMIT, || !group[0].exists(KEY)).await);
        group.sentinels().iter().for_each(Server::kill);
        wipe(&group[0]);
        group[0].restart();
        let last = format!("last known primary, {}", group[0].address());
        assert_refused_with(&redlock, &["no primary found", &last, "another process"]).await;
        assert_eq!(command(&group[0], "DBSIZE"), "0");
    });
}
