//! Waiters that can hold a lock together are let in together.
//!
//! `src/simulation/cases/regressions.rs` checks how long that takes.

use super::eventually;
use crate::fixture::{builder_for, connect_all_with};
use crate::support::{connect_all, secs};
use quorumlock::Lock;
use quorumlock_masters::Network;
use std::time::Duration;
use tokio::task::JoinSet;

const WAIT: Duration = secs(12);

/// Starts the requests. Each task returns its guard, so that all are held at once.
fn request(locks: impl IntoIterator<Item = Lock>) -> JoinSet<quorumlock::Guard> {
    let acquire = |lock: Lock| async { lock.wait(WAIT).acquire().await.unwrap() };
    locks.into_iter().map(acquire).collect()
}

#[tokio::test]
async fn a_reader_notifies_the_readers_of_other_handles() {
    let network = Network::start(1);
    let writer = connect_all(network.urls())
        .await
        .lock("a")
        .acquire()
        .await
        .unwrap();
    let mut locks = Vec::new();
    for _ in 0..4 {
        let builder = builder_for(network.relay_urls()).attempt_timeout(WAIT);
        locks.push(connect_all_with(builder).await.lock("a").shared());
    }
    let readers = request(locks);
    let queued = || network[0].get("quorumlock:queue:a").unwrap_or_default();
    assert!(eventually(WAIT, || queued().split(|byte| *byte == b' ').count() == 4).await);
    let monitor = network[0].monitor().unwrap();
    writer.release().await.unwrap();
    drop(readers.join_all().await);
    // `room` is the message that wakes a waiter behind the first in line, because both can hold the
    // lock.
    let invited = |line: &String| line.ends_with("\"room\"");
    assert!(monitor.lines_of("publish").iter().any(invited));
}
