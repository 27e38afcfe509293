//! Steps: the order of waiters, short waits, crowds, readers and writers, outages.

use super::backend::{Backend, ms};
use crate::fixture::{GENEROUS, within};
use quorumlock::any::{Guard, Lock};
use quorumlock::{Answer, Error, FaultKind, MasterAnswer};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// Starts a request, and returns once it has been refused.
async fn refused(lock: Lock) -> JoinHandle<Result<Guard, Error>> {
    let (sender, mut refusals) = unbounded_channel();
    let lock = lock.on_refusal(move |_| sender.send(()).unwrap_or(()));
    let request = tokio::spawn(lock.acquire());
    within(GENEROUS, "a refusal", refusals.recv())
        .await
        .unwrap();
    request
}

pub(crate) async fn reports_the_refusal_of_a_single_try(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let _guard = one.lock("tried").acquire().await.unwrap();
    let tried = refused(other.lock("tried").wait(ms(0))).await;
    assert!(tried.await.unwrap().unwrap_err().is_held());
}

pub(crate) async fn serves_its_tasks_in_order(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let mut guard = other.lock("ordered").acquire().await.unwrap();
    let wait = |_| tokio::spawn(one.lock("ordered").acquire());
    let first = refused(one.lock("ordered")).await;
    let waiters = Vec::from_iter([first].into_iter().chain((0..10).map(wait)));
    // Once a later request has given up, they are all queued.
    let last = tokio::spawn(one.lock("ordered").wait(ms(200)).acquire());
    last.await.unwrap().unwrap_err();
    for waiter in waiters {
        drop(guard);
        guard = within(GENEROUS, "the next in line", waiter)
            .await
            .unwrap()
            .unwrap();
    }
}

/// On a busy host some of these waits end before the answer.
pub(crate) async fn acquires_free_locks_with_short_waits(backend: &Backend) {
    let (client, mut guards) = (backend.client().await, Vec::new());
    let acquire = async {
        while guards.len() < 5 {
            let lock = client.lock(format!("short {}", guards.len()));
            match lock.wait(ms(1)).acquire().await {
                Ok(guard) => guards.push(guard),
                Err(error) => assert!(error.is_wait_timeout() && !error.is_held(), "{error}"),
            }
        }
    };
    within(GENEROUS, "short waits", acquire).await;
}

/// The errors of a crowd whose wait was long enough for each member to hear an answer.
///
/// How long that is depends on the host's CPU time, so the wait grows until it suffices. The
/// benchmark `deadlines` checks that a second does on an idle host.
async fn errors_of_a_crowd(lock: Lock) -> Vec<Error> {
    let mut judged = Vec::new();
    let mut wait = ms(1_000);
    loop {
        let waiting = lock.clone().wait(wait);
        let kinds = [waiting.clone(), waiting.shared(), lock.clone().wait(ms(0))];
        let crowd = kinds.into_iter().cycle().take(1_000).map(Lock::acquire);
        let results = JoinSet::from_iter(crowd).join_all().await;

        // Only a wait that ended before its answer is excused. Every other error is judged.
        let errors = results.into_iter().map(Result::unwrap_err);
        let (unanswered, answered): (Vec<_>, Vec<_>) = errors.partition(ended_before_an_answer);
        judged.extend(answered);
        if unanswered.is_empty() {
            return judged;
        }

        assert!(wait < GENEROUS, "{}", unanswered[0]);
        wait *= 4;
    }
}

fn ended_before_an_answer(error: &Error) -> bool {
    let is_silent = |master: &MasterAnswer| match master.answer() {
        Answer::Failed(fault) => fault.kind() == FaultKind::Timeout,
        answer => matches!(answer, Answer::Unanswered),
    };
    error.is_wait_timeout() && !error.is_held() && error.masters().iter().all(is_silent)
}

pub(crate) async fn tells_a_crowd_that_the_lock_is_held(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let _guard = other.lock("crowded").acquire().await.unwrap();
    for error in errors_of_a_crowd(one.lock("crowded")).await {
        assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
    }
}

pub(crate) async fn names_readers_and_its_own_holds(backend: &Backend) {
    let clients = [backend.client().await, backend.client().await];
    let mut readers = Vec::new();
    for client in &clients {
        readers.push(client.lock("read").shared().try_acquire().await.unwrap());
    }
    // One of the differences in docs/features.md.
    let knows_its_readers = !matches!(backend, Backend::Masters(_));
    for client in &clients {
        let error = client.lock("read").try_acquire().await.unwrap_err();
        assert!(error.is_held(), "{error}");
        assert_eq!(error.held_by_this_handle(), knows_its_readers, "{error}");
    }
    let error = backend.client().await.lock("read").try_acquire().await;
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("is held by") && error.contains(" reader"),
        "{error}"
    );
    readers[0].release().await.unwrap();
    let error = clients[0].lock("read").try_acquire().await.unwrap_err();
    assert!(error.is_held() && !error.held_by_this_handle(), "{error}");
}

pub(crate) async fn serves_a_writer_before_later_readers(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let read = || one.lock("written").shared();
    let first = read().acquire().await.unwrap();
    let writer = refused(other.lock("written")).await;
    let reserved = async {
        while let Ok(reader) = read().try_acquire().await {
            reader.release().await.unwrap();
            sleep(ms(5)).await;
        }
    };
    within(GENEROUS, "the writer's reservation", reserved).await;
    let mut later = tokio::spawn(read().acquire());
    assert!(timeout(ms(1_500), &mut later).await.is_err(), "overtaken");
    let error = backend
        .client()
        .await
        .lock("written")
        .shared()
        .try_acquire()
        .await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("reserved for a waiting writer"), "{error}");
    drop(first);
    let writer = within(GENEROUS, "the writer", writer)
        .await
        .unwrap()
        .unwrap();
    assert!(!later.is_finished());
    drop(writer);
    assert!(within(GENEROUS, "the reader", later).await.unwrap().is_ok());
}

pub(crate) async fn ends_waits_when_closed(backend: &Backend) {
    let (one, other) = (backend.client().await, backend.client().await);
    let guard = other.lock("closing").acquire().await.unwrap();
    let head = refused(one.lock("closing")).await;
    let behind = tokio::spawn(one.lock("closing").acquire());
    tokio::task::yield_now().await;
    one.close(GENEROUS).await;
    for waiter in [head, behind] {
        let error = within(GENEROUS, "a closed wait", waiter)
            .await
            .unwrap()
            .unwrap_err();
        assert!(error.is_closed(), "{error}");
    }
    drop(guard);
    drop(
        other
            .lock("closing")
            .wait(GENEROUS)
            .acquire()
            .await
            .unwrap(),
    );
}

/// Leaves the servers down.
pub(crate) async fn tells_all_waiters_of_an_outage(backend: &Backend) {
    let (one, other) = (backend.by_url().await, backend.client().await);
    let _guard = other.lock("outage").acquire().await.unwrap();
    let _head = refused(one.lock("outage")).await;
    let behind = tokio::spawn(one.lock("outage").wait(ms(2_000)).acquire());
    let last = tokio::spawn(one.lock("outage").wait(ms(100)).acquire());
    last.await.unwrap().unwrap_err();
    backend.kill();
    let earlier = behind.await.unwrap().unwrap_err();
    let errors = errors_of_a_crowd(one.lock("down")).await;
    for error in errors.into_iter().chain([earlier]) {
        assert!(error.is_unreachable() && !error.is_held(), "{error}");
    }
}
