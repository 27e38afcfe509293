//! A plain URL whose name moves to a promoted replica, while the old primary stays up.
//!
//! A relay stands for the name.

use super::failover::{follow, pair};
use super::{command, is_quarantined, marker, ordinary, secs, settings, until};
use crate::fixture::{GENEROUS, connect_all_with};
use crate::support::eventually;
use quorumlock::Membership;
use quorumlock_masters::{Relay, Server};

/// The quarantine lasts a minute, so the clients must have left the old primary well before that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_follow_the_name_before_the_quarantine_ends() {
    let servers = pair();
    let (old, new) = (&servers[0], &servers[1]);
    follow(new, old);
    let name = Relay::to(old.address());
    let holder = ordinary([name.url()]).await;
    let idle = ordinary([name.url()]).await;
    let guard = holder.lock("a").acquire().await.unwrap();
    assert!(eventually(GENEROUS, || new.exists("a")).await);

    command(new, "REPLICAOF NO ONE");
    name.move_to(new.address());
    let have_followed = || {
        [&holder, &idle]
            .iter()
            .all(|it| is_quarantined(it.memberships()[0]))
    };
    assert!(eventually(secs(25), have_followed).await);

    // The key was replicated, so the holder keeps its lock on the new primary.
    guard.extend(secs(50)).await.unwrap();
    assert!(new.pttl("a") > Some(secs(30)) && old.pttl("a") <= Some(secs(30)));
    assert!(idle.lock("b").try_acquire().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_came_after_the_client_counts_too() {
    let servers = pair();
    let (old, new) = (&servers[0], &servers[1]);
    let name = Relay::to(old.address());
    let idle = connect_all_with(settings([name.url()], secs(60))).await;

    follow(new, old);
    command(new, "REPLICAOF NO ONE");
    name.move_to(new.address());
    assert!(eventually(secs(25), || is_quarantined(idle.memberships()[0])).await);
}

/// The name leads first to the same process, and then to a replica of another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_replica_alone_changes_nothing() {
    let servers = pair();
    let (primary, replica) = (&servers[0], &servers[1]);
    follow(replica, primary);
    let name = Relay::to(primary.address());
    let redlock = connect_all_with(settings([name.url()], secs(3))).await;
    let admitted = marker(primary);

    let other = Server::start();
    follow(replica, &other);
    for target in [primary, replica] {
        name.move_to(target.address());
        let opened = name.connections().total;
        assert!(eventually(GENEROUS, || name.connections().total > opened + 1).await);

        until(&redlock, 0, |is| is == Membership::Member).await;
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        assert!(primary.exists("a"));
        guard.release().await.unwrap();
    }
    assert_eq!(marker(primary), admitted);
}
