//! Contention while one master is sick, compared with the same master dead.
//!
//! Three clients contend for two names, and the sick master has the queue of one of them. The rows of
//! a table run at the same time, each on its own servers, so that they meet the same noise.
//!
//! `--check` exits with 1 if a limit is missed. Arguments such as `plain-3` or `rslock` select tables.

mod load;
mod path;

use load::{Client, Kind, MEASURED};
use path::{Direction, Path};
use quorumlock::quorum::probe_master;
use quorumlock_bench::{Report, percentile};
use quorumlock_masters::{Fleet, Server};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CLIENTS: usize = 3;
const SICK: usize = 0;
const FAR: Direction = Direction {
    delay: Duration::from_millis(150),
    ..Direction::CLEAR
};

/// The first is the baseline.
const ROWS: [(&str, Fault); 7] = [
    ("is dead", Fault::Dead),
    ("loses 30%", Fault::Path(losing(0.3), losing(0.3))),
    ("loses 5%", Fault::Path(losing(0.05), losing(0.05))),
    (
        "loses 30% of requests",
        Fault::Path(losing(0.3), Direction::CLEAR),
    ),
    (
        "loses 30% of replies",
        Fault::Path(Direction::CLEAR, losing(0.3)),
    ),
    ("stops for 1 s in 3", Fault::Stalls),
    ("is 300 ms away", Fault::Path(FAR, FAR)),
];

const fn losing(loss: f64) -> Direction {
    Direction {
        loss,
        ..Direction::CLEAR
    }
}

#[derive(Clone, Copy)]
enum Fault {
    Dead,
    Stalls,
    /// Of requests, and of replies.
    Path(Direction, Direction),
}

impl Fault {
    async fn inject(self, server: &Server, path: &Path) -> ! {
        match self {
            Self::Dead => server.kill(),
            Self::Path(requests, replies) => path.impair(requests, replies),
            Self::Stalls => loop {
                server.pause();
                sleep(Duration::from_secs(1)).await;
                server.resume();
                sleep(Duration::from_secs(2)).await;
            },
        }
        std::future::pending().await
    }
}

/// Holds per second, and two p99 in milliseconds.
struct Figures {
    rate: f64,
    wait: f64,
    release: f64,
}

fn p99(times: &mut [Duration]) -> f64 {
    match times {
        [] => f64::NAN,
        _ => percentile(times, 99) / 1e3,
    }
}

fn name_queued_on(master: usize, masters: usize) -> String {
    let home = |name: &str| probe_master(name.as_bytes(), (0..masters).collect(), masters);
    let mut names = (0..).map(|number| format!("{number}:grey"));
    names.find(|name| home(name) == Some(master)).unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn measure(kind: Kind, masters: usize, fault: Fault) -> Figures {
    let fleet = Fleet::start(masters);

    // Every master has a relay. Otherwise the sick one would never be among the first to answer.
    let paths = Vec::from_iter((0..masters).map(|_| Arc::<Path>::default()));
    let mut urls = Vec::new();
    for (path, server) in paths.iter().zip(fleet.iter()) {
        urls.push(path.open(server.address()).await);
    }

    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Client::connect(kind, urls.clone()).await);
    }

    // `connect` returns at the quorum, and the last master needs a moment for its admission.
    sleep(Duration::from_millis(500)).await;
    let names = [SICK, SICK + 1].map(|master| name_queued_on(master, masters));
    let mut times = tokio::select! {
        times = load::run(&clients, &names) => times,
        never = fault.inject(&fleet[SICK], &paths[SICK]) => match never {},
    };

    Figures {
        rate: times.releases.len() as f64 / MEASURED.as_secs_f64(),
        wait: p99(&mut times.waits),
        release: p99(&mut times.releases),
    }
}

fn print_table(kind: Kind, masters: usize, report: &mut Report) {
    let threads = ROWS.map(|(_, fault)| std::thread::spawn(move || measure(kind, masters, fault)));
    let figures = threads.map(|thread| thread.join().unwrap());
    let rows = ROWS.iter().map(|(what, _)| what).zip(&figures);

    for (
        what,
        Figures {
            rate,
            wait,
            release,
        },
    ) in rows.clone()
    {
        println!(
            "  {what:<22} {rate:>5.1} holds/s, p99 wait {wait:>5.0} ms, release {release:>5.0} ms"
        );
    }

    // The other kinds are for reference: their answers can need the sick master.
    if kind == Kind::Plain {
        let dead = &figures[0];
        for (what, sick) in rows.skip(1) {
            let what = format!("one of {masters} {what}");
            report.at_most(
                &format!("{what}: p99 wait, ratio to dead"),
                sick.wait / dead.wait,
                1.5,
            );
            report.at_least(
                &format!("{what}: rate, ratio to dead"),
                sick.rate / dead.rate,
                0.9,
            );
        }
    }
}

fn main() -> ExitCode {
    let wanted = Vec::from_iter(
        std::env::args()
            .skip(1)
            .filter(|word| !word.starts_with('-')),
    );
    let mut report = Report::default();
    for kind in [Kind::Plain, Kind::Fenced, Kind::Tries, Kind::Rslock] {
        for masters in [3, 5] {
            let title = format!("{kind:?}-{masters}").to_lowercase();
            if wanted.is_empty() || wanted.iter().any(|word| title.contains(word)) {
                println!("{title}: one master");
                print_table(kind, masters, &mut report);
            }
        }
    }
    report.finish()
}
