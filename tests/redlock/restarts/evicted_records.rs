//! An `allkeys-*` cache that was promoted or has a replica evicts the marker or the lineage.

use super::failover::{follow, pair};
use super::{command, marker, next_token, ordinary, quarantine_of};
use crate::fixture::{GENEROUS, builder_for, connect_with};
use crate::support::{eventually, secs, user_without};
use quorumlock::{QuarantineCause, Restarts};
use quorumlock_masters::{Fleet, Server};

const LINEAGE: &str = "quorumlock:lineage";

/// The first server is a promoted cache with a replica, which has evicted keys. An operator has admitted it.
async fn promoted_cache() -> Fleet {
    let servers = pair();

    // An eviction takes any key, so the statistics get theirs before the server is in use.
    command(&servers[0], "CONFIG SET maxmemory-policy allkeys-lru");
    command(&servers[0], "CONFIG SET maxmemory 1");
    assert!(eventually(GENEROUS, || servers[0].keys().is_empty()).await);
    command(&servers[0], "CONFIG SET maxmemory 1gb");

    follow(&servers[0], &servers[1]);
    command(&servers[0], "REPLICAOF NO ONE");
    follow(&servers[1], &servers[0]);

    let operator = builder_for([servers[0].url()]).restarts(Restarts::Off);
    connect_with(operator)
        .await
        .admit_masters(&[0])
        .await
        .unwrap();
    servers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_knows_the_process_pays_a_roll_call_at_most() {
    for missing in [&[][..], &["&quorumlock:roll:*"]] {
        let servers = promoted_cache().await;
        let builder = builder_for(user_without(&servers[..1], missing)).prefix("locks:");
        let redlock = connect_with(builder).await;
        let mut last = next_token(&redlock, "a").await;

        for lost in [
            LINEAGE,
            "quorumlock:member",
            "quorumlock:member quorumlock:lineage",
        ] {
            command(&servers[0], &format!("DEL {lost}"));
            let token = next_token(&redlock, "a").await;
            assert!(token > last, "{missing:?} {lost}");
            last = token;

            // It has written both again.
            next_token(&ordinary([servers[0].url()]).await, "b").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_keeps_the_lineage_in_use_and_writes_it_again() {
    let servers = promoted_cache().await;
    let server: &Server = &servers[0];
    let redlock = ordinary([server.url()]).await;
    let _guard = redlock.lock("a").ttl(secs(60)).acquire().await.unwrap();
    let admitted = marker(server);

    let monitor = server.monitor().unwrap();
    let is_read = |line: &String| line.contains(&format!(r#""GET" "{LINEAGE}""#));
    assert!(eventually(GENEROUS, || monitor.lines().iter().any(is_read)).await);

    command(server, &format!("DEL {LINEAGE}"));
    assert!(eventually(GENEROUS, || server.exists(LINEAGE)).await);
    assert_eq!(marker(server), admitted);
}

/// It cannot tell that from a first promotion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_client_quarantines_without_blaming_a_failover() {
    let servers = promoted_cache().await;
    command(&servers[0], &format!("DEL {LINEAGE}"));

    let cause = quarantine_of(&ordinary([servers[0].url()]).await).await;
    assert_eq!(cause, QuarantineCause::Unknown);
}
