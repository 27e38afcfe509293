//! Steps: acquiring, trying, waiting, releasing, work, fences, errors.

use super::backend::{Backend, ms};
use crate::fixture::{GENEROUS, within};
use quorumlock::any::Locks;
use quorumlock::{ErrorKind, Released, RunError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

pub(crate) async fn excludes_others_and_says_so(backend: &Backend) {
    let (one, other) = (backend.by_url().await, backend.by_url().await);
    let guard = one.lock("excluded").acquire().await.unwrap();
    assert!(guard.is_held() && guard.remaining() > ms(20_000));
    assert_eq!(guard.resource(), b"excluded");
    assert_eq!(guard.token().len(), 32);
    assert!(guard.grants() > 0 && guard.fence().is_none() && guard.proof().is_none());
    for (client, is_own) in [(&one, true), (&other, false)] {
        let refused = client.lock("excluded").try_acquire().await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Held, "{refused}");
        assert!(refused.is_held() && !refused.is_unreachable() && !refused.is_wait_timeout());
        assert!(refused.denied() > 0 && refused.failed() == 0, "{refused}");
        assert_eq!(refused.held_by_this_handle(), is_own, "{refused}");
        let waited = client.lock("excluded").wait(ms(100)).acquire().await;
        assert_eq!(waited.unwrap_err().held_by_this_handle(), is_own);
    }
    let elsewhere = other.lock("another").try_acquire().await.unwrap();
    assert_eq!(elsewhere.release().await.unwrap(), Released::WasOurs);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn waits_for_the_holder(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let guard = one.lock("awaited").acquire().await.unwrap();
    let refused = other.lock("awaited").wait(ms(500)).acquire().await;
    let refused = refused.unwrap_err();
    assert!(refused.is_wait_timeout() && refused.is_held(), "{refused}");
    let reported = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&reported);
    let lock = other.lock("awaited").on_refusal(move |refused| {
        assert!(refused.is_held(), "{refused}");
        count.fetch_add(1, Ordering::Relaxed);
    });
    let waiter = tokio::spawn(lock.acquire());
    let heard = async {
        while reported.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(ms(1)).await;
        }
    };
    within(GENEROUS, "a refusal to be told", heard).await;
    assert!(guard.is_held() && !waiter.is_finished());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let next = within(GENEROUS, "the next holder", waiter)
        .await
        .unwrap()
        .unwrap();
    assert!(next.is_held() && next.token() != guard.token());
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

pub(crate) async fn releases_once(backend: &Backend) {
    let client = backend.client().await;
    for _ in 0..20 {
        let guard = client.lock("released").try_acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert!(!guard.is_held() && guard.remaining().is_zero() && guard.loss().is_none());
    }
}

pub(crate) async fn drops_in_the_background(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    for _ in 0..20 {
        drop(one.lock("dropped").acquire().await.unwrap());
        let next = other
            .lock("dropped")
            .wait(GENEROUS)
            .acquire()
            .await
            .unwrap();
        next.release().await.unwrap();
    }
}

pub(crate) async fn runs_work(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let other = &other;
    let work = one.lock("worked").run(|held| async move {
        let refused = other.lock("worked").try_acquire().await.unwrap_err();
        held.is_held() && refused.is_held()
    });
    assert!(work.await.unwrap());
    let guard = other.lock("worked").try_acquire().await.unwrap();
    let work = one.lock("worked").wait(ms(500)).run(|_held| async {});
    match work.await.unwrap_err() {
        RunError::NotAcquired(error) => assert!(error.is_held(), "{error}"),
        lost => panic!("{lost}"),
    }
    guard.release().await.unwrap();
}

/// A balance that is read and written in two steps, by tasks of one handle and of another.
pub(crate) async fn excludes_tasks_of_one_process(backend: &Backend) {
    let (clients, balance) = (
        [backend.client().await, backend.client().await],
        Arc::new(AtomicU32::new(0)),
    );
    let workers = (0..8).map(|worker| {
        let (client, balance) = (clients[worker % 2].clone(), Arc::clone(&balance));
        tokio::spawn(async move {
            for _ in 0..10 {
                let guard = client.lock("tasks").acquire().await.unwrap();
                let seen = balance.load(Ordering::Relaxed);
                tokio::task::yield_now().await;
                balance.store(seen + 1, Ordering::Relaxed);
                assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
            }
        })
    });
    for worker in workers.collect::<Vec<_>>() {
        within(GENEROUS, "a worker", worker).await.unwrap();
    }
    assert_eq!(balance.load(Ordering::Relaxed), 80);
}

pub(crate) async fn takes_any_bytes_as_a_name(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let long = [b'x'; 300];
    let names = [&b"\xff\x00"[..], b"\xff", b"a\0b", b"a", b"'; --\n", &long];
    let mut guards = Vec::new();
    for name in names {
        let guard = one.lock(name).try_acquire().await.unwrap();
        assert_eq!(guard.resource(), name);
        guards.push(guard);
    }
    for (name, guard) in names.iter().zip(guards) {
        assert!(other.lock(name).try_acquire().await.unwrap_err().is_held());
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

pub(crate) async fn gives_growing_fences(backend: &Backend) {
    let clients = [backend.client().await, backend.client().await];
    let mut last = None;
    for client in clients.iter().cycle().take(6) {
        let guard = client.lock("fenced").fenced().acquire().await.unwrap();
        assert!(guard.fence() > last, "{last:?} before {:?}", guard.fence());
        assert!(guard.proof().is_some());
        last = guard.fence();
        guard.release().await.unwrap();
    }
}

pub(crate) async fn distinguishes_error_kinds(backend: &Backend) {
    let client = backend.client().await;
    let empty = client.lock("").try_acquire().await.unwrap_err();
    let short = client.lock("odd").ttl(ms(1)).try_acquire().await;
    let ours = client.lock("quorumlock:x").acquire().await.unwrap_err();
    let demanding = client.lock("odd").ttl(ms(1_000)).min_validity(ms(2_000));
    let demanding = demanding.try_acquire().await.unwrap_err();
    for error in [empty, short.unwrap_err(), ours, demanding] {
        assert!(
            error.is_bad_input() && error.masters().is_empty(),
            "{error}"
        );
    }
    let nowhere = Locks::connect([backend.nowhere()]).await.unwrap();
    let error = nowhere.lock("odd").try_acquire().await.unwrap_err();
    assert!(error.is_unreachable() && !error.is_held(), "{error}");
    let error = nowhere.lock("odd").wait(ms(50)).acquire().await;
    let error = error.unwrap_err();
    assert!(error.is_wait_timeout() && error.is_unreachable(), "{error}");
}
