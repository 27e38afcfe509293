//! A slow master, or a client that cannot reach a quorum in time, does not hold up others.

use super::{eventually, ms};
use crate::support::{await_admission, connect_all, secs};
use quorumlock::quorum::{Members, probe_master};
use quorumlock::{Guard, Redlock};
use quorumlock_masters::{Network, Rule};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::task::JoinHandle;

const SOON: std::time::Duration = secs(20);

/// A waiting writer behind the relays, and the number of its attempts that found no quorum.
async fn writer(network: &Network) -> (JoinHandle<Guard>, Arc<AtomicUsize>) {
    let builder = Redlock::builder().masters(network.relay_urls());
    let redlock = builder.attempt_timeout(ms(200)).connect().await.unwrap();
    await_admission(&redlock).await;
    let failures = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&failures);
    let lock = redlock.lock("a").on_refusal(move |error| {
        count.fetch_add(error.is_unreachable().into(), SeqCst);
    });
    (
        tokio::spawn(async { lock.acquire().await.unwrap() }),
        failures,
    )
}

fn slow_down_a_majority(network: &Network) {
    for relay in &network.relays[1..] {
        relay.answers(Rule::Delay(ms(300)));
    }
}

#[tokio::test]
async fn a_writer_without_a_quorum_lets_readers_in() {
    let network = Network::start(3);
    let read = connect_all(network.urls())
        .await
        .lock("a")
        .shared()
        .wait(SOON);
    let reader = read.clone().acquire().await.unwrap();
    let (writer, failures) = writer(&network).await;
    assert!(eventually(SOON, || network.holders("a#writers").len() == 3).await);
    slow_down_a_majority(&network);
    reader.release().await.unwrap();
    assert!(eventually(SOON, || failures.load(SeqCst) > 0).await);
    drop(read.acquire().await.unwrap());
    assert!(!writer.is_finished());
}

#[tokio::test]
async fn a_client_that_cannot_win_stops_setting_keys_until_it_can() {
    let network = Network::start(3);
    let holder = connect_all(network.urls())
        .await
        .lock("a")
        .acquire()
        .await
        .unwrap();
    let (writer, failures) = writer(&network).await;
    slow_down_a_majority(&network);
    holder.release().await.unwrap();
    assert!(eventually(SOON, || failures.load(SeqCst) >= 2).await);
    network.clear_logs();
    let before = failures.load(SeqCst);
    assert!(eventually(SOON, || failures.load(SeqCst) >= before + 3).await);
    assert_eq!(network.relays[0].log_of("SET").len(), 0);
    network.heal();
    assert!(
        tokio::time::timeout(SOON, writer)
            .await
            .unwrap()
            .unwrap()
            .is_held()
    );
}

#[tokio::test]
async fn waiters_also_queue_on_a_fast_master_if_the_home_is_slow() {
    let network = Network::start(3);
    // The key's home is the master that keeps its queue of waiters.
    let home = probe_master(b"a", Members::from_iter(0..3), 3).unwrap();
    network.relays[home].answers(Rule::Delay(ms(150)));
    let holder = connect_all(network.urls())
        .await
        .lock("a")
        .acquire()
        .await
        .unwrap();
    let builder = Redlock::builder().masters(network.relay_urls());
    let redlock = builder.connect_timeout(SOON).connect().await.unwrap();
    await_admission(&redlock).await;
    let waiter = tokio::spawn(redlock.lock("a").acquire());
    let queues = |master: usize| network[master % 3].exists("quorumlock:queue:a");
    assert!(eventually(SOON, || queues(home) && queues(home + 1)).await);
    holder.release().await.unwrap();
    drop(waiter.await.unwrap().unwrap());
    assert!(eventually(SOON, || !(0..3).any(queues)).await);
}
