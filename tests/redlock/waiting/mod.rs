//! Waiting well: wake-ups (R11), the queue in the process (R12), many who want one lock (R13).
//!
//! `wake.rs`: hand-overs, lost messages, holders that tell nobody. `queue.rs`: order, giving up,
//! trying behind others. `rights.rs`: users that may not listen or tell. `strangers.rs`: beside
//! other libraries. These tests measure, so each waits until it is alone in its process.

mod crowd;
mod queue;
mod refusals;
mod rights;
mod strangers;
mod wake;

use crate::support::ms;
use quorumlock::{Redlock, WakeUps};
use quorumlock_masters::{Server, Stopwatch, lateness};
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Within this time what nothing hinders is done, on a busy machine too.
pub(crate) const SOON: Duration = ms(3_000);

/// What comes on top of a bound while this machine is busy with other things.
pub(crate) fn late() -> Duration {
    4 * lateness()
}

/// Runs a test on a multi-thread runtime of its own, when no other test of this process runs.
pub(crate) fn alone<F: Future>(test: F) -> F::Output {
    static ALONE: Mutex<()> = Mutex::new(());
    // The meter runs before anything is judged by it.
    lateness();
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
        .block_on(test)
}

/// Waits, without stopping the runtime, until the condition holds.
pub(crate) async fn eventually(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let watch = Stopwatch::start();
    while !condition() {
        if watch.elapsed() > within {
            return false;
        }
        tokio::time::sleep(ms(2)).await;
    }
    true
}

/// Waits until every master would wake those who wait here.
pub(crate) async fn listening(redlock: &Redlock) {
    let all_on = || {
        let standings = redlock.wake_ups();
        standings.iter().all(|one| matches!(one, WakeUps::On))
    };
    let came = eventually(SOON, all_on).await;
    assert!(came, "{:?}", redlock.wake_ups());
}

/// How many channels of ours anybody is subscribed to.
pub(crate) fn channels(server: &Server) -> usize {
    let found = server.command(&["PUBSUB", "CHANNELS", "quorumlock:*"]);
    let quorumlock_masters::Reply::Array(channels) = found.unwrap() else {
        return usize::MAX;
    };
    channels.len()
}

/// How many connections a server has, the one that asks left out.
pub(crate) fn connections(server: &Server) -> usize {
    let list = server.command(&["CLIENT", "LIST"]).unwrap().text();
    list.lines().filter(|line| line.contains("id=")).count() - 1
}

/// How often a server was sent this command, in scripts or without.
pub(crate) fn calls(server: &Server, command: &str) -> u64 {
    let info = server.command(&["INFO", "commandstats"]).unwrap().text();
    let field = format!("cmdstat_{command}:calls=");
    let line = info.lines().find_map(|line| line.strip_prefix(&field));
    line.map_or(0, |line| line.split(',').next().unwrap().parse().unwrap())
}
