//! An adopted token can be any text, and the ledger must not take one for another.

use super::{LEDGER, assert_held, command, evicting, holder_and_rival, listed, overflow};
use crate::support::{connect_all, secs};
use quorumlock::{Guard, Parts, Redlock, Released};
use quorumlock_masters::Server;

/// A holder's token, and another one.
const LOOKALIKES: [(&str, &str); 10] = [
    ("a:1", "a"),
    ("a:b", "a"),
    ("a:", "a"),
    ("a:1\0", "a"),
    ("a", "a:1"),
    ("a b", "b"),
    ("a b", "a_b"),
    ("a_b", "a b"),
    ("abc", "a.*"),
    ("%d[(", "%d"),
];

/// Takes over a lock that another library has set.
async fn adopt(redlock: &Redlock, server: &Server, token: &str) -> Guard {
    server.command(&["SET", "a", token, "PX", "60000"]).unwrap();
    let parts = Parts::new("a", token).ttl(secs(60));
    redlock.adopt(parts).await.unwrap()
}

fn entries(server: &Server) -> String {
    command(server, &format!("HGET {LEDGER} a")).text()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_removes_only_the_entry_of_its_own_token() {
    // The second client finds that the master cannot evict, and so releases with another script.
    let fleet = evicting(1, "volatile-lru");
    let keeper = connect_all(fleet.urls()).await;
    command(&fleet[0], "CONFIG SET maxmemory-policy noeviction");
    let other = connect_all(fleet.urls()).await;
    command(&fleet[0], "CONFIG SET maxmemory-policy volatile-lru");

    for (token, lookalike) in LOOKALIKES {
        for releaser in [&keeper, &other] {
            drop(adopt(&keeper, &fleet[0], token).await.into_parts());
            let before = entries(&fleet[0]);

            let released = releaser.release("a", lookalike).await.unwrap();
            assert_ne!(released, Released::WasOurs);
            assert_eq!(entries(&fleet[0]), before, "{token:?}, {lookalike:?}");

            releaser.release("a", token).await.unwrap();
            assert_eq!(listed(&fleet[0]), [""; 0], "{token:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_and_a_release_find_their_entry_behind_that_of_a_longer_token() {
    let fleet = evicting(1, "volatile-lru");
    let redlock = connect_all(fleet.urls()).await;
    let longer = " a:1:9000000000000";
    let both = format!("{longer} a:9000000000001");
    fleet[0].command(&["HSET", LEDGER, "a", &both]).unwrap();

    let guard = adopt(&redlock, &fleet[0], "a").await;
    assert_eq!(entries(&fleet[0]), format!(" a:9000000000001{longer}"));

    guard.release().await.unwrap();
    assert_eq!(entries(&fleet[0]), longer);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_token_that_looks_like_a_reader_s_keeps_readers_out() {
    let fleet = evicting(1, "volatile-lru");
    let (holder, rival) = holder_and_rival(&fleet).await;

    for token in ["shared-1".to_owned(), format!("shared-{}", "A".repeat(32))] {
        let guard = adopt(&holder, &fleet[0], &token).await;
        overflow(&fleet);
        assert_held(rival.lock("a").shared(), &token).await;
        guard.release().await.unwrap();
    }
}
