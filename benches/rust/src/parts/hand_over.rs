//! The time from a release call until a waiter in another process has the lock, on five local masters.
//!
//! The two processes are copies of this program, and share the host's clock.

use crate::load::{Load, Side};
use crate::numbers::percentile;
use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::{ClientProcess, Fleet, hear, say};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

const HAND_OVERS: usize = 60;
/// Long enough that the waiter has subscribed, and sleeps.
const HOLD: Duration = Duration::from_millis(500);
/// Set in the two processes: the URLs of their masters.
const WORKER: &str = "QUORUMLOCK_BENCH_WORKER";

fn shared_clock() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap()
}

/// Holds the lock once for each line of input. Says when it got the lock, and when it began to release.
async fn take_turns(urls: &str) {
    let redlock = Redlock::connect(urls.split(',')).await.unwrap();
    let say_time = |time: Duration| say(&time.as_nanos().to_string());
    while hear().is_some() {
        let guard = redlock.lock("one").acquire().await.unwrap();
        say_time(shared_clock());
        tokio::time::sleep(HOLD).await;

        let released = shared_clock();
        guard.release().await.unwrap();
        say_time(released);
    }
}

fn hand_overs(urls: &str) -> Vec<Duration> {
    let start = || ClientProcess::start("hand-over", &[(WORKER, urls)]);
    let next_time =
        |worker: &mut ClientProcess| Duration::from_nanos(worker.line().unwrap().parse().unwrap());

    let (mut holder, mut waiter) = (start(), start());
    holder.tell("go");
    next_time(&mut holder);

    let mut waits = Vec::new();
    for _ in 0..HAND_OVERS {
        waiter.tell("go");
        let released = next_time(&mut holder);
        waits.push(next_time(&mut waiter).saturating_sub(released));
        std::mem::swap(&mut holder, &mut waiter);
    }
    waits
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn run(report: &mut Report) {
    if let Ok(urls) = std::env::var(WORKER) {
        return take_turns(&urls).await;
    }

    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let alone = Load::of(1).round(&Side("alone", &redlock, &[])).await;

    let mut waits = hand_overs(&fleet.urls().join(","));
    let [p50, p99] = [50, 99].map(|rank| percentile(&mut waits, rank));
    println!("hand-over: p50 {p50:.0} µs, p99 {p99:.0} µs");

    // A waiter that misses the notification sleeps for hundreds of cycles.
    let ratio = p50 / alone.cycle_p50;
    report.at_most("its p50, ratio to an uncontended cycle", ratio, 20.0);
}
