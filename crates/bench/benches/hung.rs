//! Latency and throughput while one master is hung or dead.
//!
//! One of three masters is stopped (SIGSTOP) or killed during sequential cycles. One of five is
//! stopped under 64 tasks, once for long enough to force reconnects. Healthy and faulty phases
//! alternate within a run and are compared. `--check` exits with 1 if a limit is missed.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]

use quorumlock::{Redlock, Restarts};
use quorumlock_bench::{Report, median, percentile, resident_bytes};
use quorumlock_masters::{Fleet, Server, Stopwatch, eventually};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The number of pairs of healthy and faulty phases.
const ROUNDS: usize = 5;
/// Sequential cycles per phase; 2,000 over all rounds.
const SEQUENTIAL_CYCLES: usize = 400;
/// The p99 is that of this many cycles at the start of a phase, before the fault has been noticed.
const FIRST: usize = 200;
const TASKS: usize = 64;
const PHASE: Duration = Duration::from_millis(1_500);
/// Long enough for many attempts to replace the silent connection.
const LONG: Duration = Duration::from_secs(14);
/// A backlog of 4,096 requests; with its delete, each runs up to six commands on the server.
const MAX_BACKLOG: f64 = 6.0 * 4_096.0;
const SOON: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Stopped,
    Dead,
}

impl Fault {
    fn inject(self, master: &Server) {
        match self {
            Self::Stopped => master.pause(),
            Self::Dead => master.kill(),
        }
    }

    fn recover(self, master: &Server) {
        match self {
            Self::Stopped => master.resume(),
            Self::Dead => master.restart(),
        }
    }
}

/// How long acquisitions and releases took.
#[derive(Default)]
struct Times {
    acquire: Vec<Duration>,
    release: Vec<Duration>,
}

impl Times {
    fn p50(&mut self) -> [f64; 2] {
        [
            percentile(&mut self.acquire, 50),
            percentile(&mut self.release, 50),
        ]
    }

    /// The p99 at the start of the latest phase.
    fn first_p99(&self) -> [f64; 2] {
        [&self.acquire, &self.release].map(|times| {
            let phase = &times[times.len() - SEQUENTIAL_CYCLES..];
            percentile(&mut phase[..FIRST].to_vec(), 99)
        })
    }
}

async fn cycle(redlock: &Redlock, key: &str) {
    let guard = redlock.lock(key).acquire().await.unwrap();
    guard.release().await.unwrap();
}

async fn sequential_cycles(redlock: &Redlock, name: &str, into: &mut Times) {
    for i in 0..SEQUENTIAL_CYCLES {
        let watch = Stopwatch::start();
        let guard = redlock.lock(format!("{name}:{i}")).acquire().await.unwrap();
        into.acquire.push(watch.elapsed());
        let watch = Stopwatch::start();
        guard.release().await.unwrap();
        into.release.push(watch.elapsed());
    }
}

/// The time until all masters grant again.
///
/// This asks the guards instead of probing the servers. A new connection per probe would sometimes
/// wait a second for a SYN retransmission, when a firewall still tracks an earlier connection.
async fn recovery_time(redlock: &Redlock, masters: usize) -> Duration {
    let watch = Stopwatch::start();
    for i in 0.. {
        let guard = redlock.lock(format!("serves:{i}")).acquire().await.unwrap();
        // Leave time for the reconnect and for late grants.
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let all_granted = guard.grants() == masters;
        guard.release().await.unwrap();
        if all_granted || watch.elapsed() > SOON {
            break;
        }
    }
    watch.elapsed()
}

fn report_recovery(seconds: &[f64], report: &mut Report) {
    println!("  seconds until the master voted again: {seconds:.2?}");
    let gave_up = seconds.iter().filter(|took| **took > SOON.as_secs_f64());
    report.at_most("phases after which it did not", gave_up.count() as f64, 0.0);
}

async fn one_of_three(fault: Fault, report: &mut Report) {
    let fleet = Fleet::start(3);
    // Disable the quarantine, so that the restarted master votes at once.
    let builder = Redlock::builder()
        .masters(fleet.urls())
        .restarts(Restarts::Off);
    let redlock = builder.connect().await.unwrap();
    let (mut healthy, mut faulty) = (Times::default(), Times::default());
    let (mut acquire_p99, mut release_p99, mut recovery_secs) = (vec![], vec![], vec![]);
    for _ in 0..SEQUENTIAL_CYCLES {
        cycle(&redlock, "warm-up").await;
    }
    for round in 0..ROUNDS {
        sequential_cycles(&redlock, &format!("healthy:{round}"), &mut healthy).await;
        fault.inject(&fleet[2]);
        sequential_cycles(&redlock, &format!("hit:{round}"), &mut faulty).await;
        let (good, bad) = (healthy.first_p99(), faulty.first_p99());
        acquire_p99.push(bad[0] / good[0]);
        release_p99.push(bad[1] / good[1]);
        fault.recover(&fleet[2]);
        recovery_secs.push(recovery_time(&redlock, 3).await.as_secs_f64());
    }
    let keys_gone = eventually(SOON, || fleet.total_keys() == 0);
    let (good, bad) = (healthy.p50(), faulty.p50());
    println!(
        "one of three {fault:?}: acquire and release p50 in us, healthy {good:.0?}, faulty {bad:.0?}"
    );
    report.at_most(
        "acquire p99 of the first 200, ratio to healthy",
        median(&acquire_p99),
        10.0,
    );
    report.at_most(
        "release p99 of the first 200, ratio to healthy",
        median(&release_p99),
        10.0,
    );
    report.at_most(
        "acquire p50 of 2,000, ratio to healthy",
        bad[0] / good[0],
        1.5,
    );
    report.at_most(
        "release p50 of 2,000, ratio to healthy",
        bad[1] / good[1],
        1.5,
    );
    report_recovery(&recovery_secs, report);
    report.at_most(
        "keys left",
        if keys_gone {
            0.0
        } else {
            fleet.total_keys() as f64
        },
        0.0,
    );
}

/// The result of one load phase.
struct Load {
    per_second: f64,
    /// The peak number of connections to the watched master.
    connections: usize,
}

/// Runs 64 tasks for `span`, sampling the connections to `watched`.
async fn load(redlock: &Redlock, name: &str, span: Duration, watched: &Server) -> Load {
    let stop = Arc::new(AtomicBool::new(false));
    let watch = Stopwatch::start();
    let tasks: Vec<_> = (0..TASKS)
        .map(|task| {
            let (redlock, stop, name) = (redlock.clone(), Arc::clone(&stop), name.to_owned());
            tokio::spawn(async move {
                let mut cycles = 0_u32;
                while !stop.load(Ordering::Relaxed) {
                    cycle(&redlock, &format!("{name}:{task}:{cycles}")).await;
                    cycles += 1;
                }
                cycles
            })
        })
        .collect();
    let mut connections = 0;
    while watch.elapsed() < span {
        connections = connections.max(connections_to(watched.port()));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut cycles = 0;
    for task in tasks {
        cycles += task.await.unwrap();
    }
    Load {
        per_second: f64::from(cycles) / watch.elapsed().as_secs_f64(),
        connections,
    }
}

/// Counts the established and connecting TCP sockets to `port`.
fn connections_to(port: u16) -> usize {
    let remote = format!(":{port:04X}");
    std::fs::read_to_string("/proc/self/net/tcp")
        .unwrap()
        .lines()
        .filter(|line| {
            let mut fields = line.split_whitespace().skip(2);
            fields.next().is_some_and(|to| to.ends_with(&remote))
                && matches!(fields.next(), Some("01" | "02"))
        })
        .count()
}

/// The number of SET and EVAL commands that the master has executed.
fn commands_run(master: &Server) -> f64 {
    let reply = master.command(&["INFO", "commandstats"]).unwrap();
    let stats = String::from_utf8(reply.as_bytes().unwrap().to_vec()).unwrap();
    stats
        .lines()
        .filter(|line| line.starts_with("cmdstat_set:") || line.starts_with("cmdstat_eval:"))
        .filter_map(|line| line.split("calls=").nth(1)?.split(',').next())
        .map(|calls| calls.parse::<f64>().unwrap())
        .sum()
}

/// The result of stopping one of five masters under load.
struct Hang {
    load: Load,
    /// The commands that the master executed after resuming.
    backlog: f64,
    recovery_secs: f64,
    keys_gone: bool,
}

async fn hang(redlock: &Redlock, fleet: &Fleet, name: &str, span: Duration) -> Hang {
    let victim = &fleet[4];
    let before = commands_run(victim);
    victim.pause();
    let load = load(redlock, name, span, victim).await;
    victim.resume();
    let recovery_secs = recovery_time(redlock, fleet.len()).await.as_secs_f64();
    let keys_gone = eventually(SOON, || fleet.total_keys() == 0);
    Hang {
        load,
        backlog: commands_run(victim) - before,
        recovery_secs,
        keys_gone,
    }
}

async fn one_of_five(report: &mut Report) {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    load(&redlock, "warm-up", PHASE, &fleet[4]).await;
    let (mut healthy, mut faulty) = (vec![], vec![]);
    for round in 0..ROUNDS {
        let name = format!("healthy:{round}");
        healthy.push(load(&redlock, &name, PHASE, &fleet[4]).await.per_second);
        faulty.push(hang(&redlock, &fleet, &format!("hit:{round}"), PHASE).await);
    }
    let resident = resident_bytes();
    let long = hang(&redlock, &fleet, "long", LONG).await;
    let grown = (resident_bytes() - resident) / 1e6;
    let healthy = median(&healthy);
    let rates: Vec<f64> = faulty.iter().map(|hang| hang.load.per_second).collect();
    println!(
        "one of five stopped, {TASKS} tasks: cycles/s healthy {healthy:.0}, faulty {:.0}, for {LONG:?} {:.0}",
        median(&rates),
        long.load.per_second
    );
    report.at_least("cycles/s, ratio to healthy", median(&rates) / healthy, 0.7);
    report.at_least(
        "cycles/s in the long phase, ratio to healthy",
        long.load.per_second / healthy,
        0.7,
    );
    report.at_most("resident memory growth in the long phase, MB", grown, 32.0);
    let all: Vec<Hang> = faulty.into_iter().chain([long]).collect();
    let worst = |of: fn(&Hang) -> f64| all.iter().map(of).fold(0.0, f64::max);
    report.at_most(
        "connections to the stopped master",
        worst(|hang| hang.load.connections as f64),
        2.0,
    );
    report.at_most(
        "command backlog on the stopped master",
        worst(|hang| hang.backlog),
        MAX_BACKLOG,
    );
    let recovery_secs = Vec::from_iter(all.iter().map(|hang| hang.recovery_secs));
    report_recovery(&recovery_secs, report);
    report.at_most(
        "phases that left a key",
        worst(|hang| f64::from(u8::from(!hang.keys_gone))),
        0.0,
    );
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut report = Report::default();
    for fault in [Fault::Stopped, Fault::Dead] {
        runtime.block_on(one_of_three(fault, &mut report));
    }
    runtime.block_on(one_of_five(&mut report));
    report.finish()
}
