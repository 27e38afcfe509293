//! A master that can evict, against one that cannot.

use crate::load::{Load, Side};
use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, Server, ServerBuilder};
use std::time::Duration;

/// A number of tasks, and the lowest ratio that is no regression.
const LOADS: [(usize, f64); 2] = [(1, 0.7), (512, 0.3)];

pub(super) fn settings(policy: &str) -> ServerBuilder {
    Server::builder().args(["--maxmemory", "256mb", "--maxmemory-policy", policy])
}

async fn start(policy: &str) -> (Fleet, Redlock) {
    let fleet = Fleet::with(1, |_| settings(policy)).unwrap();
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    drop(redlock.lock("warm-up").acquire().await.unwrap());
    (fleet, redlock)
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let (plain_fleet, plain) = start("noeviction").await;
    for policy in ["volatile-lru", "allkeys-lru"] {
        let (fleet, redlock) = start(policy).await;
        for (tasks, limit) in LOADS {
            println!("{tasks} tasks");
            let load = Load {
                span: Duration::from_millis(400),
                rounds: 15,
                ..Load::of(tasks)
            };
            let baseline = Side("noeviction", &plain, &plain_fleet);
            let ratios = load.compare(Side(policy, &redlock, &fleet), baseline).await;

            let what = format!("cycles/s, {tasks} tasks, {policy}, ratio to noeviction");
            report.at_least(&what, ratios.rate, limit);
        }
    }
}
