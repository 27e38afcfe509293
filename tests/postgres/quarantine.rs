//! The length of the quarantine, on databases whose functions report a past of the test's choosing.

use crate::refused::disguise;
use crate::support::{eventually, secs};
use crate::{client, ms};
use futures_util::future::join_all;
use quorumlock::__private::{list_locks, without_early_failure};
use quorumlock::Error;
use quorumlock::postgres::Locks;
use quorumlock_masters::{Database, Postgres, Relay, Stopwatch};
use std::time::Duration;

/// An old cluster that started two hours ago, streamed from a primary, and replayed its last commit
/// twenty minutes ago. The role sees the server's processes in the table `processes`.
const PROMOTED: &str = "
    CREATE TABLE processes (backend_type text, backend_start timestamptz);
    CREATE FUNCTION pg_stat_get_activity(int)
        RETURNS TABLE (backend_type text, backend_start timestamptz, datid oid) LANGUAGE sql
        AS 'SELECT *, NULL::oid FROM processes WHERE $1 IS NULL';
    CREATE FUNCTION pg_control_system(OUT system_identifier int8) LANGUAGE sql AS 'SELECT 0::int8';
    CREATE FUNCTION pg_postmaster_start_time() RETURNS timestamptz LANGUAGE sql
        AS $$ SELECT now() - interval '2 hours' $$;
    CREATE FUNCTION pg_last_wal_receive_lsn() RETURNS pg_lsn LANGUAGE sql AS $$ SELECT '0/1'::pg_lsn $$;
    CREATE FUNCTION pg_last_xact_replay_timestamp() RETURNS timestamptz LANGUAGE sql
        AS $$ SELECT now() - interval '20 minutes' $$";

/// An empty setting counts as one that is not set.
fn url(database: &Database, max_ttl: &str) -> String {
    let url = database.url();
    format!("{url}?options=-cquorumlock.longest_ttl%3D{max_ttl}")
}

/// Checks a new handle's quarantine. `processes` has the type and age of each visible process.
async fn assert_quarantine(
    database: &Database,
    max_ttl: &str,
    processes: &[(&str, &str)],
    expected: Duration,
) {
    let watch = Stopwatch::start();
    let mut sql = "DELETE FROM processes;".to_owned();
    for (kind, age) in processes {
        sql += &format!("INSERT INTO processes VALUES ('{kind}', now() - interval '{age}');");
    }
    database.sql(&sql).unwrap();

    let locks = Locks::connect(url(database, max_ttl)).await.unwrap();
    let found = list_locks(&locks).await.unwrap().quarantine;

    // Time passes during the check, and dates are rounded to milliseconds.
    let tolerance = watch.elapsed() + ms(2);
    assert!(
        found.abs_diff(expected) <= tolerance,
        "{processes:?}: {found:?}"
    );
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_default_quarantine_lasts_thirty_seconds() {
    let just_restarted = [("checkpointer", "0"), ("walwriter", "0")];
    assert_quarantine(&disguise(PROMOTED), "", &just_restarted, secs(30)).await;
}

/// A handle on a server whose quarantine has just begun.
async fn quarantined(database: &Database, max_ttl: &str) -> Locks {
    let promotion = "INSERT INTO processes VALUES ('walwriter', now())";
    database.sql(promotion).unwrap();
    Locks::connect(url(database, max_ttl)).await.unwrap()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn short_waits_fail_early_in_a_quarantine_even_behind_a_long_one() {
    let database = disguise(PROMOTED);
    let locks = quarantined(&database, "1h").await;
    let is_hour =
        |error: &Error| (secs(3_500)..=secs(3_600)).contains(&error.retry_after().unwrap());
    assert!(is_hour(&locks.lock("job").try_acquire().await.unwrap_err()));
    assert!(is_hour(&locks.holders("job").await.unwrap_err()));

    let short = async |name| {
        let watch = Stopwatch::start();
        let error = locks.lock(name).wait(secs(15)).acquire().await.unwrap_err();
        assert!((secs(1)..secs(10)).contains(&watch.elapsed()), "{error}");
        assert!(error.is_wait_timeout() && error.is_unreachable() && is_hour(&error));
    };
    let crowd = async {
        short("other").await;
        join_all(std::iter::repeat_n("job", 1_000).map(short)).await;
    };

    // Neither a long wait nor that of the command ends early.
    let command = without_early_failure(locks.lock("job").wait(secs(15)).into());
    tokio::select! {
        biased;
        result = locks.lock("job").wait(secs(16)).acquire() => panic!("{result:?}"),
        result = command.acquire() => panic!("{result:?}"),
        () = crowd => {}
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_short_wait_outlasts_a_shorter_quarantine() {
    let database = disguise(PROMOTED);
    let locks = quarantined(&database, "3s").await;
    drop(locks.lock("job").wait(secs(15)).acquire().await.unwrap());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_promotion_is_dated_by_the_best_evidence_that_the_role_sees() {
    let database = disguise(PROMOTED);
    let checkpointer = ("checkpointer", "2 hours");
    for (processes, seconds) in [
        // The WAL writer started with the promotion.
        (&[checkpointer, ("walwriter", "10 minutes")][..], 50 * 60),
        // It has not started yet, so the promotion is happening now.
        (&[checkpointer], 60 * 60),
        // The role sees no process, and goes by the last commit, which a lease may follow by a second.
        (&[], 40 * 60 + 1),
    ] {
        assert_quarantine(&database, "1h", processes, secs(seconds)).await;
    }
}

/// A handle's first logins share what the server has replayed, but a failover may come between them.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_late_reply_of_the_old_primary_does_not_lift_the_quarantine_of_the_new_one() {
    // Each login finds another start. The first one's server has never streamed, and says so only when
    // it gets the advisory lock.
    let database = disguise(&format!(
        "{PROMOTED}; CREATE SEQUENCE logins; CREATE SEQUENCE calls;
         CREATE OR REPLACE FUNCTION pg_postmaster_start_time() RETURNS timestamptz LANGUAGE sql
             AS $$ SELECT now() - interval '2 hours' + nextval('logins') * interval '1 minute' $$;
         CREATE OR REPLACE FUNCTION pg_last_xact_replay_timestamp() RETURNS timestamptz LANGUAGE sql
             AS 'SELECT NULL::timestamptz';
         CREATE OR REPLACE FUNCTION pg_last_wal_receive_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN
             IF nextval('calls') > 1 THEN RETURN '0/1'; END IF;
             PERFORM pg_advisory_xact_lock(1);
             RETURN NULL;
         END $$;
         INSERT INTO processes VALUES ('walwriter', now())"
    ));
    let gate = client(database.url()).await;
    let close_gate = "SELECT pg_advisory_lock(1)";
    gate.batch_execute(close_gate).await.unwrap();

    // The handle is built while the server is out of reach, so it has had no reply yet.
    let server = Postgres::shared().address();
    let relay = Relay::to(server);
    let url = url(&database, "1h").replace(&server.to_string(), &relay.address().to_string());
    relay.refuse(true);
    let locks = Locks::connect(url).await.unwrap();
    relay.heal();

    let reaches = async |sequence: &str, count: &str| {
        let query = format!("SELECT last_value >= {count} AND is_called FROM {sequence}");
        assert!(eventually(secs(10), || database.sql(&query).unwrap() == "t").await);
    };

    // This request keeps the first session, which would otherwise pass to the second request.
    let _first = tokio::spawn(locks.lock("job").acquire());
    reaches("calls", "1").await;

    let open_gate = async {
        reaches("logins", "2").await;
        let unlock = "SELECT pg_advisory_unlock(1)";
        gate.batch_execute(unlock).await.unwrap();
    };
    let (second, ()) = tokio::join!(list_locks(&locks), open_gate);
    assert!(second.unwrap().quarantine > Duration::ZERO);
}
