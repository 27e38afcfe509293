//! The recipe "A cache stampede" of `docs/recipes.md`, which quotes `recipe.rs`.

mod recipe;

use crate::support::{PATIENCE, connect_all, eventually};
use anyhow::{Result, ensure};
use quorumlock::Redlock;
use quorumlock_masters::Fleet;
use recipe::{Cache, cached};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;

/// Fewer than the 256 readers that fit into a lock.
const WAITERS: usize = 200;

/// A cache of one entry.
struct Entry {
    value: OnceLock<String>,
    computations: AtomicUsize,
    /// How many computations fail before one succeeds.
    failures: usize,
    /// A computation ends only once this has a permit.
    gate: Semaphore,
    /// Each request that finds the value waits here, with whatever lock it holds.
    hits: Barrier,
}

impl Entry {
    fn new(failures: usize, simultaneous_hits: usize) -> Arc<Self> {
        Arc::new(Self {
            value: OnceLock::new(),
            computations: AtomicUsize::new(0),
            failures,
            gate: Semaphore::new(0),
            hits: Barrier::new(simultaneous_hits),
        })
    }

    fn computations(&self) -> usize {
        self.computations.load(SeqCst)
    }
}

impl Cache for Entry {
    async fn get(&self, _key: &str) -> Option<String> {
        let value = self.value.get()?;
        self.hits.wait().await;
        Some(value.clone())
    }

    async fn compute_and_set(&self, _key: &str) -> Result<String> {
        let earlier = self.computations.fetch_add(1, SeqCst);
        let _open = self.gate.acquire().await?;
        ensure!(earlier >= self.failures, "the origin is down");
        Ok(self.value.get_or_init(|| "page".to_owned()).clone())
    }
}

/// Starts the requests at once on four handles, and lets the computation end when all others have
/// been refused. Returns the errors.
async fn stampede(entry: &Arc<Entry>, requests: usize) -> Vec<String> {
    let fleet = Fleet::start(3);
    let mut handles = Vec::new();
    for _ in 0..4 {
        handles.push(connect_all(fleet.urls()).await);
    }

    let mut tasks = JoinSet::new();
    for redlock in handles.iter().cycle().take(requests) {
        let redlock = redlock.clone();
        let entry = Arc::clone(entry);
        tasks.spawn(async move { cached(&redlock, &*entry, "home").await });
    }

    let refusals = |redlock: &Redlock| usize::try_from(redlock.stats().not_acquired).unwrap();
    let refused = || handles.iter().map(refusals).sum::<usize>();
    let is_settled = eventually(PATIENCE, || refused() >= requests - 1).await;
    assert!(is_settled, "only {} were refused", refused());
    entry.gate.add_permits(1);

    let results = tokio::time::timeout(2 * PATIENCE, tasks.join_all()).await;
    let results = results.expect("some requests never returned");
    assert!(results.iter().flatten().all(|value| value == "page"));
    let errors = results.into_iter().filter_map(Result::err);
    errors.map(|error| error.to_string()).collect()
}

#[tokio::test]
async fn all_waiters_read_the_value_together() {
    let entry = Entry::new(0, WAITERS);
    assert_eq!(stampede(&entry, 1 + WAITERS).await, [""; 0]);
    assert_eq!(entry.computations(), 1);
}

#[tokio::test]
async fn a_thousand_requests_compute_the_value_once() {
    let entry = Entry::new(0, 1);
    assert_eq!(stampede(&entry, 1_000).await, [""; 0]);
    assert_eq!(entry.computations(), 1);
}

#[tokio::test]
async fn one_waiter_takes_over_from_a_failed_computation() {
    let entry = Entry::new(1, 1);
    assert_eq!(stampede(&entry, 50).await, ["the origin is down"]);
    assert_eq!(entry.computations(), 2);
}
