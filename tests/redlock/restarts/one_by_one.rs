//! Several masters lose their markers one after another, and a client notices each loss by itself.

use super::evicted::{turn_over, with_policy};
use super::{command, flush, is_quarantined, next_token, ordinary, quarantine_of, secs, until};
use crate::support::await_admission;
use quorumlock::QuarantineCause;
use quorumlock_masters::{Close, Fleet, Relay};

/// A roll call would not wait for this holder, whose lock is still valid.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flushes_in_turn_keep_a_rival_from_the_lock_of_a_disconnected_holder() {
    let fleet = Fleet::start(3);
    let relays = Vec::from_iter(fleet.iter().map(|server| Relay::to(server.address())));
    let holder = ordinary(relays.iter().map(Relay::url)).await;
    let rival = ordinary(fleet.urls()).await;
    tokio::join!(await_admission(&holder), await_admission(&rival));
    let guard = holder.lock("a").ttl(secs(60)).acquire().await.unwrap();

    for relay in &relays {
        relay.refuse(true);
        relay.cut(Close::Reset);
    }
    for master in 0..3 {
        flush(&fleet[master..=master]);
        rival.lock("a").try_acquire().await.unwrap_err();
    }
    assert_eq!(quarantine_of(&rival).await, QuarantineCause::Flush);
    assert!(guard.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evictions_in_turn_cost_a_roll_call_once_a_quorum_needs_the_master() {
    let fleet = with_policy(3, "allkeys-lru");
    let redlock = ordinary(fleet.urls()).await;
    await_admission(&redlock).await;
    let mut last = next_token(&redlock, "a").await;

    for server in fleet.iter() {
        turn_over(server);
        command(server, "DEL quorumlock:member");
        let token = next_token(&redlock, "a").await;
        assert!(token > last, "{token} follows {last}");
        last = token;

        // The others have a quorum without the first.
        until(&redlock, 0, is_quarantined).await;
    }
    assert!(next_token(&ordinary(fleet.urls()).await, "a").await > last);
}
