//! The crate rslock, another Redlock, against ours on the same three and five masters.

use crate::{EXTENDED_TTL, SOON, TTL, assert_excluded, assert_extended, connect, holder, ms};
use quorumlock::{Redlock, Released};
use quorumlock_masters::Fleet;
use rslock::{Lock, LockError, LockManager};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Their client, set to try once.
fn theirs(fleet: &Fleet) -> LockManager {
    let mut manager = LockManager::new(fleet.urls());
    manager.set_retry(1, ms(1));
    manager
}

async fn both(size: usize) -> (Fleet, Redlock, LockManager) {
    let fleet = Fleet::start(size);
    let (client, manager) = (connect(&fleet, "").await, theirs(&fleet));
    (fleet, client, manager)
}

async fn assert_refused(manager: &LockManager, resource: &str) {
    let refused = manager.lock(resource, TTL).await;
    assert_matches!(refused, Err(LockError::Unavailable));
}

/// Acquires `job` with rslock, retrying until it is free.
async fn wait_for(manager: &LockManager, ttl: Duration) -> Lock {
    let acquiring = manager.acquire_no_guard("job", ttl);
    tokio::time::timeout(SOON, acquiring)
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn a_lock_of_rslock_excludes_ours_until_it_is_released() {
    for size in [3, 5] {
        let (fleet, client, manager) = both(size).await;
        let lock = wait_for(&manager, TTL).await;
        assert_eq!(
            holder(&client, "job").await,
            lock.val,
            "a token of bytes is shown as it is"
        );
        assert_excluded(&client, "job").await;
        let lock = manager.extend(&lock, EXTENDED_TTL).await.unwrap();
        assert_extended(&fleet, "job");
        assert_excluded(&client, "job").await;
        assert_eq!(
            holder(&client, "job").await,
            lock.val,
            "our refusals touched their lock"
        );
        let waiting = tokio::spawn(client.lock("job").ttl(TTL).wait(SOON).acquire());
        manager.unlock(&lock).await;
        let guard = waiting.await.unwrap().unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        fleet.assert_no_key("job", SOON);
    }
}

#[tokio::test]
async fn our_lock_excludes_rslock_until_it_is_released() {
    for size in [3, 5] {
        let (fleet, client, manager) = both(size).await;
        let guard = client.lock("job").ttl(TTL).acquire().await.unwrap();
        assert_refused(&manager, "job").await;
        guard.extend(EXTENDED_TTL).await.unwrap();
        assert_extended(&fleet, "job");
        assert_refused(&manager, "job").await;
        assert!(guard.is_held());
        let (lock, released) = tokio::join!(wait_for(&manager, TTL), guard.release());
        assert_eq!(released.unwrap(), Released::WasOurs);
        assert_excluded(&client, "job").await;
        manager.unlock(&lock).await;
        fleet.assert_no_key("job", SOON);
    }
}

#[tokio::test]
async fn case_06_late_releases_spare_the_others_lock() {
    let (fleet, client, manager) = both(3).await;
    let ours = client
        .lock("job")
        .ttl(ms(150))
        .without_watchdog()
        .acquire()
        .await
        .unwrap();
    let lock = wait_for(&manager, TTL).await;
    assert!(!ours.is_held(), "two holders");
    assert_eq!(ours.release().await.unwrap(), Released::NoLongerOurs);
    drop(ours);
    assert_eq!(holder(&client, "job").await, lock.val);
    manager.unlock(&lock).await;
    fleet.assert_no_key("job", SOON);

    let lock = wait_for(&manager, ms(400)).await;
    let ours = client
        .lock("job")
        .ttl(TTL)
        .wait(SOON)
        .acquire()
        .await
        .unwrap();
    assert!(manager.extend(&lock, TTL).await.is_err());
    manager.unlock(&lock).await;
    assert_eq!(holder(&client, "job").await, ours.token().as_bytes());
    ours.extend(TTL).await.unwrap();
    assert_eq!(ours.release().await.unwrap(), Released::WasOurs);
    fleet.assert_no_key("job", SOON);
}

/// The number of tasks in the critical section, and how often each library has entered it.
#[derive(Default)]
struct CriticalSection {
    now: AtomicUsize,
    ours: AtomicUsize,
    theirs: AtomicUsize,
}

impl CriticalSection {
    async fn enter(&self, side: &AtomicUsize) {
        assert_eq!(self.now.fetch_add(1, Ordering::SeqCst), 0, "two holders");
        side.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(ms(1)).await;
        assert_eq!(self.now.fetch_sub(1, Ordering::SeqCst), 1, "two holders");
    }
}

/// Both sides want the same resource all the time, and both get it, in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_contend_and_no_two_hold_at_once() {
    let (fleet, client, manager) = both(3).await;
    let section = Arc::new(CriticalSection::default());
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..2 {
        let (client, shared) = (client.clone(), Arc::clone(&section));
        tasks.spawn(async move {
            for _ in 0..15 {
                let guard = client.lock("job").ttl(TTL).acquire().await.unwrap();
                shared.enter(&shared.ours).await;
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            }
        });
        let (manager, shared) = (manager.clone(), Arc::clone(&section));
        tasks.spawn(async move {
            for _ in 0..15 {
                let lock = manager.acquire_no_guard("job", TTL).await.unwrap();
                shared.enter(&shared.theirs).await;
                manager.unlock(&lock).await;
                // Yield to the other clients, which retry without backoff.
                tokio::time::sleep(ms(5)).await;
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.unwrap();
    }
    assert_eq!(section.ours.load(Ordering::SeqCst), 30);
    assert_eq!(section.theirs.load(Ordering::SeqCst), 30);
    fleet.assert_no_key("job", SOON);
}
