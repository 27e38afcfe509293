//! Periodic jobs: the table and its rows. `tests/redlock/kinds/period_backends.rs` has the cases that
//! Redis shares.

mod faults;
mod races;
mod roles;

use crate::support::{eventually, ms, secs};
use crate::{client, locks};
use quorumlock::postgres::{Key, Lock, Locks};
use quorumlock::{Error, Job, Period};
use quorumlock_masters::Postgres;
use std::assert_matches;
use std::time::SystemTime;
use tokio::task::JoinSet;

/// The day with this number since 1970.
pub(crate) fn day(number: u64) -> Period {
    let start = SystemTime::UNIX_EPOCH + secs(number * 86_400);
    Period::at(start, secs(86_400), secs(0)).unwrap()
}

/// Returns whether the job ran. If it did, its record must be confirmed.
pub(crate) async fn runs(lock: Lock, period: Period) -> Result<bool, Error> {
    let work = async |_| Ok::<_, !>(());
    let Ok(run) = lock.while_held_once(period, work).await?;
    let record_error = run.as_ref().and_then(|run| run.record_error.as_ref());
    assert!(record_error.is_none(), "{record_error:?}");
    Ok(run.is_some())
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn each_lock_number_has_one_row() {
    let (database, locks) = locks().await;
    let long = "long".repeat(5_000);
    let hostile = "'); DROP TABLE t; $$ \\ ü\0";
    let keys: [Key; 7] = [
        42.into(),
        "42".into(),
        (0, 42).into(),
        (1, 42).into(),
        (-1).into(),
        long.into(),
        hostile.into(),
    ];
    for expected in [true, false] {
        for key in &keys {
            let ran = runs(locks.lock(key), day(1)).await;
            assert_eq!(ran.unwrap(), expected, "{key:?}");
        }
    }

    // A name and its number are the same lock, and a prefix makes another.
    let number = Key::from("42").number().unwrap();
    assert!(!runs(locks.lock(number), day(1)).await.unwrap());
    let prefixed = Locks::builder(database.url()).prefix("app:").connect();
    let prefixed = prefixed.await.unwrap();
    assert_eq!(prefixed.last_period("42").await.unwrap(), None);
    assert!(runs(prefixed.lock("42"), day(2)).await.unwrap());

    let _guard = prefixed.lock("42").acquire().await.unwrap();
    let row = "SELECT name, period_start AT TIME ZONE 'UTC' \
        FROM quorumlock_jobs.periods JOIN pg_locks USING (classid, objid, objsubid)";
    assert_eq!(database.sql(row).unwrap(), "\"app:42\"|1970-01-03 00:00:00");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn only_a_job_creates_the_table_and_no_read_logs_an_error() {
    let server = Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    locks.lock("job").fenced().run(async |_| ()).await.unwrap();
    assert_eq!(locks.last_period("job").await.unwrap(), None);
    assert_eq!(locks.lock("job").forget_period().await.unwrap(), None);
    let has_schema = "SELECT to_regnamespace('quorumlock_jobs') IS NOT NULL";
    assert_eq!(server.sql(has_schema).unwrap(), "f");

    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
    assert_eq!(
        locks.last_period("job").await.unwrap(),
        Some(day(1).start())
    );
    let log = server.log();
    assert!(!log.contains("ERROR") && !log.contains("WARNING"), "{log}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn twenty_hosts_with_a_job_each_start_at_once_without_the_table() {
    let database = Postgres::shared().database();
    let strict = "?options=-cdefault_transaction_isolation%3Dserializable";
    let hosts = (0..20).map(|_| Locks::connect(format!("{}{strict}", database.url())));
    let hosts = JoinSet::from_iter(hosts).join_all().await;
    let hosts = Vec::from_iter(hosts.into_iter().map(Result::unwrap));

    // A creation that is rolled back holds up all hosts, and then lets them race. The second time,
    // only the table is missing.
    let administrator = client(database.url()).await;
    let blocked = "SELECT count(*) FROM pg_stat_activity \
        WHERE datname = current_database() AND wait_event = 'transactionid'";
    for object in ["SCHEMA quorumlock_jobs", "TABLE quorumlock_jobs.periods ()"] {
        let creation = format!("BEGIN; CREATE {object}");
        administrator.batch_execute(&creation).await.unwrap();
        let jobs = hosts.iter().zip(0_i64..);
        let jobs = JoinSet::from_iter(jobs.map(|(host, job)| runs(host.lock(job), day(1))));
        assert!(eventually(secs(10), || database.sql(blocked).unwrap() == "20").await);

        administrator.batch_execute("ROLLBACK").await.unwrap();
        for ran in jobs.join_all().await {
            assert!(ran.unwrap());
        }
        database.sql("DROP TABLE quorumlock_jobs.periods").unwrap();
    }
}

#[tokio::test]
#[ignore = "long; needs postgres"]
async fn a_thousand_tasks_run_a_job_once() {
    let (_database, locks) = locks().await;
    let tasks = (0..1_000).map(|_| runs(locks.lock("job"), day(1)));
    let mut results = JoinSet::from_iter(tasks).join_all().await;
    results.retain(|ran| *ran.as_ref().unwrap());
    assert_eq!(results.len(), 1);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_thousand_tasks_that_find_the_lock_held_share_their_reads() {
    let (database, locks) = locks().await;
    let holder = locks.lock("job").acquire().await.unwrap();
    holder.complete_period(day(1)).await.unwrap();

    let check = locks.lock("job").wait(ms(0));
    let checks = (0..1_000).map(|_| check.clone().acquire_if_due(day(1)));
    for job in JoinSet::from_iter(checks).join_all().await {
        assert_matches!(job.unwrap(), Job::Done { released: None, .. });
    }

    // The holder, and one each for a try, the holder's name and the record.
    let sessions = "SELECT count(*) FROM pg_stat_activity \
        WHERE datname = current_database() AND starts_with(application_name, 'quorumlock')";
    let sessions: usize = database.sql(sessions).unwrap().parse().unwrap();
    assert!(sessions <= 4, "{sessions}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_row_that_was_set_to_infinity_counts_and_can_be_forgotten() {
    let (database, locks) = locks().await;
    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
    let edit = "UPDATE quorumlock_jobs.periods SET period_start = 'infinity'";
    database.sql(edit).unwrap();

    assert!(!runs(locks.lock("job"), day(2)).await.unwrap());
    assert!(locks.lock("job").forget_period().await.unwrap().is_some());
    assert!(runs(locks.lock("job"), day(2)).await.unwrap());
}
