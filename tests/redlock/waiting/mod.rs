//! Release notifications (R11), the local FIFO queue (R12) and progress under contention (R13).

mod batches;
mod bystanders;
mod contention;
mod crowds;
mod fair;
mod other_libraries;
mod permissions;
mod queue;
mod refusals;
mod wake;

use crate::fixture::{GENEROUS, SOON, builder_for};
use crate::support::{block_on, calls, eventually, ms};
use quorumlock::{Builder, Redlock, WakeUps};
use quorumlock_masters::Server;
use std::time::Duration;

/// Settings for a client that pauses for up to a day between attempts, so that only a notification ends its wait.
fn without_polling(urls: Vec<String>) -> Builder {
    let day = Duration::from_secs(86_400);
    builder_for(urls).retry(day, day)
}

/// Settings for a client whose short pauses last at most 10 ms. Its long ones still grow to seconds.
fn fast_polling(urls: Vec<String>) -> Builder {
    builder_for(urls).retry(ms(1), ms(10))
}

/// Waits for a number of attempts that would take half a minute with long pauses.
async fn keeps_polling(redlock: &Redlock) {
    let polled = eventually(GENEROUS, || redlock.attempts().made >= 20).await;
    assert!(polled, "{:?}", redlock.attempts());
}

/// Waits until the handle is subscribed to release notifications on every master.
pub(crate) async fn listening(redlock: &Redlock) {
    let all_on = || {
        let wake_ups = redlock.wake_ups();
        wake_ups.iter().all(|one| matches!(one, WakeUps::On))
    };
    let came = eventually(SOON, all_on).await;
    assert!(came, "{:?}", redlock.wake_ups());
}

/// Waits until `count` handles know that others are ahead, and so have subscribed to their turn.
///
/// An entry in the queue does not show that: if its reply is late, the handle goes ahead.
pub(crate) async fn await_waiters_behind(servers: &[Server], resource: &str, count: usize) {
    let turns = format!("*:{resource}#turn:*");
    let subscribed = || {
        let counts = servers.iter().map(|server| channels_like(server, &turns));
        counts.max() == Some(count)
    };
    let came = eventually(GENEROUS, subscribed).await;
    assert!(came, "not {count} waiters behind the first");
}

/// How many channels of ours anybody is subscribed to.
pub(crate) fn channels(server: &Server) -> usize {
    channels_like(server, "quorumlock:free:*")
}

fn channels_like(server: &Server, pattern: &str) -> usize {
    let found = server.command(&["PUBSUB", "CHANNELS", pattern]);
    let quorumlock_masters::Reply::Array(channels) = found.unwrap() else {
        return usize::MAX;
    };
    channels.len()
}

/// The number of connections to a server, not counting the one for this query.
pub(crate) fn connections(server: &Server) -> usize {
    let list = server.command(&["CLIENT", "LIST"]).unwrap().text();
    list.lines().filter(|line| line.contains("id=")).count() - 1
}
