//! Delivers one payment to several workers, and shows which locking strategies pay exactly once.
//!
//! `cargo run --release --example payment --features postgres` starts its own PostgreSQL and Redis
//! servers, has workers debit accounts while they are paused and killed, and counts the payments.
//! `--rounds 1` is quicker, and `--fault paused` plays one round of one fault. It cleans up even if
//! it is interrupted.
//!
//! Seven strategies (`strategies.rs`) run against seven faults (`faults.rs`). Each round has its
//! own account (`ledger.rs`) and worker processes (`worker.rs`). `round.rs` steps the workers
//! through checkpoints, so that every run injects each fault at the same point.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "an example may panic on unexpected errors"
)]

mod faults;
mod ledger;
mod round;
mod strategies;
mod table;
mod worker;

use faults::{FAULTS, Fault};
use ledger::{Ledger, Outcome};
use quorumlock_masters::{Fleet, Postgres, Server};
use round::Round;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;
use strategies::{STRATEGIES, Strategy};

/// Concurrent rounds; most only wait for a lock to expire.
const CONCURRENCY: usize = 28;

/// One server for the single-server strategies, and three for Redlock.
struct Masters {
    one: Server,
    three: Fleet,
}

impl Masters {
    fn start() -> Self {
        Self {
            one: Server::start(),
            three: Fleet::start(3),
        }
    }

    fn urls(&self, strategy: Strategy) -> Vec<String> {
        if strategy.uses_redlock() {
            self.three.urls()
        } else {
            vec![self.one.url()]
        }
    }

    /// Restarts one server, which loses its locks.
    fn restart_one(&self, strategy: Strategy) {
        if strategy.uses_redlock() {
            self.three[0].restart();
        } else {
            self.one.restart();
        }
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => show(5, &FAULTS),
        ["--rounds", rounds] => show(rounds.parse().unwrap(), &FAULTS),
        ["--fault", name] => {
            let names = FAULTS.map(|fault| fault.describe().0);
            match names.iter().position(|known| *known == name) {
                Some(index) => show(1, &[FAULTS[index]]),
                None => panic!("the faults are {names:?}"),
            }
        }
        ["worker", ..] => worker::start(arguments[1..].to_vec()),
        _ => panic!("usage: payment [--rounds N | --fault NAME]"),
    }
}

fn show(rounds: usize, faults: &[Fault]) {
    println!("Starting PostgreSQL and Redis servers…");
    let server = Postgres::builder()
        .setting("max_connections", "400")
        .start()
        .unwrap();
    let ledger = Ledger::open(server.database());
    let (steady, restarting) = (Masters::start(), Masters::start());

    println!("Timing payments without faults…");
    let times: Vec<_> = STRATEGIES
        .iter()
        .map(|strategy| round::time(&ledger, *strategy, &steady.urls(*strategy), 20 * rounds))
        .collect();

    println!(
        "{} rounds of payments…\n",
        STRATEGIES.len() * faults.len() * rounds
    );
    let outcomes = play(&ledger, &steady, &restarting, rounds, faults);
    table::print(&outcomes, &times, rounds, faults);
    println!("\n{}", ledger.summary());
}

type Outcomes = BTreeMap<(Strategy, Fault), Vec<Outcome>>;

fn play(
    ledger: &Ledger,
    steady: &Masters,
    restarting: &Masters,
    rounds: usize,
    faults: &[Fault],
) -> Outcomes {
    let all = (0..rounds)
        .flat_map(|_| faults.iter().copied())
        .flat_map(|fault| STRATEGIES.map(|strategy| (strategy, fault)));
    // A restart affects all locks, so these rounds run sequentially on separate masters.
    let (restarts, others): (Vec<_>, Vec<_>) =
        all.partition(|(_, fault)| *fault == Fault::Restarted);
    let (redlock_restarts, single_restarts): (Vec<_>, Vec<_>) = restarts
        .into_iter()
        .partition(|(strategy, _)| strategy.uses_redlock());
    let queues = [
        (others, steady, CONCURRENCY),
        (redlock_restarts, restarting, 1),
        (single_restarts, restarting, 1),
    ]
    .map(|(rounds, masters, threads)| (Mutex::new(rounds.into_iter()), masters, threads));

    let outcomes = Mutex::new(Outcomes::new());
    let play_one = &|masters: &Masters, strategy, fault| {
        let urls = masters.urls(strategy);
        let round = Round::begin(ledger, strategy, &urls);
        let outcome = faults::play(fault, round, || masters.restart_one(strategy));
        let mut outcomes = outcomes.lock().unwrap();
        outcomes.entry((strategy, fault)).or_default().push(outcome);
    };
    thread::scope(|scope| {
        for (queue, masters, threads) in &queues {
            let next = move || queue.lock().unwrap().next();
            for _ in 0..*threads {
                scope.spawn(move || {
                    while let Some((strategy, fault)) = next() {
                        play_one(masters, strategy, fault);
                    }
                });
            }
        }
    });
    outcomes.into_inner().unwrap()
}
