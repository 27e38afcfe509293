//! Closing a handle: releases in flight, and the connections that remain.

use crate::pool::{hold, relayed_database};
use crate::support::PATIENCE;
use crate::waiting::until;
use crate::{client, locks, ms};
use quorumlock::postgres::Locks;
use quorumlock_masters::{Rule, Stopwatch};
use std::time::Duration;

#[tokio::test]
#[ignore = "needs postgres"]
async fn close_waits_for_a_release_in_flight_up_to_its_limit() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let guard = locks.lock("job").acquire().await.unwrap();

    relay.requests(Rule::Hold);
    drop(guard);
    assert!(!locks.close(ms(10)).await.is_empty());

    let (pending, ()) = tokio::join!(biased; locks.close(PATIENCE), async { relay.heal() });
    assert!(pending.is_empty());
}

/// How long the drops after `close` wait in all, and again the one that ends the last hold.
const DROP_BUDGET: Duration = ms(250);

#[tokio::test]
#[ignore = "needs postgres"]
async fn after_close_a_drop_waits_for_its_release() {
    let (database, relay, url) = relayed_database();
    let rival = client(database.url()).await;
    let locks = Locks::connect(url).await.unwrap();
    let guard = locks.lock(7).acquire().await.unwrap();
    assert!(locks.close(PATIENCE).await.is_empty());
    relay.requests(Rule::Delay(ms(100)));

    let watch = Stopwatch::start();
    drop(guard);
    let took = watch.elapsed();

    // On a busy host, the time can run out first.
    let taken = rival.query_one("SELECT pg_try_advisory_lock(7)", &[]).await;
    let is_released: bool = taken.unwrap().get(0);
    assert!(is_released || took >= DROP_BUDGET, "{took:?}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn after_close_drops_give_up_on_a_hung_server() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let mut guards = hold(&locks, 5).await;
    let last = guards.pop();
    assert!(locks.close(PATIENCE).await.is_empty());
    relay.requests(Rule::Hold);

    for guards in [guards, Vec::from_iter(last)] {
        let watch = Stopwatch::start();
        drop(guards);
        let took = watch.elapsed();
        assert!((DROP_BUDGET..PATIENCE).contains(&took), "{took:?}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_closed_handle_keeps_and_opens_no_connection() {
    let (database, locks) = locks().await;
    let guards = hold(&locks, 2).await;

    guards[0].release().await.unwrap();
    assert!(locks.close(PATIENCE).await.is_empty());
    assert!(guards[1].is_held());
    guards[1].release().await.unwrap();
    assert!(locks.holders(0).await.unwrap_err().is_closed());

    // The handle and its guards still exist.
    let is_alone = "NOT EXISTS (SELECT FROM pg_stat_activity \
                    WHERE datname = current_database() AND pid <> pg_backend_pid())";
    until(&client(database.url()).await, is_alone).await;
}
