//! quorumlock against rslock on five local masters, without persistence and with `appendfsync always`.
//!
//! Each task acquires and releases its own resource. The two clients take turns, and each figure is
//! the median of the pairwise ratios. `--check` exits with 1 if a limit is missed. Arguments such as
//! `512` select the numbers of tasks.

mod clients;

use clients::{Client, NAMES};
use quorumlock_bench::{Report, cpu_micros_of, median, percentile};
use quorumlock_masters::{Fleet, Server, Stopwatch};
use std::process::ExitCode;

const PAIRS: usize = 7;

/// Microseconds of processor time of this process, and of all servers together.
fn cpu_micros(fleet: &Fleet) -> [u64; 2] {
    let servers = fleet.iter().map(|server| cpu_micros_of(server.pid()));
    [quorumlock_bench::cpu_micros(), servers.sum()]
}

/// Returns acquire p50 in µs, cycles per second, and the client's and the servers' µs of CPU per cycle.
async fn measure(fleet: &Fleet, client: &Client, tasks: usize) -> [f64; 4] {
    let (before, watch) = (cpu_micros(fleet), Stopwatch::start());
    let mut latencies = client.run(fleet, tasks).await;
    let (seconds, after) = (watch.elapsed().as_secs_f64(), cpu_micros(fleet));
    let cycles = latencies.len() as f64;
    [
        percentile(&mut latencies, 50),
        cycles / seconds,
        (after[0] - before[0]) as f64 / cycles,
        (after[1] - before[1]) as f64 / cycles,
    ]
}

/// Prints both clients' medians, and returns the median ratios in the order of [`measure`].
async fn compare(fleet: &Fleet, clients: &[Client; 2], tasks: usize) -> [f64; 4] {
    let mut pairs = [[[0.0; 4]; 2]; PAIRS];
    for (index, pair) in pairs.iter_mut().enumerate() {
        for side in [index % 2, 1 - index % 2] {
            pair[side] = measure(fleet, &clients[side], tasks).await;
        }
    }
    for (side, name) in NAMES.into_iter().enumerate() {
        let [p50, rate, client, servers] =
            [0, 1, 2, 3].map(|figure| median(&pairs.map(|pair| pair[side][figure])));
        println!(
            "{name:<10} {tasks:>3} tasks: p50 {p50:>6.0} µs, {rate:>6.0} cycles/s, \
             CPU per cycle: client {client:>5.1} µs, servers {servers:>5.1} µs"
        );
    }
    [0, 1, 2, 3].map(|figure| median(&pairs.map(|[ours, theirs]| ours[figure] / theirs[figure])))
}

async fn without_persistence(wanted: impl Fn(usize) -> bool, report: &mut Report) {
    println!("Without persistence");
    let fleet = Fleet::start(5);
    let clients = Client::both(&fleet).await;

    if wanted(1) {
        let [p50, ..] = compare(&fleet, &clients, 1).await;
        report.at_most("acquire p50, one task, ratio to rslock", p50, 1.6);
    }
    if wanted(64) {
        let [_, rate, ..] = compare(&fleet, &clients, 64).await;
        report.at_least("cycles/s, 64 tasks, ratio to rslock", rate, 1.4);
    }
    if wanted(512) {
        let [_, rate, cpu, _] = compare(&fleet, &clients, 512).await;
        report.at_least("cycles/s, 512 tasks, ratio to rslock", rate, 2.4);
        report.at_most(
            "client CPU per cycle, 512 tasks, ratio to rslock",
            cpu,
            0.33,
        );
    }
}

/// These ratios have no limits, since they depend on the disk of the temporary directory.
async fn with_fsync(wanted: impl Fn(usize) -> bool) {
    println!("With appendfsync always");
    let settings = Server::builder()
        .persistent()
        .args(["--appendfsync", "always"]);
    let fleet = Fleet::with(5, |_| settings.clone()).unwrap();
    let clients = Client::both(&fleet).await;

    for tasks in [1, 64, 512].into_iter().filter(|tasks| wanted(*tasks)) {
        let [p50, rate, ..] = compare(&fleet, &clients, tasks).await;
        println!("  ratios to rslock: acquire p50 {p50:.2}, cycles/s {rate:.2}");
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let selected = Vec::from_iter(std::env::args().filter_map(|arg| arg.parse::<usize>().ok()));
    let wanted = |tasks| selected.is_empty() || selected.contains(&tasks);
    let mut report = Report::default();

    without_persistence(wanted, &mut report).await;
    with_fsync(wanted).await;
    report.finish()
}
