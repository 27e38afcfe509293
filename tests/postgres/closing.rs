//! Closing a handle: releases in flight, and the connections that remain.

use crate::pool::{hold, relayed_database};
use crate::support::PATIENCE;
use crate::waiting::until;
use crate::{client, locks, ms};
use quorumlock::postgres::Locks;
use quorumlock_masters::Rule;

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
