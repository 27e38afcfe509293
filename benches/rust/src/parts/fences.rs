//! The memory that a million distinct fenced names leave on a new master with default settings.

use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::{Server, eventually};
use std::time::Duration;
use tokio::task::JoinSet;

const NAMES: u32 = 1_000_000;
const TASKS: u32 = 250;
const TTL: Duration = Duration::from_secs(10);

/// Locks this task's share of the names, and returns how many got a token.
async fn lock_each(redlock: Redlock, task: u32) -> u32 {
    let mut fenced = 0;
    for name in 0..NAMES / TASKS {
        let lock = redlock
            .lock(format!("payment:{task}:{name}"))
            .ttl(TTL)
            .fenced();
        fenced += u32::from(lock.acquire().await.unwrap().fence().is_some());
    }
    fenced
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let server = Server::builder().undeclared().start().unwrap();
    let redlock = Redlock::connect([server.url()]).await.unwrap();
    let tasks: JoinSet<_> = (0..TASKS)
        .map(|task| lock_each(redlock.clone(), task))
        .collect();
    let fenced: u32 = tasks.join_all().await.iter().sum();

    let info = |section| server.command(&["INFO", section]).unwrap().text();
    assert!(eventually(6 * TTL, || info("keyspace").contains("expires=0,")));
    // The server shrinks its hash tables in the background.
    tokio::time::sleep(Duration::from_secs(3)).await;

    let memory = info("memory");
    let used = memory
        .lines()
        .find_map(|line| line.strip_prefix("used_memory:"));
    report.at_least("names fenced", fenced.into(), NAMES.into());
    report.at_most(
        "used_memory of the server, MB",
        used.unwrap().parse::<f64>().unwrap() / 1e6,
        5.0,
    );
}
