//! Restart detection without `INFO` on Redis 6, which replicates and saves `SCRIPT LOAD`.

use super::failover::follow;
use super::{command, marker, next_token, ordinary, quarantine_of};
use crate::fixture::{GENEROUS, builder_for, connect_with};
use crate::support::eventually;
use quorumlock::{Membership, QuarantineCause, Restarts};
use quorumlock_masters::{Flavour, Server};

fn start(settings: &str) -> Server {
    let settings = format!("{settings} --user app on >secret ~* +@all -@dangerous");
    let builder = Server::builder().flavour(Flavour::redis_6()).undeclared();
    builder.args(settings.split_whitespace()).start().unwrap()
}

fn url(server: &Server) -> [String; 1] {
    [format!("redis://app:secret@{}", server.address())]
}

/// Promotes `replica` once it has the primary's records, and requires that a new client notices.
async fn assert_failover_is_noticed(primary: &Server, replica: &Server) {
    let records = |server: &Server| (marker(server), server.get("quorumlock:script"));
    assert!(eventually(GENEROUS, || records(replica) == records(primary)).await);
    command(replica, "REPLICAOF NO ONE");

    let cause = quarantine_of(&ordinary(url(replica)).await).await;
    assert_eq!(cause, QuarantineCause::MissingScript);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn a_failover_to_an_attached_replica_is_quarantined() {
    let (primary, replica) = (start(""), start(""));
    follow(&replica, &primary);
    next_token(&ordinary(url(&primary)).await, "b").await;
    assert_failover_is_noticed(&primary, &replica).await;
}

/// Release 0.2 has loaded it with `SCRIPT LOAD`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn a_script_that_the_replica_has_too_is_replaced_without_a_pause() {
    let (primary, replica) = (start(""), start(""));
    follow(&replica, &primary);
    next_token(&ordinary(url(&primary)).await, "b").await;
    let hash = command(&primary, "SCRIPT LOAD return'earlier'").text();
    command(&primary, &format!("SET quorumlock:script {hash}"));

    next_token(&ordinary(url(&primary)).await, "b").await;
    assert_failover_is_noticed(&primary, &replica).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn a_restart_from_the_aof_is_quarantined() {
    let server = start("--appendonly yes --appendfsync always");
    next_token(&ordinary(url(&server)).await, "b").await;
    server.restart();
    assert!(server.exists("quorumlock:member"));

    let cause = quarantine_of(&ordinary(url(&server)).await).await;
    assert_eq!(cause, QuarantineCause::MissingScript);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn a_user_with_info_accepts_the_admission_by_an_operator_without_it() {
    let server = start("");
    let operator = builder_for(url(&server)).restarts(Restarts::Off);
    connect_with(operator)
        .await
        .admit_masters(&[0])
        .await
        .unwrap();

    let redlock = ordinary([server.url()]).await;
    drop(redlock.lock("a").try_acquire().await.unwrap());
}

/// A replica that attaches later gets the script with its snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn the_handle_names_the_failover_that_only_a_user_with_info_notices() {
    let (primary, replica) = (start(""), start(""));
    let redlock = ordinary(url(&primary)).await;
    next_token(&redlock, "b").await;
    assert_eq!(redlock.memberships(), [Membership::Unwatched]);
    let notices = redlock.take_notices().join("\n");
    assert!(notices.contains("can go unnoticed"), "{notices}");

    follow(&replica, &primary);
    command(&replica, "REPLICAOF NO ONE");
    quarantine_of(&ordinary([replica.url()]).await).await;

    // Where nothing has happened, that user does not pause.
    next_token(&ordinary([primary.url()]).await, "b").await;
}
