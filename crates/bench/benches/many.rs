//! One handle holding 100,000 locks, also during acquisition bursts and with a flapping master, and
//! mass timeouts and wake-ups of waiters.
//!
//! The locks are held for three minutes with the default TTL. None may be lost, and no extension
//! may be more than a tenth of the TTL late. Memory per lock is the marginal cost including the
//! guard, but excluding buffers for in-flight commands. `--check` exits with 1 if a target is
//! missed; `--quick` shortens the quiet part of the hold; `--freed COUNT` runs only the wake-up.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]

use quorumlock::{Guard, Redlock};
use quorumlock_bench::{Report, resident_bytes};
use quorumlock_masters::{Fleet, Server, Stopwatch, eventually, pause};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

const MASTERS: usize = 5;
const COUNT: usize = 100_000;
const WARM_UP: usize = 20_000;
const BURST: usize = 20_000;
const TASKS: usize = 64;
/// The library's default, repeated here because the targets depend on it.
const TTL: Duration = Duration::from_secs(30);
const FREED: usize = 50_000;
/// Short enough for several extensions to fall due while the freed waiters are served.
const SHORT_TTL: Duration = Duration::from_secs(3);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Acquires and holds `count` locks, using `tasks` tasks.
async fn acquire(
    redlock: &Redlock,
    prefix: &'static str,
    count: usize,
    tasks: usize,
) -> Vec<Guard> {
    let tasks: Vec<_> = (0..tasks)
        .map(|task| {
            let redlock = redlock.clone();
            tokio::spawn(async move {
                let mut guards = Vec::with_capacity(count / tasks + 1);
                for i in (task..count).step_by(tasks) {
                    let lock = redlock.lock(format!("{prefix}:{i}")).ttl(TTL);
                    guards.push(lock.acquire().await.unwrap());
                }
                guards
            })
        })
        .collect();
    let mut guards = Vec::with_capacity(count);
    for task in tasks {
        guards.extend(task.await.unwrap());
    }
    guards
}

/// Returns the minimum remaining validity and the minimum number of held locks during `span`.
async fn sample_guards(guards: &[Guard], span: Duration) -> (Duration, usize) {
    let watch = Stopwatch::start();
    let (mut least, mut held) = (Duration::MAX, guards.len());
    while watch.elapsed() < span {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let left = guards.iter().map(Guard::remaining).min();
        least = least.min(left.unwrap());
        held = held.min(guards.iter().filter(|guard| guard.is_held()).count());
    }
    (least, held)
}

/// How many keys the server has extended.
fn extensions(server: &Server) -> f64 {
    let info = server.command(&["INFO", "commandstats"]).unwrap().text();
    let (_, calls) = info.split_once("cmdstat_pexpire:calls=").unwrap();
    calls.split(',').next().unwrap().parse().unwrap()
}

/// Restarts `server` empty, and waits until it has `count` keys again. Then restarts it twice a
/// second, until `span` is over. Returns how long the keys took.
fn flap(server: &Server, count: usize, span: Duration) -> Duration {
    let began = Stopwatch::start();
    server.kill();
    server.restart();

    let returned = Stopwatch::start();
    let keys = || server.command(&["DBSIZE"]).unwrap().text();
    assert!(eventually(span, || keys().parse::<usize>().unwrap() >= count));
    let took = returned.elapsed();

    while began.elapsed() < span {
        server.kill();
        server.restart();
        pause(Duration::from_millis(500));
    }
    took
}

/// As [`sample_guards`], for one TTL in which a master flaps.
async fn sample_while_flapping(
    fleet: &Arc<Fleet>,
    guards: &[Guard],
    report: &mut Report,
) -> (Duration, usize) {
    let before = extensions(&fleet[0]);
    let watch = Stopwatch::start();

    let shared = Arc::clone(fleet);
    let count = guards.len();
    let flapping = tokio::task::spawn_blocking(move || flap(&shared[1], count, TTL));
    let sampled = sample_guards(guards, TTL).await;
    let took = flapping.await.unwrap();
    println!("  a master that restarted empty has all keys after {took:.1?}");

    // The first return adds one extension per lock to the three that are due in a TTL.
    let regular = count as f64 * watch.elapsed().div_duration_f64(TTL / 3);
    report.at_most(
        "extensions with a flapping master, relative to the regular ones",
        (extensions(&fleet[0]) - before) / regular,
        1.5,
    );
    sampled
}

async fn hold(count: usize, span: Duration, report: &mut Report) {
    let fleet = Arc::new(Fleet::start(MASTERS));
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    // Warm up, because the allocator retains the peak memory of connections and in-flight commands.
    drop(acquire(&redlock, "held", WARM_UP, TASKS).await);
    assert!(eventually(TTL, || fleet.total_keys() == 0));
    let (resident, watch) = (resident_bytes(), Stopwatch::start());
    let guards = acquire(&redlock, "held", count, TASKS).await;
    println!(
        "{count} locks held at once, acquired in {:.1?}",
        watch.elapsed()
    );
    let full = guards.iter().map(Guard::remaining).max().unwrap();
    // An extension is due a third of the TTL after the previous round.
    let late = |left: Duration| {
        full.saturating_sub(TTL / 3)
            .saturating_sub(left)
            .as_secs_f64()
    };
    // Acquiring at full speed on the masters' host starves the watchdog, so let it catch up.
    let (least, mut held) = sample_guards(&guards, TTL).await;
    println!(
        "  maximum extension delay during ramp-up: {:.1} s",
        late(least)
    );
    let (cpu, watch) = (engine_cpu_micros(), Stopwatch::start());
    let (least, still_held) = sample_guards(&guards, span).await;
    held = held.min(still_held);
    let share = (engine_cpu_micros() - cpu) as f64 / watch.elapsed().as_micros() as f64;
    let bytes = (resident_bytes() - resident) / count as f64;
    println!(
        "  background thread CPU: {:.1} % of one core",
        share * 100.0
    );
    // Long enough for every held lock to need an extension meanwhile.
    let watch = Stopwatch::start();
    while watch.elapsed() < TTL / 2 {
        drop(acquire(&redlock, "burst", BURST, BURST).await);
    }
    let (after_burst, still_held) = sample_guards(&guards, SAMPLE_INTERVAL).await;
    held = held.min(still_held);
    let (while_flapping, still_held) = sample_while_flapping(&fleet, &guards, report).await;
    held = held.min(still_held);
    let least = least.min(after_burst).min(while_flapping);
    report.at_least("locks held throughout", held as f64, count as f64);
    report.at_most(
        "maximum extension delay, s",
        late(least),
        TTL.as_secs_f64() / 10.0,
    );
    report.at_most("memory per lock, bytes", bytes, 1_000.0);
    drop(guards);
    let left = redlock.close(TTL).await;
    assert!(left.is_empty(), "{left:?}");
    report.at_most("keys left", fleet.total_keys() as f64, 0.0);
}

/// The CPU time of the handle's thread, which excludes this benchmark's own polling.
fn engine_cpu_micros() -> u64 {
    let threads = std::fs::read_dir("/proc/self/task")
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let engine = threads.filter(|thread| read(thread.join("comm")).trim() == "quorumlock");
    engine
        .map(|thread| {
            read(thread.join("schedstat"))
                .split(' ')
                .next()
                .unwrap()
                .parse::<u64>()
                .unwrap()
                / 1_000
        })
        .sum()
}

/// Seconds until `count` tasks have given up a 100 ms wait for the same `names`.
async fn give_up(names: &[&str], count: usize) -> f64 {
    let fleet = Fleet::start(MASTERS);
    let holder = Redlock::connect(fleet.urls()).await.unwrap();
    let _guard = holder.lock_all(names).acquire().await.unwrap();
    let request = Redlock::connect(fleet.urls())
        .await
        .unwrap()
        .lock_all(names)
        .wait(Duration::from_millis(100));
    let watch = Stopwatch::start();
    let waits: tokio::task::JoinSet<_> = (0..count).map(|_| request.clone().acquire()).collect();
    assert!(waits.join_all().await.iter().all(Result::is_err));
    watch.elapsed().as_secs_f64()
}

/// Frees `count` names at once, each with a waiter, while the waiters' handle holds an unrelated lock.
async fn free_together(count: usize, report: &mut Report) {
    let fleet = Fleet::start(MASTERS);
    let holder = Redlock::connect(fleet.urls()).await.unwrap();
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let guards = acquire(&holder, "freed", count, TASKS).await;
    let wait = |i| redlock.lock(format!("freed:{i}")).while_held(|_| async {});
    let mut waits: tokio::task::JoinSet<_> = (0..count).map(wait).collect();
    while redlock.attempts().made < count as u64 {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    let unrelated = redlock.lock("unrelated").ttl(SHORT_TTL);
    let unrelated = unrelated.acquire().await.unwrap();
    tokio::time::sleep(SHORT_TTL).await;
    let watch = Stopwatch::start();
    drop(guards);
    let (mut least, mut served) = (SHORT_TTL, 0);
    while let Some(result) = waits.join_next().await {
        served += usize::from(result.unwrap().is_ok());
        least = least.min(unrelated.remaining());
    }
    println!(
        "{count} waiters freed together: {served} served in {:.1?}",
        watch.elapsed()
    );
    if let Some(loss) = unrelated.loss_error() {
        println!("  {loss}");
    }
    // An extension is due with two thirds of the TTL left.
    let share = least.as_secs_f64() / SHORT_TTL.as_secs_f64();
    report.at_least(
        "least validity of an unrelated lock, share of its TTL",
        share,
        1.0 / 3.0,
    );
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let quick = std::env::args().any(|arg| arg == "--quick");
    let span = if quick { TTL / 3 } else { TTL * 6 };
    let mut report = Report::default();
    let freed = std::env::args().skip_while(|arg| arg != "--freed").nth(1);
    if let Some(count) = freed {
        runtime.block_on(free_together(count.parse().unwrap(), &mut report));
        return report.finish();
    }
    runtime.block_on(hold(COUNT, span, &mut report));
    for names in [&["a"][..], &["a", "b"]] {
        let [usual, tenfold] =
            [30_000, 300_000].map(|count| runtime.block_on(give_up(names, count)));
        println!("30,000 waiters for {names:?} give up in {usual:.2} s");
        // Quadratic time would be 100.
        report.at_most("ten times as many, ratio", tenfold / usual, 25.0);
    }
    runtime.block_on(free_together(FREED, &mut report));
    report.finish()
}
