//! Compares the rate of lock cycles on a master that can evict with that on one that cannot.
//!
//! `--check` exits with 1 if a limit is missed.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]

use quorumlock::Redlock;
use quorumlock_bench::{Report, median};
use quorumlock_masters::{Fleet, Server, Stopwatch};
use std::process::ExitCode;
use std::time::Duration;

/// The policies take turns, so that a change of the host's load affects them alike.
const ROUNDS: usize = 15;
const SPAN: Duration = Duration::from_millis(400);
const POLICIES: [&str; 3] = ["noeviction", "volatile-lru", "allkeys-lru"];
/// A number of tasks, and the lowest ratio that is no regression.
const LOADS: [(usize, f64); 2] = [(1, 0.7), (512, 0.3)];

/// Cycles per second. Each task has a resource of its own.
async fn rate(redlock: &Redlock, tasks: usize) -> f64 {
    let watch = Stopwatch::start();
    let start = |task| {
        let (redlock, name, watch) = (redlock.clone(), format!("order:{task}"), Stopwatch::start());
        tokio::spawn(async move {
            let mut cycles = 0_u32;
            while watch.elapsed() < SPAN {
                let guard = redlock.lock(&name).acquire().await.unwrap();
                guard.release().await.unwrap();
                cycles += 1;
            }
            cycles
        })
    };

    let mut cycles = 0;
    for task in Vec::from_iter((0..tasks).map(start)) {
        cycles += task.await.unwrap();
    }
    f64::from(cycles) / watch.elapsed().as_secs_f64()
}

async fn compare(report: &mut Report) {
    let settings = |policy| ["--maxmemory", "256mb", "--maxmemory-policy", policy];
    let fleets =
        POLICIES.map(|it| Fleet::with(1, |_| Server::builder().args(settings(it))).unwrap());
    let mut handles = Vec::new();
    for fleet in &fleets {
        let redlock = Redlock::connect(fleet.urls()).await.unwrap();
        drop(redlock.lock("warm-up").acquire().await.unwrap());
        handles.push(redlock);
    }

    for (tasks, limit) in LOADS {
        let mut rates = POLICIES.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (redlock, rates) in handles.iter().zip(&mut rates) {
                rates.push(rate(redlock, tasks).await);
            }
        }

        let [plain, evicting @ ..] = rates.map(|rates| median(&rates));
        println!("{tasks} tasks: {plain:.0} cycles/s under noeviction");
        for (policy, rate) in POLICIES[1..].iter().zip(evicting) {
            report.at_least(
                &format!("relative rate under {policy}"),
                rate / plain,
                limit,
            );
        }
    }
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut report = Report::default();
    runtime.block_on(compare(&mut report));
    report.finish()
}
