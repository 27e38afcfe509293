//! One handle that holds 100,000 locks for three minutes, with the default TTL.
//!
//! None may be lost, and no extension may be more than a tenth of the TTL late. Memory per lock is the
//! marginal cost including the guard, but excluding buffers for in-flight commands.

use crate::clients::TTL;
use crate::process::resident_bytes;
use crate::report::Report;
use quorumlock::{Guard, Redlock};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use std::time::Duration;
use tokio::task::JoinSet;

const COUNT: usize = 100_000;
const WARM_UP: usize = 20_000;
const TASKS: usize = 64;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

async fn acquire(redlock: &Redlock, count: usize) -> Vec<Guard> {
    let task = |first| {
        let redlock = redlock.clone();
        async move {
            let mut guards = Vec::with_capacity(count / TASKS + 1);
            for number in (first..count).step_by(TASKS) {
                let lock = redlock.lock(format!("held:{number}")).ttl(TTL);
                guards.push(lock.acquire().await.unwrap());
            }
            guards
        }
    };

    let mut guards = Vec::with_capacity(count);
    let shares = JoinSet::from_iter((0..TASKS).map(task)).join_all().await;
    guards.extend(shares.into_iter().flatten());
    guards
}

/// The least validity that any of the `guards` has left during `span`.
async fn least_validity(guards: &[Guard], span: Duration) -> Duration {
    let watch = Stopwatch::start();
    let mut least = Duration::MAX;
    while watch.elapsed() < span {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        least = guards.iter().map(Guard::remaining).fold(least, Ord::min);
    }
    least
}

/// The CPU time of the handle's thread, which excludes this benchmark's own polling.
fn engine_cpu() -> Duration {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let threads = std::fs::read_dir("/proc/self/task").unwrap();
    let mut threads = threads.map(|entry| entry.unwrap().path());
    let engine = threads.find(|thread| read(thread.join("comm")).trim() == "quorumlock");

    let stat = read(engine.unwrap().join("schedstat"));
    Duration::from_nanos(stat.split(' ').next().unwrap().parse().unwrap())
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();

    // Warm up, because the allocator retains the peak memory of connections and in-flight commands.
    drop(acquire(&redlock, WARM_UP).await);
    assert!(eventually(TTL, || fleet.total_keys() == 0));

    let resident = resident_bytes();
    let guards = acquire(&redlock, COUNT).await;
    let full = guards.iter().map(Guard::remaining).max().unwrap();
    // Acquiring at full speed on the masters' host starves the watchdog, so let it catch up.
    tokio::time::sleep(TTL).await;

    let cpu = engine_cpu();
    let watch = Stopwatch::start();
    let least = least_validity(&guards, 6 * TTL).await;
    let share = (engine_cpu() - cpu).div_duration_f64(watch.elapsed());
    println!("{COUNT} locks take {:.1}% of a core", 100.0 * share);

    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    report.at_most("locks lost", lost as f64, 0.0);

    // An extension is due a third of the TTL after the previous round.
    let late = full.saturating_sub(TTL / 3).saturating_sub(least);
    let late = late.div_duration_f64(TTL);
    report.at_most("longest delay of an extension, share of the TTL", late, 0.1);

    let bytes = (resident_bytes() - resident) / COUNT as f64;
    report.at_most("memory per lock, bytes", bytes, 1_000.0);
}
