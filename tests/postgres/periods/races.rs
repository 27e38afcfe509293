//! Periodic jobs whose record, lock or catalog changes between two steps of a call.

use super::{day, runs};
use crate::support::{completes, eventually, secs};
use crate::{client, locks};
use futures_util::FutureExt;
use quorumlock::postgres::Locks;
use quorumlock::{Period, PeriodState};
use quorumlock_masters::{Database, Postgres, Relay, Rule};
use std::pin::pin;
use std::time::SystemTime;

const SESSIONS: &str = "FROM pg_stat_activity WHERE datname = current_database() \
    AND starts_with(application_name, 'quorumlock')";

/// Waits until one of the library's sessions meets `condition`.
async fn until_a_session(database: &Database, condition: &str) {
    let query = format!("SELECT count(*) {SESSIONS} AND {condition}");
    let is_met = eventually(secs(10), || database.sql(&query).unwrap() != "0").await;
    assert!(is_met, "never: {condition}");
}

/// Awaits `call`, and sets the record to `start` after the call has read it and while it waits to write.
async fn overtaken<T>(database: &Database, start: SystemTime, call: impl Future<Output = T>) -> T {
    let administrator = client(database.url()).await;
    administrator.batch_execute("BEGIN").await.unwrap();
    let update = "UPDATE quorumlock_jobs.periods SET period_start = $1";
    administrator.execute(update, &[&start]).await.unwrap();

    // The write waits long enough for a client that cancels it too early to do so.
    let commit = async {
        let is_waiting = "wait_event = 'transactionid' AND query_start < now() - interval '200 ms'";
        until_a_session(database, is_waiting).await;
        administrator.batch_execute("COMMIT").await.unwrap();
    };
    tokio::join!(call, commit).0
}

/// Neither a strict isolation level nor the lack of PL/pgSQL makes the delayed write fail.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_delayed_write_leaves_a_later_record_alone() {
    let database = Postgres::shared().database();
    database.sql("DROP EXTENSION plpgsql").unwrap();
    let strict = "?options=-cdefault_transaction_isolation%3Dserializable";
    let locks = Locks::connect(format!("{}{strict}", database.url()));
    let locks = locks.await.unwrap();
    let guard = locks.lock("job").acquire().await.unwrap();
    guard.complete_period(day(1)).await.unwrap();

    let later = day(5).start();
    let completed = overtaken(&database, later, guard.complete_period(day(2))).await;
    completed.unwrap();
    assert_eq!(locks.last_period("job").await.unwrap(), Some(later));
}

async fn assert_not_due_if_overtaken(period: Period, recorded: SystemTime) {
    let (database, locks) = locks().await;
    let guard = locks.lock("job").acquire().await.unwrap();
    guard.complete_period(day(1)).await.unwrap();

    let state = overtaken(&database, recorded, guard.begin_period(period)).await;
    assert_ne!(state.ok(), Some(PeriodState::Due));
    assert_eq!(locks.last_period("job").await.unwrap(), Some(recorded));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_period_that_is_recorded_during_its_check_is_not_due() {
    assert_not_due_if_overtaken(day(2).at_most_once(), day(2).start()).await;
}

/// A host with other rules for the time zone may start the same day an hour earlier.
#[cfg(feature = "calendar")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_day_that_is_recorded_under_other_zone_rules_during_its_check_is_not_due() {
    let schedule = quorumlock::Schedule::daily().time_zone("Europe/Berlin");
    let period = schedule.at(day(10).start()).unwrap();
    assert_not_due_if_overtaken(period.at_most_once(), period.start() - secs(3_600)).await;
}

/// While the caller was paused, the next holder may have run the job.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_period_is_not_due_if_the_lock_is_lost_before_the_caller_resumes() {
    let (database, locks) = locks().await;
    let guard = locks.lock("job").acquire().await.unwrap();
    guard.complete_period(day(1)).await.unwrap();

    // One poll starts the check, which goes on in the background. The table lock keeps it from ending
    // within that poll.
    let administrator = client(database.url()).await;
    let block = "BEGIN; LOCK quorumlock_jobs.periods";
    administrator.batch_execute(block).await.unwrap();
    let mut check = pin!(guard.begin_period(day(2)));
    assert!(check.as_mut().now_or_never().is_none());
    administrator.batch_execute("ROLLBACK").await.unwrap();
    until_a_session(&database, "state = 'idle' AND query LIKE '%ROLLBACK'").await;

    let terminate = format!("SELECT pg_terminate_backend(pid) {SESSIONS}");
    database.sql(&terminate).unwrap();
    completes(guard.lost()).await;
    let error = check.await.unwrap_err();
    assert!(error.is_lost(), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_lookup_shares_no_query_that_began_before_it() {
    let (database, writer) = locks().await;
    let server = Postgres::shared().address();
    let relay = Relay::to(server);
    let url = database.url();
    let url = url.replace(&server.to_string(), &relay.address().to_string());
    let reader = Locks::connect(format!("{url}?application_name=quorumlock"));
    let reader = reader.await.unwrap();

    // The first lookup finds no table, and its reply is held up.
    relay.answers(Rule::Hold);
    let mut earlier = pin!(reader.last_period("job"));
    assert!(earlier.as_mut().now_or_never().is_none());
    until_a_session(&database, "state = 'idle' AND query LIKE '%regnamespace%'").await;

    assert!(runs(writer.lock("job"), day(1)).await.unwrap());
    let mut later = pin!(reader.last_period("job"));
    assert!(later.as_mut().now_or_never().is_none());

    relay.heal();
    let (_, recorded) = tokio::join!(earlier, later);
    assert_eq!(recorded.unwrap(), Some(day(1).start()));
}

/// The database could have a publication, whose subscribers a new table would stop.
#[tokio::test]
#[ignore = "needs postgres"]
async fn no_table_is_created_if_the_look_for_publications_is_cancelled() {
    let (database, locks) = locks().await;
    let administrator = client(database.url()).await;
    let block = "BEGIN; LOCK pg_publication";
    administrator.batch_execute(block).await.unwrap();

    let cancel = async {
        until_a_session(&database, "wait_event = 'relation'").await;
        let cancel = format!("SELECT pg_cancel_backend(pid) {SESSIONS}");
        database.sql(&cancel).unwrap();
        administrator.batch_execute("ROLLBACK").await.unwrap();
    };
    let (ran, ()) = tokio::join!(runs(locks.lock("job"), day(1)), cancel);
    assert!(ran.unwrap_err().is_unreachable());

    let has_schema = "SELECT to_regnamespace('quorumlock_jobs') IS NOT NULL";
    assert_eq!(database.sql(has_schema).unwrap(), "f");
}
