//! Runs tasks that do nothing but lock, and compares two clients under that load.
//!
//! The clients take turns, so that a change of the host's load affects them alike.

use crate::clients::{Client, TTL};
use crate::numbers::{median, percentile};
use crate::process::cpu_micros;
use quorumlock_masters::{Reply, Server, Stopwatch, eventually};
use std::time::Duration;
use tokio::task::JoinSet;

/// Each task has a name of its own.
#[derive(Clone, Copy)]
pub(crate) struct Load<'a> {
    pub(crate) tasks: usize,
    /// What the names start with.
    pub(crate) prefix: &'a str,
    /// The length of a round.
    pub(crate) span: Duration,
    /// How many rounds each client runs.
    pub(crate) rounds: usize,
}

/// A client in a comparison: its title, and its Redis servers if CPU time is to be printed.
pub(crate) struct Side<'a, C>(
    pub(crate) &'a str,
    pub(crate) &'a C,
    pub(crate) &'a [Server],
);

/// The figures of a round. Times are in microseconds.
#[derive(Clone, Copy)]
pub(crate) struct Figures {
    /// Cycles per second.
    pub(crate) rate: f64,
    pub(crate) acquire_p50: f64,
    pub(crate) cycle_p50: f64,
    /// For one cycle.
    pub(crate) client_cpu: f64,
    pub(crate) server_cpu: f64,
}

impl Figures {
    /// The median of each figure, as `value` takes it from a pair of rounds.
    fn medians(pairs: &[[Self; 2]], value: impl Fn([f64; 2]) -> f64) -> Self {
        let of = |figure: fn(Self) -> f64| {
            let values = pairs.iter().map(|pair| value(pair.map(figure)));
            median(&Vec::from_iter(values))
        };
        Self {
            rate: of(|round| round.rate),
            acquire_p50: of(|round| round.acquire_p50),
            cycle_p50: of(|round| round.cycle_p50),
            client_cpu: of(|round| round.client_cpu),
            server_cpu: of(|round| round.server_cpu),
        }
    }

    fn print(self, title: &str, decimals: usize, with_cpu: bool) {
        print!(
            "  {title:<16} cycles/s {:>7.decimals$}, µs: acquire p50 {:>6.decimals$}",
            self.rate, self.acquire_p50
        );
        if with_cpu {
            print!(
                ", CPU per cycle: client {:>5.decimals$}, servers {:>5.decimals$}",
                self.client_cpu, self.server_cpu
            );
        }
        println!();
    }
}

impl Load<'_> {
    /// Seven rounds of a second.
    pub(crate) fn of(tasks: usize) -> Self {
        Self {
            tasks,
            prefix: "bench",
            span: Duration::from_secs(1),
            rounds: 7,
        }
    }

    /// Prints the medians of both sides, and returns the median ratios of the first to the second.
    pub(crate) async fn compare(
        self,
        ours: Side<'_, impl Client>,
        theirs: Side<'_, impl Client>,
    ) -> Figures {
        let mut pairs = Vec::new();
        for index in 0..self.rounds {
            if index.is_multiple_of(2) {
                pairs.push([self.round(&ours).await, self.round(&theirs).await]);
            } else {
                let first = self.round(&theirs).await;
                pairs.push([self.round(&ours).await, first]);
            }
        }

        let with_cpu = !ours.2.is_empty();
        let ratios = Figures::medians(&pairs, |[ours, theirs]| ours / theirs);
        Figures::medians(&pairs, |[ours, _]| ours).print(ours.0, 0, with_cpu);
        Figures::medians(&pairs, |[_, theirs]| theirs).print(theirs.0, 0, with_cpu);
        ratios.print("ratio", 2, with_cpu);
        ratios
    }

    pub(crate) async fn round(self, side: &Side<'_, impl Client>) -> Figures {
        let Side(title, client, servers) = *side;
        // The sides share no name, since one's deletes may still be under way in the other's round.
        let name = |task| format!("{}:{title}:{task}", self.prefix);
        let names = Vec::from_iter((0..self.tasks).map(name));
        let cpu = || {
            let servers = servers.iter().map(|server| cpu_micros(server.pid()));
            [cpu_micros(std::process::id()), servers.sum()]
        };

        let before = cpu();
        let watch = Stopwatch::start();
        let task = |name: &String| keep_cycling(client.clone(), name.clone(), watch, self.span);
        let times = JoinSet::from_iter(names.iter().map(task)).join_all().await;

        // Work that a client leaves to the background counts too.
        let exists = [&["EXISTS".to_owned()], &names[..]].concat();
        let is_clear = |server: &Server| server.command(&exists).unwrap() == Reply::Int(0);
        assert!(eventually(TTL / 2, || servers.iter().all(is_clear)));
        let seconds = watch.elapsed().as_secs_f64();
        let after = cpu();

        let (mut acquisitions, mut cycles): (Vec<_>, Vec<_>) = times.into_iter().flatten().unzip();
        let count = cycles.len() as f64;
        Figures {
            rate: count / seconds,
            acquire_p50: percentile(&mut acquisitions, 50),
            cycle_p50: percentile(&mut cycles, 50),
            client_cpu: (after[0] - before[0]) / count,
            server_cpu: (after[1] - before[1]) / count,
        }
    }
}

/// Returns how long each acquisition took, and its whole cycle. There is at least one.
async fn keep_cycling(
    client: impl Client,
    name: String,
    round: Stopwatch,
    span: Duration,
) -> Vec<(Duration, Duration)> {
    let mut times = Vec::new();
    while times.is_empty() || round.elapsed() < span {
        let watch = Stopwatch::start();
        let mut acquired = Duration::ZERO;
        client
            .cycle(&name, async { acquired = watch.elapsed() })
            .await;
        times.push((acquired, watch.elapsed()));
    }
    times
}
