//! Benchmark workloads: lock cycles, handovers and per-master cycles.
//!
//! A pause after each cycle keeps the load on a live deployment low.

use std::cell::Cell;
use std::time::Duration;

use quorumlock::{Error, Guard, Redlock};

use super::stats::{CycleStats, Latencies};
use crate::sys::clock::Instant;

/// Keys of a killed benchmark expire after this.
pub(super) const TTL: Duration = Duration::from_secs(10);
/// Limits each task to a few hundred cycles per second.
const PAUSE: Duration = Duration::from_millis(2);
/// Maximum time for the next client to start waiting before a handover.
const WAITER_SETUP_LIMIT: Duration = Duration::from_millis(50);
/// Wait timeout of a handover.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The resource and TTL to benchmark with.
pub(super) struct Workload {
    pub(super) resource: String,
    pub(super) ttl: Duration,
}

impl Workload {
    async fn cycle(&self, redlock: &Redlock, stats: &mut CycleStats) -> Result<(), Error> {
        let began = Instant::now();
        let lock = redlock
            .lock(&self.resource)
            .ttl(self.ttl)
            .without_watchdog();
        let guard = lock.try_acquire().await?;
        let acquired = Instant::now();
        stats.acquire.record(acquired.since(began));
        let extended = guard.extend(self.ttl / 2).await;
        let then = Instant::now();
        if extended.is_ok() {
            stats.extend.record(then.since(acquired));
        }
        guard.release().await?;
        stats.release.record(Instant::now().since(then));
        extended.map(drop)
    }
}

/// Repeats acquire, extend and release until the deadline, at least once.
pub(super) async fn cycles(redlock: &Redlock, workload: &Workload, until: Instant) -> CycleStats {
    let mut stats = CycleStats::new();
    loop {
        if let Err(error) = workload.cycle(redlock, &mut stats).await {
            stats.fail(error);
        }
        if until.has_passed() {
            return stats;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Runs cycles on one master at a time, to avoid interference. A master is skipped after a failure.
pub(super) async fn per_master(
    masters: &[Redlock],
    workload: &Workload,
    until: Instant,
) -> Vec<Result<CycleStats, Error>> {
    let mut all: Vec<Result<CycleStats, Error>> =
        masters.iter().map(|_| Ok(CycleStats::new())).collect();
    loop {
        for (master, result) in masters.iter().zip(&mut all) {
            let Ok(stats) = result else { continue };
            if let Err(error) = workload.cycle(master, stats).await {
                *result = Err(error);
            }
        }
        if until.has_passed() || all.iter().all(Result::is_err) {
            return all;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Measures the time from one client's release call to the waiting client's acquisition.
pub(super) async fn hand_overs(
    one: &Redlock,
    other: &Redlock,
    workload: &Workload,
    until: Instant,
) -> Latencies {
    let mut times = Latencies::new();
    let lock = |redlock: &Redlock| {
        redlock
            .lock(&workload.resource)
            .ttl(workload.ttl)
            .wait(HANDOVER_TIMEOUT)
    };
    let Ok(mut holder) = lock(one).acquire().await else {
        return times;
    };
    let (mut next, mut last) = (other, one);
    loop {
        match hand_over(holder, lock(next)).await {
            Ok((guard, time)) => {
                times.record(time);
                holder = guard;
            }
            // Intermittent failures already show in the quorum results.
            Err(_) => match lock(next).acquire().await {
                Ok(guard) => holder = guard,
                Err(_) => return times,
            },
        }
        std::mem::swap(&mut next, &mut last);
        if until.has_passed() {
            drop(holder.release().await);
            return times;
        }
    }
}

async fn hand_over(holder: Guard, next: quorumlock::Lock) -> Result<(Guard, Duration), Error> {
    let (refused, mut refusals) = tokio::sync::mpsc::unbounded_channel();
    let released = Cell::new(Instant::default());
    // A waiter subscribes after its first refusal and retries; after the second it is idle.
    let notify = move |_: &Error| {
        // The receiver is irrelevant after the release.
        let _ = refused.send(());
    };
    let next = next.on_refusal(notify).acquire();
    let release = async {
        let waits = async {
            refusals.recv().await;
            refusals.recv().await;
        };
        // Without pub/sub, the second refusal comes much later.
        drop(tokio::time::timeout(WAITER_SETUP_LIMIT, waits).await);
        released.set(Instant::now());
        holder.release().await
    };
    let acquired = async {
        let guard = next.await?;
        Ok::<_, Error>((guard, Instant::now()))
    };
    let (acquired, release_result) = tokio::join!(acquired, release);
    let (guard, at) = acquired?;
    release_result?;
    Ok((guard, at.since(released.get())))
}
