//! Servers across a network: a lone caller against rslock and sqlx, and the round trips to a first lock.

mod delay;

use crate::clients::Client;
use crate::load::{Load, Side};
use crate::parts::evicting;
use crate::report::Report;
use delay::at_distance;
use quorumlock::postgres::Locks;
use quorumlock::{Lock, Redlock};
use quorumlock_masters::{Fleet, Group, Postgres, Server, Stopwatch};
use rslock::LockManager;
use sqlx::postgres::PgPool;
use std::convert::identity;
use std::time::Duration;

const NEAR: Duration = Duration::from_millis(1);
/// Far above the cost of processing, so that a duration tells the number of round trips.
const FAR: Duration = Duration::from_millis(100);

/// Our rate relative to theirs. It is that of the median cycle, since the proxy's sleeps can overshoot.
async fn compare(ours: impl Client, title: &str, theirs: impl Client) -> f64 {
    println!("one task at {NEAR:?}");
    let load = Load {
        span: Duration::from_millis(400),
        rounds: 11,
        ..Load::of(1)
    };
    let ours = Side("quorumlock", &ours, &[]);
    1.0 / load
        .compare(ours, Side(title, &theirs, &[]))
        .await
        .cycle_p50
}

fn url_at(server: &Server, round_trip: Duration) -> String {
    format!("redis://{}", at_distance(server.address(), round_trip))
}

async fn against_rslock() -> f64 {
    let fleet = Fleet::start(5);
    let urls = Vec::from_iter(fleet.iter().map(|server| url_at(server, NEAR)));
    let redlock = Redlock::connect(urls.clone()).await.unwrap();
    compare(redlock, "rslock", LockManager::new(urls)).await
}

/// Both take a connection from a pool with default settings for each lock.
async fn against_sqlx() -> f64 {
    let server = Postgres::start();
    let proxy = at_distance(server.address(), NEAR).to_string();
    let url = server.url().replace(&server.address().to_string(), &proxy);
    assert_ne!(url, server.url());

    let locks = Locks::connect(&url).await.unwrap();
    compare(locks, "sqlx", PgPool::connect(&url).await.unwrap()).await
}

/// The round trips from before a new handle connects until it holds a lock.
async fn first_lock(url: &str, kind: fn(Lock) -> Lock) -> f64 {
    let watch = Stopwatch::start();
    let redlock = Redlock::connect([url]).await.unwrap();
    let guard = kind(redlock.lock("first")).acquire().await.unwrap();
    let round_trips = watch.elapsed().div_duration_f64(FAR);

    guard.release().await.unwrap();
    round_trips.floor()
}

async fn first_locks(report: &mut Report) {
    println!("round trips to a first lock, on a server in use");
    let server = Server::start();
    let plain = url_at(&server, FAR);

    let user = [
        "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all",
    ];
    server.command(&user).unwrap();
    let with_user = plain.replace("//", "//app:secret@");

    let evicts = evicting::settings("volatile-lru").start().unwrap();

    let group = Group::start(2);
    let operator = Redlock::connect([group.url(0)]).await.unwrap();
    operator.admit_masters(&[0]).await.unwrap();
    drop(operator);
    let replicated = format!("{}?replicas=2", url_at(&group[0], FAR));

    let mut row = async |what, url: &str, kind: fn(Lock) -> Lock, limit| {
        // An earlier client puts the server to use.
        first_lock(url, kind).await;
        report.at_most(what, first_lock(url, kind).await, limit);
    };
    row("a plain lock", &plain, identity, 5.0).await;
    row("with fencing", &plain, Lock::fenced, 6.0).await;
    row("with a user name", &with_user, identity, 6.0).await;
    row("with eviction", &url_at(&evicts, FAR), identity, 6.0).await;
    row("with two replicas", &replicated, identity, 8.0).await;
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    report.at_least("cycles/s, ratio to rslock", against_rslock().await, 0.85);
    report.at_least("cycles/s, ratio to sqlx", against_sqlx().await, 1.2);
    first_locks(report).await;
}
