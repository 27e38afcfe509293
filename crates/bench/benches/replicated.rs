//! The cost of confirmed writes: a primary with two replicas against one unreplicated server.
//!
//! Confirmation should add one round trip to the replicas to an acquisition. To count round trips,
//! a second group replicates through relays that delay each direction. The rounds of all variants
//! are interleaved. `--check` exits with 1 if a limit is missed.
//!
//! `QUORUMLOCK_BASELINE` names this benchmark as built against another version, to compare with.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]

use quorumlock::Redlock;
use quorumlock_bench::{Report, median, percentile};
use quorumlock_masters::{Group, Relay, Rule, Server, Stopwatch, Wire, eventually};
use std::ffi::OsStr;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::task::JoinSet;

const ROUNDS: usize = 7;
const LATENCY_ROUND: Duration = Duration::from_millis(400);
const THROUGHPUT_ROUND: Duration = Duration::from_secs(1);
const TASKS: usize = 512;
/// The one-way delay to distant replicas, far above the cost of processing.
const DISTANCE: Duration = Duration::from_millis(5);
const SOON: Duration = Duration::from_secs(10);

/// Makes the replicas follow the primary through relays.
fn move_replicas_away(group: &Group) -> Vec<Relay> {
    let move_away = |replica: &Server| {
        let relay = Relay::to(group[0].address());
        relay.both(Rule::Delay(DISTANCE));
        let port = relay.port().to_string();
        replica.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
        let info = || replica.command(&["INFO", "replication"]).unwrap().text();
        assert!(eventually(SOON, || info().contains("link_status:up")));
        relay
    };
    group[1..].iter().map(move_away).collect()
}

/// The median of what `sample` measures in one round, in microseconds.
async fn latency(mut sample: impl AsyncFnMut() -> Duration) -> f64 {
    let (round, mut samples) = (Stopwatch::start(), Vec::new());
    while round.elapsed() < LATENCY_ROUND {
        samples.push(sample().await);
    }
    percentile(&mut samples, 50)
}

async fn acquisition(redlock: &Redlock) -> f64 {
    latency(async || {
        let watch = Stopwatch::start();
        let guard = redlock.lock("one").acquire().await.unwrap();
        let elapsed = watch.elapsed();
        guard.release().await.unwrap();
        elapsed
    })
    .await
}

/// What `WAIT` adds to a write without any lock logic: one round trip to the replicas.
async fn round_trip(primary: &Server) -> f64 {
    let mut wire = Wire::connect(primary.address(), SOON).unwrap();
    let mut send = |commands: &str| {
        let watch = Stopwatch::start();
        wire.send(commands.as_bytes()).unwrap();
        for _ in commands.lines() {
            wire.receive().unwrap();
        }
        watch.elapsed()
    };
    let plain = latency(async || send("SET raw 1\r\n")).await;
    latency(async || send("SET raw 1\r\nWAIT 1 0\r\n")).await - plain
}

/// Acquisitions with their releases per second, on distinct resources.
async fn throughput(redlock: &Redlock, tasks: usize) -> f64 {
    let watch = Stopwatch::start();
    let cycle = |task| {
        let lock = redlock.lock(format!("task:{task}"));
        async move {
            let mut cycles = 0_u32;
            while watch.elapsed() < THROUGHPUT_ROUND {
                let guard = lock.clone().acquire().await.unwrap();
                guard.release().await.unwrap();
                cycles += 1;
            }
            cycles
        }
    };
    let tasks: JoinSet<_> = (0..tasks).map(cycle).collect();
    f64::from(tasks.join_all().await.iter().sum::<u32>()) / watch.elapsed().as_secs_f64()
}

fn median_of<const N: usize>(rounds: &[[f64; N]], value: impl Fn([f64; N]) -> f64) -> f64 {
    median(&rounds.iter().copied().map(value).collect::<Vec<_>>())
}

/// Compares the rates of two builds, each in a process of its own. Listing the links takes the
/// server longer if it has many clients.
fn compare_with(baseline: &OsStr, group: &Group, report: &mut Report) {
    let own = std::env::current_exe().unwrap();
    group[0]
        .command(&["CONFIG", "SET", "maxclients", "11000"])
        .unwrap();
    for idle in [0, 10_000] {
        let connect = |_| {
            let mut wire = Wire::connect(group[0].address(), SOON).unwrap();
            wire.call(&["PING"]).unwrap();
            wire
        };
        let _idle = Vec::from_iter((0..idle).map(connect));
        for tasks in [1, TASKS] {
            let rate = |program: &OsStr| {
                let output = Command::new(program)
                    .args(["--rate", &group.url(0), &tasks.to_string()])
                    .output();
                str::from_utf8(&output.unwrap().stdout)
                    .unwrap()
                    .trim()
                    .parse()
                    .unwrap()
            };
            let rounds = [(); ROUNDS].map(|()| [own.as_os_str(), baseline].map(rate));
            let share = median_of(&rounds, |[ours, theirs]| ours / theirs);
            let name =
                format!("{tasks} tasks and {idle} idle connections, relative to the baseline");
            match idle {
                0 => report.at_least(&name, share, 0.9),
                _ => println!("{name}: {share:.2}"),
            }
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    if let [_, flag, url, tasks] = &Vec::from_iter(std::env::args())[..]
        && flag == "--rate"
    {
        let redlock = Redlock::connect([url.as_str()]).await.unwrap();
        println!("{}", throughput(&redlock, tasks.parse().unwrap()).await);
        return ExitCode::SUCCESS;
    }
    let (server, near, distant) = (Server::start(), Group::start(2), Group::start(2));
    let _relays = move_replicas_away(&distant);
    let single = Redlock::connect([server.url()]).await.unwrap();
    let mut report = Report::default();

    let mut confirmed = Vec::new();
    for (name, group) in [("on loopback", &near), ("5 ms away", &distant)] {
        let redlock = Redlock::connect([group.url(0)]).await.unwrap();
        redlock.admit_masters(&[0]).await.unwrap();
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([
                acquisition(&single).await,
                acquisition(&redlock).await,
                round_trip(&group[0]).await,
            ]);
        }
        let [one, ours, trip] = [0, 1, 2].map(|index| median_of(&rounds, |round| round[index]));
        println!(
            "replicas {name}: acquisition {ours:.0} µs, unreplicated {one:.0} µs, round trip to the replicas {trip:.0} µs"
        );
        let extra = median_of(&rounds, |[one, ours, trip]| (ours - one) / trip);
        confirmed.push((redlock, extra));
    }
    // On loopback the difference is mostly processing, so only the distant group counts round trips.
    report.at_most("extra round trips to distant replicas", confirmed[1].1, 1.4);

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push([
            throughput(&single, TASKS).await,
            throughput(&confirmed[0].0, TASKS).await,
        ]);
    }
    let [one, ours] = [0, 1].map(|index| median_of(&rounds, |round| round[index]));
    println!("{TASKS} tasks: {ours:.0} cycles/s, unreplicated {one:.0} cycles/s");
    let share = median_of(&rounds, |[one, ours]| ours / one);
    report.at_least(
        "throughput, relative to one unreplicated server",
        share,
        0.4,
    );
    if let Some(baseline) = std::env::var_os("QUORUMLOCK_BASELINE") {
        compare_with(&baseline, &near, &mut report);
    }
    report.finish()
}
