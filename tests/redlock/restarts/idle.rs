//! A handle without locks or waiters sends nothing, and is as safe afterwards as a busy one.

use super::evicted::with_policy;
use super::failover::{follow, pair};
use super::{command, is_quarantined, next_token, ordinary, quarantine_of, secs, until};
use crate::fixture::builder_for;
use crate::support::user_without;
use futures_util::future::join_all;
use quorumlock_masters::{Fleet, Relay, Server};
use tokio::time::sleep;

/// Shorter than the promised minute.
async fn fall_silent() {
    sleep(secs(45)).await;
}

/// The commands since the previous call, except a replica's and this function's.
fn commands(server: &Server) -> String {
    let statistics = command(server, "INFO commandstats").text();
    command(server, "CONFIG RESETSTAT");
    let is_own = |line: &str| {
        ["cmdstat_config", "cmdstat_replconf", "#"]
            .iter()
            .any(|it| line.starts_with(it))
    };
    String::from_iter(statistics.lines().filter(|line| !is_own(line)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_handle_is_silent_but_still_objects_to_a_restart() {
    let servers = pair();
    follow(&servers[1], &servers[0]);
    let fleets = [Fleet::start(1), with_policy(1, "allkeys-lru")];
    let plain = [&fleets[0][0], &fleets[1][0], &servers[0]];
    let handles = join_all(plain.map(|server| ordinary([server.url()]))).await;
    join_all(handles.iter().map(|redlock| next_token(redlock, "a"))).await;

    // An operator has yet to allow these two the marker and the ledger.
    let refusing = [
        ("~quorumlock:member", "noeviction"),
        ("~quorumlock:ledger", "volatile-lru"),
    ];
    let refusing = refusing.map(|(rule, policy)| {
        let fleet = with_policy(1, policy);
        command(&fleet[0], "CONFIG SET maxmemory 1gb");
        let builder = builder_for(user_without(&fleet, &[rule])).prefix("locks:");
        (builder.build().unwrap(), fleet, rule)
    });
    for (redlock, ..) in &refusing {
        redlock.lock("a").try_acquire().await.unwrap_err();
    }

    fall_silent().await;
    let all = plain
        .into_iter()
        .chain(refusing.iter().map(|(_, fleet, _)| &fleet[0]));
    all.clone().for_each(|server| drop(commands(server)));
    sleep(secs(12)).await;
    for server in all {
        let sent = commands(server);
        assert_eq!(sent, "");
    }

    fleets[0][0].restart();
    until(&handles[0], 0, is_quarantined).await;
    for redlock in &handles[1..] {
        drop(redlock.lock("a").try_acquire().await.unwrap());
    }
    for (redlock, fleet, rule) in &refusing {
        command(&fleet[0], &format!("ACL SETUSER quorumlock {rule}"));
        drop(redlock.lock("a").try_acquire().await.expect(rule));
    }
}

/// A relay stands for the name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_silent_handle_takes_no_lock_from_a_replaced_primary() {
    let replace = async |case: &str| {
        let (servers, spares) = (pair(), pair());
        let (old, new) = (&servers[0], &servers[1]);
        if case != "late replica" {
            follow(new, old);
        }
        let name = Relay::to(old.address());
        let redlock = ordinary([name.url()]).await;
        next_token(&redlock, "b").await;

        fall_silent().await;
        if case == "late replica" {
            follow(new, old);
        }
        command(new, "REPLICAOF NO ONE");
        name.move_to(new.address());

        if case == "same address" {
            command(
                &spares[0],
                &format!("CONFIG SET replica-announce-port {}", new.port()),
            );
            follow(&spares[0], old);
        } else if case == "no connection" {
            name.refuse(true);
            redlock.lock("a").try_acquire().await.unwrap_err();
            name.refuse(false);
            until(&redlock, 0, is_quarantined).await;
        }
        quarantine_of(&redlock).await;
        assert!(!old.exists("a"));
    };
    join_all(["plain", "late replica", "same address", "no connection"].map(replace)).await;
}
