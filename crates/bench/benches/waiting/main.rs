//! Contention on one lock: hand-over latency, throughput, fairness and the load from waiters.
//!
//! Workers are copies of this program and share the host's clock. A hold is a blocking sleep of 1
//! ms. Its measured duration is subtracted, so the rates reflect only the idle time between
//! holders. Waiting is measured with and without the queue.
//!
//! `--check` exits with 1 if a limit is missed, `--quick` shortens the run, and `hand-over`,
//! `tasks`, `processes`, `fairness`, `slow` or `load` selects one part. `--baseline=PATH` makes `fairness`
//! also compare with another build of this benchmark.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
#![expect(clippy::disallowed_methods, reason = "the hold models blocking work")]

mod masters;
mod raw;
mod workers;

use quorumlock::{Guard, Redlock};
use quorumlock_bench::{Report, median, percentile};
use quorumlock_masters::{Fleet, Network, Rule, Server, Stopwatch};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use workers::{Strategy, Tally, WorkerArgs, WorkerPool, serve};

const MASTERS: usize = 5;
/// How long the work under the lock takes.
const HOLD: Duration = Duration::from_millis(1);
/// How long a lock was held before it is handed over.
const HAND_OVER_HOLD: Duration = Duration::from_millis(500);
/// Consecutive hand-overs per strategy before the next takes its turn.
const IN_A_ROW: usize = 10;
const TASKS: usize = 16;
const PROCESS_COUNTS: [usize; 5] = [1, 2, 4, 16, 64];
const WAITERS: usize = 50;

/// How long each part is measured.
struct Times {
    hand_overs: usize,
    rates: Duration,
    load: Duration,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let Some(worker_args) = WorkerArgs::read(&args) {
        serve(&worker_args);
        return ExitCode::SUCCESS;
    }
    let has = |word: &str| args.iter().any(|arg| arg == word);
    let times = if has("--quick") {
        Times {
            hand_overs: 10,
            rates: Duration::from_secs(3),
            load: Duration::from_secs(10),
        }
    } else {
        Times {
            hand_overs: 60,
            rates: Duration::from_secs(10),
            load: Duration::from_secs(60),
        }
    };
    let parts = [
        "hand-over",
        "tasks",
        "processes",
        "fairness",
        "slow",
        "load",
    ];
    let all = !parts.iter().any(|part| has(part));
    let mut report = Report::default();
    if all || has("hand-over") {
        hand_over(&times, &mut report);
    }
    if all || has("tasks") {
        tasks(&times, &mut report);
    }
    if all || has("processes") {
        processes(&times, &mut report);
    }
    if all || has("fairness") {
        let baseline = args.iter().find_map(|arg| arg.strip_prefix("--baseline="));
        fairness(&times, baseline.map(Path::new), &mut report);
    }
    if all || has("slow") {
        slow_master(&times, &mut report);
    }
    if all || has("load") {
        load(&times, &mut report);
    }
    report.finish()
}

/// The latency from the release call to the next holder's guard, between two processes.
///
/// The strategies are interleaved, because CPU wake-up latency varies over time.
fn hand_over(times: &Times, report: &mut Report) {
    println!("hand-over between two processes, held {HAND_OVER_HOLD:?}");
    let start = |strategy| {
        let fleet = Fleet::start(MASTERS);
        let pool = WorkerPool::start(2, &fleet.urls(), strategy, "turns", HAND_OVER_HOLD);
        (strategy, fleet, pool, Vec::new())
    };
    let mut all = [Strategy::Default, Strategy::Unfair, Strategy::Raw].map(start);
    for _ in 0..times.hand_overs / IN_A_ROW {
        for (_, _, pool, waits) in &mut all {
            waits.extend(pool.hand_overs(IN_A_ROW));
        }
    }
    let [ours, _, raw] = all.map(|(strategy, _fleet, pool, mut waits)| {
        pool.end();
        let (p50, p99) = (percentile(&mut waits, 50), percentile(&mut waits, 99));
        println!("  {strategy}: p50 {p50:.0} us, p99 {p99:.0} us");
        p50
    });
    report.at_most(
        "hand-over p50, ratio to the redis-rs baseline",
        ours / raw,
        1.6,
    );
}

/// Cycles on one lock for `span`.
async fn cycles(redlock: Redlock, span: Duration) -> Tally {
    let mut tally = Tally::default();
    let watch = Stopwatch::start();
    while watch.elapsed() < span {
        let guard = redlock.lock("one").acquire().await.unwrap();
        work(&guard, &mut tally);
        guard.release().await.unwrap();
    }
    tally
}

fn work(guard: &Guard, tally: &mut Tally) {
    let watch = Stopwatch::start();
    std::thread::sleep(HOLD);
    assert!(guard.is_held());
    tally.held += watch.elapsed();
    tally.cycles += 1;
}

/// Cycles per second of time in which the lock was not held.
fn rate(tallies: &[Tally], span: Duration) -> f64 {
    let held: Duration = tallies.iter().map(|tally| tally.held).sum();
    let cycles: u64 = tallies.iter().map(|tally| tally.cycles).sum();
    cycles as f64 / span.saturating_sub(held).as_secs_f64()
}

/// Throughput and fairness among the tasks of one process.
fn tasks(times: &Times, report: &mut Report) {
    println!("{TASKS} tasks of one process on one lock");
    let fleet = Fleet::start(MASTERS);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let (alone, together) = runtime.block_on(async {
        let redlock = Redlock::connect(fleet.urls()).await.unwrap();
        let alone = vec![
            tokio::spawn(cycles(redlock.clone(), times.rates))
                .await
                .unwrap(),
        ];
        let handles: Vec<_> = (0..TASKS)
            .map(|_| tokio::spawn(cycles(redlock.clone(), times.rates)))
            .collect();
        let mut together = Vec::new();
        for task in handles {
            together.push(task.await.unwrap());
        }
        (alone, together)
    });
    let (one, all) = (rate(&alone, times.rates), rate(&together, times.rates));
    let served = together.iter().map(|tally| tally.cycles);
    let (least, most) = (served.clone().min().unwrap(), served.max().unwrap());
    println!("  one alone {one:.0} cycles/s, {TASKS} together {all:.0}");
    report.at_least("throughput, ratio to one task", all / one, 0.7);
    report.at_least(
        "fairness, min/max cycles per task",
        least as f64 / most as f64,
        0.9,
    );
}

/// Throughput and fairness among processes, with and without the queue.
fn processes(times: &Times, report: &mut Report) {
    println!("processes on one lock");
    let mut alone = 0.0;
    for strategy in [Strategy::Default, Strategy::Unfair] {
        for count in PROCESS_COUNTS {
            let fleet = Fleet::start(MASTERS);
            let mut pool = WorkerPool::start(count, &fleet.urls(), strategy, "crowd", HOLD);
            let tallies = pool.contend(times.rates);
            pool.end();
            let rate = rate(&tallies, times.rates);
            if count == 1 && strategy == Strategy::Default {
                alone = rate;
            }
            let sum = |part: fn(&Tally) -> u64| tallies.iter().map(part).sum::<u64>();
            let attempts = sum(|tally| tally.attempts).max(1) as f64;
            let longest = tallies.iter().map(|tally| tally.longest).max().unwrap();
            let mut served: Vec<f64> = tallies.iter().map(|tally| tally.cycles as f64).collect();
            served.sort_by(f64::total_cmp);
            println!(
                "  {strategy}, {count:2}: {rate:6.0} cycles/s ({:.2} of one alone), longest wait {longest:.1?}, \
                 {:.1} attempts a cycle, split {:.2} %, served {:.0} to {:.0}, median {:.0}",
                rate / alone,
                attempts / sum(|tally| tally.cycles).max(1) as f64,
                100.0 * sum(|tally| tally.split) as f64 / attempts,
                served[0],
                served[served.len() - 1],
                median(&served),
            );
            if count == 16 && strategy == Strategy::Default {
                report.at_least(
                    "throughput of 16 processes, ratio to one",
                    rate / alone,
                    0.25,
                );
                report.at_most(
                    "longest wait among them, share of the run",
                    longest.div_duration_f64(times.rates),
                    0.5,
                );
            }
        }
    }
}

/// Grants among 16 processes with 5 ms holds, of which one has a round trip that is 5 ms longer.
///
/// One process alone never waits, so its rate is what an unfair lock could reach.
fn fairness(times: &Times, baseline: Option<&Path>, report: &mut Report) {
    const FIVE_MS: Duration = Duration::from_millis(5);
    println!("16 processes on one lock, one of them {FIVE_MS:?} farther away");
    let run = |name: &str, program: &Path, count: usize| {
        let network = Network::start(MASTERS);
        network.requests(Rule::Delay(FIVE_MS));
        let (near, far) = (network.urls(), network.relay_urls());
        let mut lists = [&near[..]; 16];
        lists[15] = &far;
        let mut pool = WorkerPool::start_each(
            program,
            &lists[..count],
            Strategy::Default,
            "crowd",
            FIVE_MS,
        );
        let grants: Vec<u64> = pool
            .contend(times.rates / 2)
            .iter()
            .map(|tally| tally.cycles)
            .collect();
        pool.end();
        println!("  {name:<8} {grants:?}");
        let share = *grants.iter().min().unwrap() as f64 / *grants.iter().max().unwrap() as f64;
        (grants.iter().sum::<u64>() as f64, share)
    };
    let this = std::env::current_exe().unwrap();
    let (mut shares, mut to_alone, mut to_baseline) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..3 {
        let (total, share) = run("queue", &this, 16);
        shares.push(share);
        to_alone.push(total / run("alone", &this, 1).0);
        to_baseline.extend(baseline.map(|program| total / run("baseline", program, 16).0));
    }
    report.at_least("grants, least to most served", median(&shares), 0.7);
    report.at_least(
        "total rate, ratio to one process alone",
        median(&to_alone),
        0.7,
    );
    if baseline.is_some() {
        report.at_least(
            "total rate, ratio to the baseline build",
            median(&to_baseline),
            0.7,
        );
    }
}

/// Grants among four processes with 5 ms holds, while each of three masters in turn is 80 ms away.
fn slow_master(times: &Times, report: &mut Report) {
    println!("4 processes on one lock, with one slow master of three");
    let span = times.rates / 2;
    let rates = [0, 1, 2].map(|slow| {
        let network = Network::start(3);
        network.relays[slow].answers(Rule::Delay(Duration::from_millis(80)));
        let mut urls = network.urls();
        urls[slow] = network.relays[slow].url();
        let mut pool = WorkerPool::start(4, &urls, Strategy::Default, "crowd", 5 * HOLD);
        let grants: u64 = pool.contend(span).iter().map(|tally| tally.cycles).sum();
        pool.end();
        grants as f64 / span.as_secs_f64()
    });
    println!("  holds/s by slow master: {rates:.0?}");
    let (worst, best) = (
        rates.into_iter().fold(f64::MAX, f64::min),
        rates.into_iter().fold(0.0, f64::max),
    );
    report.at_least("worst rate, ratio to the best", worst / best, 0.6);
}

/// The number of commands that a server has executed, including those in scripts.
fn all_calls(server: &Server) -> u64 {
    let info = server.command(&["INFO", "commandstats"]).unwrap().text();
    let calls = info.lines().filter_map(|line| {
        let (_, rest) = line.split_once(":calls=")?;
        rest.split(',').next()?.parse::<u64>().ok()
    });
    calls.sum()
}

/// The load that waiting processes put on a master during a long hold.
fn load(times: &Times, report: &mut Report) {
    println!(
        "{WAITERS} processes wait while one holds for {:?}",
        times.load
    );
    let fleet = Fleet::start(MASTERS);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let holder = Redlock::connect(fleet.urls()).await.unwrap();
        let guard = holder.lock("one").acquire().await.unwrap();
        let pool = WorkerPool::start(WAITERS, &fleet.urls(), Strategy::Default, "wait", HOLD);
        let before: Vec<_> = fleet.iter().map(all_calls).collect();
        tokio::time::sleep(times.load).await;
        let after: Vec<_> = fleet.iter().map(all_calls).collect();
        guard.release().await.unwrap();
        pool.end();
        let rate =
            |(after, before): (&u64, &u64)| (after - before) as f64 / times.load.as_secs_f64();
        let mut rates: Vec<f64> = after.iter().zip(&before).map(rate).collect();
        rates.sort_by(|a, b| b.total_cmp(a));
        // A renewal counts as five commands: EVAL, and TIME, GET, SETRANGE and PEXPIRE inside it.
        report.at_most("commands/s on the queue's master", rates[0], 375.0);
        report.at_most("commands/s on the busiest other master", rates[1], 50.0);
    });
}
