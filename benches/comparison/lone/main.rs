//! One caller and each kind of lock on five local masters, against rslock's only kind.
//!
//! The clients take turns, and each figure is the median of the pairwise ratios. `--check` exits with
//! 1 if a limit is missed.

mod kinds;

use kinds::KINDS;
use quorumlock::Redlock;
use quorumlock_bench::{Report, median};
use quorumlock_masters::{Fleet, Stopwatch};
use rslock::LockManager;
use std::process::ExitCode;
use std::time::Duration;

const PAIRS: usize = 21;
const ROUND: Duration = Duration::from_millis(50);
const TTL: Duration = Duration::from_secs(30);

/// Cycles per second during one round.
async fn rate(cycle: impl AsyncFn()) -> f64 {
    let (watch, mut cycles) = (Stopwatch::start(), 0.0);
    while watch.elapsed() < ROUND {
        cycle().await;
        cycles += 1.0;
    }
    cycles / watch.elapsed().as_secs_f64()
}

/// With one thread, rslock's I/O shares it with the caller, which is its best case.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let manager = LockManager::new(fleet.urls());
    let long = "tenant/eu-west/invoices/".repeat(20);
    let mut report = Report::default();

    for (kind, limit) in KINDS {
        for (length, name) in [("short", "payment:4821"), ("long", &*long)] {
            let other = format!("other:{name}");
            let theirs = async || {
                let lock = manager.lock(other.as_bytes(), TTL).await.unwrap();
                manager.unlock(&lock).await;
            };

            let mut ratios = [0.0; PAIRS];
            for ratio in &mut ratios {
                *ratio = rate(async || kind.cycle(&redlock, name).await).await / rate(theirs).await;
            }
            let what = format!("cycles/s, {kind:?}, {length} name, ratio to rslock");
            report.at_least(&what, median(&ratios), limit);
        }
    }
    report.finish()
}
