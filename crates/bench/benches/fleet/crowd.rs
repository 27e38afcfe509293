//! Whether a crowd that takes turns on one lock recovers from a stall, on a server with a CPU limit.
//!
//! Late replies make waiters leave the queue and join it again. If those calls cost too much, they
//! keep the replies late. So the handles have the default timeouts here.

use crate::throttle::Throttle;
use crate::usage::cpu_micros;
use crate::{SETTLE, WINDOW};
use quorumlock::Redlock;
use quorumlock_bench::{Report, median};
use quorumlock_masters::{Reply, Server, Wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const HANDLES: u32 = 300;
/// The server's CPU limit, in calls on a short queue for each handle and second. With 6, the
/// recovery can miss its limit. Even with 8, a script that always parses the whole queue sometimes
/// recovers, so it is the limit on a call's relative cost that catches such a script every time.
const CALLS_ALLOWED: f64 = 8.0;
/// The cost of a call is measured over some ten seconds, so that some round finds the host undisturbed.
const ROUNDS: u32 = 41;
const BETWEEN_ROUNDS: Duration = Duration::from_millis(200);
/// Longer than the attempt timeout, and than an entry of the queue lasts.
const STALL: Duration = Duration::from_secs(3);
/// For how many seconds after the stall the turns are counted.
const WATCHED: u32 = 25;
/// A crowd that has collapsed still takes a turn or two each second.
const LOWEST_RATE: f64 = 5.0;

pub(crate) async fn run(report: &mut Report) {
    let server = Arc::new(Server::start());
    let mut handles = Vec::new();
    for _ in 0..HANDLES {
        handles.push(Redlock::connect([server.url()]).await.unwrap());
    }

    let costs = call_costs(&server, &handles).await;
    let [short, long] = costs.each_ref().map(|rounds| median(rounds));
    println!("  a call on a queue of 6: {short:.0} µs of CPU, of 120: {long:.0} µs");
    report.at_most("a call on a queue of 120, relative to 6", long / short, 2.0);

    // On a shared host, a call can cost twice as much for seconds on end. A limit that was derived
    // from such rounds would be so generous that any script recovers.
    let cheapest = costs[0].iter().copied().fold(short, f64::min);
    let share = CALLS_ALLOWED * f64::from(HANDLES) * cheapest / 1e6;
    println!("  {HANDLES} handles, {:.1}% of a core", 100.0 * share);
    let seconds = recovery(server, &handles, share).await;
    report.at_most("seconds from a stall to half the rate", seconds, 15.0);
}

/// The server's microseconds of CPU for joining or leaving a queue of 6, and one of 120, in each round.
async fn call_costs(server: &Server, handles: &[Redlock]) -> [Vec<f64>; 2] {
    let mut guards = Vec::new();
    let mut visits = Vec::new();
    let mut standbys = JoinSet::new();
    for length in [6, 120] {
        let name = format!("line:{length}");
        guards.push(handles[0].lock(&*name).acquire().await.unwrap());
        visits.push(record_visit(server, &handles[1], &name).await);
        for handle in &handles[2..][..length] {
            standbys.spawn(handle.lock(&*name).acquire());
        }
    }
    sleep(SETTLE).await;

    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (rounds, visit) in costs.iter_mut().zip(&visits) {
            rounds.push(replay(server, visit));
        }
        sleep(BETWEEN_ROUNDS).await;
    }
    standbys.shutdown().await;
    costs
}

/// The two calls with which `visitor` joins and leaves the queue of a held lock, in RESP.
async fn record_visit(server: &Server, visitor: &Redlock, name: &str) -> Vec<u8> {
    let monitor = server.monitor().unwrap();
    let wait = Duration::from_millis(500);
    visitor.lock(name).wait(wait).acquire().await.unwrap_err();
    // It leaves in the background.
    sleep(wait).await;

    let mut calls = monitor.lines_of("EVAL");
    calls.retain(|call| call.contains(&format!("quorumlock:queue:{name}")));
    [
        encode(calls.first().unwrap()),
        encode(calls.last().unwrap()),
    ]
    .concat()
}

/// Encodes a line of `MONITOR` in which only line breaks are escaped.
fn encode(line: &str) -> Vec<u8> {
    let mut command = redis::Cmd::new();
    for quoted in line.split('"').skip(1).step_by(2) {
        command.arg(quoted.replace("\\n", "\n"));
    }
    command.get_packed_command()
}

/// The microseconds of CPU for one call of `visit`. A pipeline saves most of the network's share.
fn replay(server: &Server, visit: &[u8]) -> f64 {
    const VISITS: u16 = 200;
    let mut wire = Wire::connect(server.address(), WINDOW).unwrap();
    let before = cpu_micros(server);

    wire.send(&visit.repeat(VISITS.into())).unwrap();
    for _ in 0..2 * VISITS {
        assert_eq!(wire.receive().unwrap(), Reply::Int(1), "nobody is ahead");
    }
    (cpu_micros(server) - before) / f64::from(2 * VISITS)
}

/// The seconds from the end of a stall until the crowd keeps at least half of its earlier rate.
async fn recovery(server: Arc<Server>, handles: &[Redlock], share: f64) -> f64 {
    let turns = Arc::new(AtomicU32::new(0));
    let mut tasks = JoinSet::new();
    for handle in handles {
        let (lock, turns) = (handle.lock("hot"), Arc::clone(&turns));
        tasks.spawn(async move {
            loop {
                let turn = lock.clone().while_held(|_| sleep(Duration::from_millis(1)));
                turns.fetch_add(turn.await.is_ok().into(), Ordering::Relaxed);
            }
        });
        // A start in step would be a disturbance of its own.
        sleep(SETTLE / HANDLES).await;
    }

    let throttle = Throttle::start(server, share);
    sleep(SETTLE).await;
    let before = rates(&turns, 5).await;
    throttle.stall(STALL);
    sleep(STALL).await;
    let after = rates(&turns, WATCHED).await;
    println!("  turns each second: {before:.0?}, and after the stall {after:.0?}");

    throttle.lift();
    tasks.shutdown().await;

    // One good second is no recovery, nor is half the rate of a crowd that had already collapsed.
    let half = (median(&before) / 2.0).max(LOWEST_RATE);
    let has_recovered = |rates: &[f64]| rates.iter().all(|rate| *rate >= half);
    let recovered = (1..)
        .zip(after.windows(3))
        .find(|(_, rates)| has_recovered(rates));
    recovered.map_or(f64::INFINITY, |(second, _)| f64::from(second))
}

/// The turns in each of the next `seconds`.
async fn rates(turns: &AtomicU32, seconds: u32) -> Vec<f64> {
    let mut rates = Vec::new();
    turns.store(0, Ordering::Relaxed);
    for _ in 0..seconds {
        sleep(Duration::from_secs(1)).await;
        rates.push(turns.swap(0, Ordering::Relaxed).into());
    }
    rates
}
