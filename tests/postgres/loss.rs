//! Loss: sessions that end, servers that restart or fall silent, threads that are blocked.

use crate::pool::relayed_database;
use crate::support::completes;
use crate::waiting::until;
use crate::{RESPONSE_TIMEOUT, client, locks, ms};
use futures_util::FutureExt;
use quorumlock::postgres::Locks;
use quorumlock::{Loss, Released, RunError};
use quorumlock_masters::Postgres;
use quorumlock_masters::{Rule, Stopwatch, pause};
use std::assert_matches;

/// Ends all other sessions of the database.
const END_OTHERS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE datname = current_database() AND pid <> pg_backend_pid()";

#[tokio::test]
#[ignore = "needs postgres"]
async fn terminated_session_is_reported_at_once() {
    let (database, locks) = locks().await;
    let admin = client(database.url()).await;
    let guard = locks.lock("job").acquire().await.unwrap();
    let pid = locks.holders("job").await.unwrap()[0].pid();
    let watch = Stopwatch::start();
    let end = format!("SELECT pg_terminate_backend({pid})");
    admin.batch_execute(&end).await.unwrap();
    assert_eq!(guard.lost().await, Loss::SessionEnded);
    // The next heartbeat, after a third of the 30 s TTL, would notice it too.
    assert!(watch.elapsed() < ms(5_000), "{:?}", watch.elapsed());
    assert!(!guard.is_held() && guard.remaining().is_zero());
    let next = locks.lock("job").acquire().await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    assert!(next.is_held());

    // The work is cancelled at its current await point.
    let work = locks.lock("other").run(async |_held| {
        let pid = locks.holders("other").await.unwrap()[0].pid();
        let end = format!("SELECT pg_terminate_backend({pid})");
        admin.batch_execute(&end).await.unwrap();
        std::future::pending::<()>().await;
    });
    let lost = work.await.unwrap_err();
    assert_matches!(lost, RunError::Lost { output: None, .. }, "{lost}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_release_wakes_those_who_await_the_end() {
    let (_database, locks) = locks().await;
    let guard = locks.lock("job").acquire().await.unwrap();
    let held = guard.held();

    let both = async { tokio::join!(biased; held.ended(), guard.release()) };
    let (loss, released) = completes(both).await;
    assert_eq!((loss, released.unwrap()), (None, Released::WasOurs));
    assert!(held.changed().now_or_never().is_some());
}

/// The relay holds back the end of the session until the release has begun.
#[tokio::test]
#[ignore = "needs postgres"]
async fn release_reports_a_session_that_ended_during_short_work() {
    let (database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let admin = client(database.url()).await;
    let (finish, finished) = tokio::sync::oneshot::channel();

    let work = locks.lock(1).run(async |_| {
        relay.both(Rule::Hold);
        admin.batch_execute(END_OTHERS).await.unwrap();
        until(&admin, "pg_try_advisory_lock(1)").await;
        finish.send(()).unwrap();
    });
    let deliver = async {
        finished.await.unwrap();
        relay.answers(Rule::Pass);
    };
    let (reported, ()) = tokio::join!(work, deliver);
    assert_matches!(reported, Err(RunError::Lost { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_silent_server_is_noticed_before_the_ttl_is_over() {
    let server = Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    let ttl = ms(1_500);
    let guard = locks.lock("job").ttl(ttl).acquire().await.unwrap();
    // Extensions go on for longer than a TTL.
    tokio::time::sleep(ttl + ttl / 4).await;
    assert!(guard.is_held());

    server.pause();
    // The deadline is exact, however late this task wakes. Only the signal needs another thread.
    let held = guard.held();
    let signal = tokio::spawn(async move { held.lost().await });
    tokio::time::sleep(ttl).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    let signalled = tokio::time::timeout(RESPONSE_TIMEOUT, signal).await;
    assert_eq!(signalled.unwrap().unwrap(), Loss::Expired);
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    let watch = Stopwatch::start();
    let unreachable = locks.lock("job").wait(ms(200)).acquire().await.unwrap_err();
    assert!(watch.elapsed() < RESPONSE_TIMEOUT, "{:?}", watch.elapsed());
    assert!(
        unreachable.is_wait_timeout() && unreachable.is_unreachable(),
        "{unreachable}"
    );

    server.resume();
    let again = locks.lock("job").acquire().await.unwrap();
    assert_eq!(again.release().await.unwrap(), Released::WasOurs);

    // A restart ends every session, and a wait goes on after it.
    let guard = locks.lock("job").acquire().await.unwrap();
    let waiter = tokio::spawn(locks.lock("job").acquire());
    let server = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    assert_eq!(guard.lost().await, Loss::SessionEnded);
    let waiter = waiter.await.unwrap().unwrap();
    assert!(waiter.is_held());
    drop(waiter);
    drop(server.await.unwrap());
}

/// The server keeps the lock of a live session for ever, so only the holder's watchdog can free it.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_stuck_holder_gives_way_after_max_hold_but_not_within_its_validity() {
    let (database, locks) = locks().await;
    let other = Locks::connect(database.url()).await.unwrap();
    let ttl = ms(1_500);

    let watch = Stopwatch::start();
    let stuck = locks.lock("job").ttl(ttl).max_hold(ms(100));
    let stuck = stuck.acquire().await.unwrap();
    let valid_for = watch.elapsed() + stuck.remaining();

    let next = other.lock("job").wait(ms(30_000)).acquire().await;
    assert!(next.unwrap().is_held());
    assert!(watch.elapsed() >= valid_for, "{:?}", watch.elapsed());
    assert_eq!(stuck.loss(), Some(Loss::HeldTooLong));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_blocked_runtime_loses_nothing() {
    let (_database, locks) = locks().await;
    let ttl = ms(1_200);
    let guard = locks.lock("job").ttl(ttl).acquire().await.unwrap();
    pause(ttl);
    assert!(guard.is_held(), "{:?}", guard.loss());
    guard.release().await.unwrap();
}

#[test]
#[ignore = "needs postgres"]
fn a_guard_can_be_dropped_anywhere() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (_database, locks) = runtime.block_on(locks());
    let guard = runtime.block_on(locks.lock("job").acquire()).unwrap();
    drop(runtime);
    drop(guard);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let again = locks.lock("job").wait(ms(5_000)).acquire().await.unwrap();
        again.release().await.unwrap();
        assert!(locks.close(ms(5_000)).await.is_empty());
        let closed = locks.lock("job").acquire().await.unwrap_err();
        assert!(closed.is_closed());
    });
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_loss_carries_the_servers_error() {
    let (database, locks) = locks().await;
    let admin = client(database.url()).await;
    let guard = locks.lock("job").acquire().await.unwrap();
    let held = quorumlock::any::Held::Postgres(guard.held());
    assert!(held.last_answers().is_empty());
    let pid = locks.holders("job").await.unwrap()[0].pid();
    let end = format!("SELECT pg_terminate_backend({pid})");
    admin.batch_execute(&end).await.unwrap();
    guard.lost().await;
    guard.release().await.unwrap();
    let answers = held.last_answers();
    assert_eq!(answers.len(), 1);
    let answer = answers[0].answer().to_string();
    assert!(answer.contains("57P01"), "{answer}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn while_held_carries_the_servers_answer() {
    let (database, locks) = locks().await;
    let mut view = None;
    let lost = locks.lock("job").while_held(|held| {
        view = Some(held);
        let terminate = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' \
                         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
        database.sql(terminate).unwrap();
        std::future::pending::<()>()
    });
    let error = lost.await.unwrap_err();
    assert!(error.is_lost() && error.failed() == 1, "{error}");
    assert!(error.to_string().contains("\"job\""), "{error}");
    assert_eq!(view.unwrap().ended().await, error.loss());
}
