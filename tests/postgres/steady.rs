//! Loads that last, under a role limit of 20. `benches/python/steady.py` measures larger ones.

use crate::pool::{assert_never_full, limited_role};
use crate::support::secs;
use crate::{client, ms};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::iter;
use quorumlock::postgres::Locks;
use quorumlock::postgres::tokio_postgres::Client;
use quorumlock_masters::Postgres;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const LEDGER: i64 = 0;

/// Runs jobs on one name, and fails if one of them does not get its lock.
async fn work(locks: Locks, key: i64, jobs: usize, hold: Duration, wait: Duration) {
    for _ in 0..jobs {
        let job = locks.lock(key).wait(wait).run(async |_| sleep(hold).await);
        job.await.unwrap();
    }
}

/// Other sessions pass the lock straight on, so only a waiter in the server's queue can get it.
async fn take_in_turns(server: &Postgres, key: i64, sessions: usize) {
    for _ in 0..sessions {
        let session = client(&server.url()).await;
        let turn = format!("SELECT pg_advisory_xact_lock({key}), pg_sleep(1)");
        tokio::spawn(async move { while session.batch_execute(&turn).await.is_ok() {} });
    }
}

/// As [`take_in_turns`], but no holder recurs. A waiter that sees the same one at two looks takes
/// that for a standstill.
async fn take_in_turns_with_new_sessions(server: &Postgres, key: i64, rivals: usize) {
    for _ in 0..rivals {
        let url = server.url();
        let mut session = client(&url).await;
        let turn = format!("SELECT pg_advisory_xact_lock({key}), pg_sleep(1)");
        tokio::spawn(async move {
            while session.batch_execute(&turn).await.is_ok() {
                session = client(&url).await;
            }
        });
    }
}

/// A session that holds the partition locks 1 to 16.
async fn leader(server: &Postgres) -> Client {
    let leader = client(&server.url()).await;
    let partitions = "SELECT pg_advisory_lock(key) FROM generate_series(1, 16) key";
    leader.batch_execute(partitions).await.unwrap();
    leader
}

/// In order, a job waits for two others. One that is overtaken connects anyway, and fills the server.
#[tokio::test]
#[ignore = "needs postgres"]
async fn more_workers_than_connections_are_served_in_order() {
    let worker = |locks: &Locks, key| work(locks.clone(), key, 4, ms(1_500), secs(8));
    let as_tasks = async {
        let (server, locks) = limited_role().await;
        let workers: JoinSet<_> = (0..48).map(|key| worker(&locks, key)).collect();
        workers.join_all().await;
        assert_never_full(&server);
    };
    // These locks are not nested, although one task holds them all.
    let in_one_task = async {
        let (server, locks) = limited_role().await;
        join_all((0..48).map(|key| worker(&locks, key))).await;
        assert_never_full(&server);
    };
    tokio::join!(as_tasks, in_one_task);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn waits_for_busy_locks_do_not_displace_each_other() {
    let (server, locks) = limited_role().await;
    for key in 0..12 {
        take_in_turns(&server, key, 2).await;
    }

    let worker = |key| work(locks.clone(), key, 5, ms(50), secs(15));
    JoinSet::from_iter((0..12).map(worker)).join_all().await;

    // A displaced wait is cancelled. That takes the rare luck of looking at the same holder twice.
    let displaced = server.log().matches("due to user request").count();
    assert!(displaced < 12, "{displaced} waits were displaced");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_standbys_retries_do_not_displace_the_wait_for_a_busy_lock() {
    let (server, locks) = limited_role().await;
    take_in_turns_with_new_sessions(&server, LEDGER, 3).await;
    let _leader = leader(&server).await;

    // There are more waits than the 8 places, but fewer than the 16 connections: a waiter yields to a
    // request that lacks a connection, whether or not its lock moves.
    for key in 1..=12 {
        let retry = locks.lock(key).wait(secs(2));
        tokio::spawn(async move { while retry.clone().acquire().await.is_err() {} });
    }

    work(locks, LEDGER, 3, ms(50), secs(15)).await;
}

#[tokio::test]
#[ignore = "long; needs postgres"]
async fn waits_whose_locks_changed_hands_once_still_make_room() {
    let (server, locks) = limited_role().await;
    take_in_turns(&server, LEDGER, 3).await;
    let first = leader(&server).await;
    let takeover = async {
        sleep(secs(1)).await;
        for key in 1..=16 {
            tokio::spawn(locks.lock(key).acquire());
        }
        sleep(secs(4)).await;
        drop(first);
    };
    let (_second, ()) = tokio::join!(leader(&server), takeover);

    // By now, a place comes free by itself only after more than the ledger's wait.
    sleep(secs(30)).await;
    work(locks, LEDGER, 3, ms(50), secs(15)).await;
}

/// Each reader needs a second connection when the writer has gone. Behind the other jobs, that would
/// take 2 s for one reader after another.
#[tokio::test]
#[ignore = "needs postgres"]
async fn waiting_readers_do_not_queue_again_for_a_connection() {
    let (server, locks) = limited_role().await;
    let writer = client(&server.url()).await;
    let write = format!("SELECT pg_advisory_lock({LEDGER})");
    writer.batch_execute(&write).await.unwrap();
    let read = |_| locks.lock(LEDGER).shared().run(async |_| ());
    let readers: JoinSet<_> = (0..10).map(read).collect();
    sleep(secs(1)).await;

    let worker = |key| work(locks.clone(), key, usize::MAX, ms(200), Duration::MAX);
    let _workers: JoinSet<_> = (1..=176).map(worker).collect();
    sleep(ms(500)).await;
    drop(writer);
    let results = timeout(secs(12), readers.join_all()).await.unwrap();
    assert!(results.iter().all(Result::is_ok));
}

/// Unrecognized, these would have one lent connection, and stall for 15 s.
#[tokio::test]
#[ignore = "needs postgres"]
async fn nested_requests_go_first_and_borrow() {
    let (server, locks) = limited_role().await;
    let nest = |job: i32, depth: i32| {
        let locks = locks.clone();
        async move {
            let mut guards = Vec::new();
            for level in 0..depth {
                guards.push(locks.lock((job, level)).acquire().await.unwrap());
            }
            sleep(ms(200)).await;
        }
    };

    let pairs: JoinSet<_> = (0..100).map(|job| nest(job, 2)).collect();
    timeout(secs(14), pairs.join_all()).await.unwrap();

    let in_one_task = iter(0..100).for_each_concurrent(48, |job| nest(job, 2));
    timeout(secs(14), in_one_task).await.unwrap();

    let triples: JoinSet<_> = (0..24).map(|job| nest(job, 3)).collect();
    timeout(secs(14), triples.join_all()).await.unwrap();
    assert_never_full(&server);
}

/// Two `block_on` calls have no task in common, and `while_held` polls its work inside a `select!`.
#[test]
#[ignore = "needs postgres"]
fn nesting_is_seen_across_block_on_and_inside_while_held() {
    let server = Postgres::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = Locks::builder(server.url()).connection_limit(3);
    let locks = runtime.block_on(builder.connect()).unwrap();

    // An earlier request waits for the connection that comes free, and would never return it.
    let pass_the_queue = async || {
        let blocker = tokio::spawn(locks.lock("blocker").acquire());
        let other = tokio::spawn(locks.lock("other").acquire());
        let blocker = blocker.await.unwrap().unwrap();
        let _other = other.await.unwrap().unwrap();
        let earlier = tokio::spawn(locks.lock("earlier").acquire());
        sleep(ms(500)).await;

        let inner = locks.lock("inner").wait(secs(10));
        let inner = inner.while_held(async |_| assert!(!earlier.is_finished()));
        let (inner, ()) = tokio::join!(inner, async {
            sleep(ms(500)).await;
            drop(blocker);
        });
        inner.unwrap();
        earlier.await.unwrap().unwrap().release().await.unwrap();
    };

    let outer = runtime.block_on(locks.lock("outer").acquire()).unwrap();
    runtime.block_on(pass_the_queue());
    drop(outer);

    let outer = locks.lock("outer").while_held(|_| pass_the_queue());
    runtime.block_on(outer).unwrap();
}
