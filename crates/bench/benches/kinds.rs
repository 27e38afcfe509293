//! Each kind of lock: on distinct names relative to the plain lock, and with all tasks on one name.
//!
//! The argument `distinct` or `contended` selects one part, and the name of a contended kind only
//! its rows. `--check` exits with 1 if a limit is missed.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]

use quorumlock::{Lock, Redlock};
use quorumlock_bench::{Report, cpu_micros, cpu_micros_of, median};
use quorumlock_masters::{Fleet, Stopwatch};
use std::process::ExitCode;
use std::time::Duration;
use tokio::task::JoinSet;

const MASTERS: usize = 5;
const TASKS: usize = 512;
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);
/// A request for a contended lock fails after this time.
const WAIT: Duration = Duration::from_secs(20);

type Select = fn(Lock) -> Lock;

/// Each kind, and its lowest acceptable rate relative to the first.
const DISTINCT: [(&str, Select, f64); 5] = [
    ("plain", |lock| lock, 1.0),
    ("permit", |lock| lock.permits(4), 0.7),
    ("fenced", Lock::fenced, 0.5),
    ("labelled", |lock| lock.label("benchmark"), 0.33),
    ("read lock", Lock::shared, 0.4),
];

/// The request of the task with this number.
type Request = fn(&Redlock, usize) -> Lock;

/// Each kind, and for how many milliseconds it is held.
const CONTENDED: [(&str, Request, u64); 7] = [
    ("plain", |handle, _| handle.lock("hot"), 0),
    ("fenced", |handle, _| handle.lock("hot").fenced(), 0),
    ("read", |handle, _| handle.lock("hot").shared(), 0),
    ("read-20ms", |handle, _| handle.lock("hot").shared(), 20),
    ("read-write", read_or_write, 0),
    ("permits", |handle, _| handle.lock("hot").permits(16), 0),
    ("set", |handle, _| handle.lock_all(["hot", "hotter"]), 0),
];

fn read_or_write(handle: &Redlock, task: usize) -> Lock {
    match task {
        0 => handle.lock("hot"),
        _ => handle.lock("hot").shared(),
    }
}

#[derive(Clone, Copy, Default)]
struct Round {
    /// Cycles per second.
    rate: f64,
    /// Microseconds of CPU per cycle.
    client: f64,
    servers: f64,
    longest_wait: Duration,
    failures: u32,
}

/// Runs one task for each of `locks`, which acquires, holds and releases until the round is over.
async fn round(fleet: &Fleet, locks: impl Iterator<Item = Lock>, hold: Duration) -> Round {
    let servers = || fleet.iter().map(|master| cpu_micros_of(master.pid()));
    let cpu = || [cpu_micros(), servers().sum()];
    let (watch, before) = (Stopwatch::start(), cpu());
    let cycle = |lock: Lock| async move {
        let (mut cycles, mut failures, mut longest) = (0_u32, 0, Duration::ZERO);
        while let Some(asked) = Some(watch.elapsed()).filter(|asked| *asked < ROUND) {
            let acquired = lock.clone().acquire().await;
            longest = longest.max(watch.elapsed().saturating_sub(asked));
            if !hold.is_zero() {
                tokio::time::sleep(hold).await;
            }
            match acquired {
                Ok(guard) if guard.release().await.is_ok() => cycles += 1,
                _ => failures += 1,
            }
        }
        (cycles, failures, longest)
    };
    let tasks = locks.map(cycle).collect::<JoinSet<_>>().join_all().await;
    let (elapsed, after) = (watch.elapsed(), cpu());
    let cycles = f64::from(tasks.iter().map(|task| task.0).sum::<u32>());
    let [client, servers] = [0, 1].map(|side| (after[side] - before[side]) as f64 / cycles);
    Round {
        rate: cycles / elapsed.as_secs_f64(),
        client,
        servers,
        failures: tasks.iter().map(|task| task.1).sum(),
        longest_wait: tasks.iter().map(|task| task.2).max().unwrap(),
    }
}

/// The rounds of all kinds are interleaved.
async fn distinct(fleet: &Fleet, redlock: &Redlock, report: &mut Report) {
    let mut rounds = [[Round::default(); DISTINCT.len()]; ROUNDS];
    for results in &mut rounds {
        for (result, (_, select, _)) in results.iter_mut().zip(DISTINCT) {
            let locks = (0..TASKS).map(|task| select(redlock.lock(format!("task:{task}"))));
            *result = round(fleet, locks, Duration::ZERO).await;
            assert_eq!(result.failures, 0);
        }
    }
    for (kind, (name, _, limit)) in DISTINCT.into_iter().enumerate() {
        let figure = |of: fn(Round) -> f64| median(&rounds.map(|results| of(results[kind])));
        println!(
            "{name}: {:.0} cycles/s; CPU per cycle: client {:.1} µs, servers {:.1} µs",
            figure(|round| round.rate),
            figure(|round| round.client),
            figure(|round| round.servers),
        );
        if kind > 0 {
            let share = median(&rounds.map(|results| results[kind].rate / results[0].rate));
            report.at_least("cycles/s, relative to the plain lock", share, limit);
        }
    }
}

/// Compares 100 tasks with 1,000, while the first of `handles` also holds an unrelated lock.
async fn contended(
    fleet: &Fleet,
    handles: &[Redlock],
    (name, request, hold): (&str, Request, u64),
    report: &mut Report,
) {
    let run = async |name: &str, tasks: usize, request: Request| {
        let locks = (0..tasks).map(|task| request(&handles[task % handles.len()], task).wait(WAIT));
        let round = round(fleet, locks, Duration::from_millis(hold)).await;
        println!(
            "{name}, {tasks} tasks in {} handle(s): {:.0} cycles/s; longest wait {} ms; CPU per cycle: client {:.0} µs, servers {:.0} µs",
            handles.len(),
            round.rate,
            round.longest_wait.as_millis(),
            round.client,
            round.servers,
        );
        round
    };
    let unrelated = handles[0].lock(format!("unrelated:{name}:{}", handles.len()));
    let unrelated = unrelated.ttl(2 * ROUND).acquire().await.unwrap();
    let few = run(name, 100, request).await;
    let many = run(name, 1_000, request).await;
    let failures = few.failures + many.failures + u32::from(!unrelated.is_held());
    report.at_most("failures and lost locks", failures.into(), 0.0);
    let growth = many.servers / few.servers;
    report.at_most("servers' CPU, 1,000 tasks relative to 100", growth, 3.0);
    if name == "read" {
        let apart: Request = |handle, task| handle.lock(format!("task:{task}")).shared();
        for (tasks, together) in [(100, few), (1_000, many)] {
            let share = together.rate / run("read on distinct names", tasks, apart).await.rate;
            report.at_least("cycles/s, one name relative to distinct ones", share, 0.2);
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let parts = Vec::from_iter(std::env::args().skip(1).filter(|arg| !arg.starts_with('-')));
    let is_selected = |name| parts.is_empty() || parts.iter().any(|part| part == name);
    let (fleet, mut report) = (Fleet::start(MASTERS), Report::default());
    let mut handles = Vec::new();
    for _ in 0..10 {
        handles.push(Redlock::connect(fleet.urls()).await.unwrap());
    }
    if is_selected("distinct") {
        distinct(&fleet, &handles[0], &mut report).await;
    }
    for kind in CONTENDED {
        if is_selected("contended") || is_selected(kind.0) {
            contended(&fleet, &handles[..1], kind, &mut report).await;
            contended(&fleet, &handles, kind, &mut report).await;
        }
    }
    report.finish()
}
