//! quorumlock against rslock on five local masters.
//!
//! Each task acquires and releases its own resource. The two clients take turns, and each figure is
//! the median of the pairwise ratios. `--check` exits with 1 if a target is missed.

#[path = "../support/cpu.rs"]
mod cpu;
#[path = "../support/numbers.rs"]
mod numbers;
#[path = "../support/report.rs"]
mod report;

use numbers::{median, percentile};
use quorumlock::{Redlock, Released};
use quorumlock_masters::{Fleet, Stopwatch, eventually};
use rslock::LockManager;
use std::process::ExitCode;
use std::time::Duration;
use tokio::task::JoinSet;

const PAIRS: usize = 7;
const RUN: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);

#[derive(Clone)]
enum Client {
    Quorumlock(Redlock),
    Rslock(LockManager),
}

impl Client {
    /// Acquires and releases, and returns how long the acquisition took.
    async fn cycle(&self, name: &str) -> Duration {
        let watch = Stopwatch::start();
        match self {
            Self::Quorumlock(redlock) => {
                let guard = redlock.lock(name).ttl(TTL).acquire().await.unwrap();
                let latency = watch.elapsed();
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
                latency
            }
            Self::Rslock(manager) => {
                let lock = manager.lock(name.as_bytes(), TTL).await.unwrap();
                let latency = watch.elapsed();
                manager.unlock(&lock).await;
                latency
            }
        }
    }
}

/// Returns acquire p50 in µs, cycles per second, and client CPU per cycle in µs.
async fn measure(fleet: &Fleet, client: &Client, tasks: usize) -> [f64; 3] {
    let (cpu, watch) = (cpu::cpu_micros(), Stopwatch::start());
    let mut workers = JoinSet::new();
    for task in 0..tasks {
        let (client, name) = (client.clone(), format!("bench:{task}"));
        workers.spawn(async move {
            let mut latencies = Vec::new();
            while watch.elapsed() < RUN {
                latencies.push(client.cycle(&name).await);
            }
            latencies
        });
    }
    let mut latencies = workers.join_all().await.concat();
    // Work that a client leaves to the background counts too.
    assert!(eventually(TTL / 2, || fleet.total_keys() == 0));
    let (seconds, cpu) = (watch.elapsed().as_secs_f64(), cpu::cpu_micros() - cpu);
    let cycles = latencies.len() as f64;
    [
        percentile(&mut latencies, 50),
        cycles / seconds,
        cpu as f64 / cycles,
    ]
}

/// Prints both clients' medians, and returns the median ratios in the order of [`measure`].
async fn compare(fleet: &Fleet, clients: &[Client; 2], tasks: usize) -> [f64; 3] {
    let mut pairs = [[[0.0; 3]; 2]; PAIRS];
    for (index, pair) in pairs.iter_mut().enumerate() {
        for side in [index % 2, 1 - index % 2] {
            pair[side] = measure(fleet, &clients[side], tasks).await;
        }
    }
    for (side, name) in ["quorumlock", "rslock"].into_iter().enumerate() {
        let [p50, rate, cpu] =
            [0, 1, 2].map(|figure| median(&pairs.map(|pair| pair[side][figure])));
        println!(
            "{name:<10} {tasks:>3} tasks: p50 {p50:>6.0} µs, {rate:>6.0} cycles/s, {cpu:>4.0} µs CPU per cycle"
        );
    }
    [0, 1, 2].map(|figure| median(&pairs.map(|[ours, theirs]| ours[figure] / theirs[figure])))
}

#[tokio::main]
async fn main() -> ExitCode {
    let fleet = Fleet::start(5);
    let clients = [
        Client::Quorumlock(Redlock::connect(fleet.urls()).await.unwrap()),
        Client::Rslock(LockManager::new(fleet.urls())),
    ];
    let mut report = report::Report::new();
    let [p50, _, _] = compare(&fleet, &clients, 1).await;
    report.at_most("acquire p50, one task, ratio to rslock", p50, 1.15);
    let [_, rate, _] = compare(&fleet, &clients, 64).await;
    report.at_least("cycles/s, 64 tasks, ratio to rslock", rate, 1.7);
    let [_, rate, cpu] = compare(&fleet, &clients, 512).await;
    report.at_least("cycles/s, 512 tasks, ratio to rslock", rate, 3.0);
    report.at_most("client CPU per cycle, 512 tasks, ratio to rslock", cpu, 0.3);
    report.finish()
}
