//! Uncontended cycles per second of each kind of lock, relative to the plain lock.
//!
//! The rounds of all kinds are interleaved. `--check` exits with 1 if a limit is missed.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]

#[path = "support/cpu.rs"]
mod cpu;
#[path = "support/numbers.rs"]
#[expect(dead_code, reason = "no latency is measured")]
mod numbers;
#[path = "support/report.rs"]
#[expect(dead_code, reason = "all limits are lower bounds")]
mod report;

use cpu::{cpu_micros, cpu_micros_of};
use numbers::median;
use quorumlock::{Lock, Redlock};
use quorumlock_masters::{Fleet, Stopwatch};
use report::Report;
use std::process::ExitCode;
use std::time::Duration;
use tokio::task::JoinSet;

const MASTERS: usize = 5;
const TASKS: usize = 512;
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);

type Select = fn(Lock) -> Lock;

/// Each kind, and its lowest acceptable rate relative to the first.
const KINDS: [(&str, Select, f64); 5] = [
    ("plain", |lock| lock, 1.0),
    ("permit", |lock| lock.permits(4), 0.7),
    ("fenced", Lock::fenced, 0.5),
    ("labelled", |lock| lock.label("benchmark"), 0.33),
    ("read lock", Lock::shared, 0.4),
];

/// Cycles per second, and the microseconds of CPU per cycle of the client and of all servers.
async fn round(redlock: &Redlock, fleet: &Fleet, select: Select) -> [f64; 3] {
    let servers = || fleet.iter().map(|master| cpu_micros_of(master.pid()));
    let cpu = || [cpu_micros(), servers().sum()];
    let (watch, before) = (Stopwatch::start(), cpu());
    let cycle = |task| {
        let lock = select(redlock.lock(format!("task:{task}")));
        async move {
            let mut cycles = 0_u32;
            while watch.elapsed() < ROUND {
                let guard = lock.clone().acquire().await.unwrap();
                guard.release().await.unwrap();
                cycles += 1;
            }
            cycles
        }
    };
    let tasks: JoinSet<_> = (0..TASKS).map(cycle).collect();
    let cycles = f64::from(tasks.join_all().await.iter().sum::<u32>());
    let (elapsed, after) = (watch.elapsed(), cpu());
    let [client, servers] = [0, 1].map(|side| (after[side] - before[side]) as f64 / cycles);
    [cycles / elapsed.as_secs_f64(), client, servers]
}

#[tokio::main]
async fn main() -> ExitCode {
    let fleet = Fleet::start(MASTERS);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let mut rounds = [[[0.0; 3]; KINDS.len()]; ROUNDS];
    for results in &mut rounds {
        for (result, (_, select, _)) in results.iter_mut().zip(KINDS) {
            *result = round(&redlock, &fleet, select).await;
        }
    }
    let mut report = Report::new();
    for (kind, (name, _, limit)) in KINDS.into_iter().enumerate() {
        let figure = |index: usize| median(&rounds.map(|results| results[kind][index]));
        let [rate, client, servers] = [0, 1, 2].map(figure);
        println!(
            "{name}: {rate:.0} cycles/s; CPU per cycle: client {client:.1} µs, servers {servers:.1} µs"
        );
        if kind > 0 {
            let share = median(&rounds.map(|results| results[kind][0] / results[0][0]));
            report.at_least("cycles/s, relative to the plain lock", share, limit);
        }
    }
    report.finish()
}
