//! Periodic jobs while sessions end, the server crashes, and commits do not complete.

use super::{day, runs};
use crate::standby::{COMMITS, LOCKS, reaches, without_its_standby};
use crate::support::{completes, ms, passed_in_subprocess, secs};
use crate::{client, locks};
use fork::Fork;
use futures_util::FutureExt;
use quorumlock::postgres::Locks;
use quorumlock::{Job, Period, PeriodState, Released};
use quorumlock_masters::{Close, Postgres, Relay};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinSet;

const END_HOLDERS: &str = "SELECT pg_terminate_backend(pid) FROM pg_locks \
    WHERE locktype = 'advisory' AND granted";

#[tokio::test]
#[ignore = "needs postgres"]
async fn after_a_loss_or_a_release_nothing_is_sent() {
    let server = Postgres::builder().setting("log_statement", "all");
    let server = server.start().unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();

    let terminated = locks.lock("b").acquire().await.unwrap();
    server.sql(END_HOLDERS).unwrap();
    completes(terminated.lost()).await;
    let expired = locks.lock("c").ttl(secs(1)).max_hold(ms(0)).acquire();
    let expired = expired.await.unwrap();
    completes(expired.lost()).await;

    // This one comes last, so that its session stays open.
    let released = locks.lock("a").acquire().await.unwrap();
    released.release().await.unwrap();

    for guard in [released, terminated, expired] {
        let error = guard.complete_period(day(1)).await.unwrap_err();
        assert!(error.is_lost(), "{error}");
        assert!(error.to_string().contains("not recorded"), "{error}");
    }
    assert!(
        !server.log().contains("quorumlock_jobs"),
        "{}",
        server.log()
    );
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_record_survives_a_crash_although_the_role_commits_asynchronously() {
    // The WAL writer is too slow to save an asynchronous commit.
    let server = Postgres::builder().setting("wal_writer_delay", "10s");
    let server = server.start().unwrap();
    let lax = "ALTER ROLE postgres SET synchronous_commit = off; CHECKPOINT";
    server.sql(lax).unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();

    for period in [day(1), day(2), day(3).at_most_once()] {
        assert!(runs(locks.lock("job"), period).await.unwrap());
        server.restart();
        assert!(!runs(locks.lock("job"), period).await.unwrap());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_table_that_is_locked_costs_the_check_but_not_the_lock() {
    let (database, locks) = locks().await;
    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
    let administrator = client(database.url()).await;

    // The first blocks only the write, and the second also the read.
    for mode in ["SHARE", "ACCESS EXCLUSIVE"] {
        let block = format!("BEGIN; LOCK quorumlock_jobs.periods IN {mode} MODE");
        administrator.batch_execute(&block).await.unwrap();
        let guard = locks.lock("job").ttl(secs(6)).acquire().await.unwrap();
        let error = guard.begin_period(day(2)).await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        let hint = "has locked quorumlock_jobs.periods";
        assert!(error.to_string().contains(hint), "{error}");

        administrator.batch_execute("ROLLBACK").await.unwrap();
        assert_eq!(guard.begin_period(day(2)).await.unwrap(), PeriodState::Due);
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

/// Also without PL/pgSQL, where the client must cancel the commit.
#[tokio::test]
#[ignore = "needs postgres"]
async fn an_absent_standby_is_named_and_stops_only_an_at_most_once_job() {
    let check = async |setup: &str| {
        let server = without_its_standby();
        server
            .sql(&format!("SET synchronous_commit = local; {setup}"))
            .unwrap();
        let locks = Locks::connect(server.url()).await.unwrap();
        let lock = locks.lock("job").ttl(secs(6));

        let work = async |_| Ok::<_, !>(());
        let Ok(run) = lock.clone().while_held_once(day(1), work).await.unwrap();
        let text = run.unwrap().record_error.unwrap().to_string();
        assert!(
            text.contains("berlin") && text.contains("may run again"),
            "{text}"
        );

        let refused = lock.acquire_if_due(day(2).at_most_once()).await;
        let error = refused.unwrap_err();
        let text = error.to_string();
        assert!(error.is_unreachable(), "{text}");
        assert!(
            text.contains("berlin") && text.contains("may be recorded"),
            "{text}"
        );
        reaches(&server, LOCKS, "0").await;
    };
    tokio::join!(check("SELECT"), check("DROP EXTENSION plpgsql"));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_host_that_dies_during_the_commit_leaves_no_lock() {
    let server = without_its_standby();
    let relay = Relay::to(server.address());
    let url = format!("postgres://postgres@{}/postgres", relay.address());
    let lock = Locks::connect(url).await.unwrap().lock("job").ttl(secs(6));
    let job = tokio::spawn(lock.acquire_if_due(day(1).at_most_once()));

    reaches(&server, COMMITS, "1").await;
    relay.refuse(true);
    relay.cut(Close::Finish);
    completes(job).await.unwrap().unwrap_err();
    reaches(&server, LOCKS, "0").await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn no_call_succeeds_while_the_server_is_down() {
    let server = Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
    server.kill();

    let crowd = (0..1_000).map(|index| {
        let locks = locks.clone();
        async move {
            let lock = locks.lock("job").wait(ms(0));
            match index % 3 {
                0 => lock.acquire_if_due(day(1)).await.map(drop),
                1 => lock.forget_period().await.map(drop),
                _ => locks.last_period("job").await.map(drop),
            }
        }
    });
    for result in JoinSet::from_iter(crowd).join_all().await {
        let error = result.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
    }
}

/// Retries until the period is done. `confirmed` and `ran` count records and runs on all hosts.
async fn host(locks: Locks, period: Period, confirmed: Arc<AtomicUsize>, ran: Arc<AtomicUsize>) {
    loop {
        let was_recorded = confirmed.load(Ordering::SeqCst) > 0;
        match locks.lock("job").acquire_if_due(period).await {
            Ok(Job::Due { guard, .. }) => {
                assert!(!was_recorded, "due after a confirmed record");
                ran.fetch_add(1, Ordering::SeqCst);
                if guard.complete_period(period).await.is_ok() {
                    confirmed.fetch_add(1, Ordering::SeqCst);
                }
            }
            Ok(Job::Done { .. }) => return,
            Err(error) => assert!(error.is_lost() || error.is_unreachable(), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn sessions_that_end_at_any_statement_never_repeat_a_recorded_job() {
    let server = Postgres::start();
    let hosts = (0..4).map(|_| Locks::connect(server.url()));
    let hosts = JoinSet::from_iter(hosts).join_all().await;
    let administrator = client(&server.url()).await;

    for number in 1..=20 {
        let is_at_most_once = number % 2 == 0;
        let period = [day(number), day(number).at_most_once()][usize::from(is_at_most_once)];
        let confirmed = Arc::new(AtomicUsize::new(0));
        let ran = Arc::new(AtomicUsize::new(0));
        let mut jobs = JoinSet::new();
        for locks in hosts.iter().flatten() {
            jobs.spawn(host(locks.clone(), period, confirmed.clone(), ran.clone()));
        }

        // The faults stop after a few holders, so that the job can finish.
        let mut ended = 0;
        while ended < 4 && !jobs.is_empty() {
            ended += administrator.query(END_HOLDERS, &[]).await.unwrap().len();
            jobs.try_join_next().transpose().unwrap();
        }
        jobs.join_all().await;

        let ran = ran.load(Ordering::SeqCst);
        match is_at_most_once {
            true => assert!(ran <= 1, "day {number} ran {ran} times"),
            false => assert!(ran >= 1, "day {number} was skipped"),
        }
    }
}

/// The child lacks the handle's thread, so it must not wait for that.
#[test]
#[ignore = "needs postgres"]
fn a_forked_child_finds_no_period_due() {
    if passed_in_subprocess() {
        return;
    }
    let server = Postgres::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let locks = runtime.block_on(Locks::connect(server.url())).unwrap();
    let guard = runtime.block_on(locks.lock("job").acquire()).unwrap();

    match fork::fork().unwrap() {
        Fork::Child => {
            let checked = guard.begin_period(day(1)).now_or_never();
            let is_lost = matches!(checked, Some(Err(error)) if error.is_lost());
            std::process::exit(i32::from(!is_lost));
        }
        Fork::Parent(child) => assert_eq!(fork::waitpid(child).unwrap(), 0),
    }
}
