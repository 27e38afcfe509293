//! Idle connections that the path has dropped without a word, and a slow server, which resembles that.

use crate::pool::{hold, relay_to, relayed_database};
use crate::{RESPONSE_TIMEOUT, ms};
use quorumlock::postgres::Locks;
use quorumlock_masters::{Close, Postgres, Relay, Rule};
use std::time::Duration;

/// The number of idle connections that a handle keeps by default.
const IDLE: i64 = 8;

async fn with_idle_connections(server: &Postgres) -> (Relay, Locks) {
    let (relay, url) = relay_to(server);
    let locks = Locks::connect(url).await.unwrap();
    for guard in hold(&locks, IDLE).await {
        guard.release().await.unwrap();
    }
    (relay, locks)
}

async fn is_granted(locks: &Locks, key: i64, wait: Duration) -> bool {
    locks.lock(key).wait(wait).run(async |_| ()).await.is_ok()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn dropped_connections_fail_only_the_first_request() {
    let server = Postgres::start();
    let (relay, locks) = with_idle_connections(&server).await;

    // The relay's rules would apply to new connections too, so each backend is frozen instead.
    let backends = "SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'quorumlock%'";
    for pid in server.sql(backends).unwrap().lines() {
        crate::signal("-STOP", pid);
    }

    // This wait leaves no time for a second try.
    assert!(!is_granted(&locks, 100, RESPONSE_TIMEOUT).await);
    for key in 101..100 + IDLE {
        assert!(is_granted(&locks, key, RESPONSE_TIMEOUT).await, "{key}");
    }
    assert_eq!(relay.connections().total, 9);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_short_stall_costs_no_idle_connection() {
    let server = Postgres::start();
    let (relay, locks) = with_idle_connections(&server).await;

    relay.answers(Rule::Hold);
    assert!(!is_granted(&locks, 100, ms(100)).await);
    relay.heal();

    relay.refuse(true);
    hold(&locks, IDLE - 1).await;
}

/// The connection closes only when a request is on its way, as when a proxy has forgotten it.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_connection_that_turns_out_to_be_closed_is_replaced() {
    let (_database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let close = async || {
        relay.cut(Close::Finish);
        relay.heal();
    };

    relay.answers(Rule::Hold);
    let (holders, ()) = tokio::join!(biased; locks.holders("job"), close());
    assert!(holders.unwrap().is_empty());

    relay.answers(Rule::Hold);
    let (guard, ()) = tokio::join!(biased; locks.lock("job").try_acquire(), close());
    assert!(guard.unwrap().is_held());
}
