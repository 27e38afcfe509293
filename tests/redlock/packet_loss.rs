//! Contending clients on a real network that drops packets.
//!
//! A relay cannot show what the kernel does then: retransmissions with backoff, connects that hang,
//! and data that arrives long after its socket was replaced. The test runs in a network namespace of
//! its own, where nftables drops the packets of chosen masters.
#![cfg(target_os = "linux")]
#![expect(clippy::print_stdout, reason = "reports the waits that it measured")]

use crate::fixture::{GENEROUS, default_timeouts, within};
use crate::support::netns::{drop_packets, passed_in_own_namespace};
use crate::support::{block_on, eventually, ms, secs};
use quorumlock::{Guard, Redlock};
use quorumlock_masters::{Fleet, Stopwatch};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const CLIENTS: usize = 3;
const NAMES: [&str; 2] = ["a", "b"];
const HOLD: Duration = ms(10);
const TTL: Duration = secs(10);
/// Longer than the TTL, so that the keys behind a black hole expire.
const PHASE: Duration = secs(11);

/// What the clients have seen.
#[derive(Default)]
struct Record {
    /// The latest holder of each name.
    holders: [Mutex<Option<quorumlock::Held>>; 2],
    waits: Mutex<Vec<Duration>>,
    /// Requests that failed, and locks that were lost.
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Record {
    fn take(&self) -> (Vec<Duration>, Vec<String>) {
        let waits = std::mem::take(&mut *self.waits.lock().unwrap());
        let failures = std::mem::take(&mut *self.failures.lock().unwrap());
        (waits, failures)
    }

    async fn hold(&self, name: usize, guard: Guard) {
        let previous = self.holders[name].lock().unwrap().replace(guard.held());
        let overlaps = previous.is_some_and(|previous| previous.is_held()) && guard.is_held();
        assert!(!overlaps, "two holders of {}", NAMES[name]);

        sleep(HOLD).await;
        let loss = guard.loss_error().map(|error| error.to_string());
        self.failures.lock().unwrap().extend(loss);
    }
}

async fn contend(redlock: Redlock, name: usize, record: Arc<Record>) {
    while !record.is_over.load(Ordering::Relaxed) {
        let watch = Stopwatch::start();
        let lock = redlock.lock(NAMES[name]).ttl(TTL).wait(GENEROUS);
        match lock.acquire().await {
            Ok(guard) => {
                record.waits.lock().unwrap().push(watch.elapsed());
                record.hold(name, guard).await;
            }
            Err(error) => record.failures.lock().unwrap().push(error.to_string()),
        }
    }
}

/// Each master in turn loses some packets, and then all. No request and no lock may suffer.
async fn strike_minorities(fleet: &Fleet, leader: &Guard, record: &Record) {
    for percent in [5, 30, 100] {
        for master in 0..fleet.len() {
            drop_packets(&fleet[master..=master], percent);
            sleep(PHASE).await;

            let (mut waits, failures) = record.take();
            assert!(failures.is_empty() && !waits.is_empty(), "{failures:#?}");
            assert!(leader.is_held(), "{:?}", leader.loss_error());
            waits.sort_unstable();
            let p99 = waits[waits.len() * 99 / 100];
            let holds = waits.len();
            println!("master {master} loses {percent}%: {holds} holds, p99 wait {p99:.0?}");

            drop_packets(&[], 0);
            assert!(eventually(GENEROUS, || fleet[master].exists("leader")).await);
            sleep(secs(2)).await;
            record.waits.lock().unwrap().clear();
        }
    }
}

/// Requests may fail now. A black hole must stop all grants, and end the leader's hold.
async fn strike_majority(fleet: &Fleet, leader: &Guard, record: &Record) {
    drop_packets(&fleet[..2], 30);
    sleep(PHASE).await;

    drop_packets(&fleet[..2], 100);
    within(TTL + secs(1), "the leader's loss", leader.lost()).await;
    drop(record.take());
    sleep(secs(3)).await;
    assert!(record.take().0.is_empty(), "granted without a quorum");

    drop_packets(&[], 0);
    let has_resumed = || record.waits.lock().unwrap().len() >= 100;
    assert!(eventually(TTL * 3, has_resumed).await);
}

#[test]
#[ignore = "long; needs netns"]
fn lost_packets_give_no_second_holder_and_on_a_minority_cost_no_lock() {
    if passed_in_own_namespace("p99") {
        return;
    }

    block_on(async {
        let fleet = Fleet::start(3);
        let leading = default_timeouts::connect_all(fleet.urls()).await;
        let leader = leading.lock("leader").ttl(TTL).acquire().await.unwrap();

        let record = Arc::new(Record::default());
        let mut contenders = JoinSet::new();
        for _ in 0..CLIENTS {
            let redlock = default_timeouts::connect_all(fleet.urls()).await;
            for name in 0..NAMES.len() {
                contenders.spawn(contend(redlock.clone(), name, Arc::clone(&record)));
            }
        }

        strike_minorities(&fleet, &leader, &record).await;
        strike_majority(&fleet, &leader, &record).await;

        // This passes on the panic of a contender that has seen an overlap.
        record.is_over.store(true, Ordering::Relaxed);
        contenders.join_all().await;
    });
}
