//! Servers across a network: a lone caller against rslock and sqlx, and the round trips to a first lock.
//!
//! The two clients take turns, and each ratio is the median over the pairs of rounds. `--check`
//! exits with 1 if a limit is missed.

mod delay;

use delay::at_distance;
use quorumlock::Redlock;
use quorumlock::postgres::Locks;
use quorumlock_bench::{Report, median, percentile};
use quorumlock_masters::{Fleet, Group, Postgres, Server, Stopwatch};
use rslock::LockManager;
use sqlx::postgres::{PgAdvisoryLock, PgPool};
use std::process::ExitCode;
use std::time::Duration;

const NEAR: Duration = Duration::from_millis(1);
/// Far above the cost of processing, so that a duration tells the number of round trips.
const FAR: Duration = Duration::from_millis(100);
const PAIRS: usize = 11;
const ROUND: Duration = Duration::from_millis(400);
const TTL: Duration = Duration::from_secs(30);

/// The median time of a cycle during one round, in microseconds.
async fn cycle_time(cycle: &impl AsyncFn()) -> f64 {
    let (round, mut samples) = (Stopwatch::start(), Vec::new());
    while round.elapsed() < ROUND {
        let watch = Stopwatch::start();
        cycle().await;
        samples.push(watch.elapsed());
    }
    percentile(&mut samples, 50)
}

/// Our rate of cycles, relative to theirs.
async fn compare(name: &str, ours: impl AsyncFn(), theirs: impl AsyncFn()) -> f64 {
    let mut pairs = [[0.0; 2]; PAIRS];
    for pair in &mut pairs {
        *pair = [cycle_time(&ours).await, cycle_time(&theirs).await];
    }

    let [ours, theirs] = [0, 1].map(|side| median(&pairs.map(|pair| pair[side])));
    println!("a cycle: quorumlock {ours:.0} µs, {name} {theirs:.0} µs");
    median(&pairs.map(|[ours, theirs]| theirs / ours))
}

fn url_at(server: &Server, round_trip: Duration) -> String {
    format!("redis://{}", at_distance(server.address(), round_trip))
}

async fn against_rslock() -> f64 {
    let fleet = Fleet::start(5);
    let urls = Vec::from_iter(fleet.iter().map(|server| url_at(server, NEAR)));
    let redlock = Redlock::connect(urls.clone()).await.unwrap();
    let manager = LockManager::new(urls);

    let ours = async || {
        let guard = redlock.lock("ours").ttl(TTL).acquire().await.unwrap();
        guard.release().await.unwrap();
    };
    let theirs = async || {
        let lock = manager.lock(b"theirs", TTL).await.unwrap();
        manager.unlock(&lock).await;
    };
    compare("rslock", ours, theirs).await
}

/// Both take a connection from a pool with default settings for each lock.
async fn against_sqlx() -> f64 {
    let server = Postgres::start();
    let proxy = at_distance(server.address(), NEAR).to_string();
    let url = server.url().replace(&server.address().to_string(), &proxy);
    assert_ne!(url, server.url());
    let locks = Locks::connect(&url).await.unwrap();
    let pool = PgPool::connect(&url).await.unwrap();

    let ours = async || {
        let guard = locks.lock("ours").acquire().await.unwrap();
        guard.release().await.unwrap();
    };
    let theirs = async || {
        let lock = PgAdvisoryLock::new("theirs");
        let guard = lock.acquire(pool.acquire().await.unwrap()).await.unwrap();
        guard.release_now().await.unwrap();
    };
    compare("sqlx", ours, theirs).await
}

/// The round trips from before a new handle connects until it holds a lock.
async fn first_lock(url: &str) -> f64 {
    let watch = Stopwatch::start();
    let redlock = Redlock::connect([url]).await.unwrap();
    let guard = redlock.lock("first").acquire().await.unwrap();
    let round_trips = watch.elapsed().div_duration_f64(FAR);

    guard.release().await.unwrap();
    round_trips.floor()
}

async fn first_locks(report: &mut Report) {
    let server = Server::start();
    let url = url_at(&server, FAR);
    let trips = first_lock(&url).await;
    report.at_most("round trips to a first lock, a new server", trips, 9.0);
    let trips = first_lock(&url).await;
    report.at_most("the same on a server in use", trips, 5.0);

    let group = Group::start(2);
    let operator = Redlock::connect([group.url(0)]).await.unwrap();
    operator.admit_masters(&[0]).await.unwrap();
    drop(operator);
    let url = format!("{}?replicas=2", url_at(&group[0], FAR));
    let trips = first_lock(&url).await;
    report.at_most("the same on a group that was just admitted", trips, 8.0);
    let trips = first_lock(&url).await;
    report.at_most("the same on a group in use", trips, 8.0);
}

#[tokio::main]
async fn main() -> ExitCode {
    let mut report = Report::default();
    let ratio = against_rslock().await;
    report.at_least("cycles/s at 1 ms, one task, ratio to rslock", ratio, 0.85);
    let ratio = against_sqlx().await;
    report.at_least("cycles/s at 1 ms, one task, ratio to sqlx", ratio, 1.2);
    first_locks(&mut report).await;
    report.finish()
}
