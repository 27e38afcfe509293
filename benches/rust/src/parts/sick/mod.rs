//! Contention while one master is sick, compared with the same master dead.
//!
//! Three clients contend for two names, and the sick master has the queue of one of them. The rows of
//! a table run at the same time, each on its own servers, so that they meet the same noise.

mod load;
mod path;

use crate::numbers::percentile;
use crate::report::Report;
use load::{Client, Kind, MEASURED};
use path::{Impairment, Path};
use quorumlock::quorum::probe_master;
use quorumlock_masters::{Fleet, Server};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CLIENTS: usize = 3;
const SICK: usize = 0;
const FAR: Impairment = Impairment {
    delay: Duration::from_millis(150),
    ..Impairment::CLEAR
};

/// The first is the baseline.
const ROWS: [(&str, Fault); 5] = [
    ("is dead", Fault::Dead),
    ("loses 30%", Fault::Path(losing(0.3))),
    ("loses 5%", Fault::Path(losing(0.05))),
    ("stops for 1 s in 3", Fault::Stalls),
    ("is 300 ms away", Fault::Path(FAR)),
];

const fn losing(loss: f64) -> Impairment {
    Impairment {
        loss,
        ..Impairment::CLEAR
    }
}

#[derive(Clone, Copy)]
enum Fault {
    Dead,
    Stalls,
    Path(Impairment),
}

impl Fault {
    async fn inject(self, server: &Server, path: &Path) -> ! {
        match self {
            Self::Dead => server.kill(),
            Self::Path(impairment) => path.impair(impairment),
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

struct Figures {
    /// Holds per second.
    rate: f64,
    /// Of the waits, in milliseconds.
    p50: f64,
    p99: f64,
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
        rate: f64::from(times.holds) / MEASURED.as_secs_f64(),
        p50: percentile(&mut times.waits, 50) / 1e3,
        p99: percentile(&mut times.waits, 99) / 1e3,
    }
}

fn print_table(kind: Kind, masters: usize, report: &mut Report) {
    let threads = ROWS.map(|(_, fault)| std::thread::spawn(move || measure(kind, masters, fault)));
    let figures = threads.map(|thread| thread.join().unwrap());
    let rows = ROWS.iter().map(|(what, _)| what).zip(&figures);

    for (what, Figures { rate, p50, p99 }) in rows.clone() {
        println!("  {what:<18} {rate:>5.1} holds/s, wait: p50 {p50:>5.0} ms, p99 {p99:>5.0} ms");
    }

    // The other kinds are for reference: their answers can need the sick master.
    if kind == Kind::Plain {
        let dead = &figures[0];
        for (what, sick) in rows.skip(1) {
            let what = format!("one of {masters} {what}");
            report.at_most(
                &format!("{what}: p99 wait, ratio to dead"),
                sick.p99 / dead.p99,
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

pub(super) fn run(report: &mut Report) {
    for kind in [Kind::Plain, Kind::Fenced, Kind::Tries, Kind::Rslock] {
        for masters in [3, 5] {
            println!("{kind:?}: one master of {masters}");
            print_table(kind, masters, report);
        }
    }
}
