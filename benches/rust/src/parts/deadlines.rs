//! How closely the promised deadlines are kept in real time: a loss after a pause, the end of a
//! PostgreSQL wait, and the answers to a crowd.
//!
//! Tests on real servers allow seconds for these, because they must pass on a busy host. Here each
//! median is compared with its promise.

use crate::numbers::median;
use crate::report::Report;
use quorumlock::{any, postgres};
use quorumlock_masters::{ClientProcess, Fleet, Postgres, Stopwatch, pause, say};
use std::time::Duration;

const ROUNDS: usize = 9;
/// How soon after a pause a holder hears of its loss (rule R15).
const RESUME_LIMIT: Duration = Duration::from_millis(250);
const TTL: Duration = Duration::from_secs(1);
const WAIT: Duration = Duration::from_millis(300);
/// How long after its deadline a PostgreSQL wait still listens for a reply.
const REPLY_GRACE: Duration = Duration::from_millis(250);
/// Room for timers and for reading who holds the lock: 30 ms on a wait of 300 ms.
const TOLERANCE: f64 = 1.1;
/// Set in the process that holds a lock: the URLs of its servers.
const HOLDER: &str = "QUORUMLOCK_BENCH_HOLDER";

async fn hold_until_lost(urls: &str) {
    let locks = any::Locks::connect(urls.split(',')).await.unwrap();
    let name = format!("paused:{}", std::process::id());
    let guard = locks.lock(name).ttl(TTL).acquire().await.unwrap();
    say("held");

    guard.lost().await;
    say("lost");
}

/// The time from resuming a holder until it reports its loss, relative to the promise.
fn loss_after_pause(urls: &str) -> f64 {
    let round = |_| {
        let mut holder = ClientProcess::start("deadlines", &[(HOLDER, urls)]);
        assert_eq!(holder.line().unwrap(), "held");
        holder.pause();
        pause(TTL);

        let watch = Stopwatch::start();
        holder.resume();
        assert_eq!(holder.line().unwrap(), "lost");
        watch.elapsed().div_duration_f64(RESUME_LIMIT)
    };
    median(&Vec::from_iter((0..ROUNDS).map(round)))
}

/// The length of a wait for a held lock. With `falls_silent`, the server stops halfway through it.
async fn length_of_wait(server: &Postgres, falls_silent: bool) -> Duration {
    let holders = postgres::Locks::connect(server.url()).await.unwrap();
    let waiters = postgres::Locks::connect(server.url()).await.unwrap();
    let guard = holders.lock("busy").acquire().await.unwrap();

    let mut lengths = Vec::new();
    for _ in 0..ROUNDS {
        let waiting = waiters.lock("busy").wait(WAIT).acquire();
        let waiting = tokio::spawn(async move {
            let watch = Stopwatch::start();
            assert!(waiting.await.unwrap_err().is_wait_timeout());
            watch.elapsed().as_secs_f64()
        });

        if falls_silent {
            tokio::time::sleep(WAIT / 2).await;
            server.pause();
        }
        lengths.push(waiting.await.unwrap());
        server.resume();
    }

    guard.release().await.unwrap();
    Duration::from_secs_f64(median(&lengths))
}

/// How many of 1,000 requests for a held lock are not told so within a wait of one second.
async fn uninformed_in_crowd(urls: &str) -> f64 {
    let holders = any::Locks::connect(urls.split(',')).await.unwrap();
    let waiters = any::Locks::connect(urls.split(',')).await.unwrap();
    let _guard = holders.lock("crowded").acquire().await.unwrap();

    let lock = |seconds| waiters.lock("crowded").wait(Duration::from_secs(seconds));
    let kinds = [lock(1), lock(1).shared(), lock(0)];
    let crowd = kinds
        .into_iter()
        .cycle()
        .take(1_000)
        .map(any::Lock::acquire);
    let results = tokio::task::JoinSet::from_iter(crowd).join_all().await;

    let errors = results.into_iter().map(Result::unwrap_err);
    errors.map(|error| f64::from(!error.is_held())).sum()
}

pub(super) fn run(report: &mut Report) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    if let Ok(urls) = std::env::var(HOLDER) {
        return runtime.block_on(hold_until_lost(&urls));
    }

    let fleet = Fleet::start(3);
    let server = Postgres::start();

    println!("a loss after a pause, relative to {RESUME_LIMIT:?}");
    let masters = fleet.urls().join(",");
    report.at_most("three masters", loss_after_pause(&masters), 1.0);
    report.at_most("PostgreSQL", loss_after_pause(&server.url()), 1.0);

    println!("members of a crowd that heard of no holder within a second");
    for (what, urls) in [("three masters", masters), ("PostgreSQL", server.url())] {
        report.at_most(what, runtime.block_on(uninformed_in_crowd(&urls)), 0.0);
    }

    println!("a PostgreSQL wait of {WAIT:?}");
    let length = runtime.block_on(length_of_wait(&server, false));
    let ratio = length.div_duration_f64(WAIT);
    report.at_most("its length, relative to that", ratio, TOLERANCE);

    let length = runtime.block_on(length_of_wait(&server, true));
    let ratio = length.div_duration_f64(WAIT + REPLY_GRACE);
    let what = format!("on a silent server, relative to {REPLY_GRACE:?} more");
    report.at_most(&what, ratio, TOLERANCE);
}
