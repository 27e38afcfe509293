//! The empty commits by which a plain role dates a promotion: what they cost, and whom they reach.

use crate::checks::new_server;
use crate::promotion::{connect_as, replace};
use crate::standby::{LOCKS, reaches};
use crate::support::{completes, secs};
use crate::{ms, signal};
use futures_util::future::{join_all, try_join_all};
use quorumlock_masters::{Postgres, Stopwatch};
use tokio::time::{sleep, timeout};

fn next_id(server: &Postgres) -> u64 {
    let next = "SELECT pg_snapshot_xmax(pg_current_snapshot())";
    server.sql(next).unwrap().parse().unwrap()
}

/// How many transaction IDs a new handle uses for one lock.
async fn ids_of_one_lock(server: &Postgres) -> u64 {
    let before = next_id(server);
    let locks = connect_as("app", server).await;
    let _guard = locks.lock("job").try_acquire().await.unwrap();
    assert!(locks.take_notices().is_empty());
    next_id(server) - before
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_thousand_tasks_share_about_one_transaction_id_a_second() {
    let server = new_server("replica");
    let locks = connect_as("app", &server).await;
    let (before, watch) = (next_id(&server), Stopwatch::start());

    let task = async |key: i64| {
        while watch.elapsed() < secs(3) {
            locks.lock(key).run(async |_| ()).await.unwrap();
        }
    };
    join_all((0..1_000).map(task)).await;

    // On a slow host, a stamp that is overdue is repeated, up to five times a second.
    let (used, seconds) = (next_id(&server) - before, watch.elapsed().as_secs() + 1);
    assert!((1..=5 * seconds).contains(&used), "{used} in {seconds} s");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn an_idle_handle_commits_nothing() {
    let server = new_server("replica");
    let locks = connect_as("app", &server).await;
    locks.lock("job").run(async |_| ()).await.unwrap();

    let before = next_id(&server);
    sleep(ms(2_500)).await;
    assert!(locks.holders("job").await.unwrap().is_empty());
    assert_eq!(next_id(&server), before);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn nothing_is_committed_where_no_quarantine_can_follow_a_promotion() {
    assert_eq!(ids_of_one_lock(&new_server("minimal")).await, 0);

    let server = new_server("replica");
    let disable = "ALTER DATABASE postgres SET quorumlock.longest_ttl = 0";
    server.sql(disable).unwrap();
    assert_eq!(ids_of_one_lock(&server).await, 0);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_read_only_role_commits_without_the_synchronous_standby() {
    let server = new_server("replica");
    let setup = "ALTER ROLE app SET default_transaction_read_only = on; \
        ALTER SYSTEM SET synchronous_standby_names = 'berlin'";
    server.sql(setup).unwrap();
    server.restart();
    assert_eq!(ids_of_one_lock(&server).await, 1);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn logical_decoding_gets_no_message() {
    let server = new_server("logical");
    let slot = "SELECT pg_create_logical_replication_slot('changes', 'test_decoding')";
    server.sql(slot).unwrap();
    assert_eq!(ids_of_one_lock(&server).await, 1);

    let read = "CHECKPOINT; SELECT data \
        FROM pg_logical_slot_get_changes('changes', NULL, NULL, 'skip-empty-xacts', '1')";
    assert_eq!(server.sql(read).unwrap(), "");
}

/// Stands in for PostgreSQL 19 under `wal_level=replica`, where the slot `changes` is the only one.
/// The slot `observer` shows what was written before that existed.
#[tokio::test]
#[ignore = "needs postgres"]
async fn messages_stop_when_a_slot_raises_the_effective_wal_level() {
    let server = new_server("logical");
    let as_version_19 = "ALTER FUNCTION current_setting(text, boolean) RENAME TO original; \
        ALTER FUNCTION current_setting(text) RENAME TO unused; \
        CREATE FUNCTION pg_catalog.current_setting(text, boolean = false) RETURNS text \
        LANGUAGE sql AS $$ SELECT CASE \
        WHEN $1 NOT IN ('wal_level', 'effective_wal_level') THEN original($1, $2) \
        WHEN $1 = 'effective_wal_level' \
        AND EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'changes') THEN 'logical' \
        ELSE 'replica' END $$";
    server.sql(as_version_19).unwrap();

    let create = |slot: &str| {
        let sql = format!("SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding')");
        server.sql(&sql).unwrap();
    };
    let read = |slot: &str| {
        let sql = format!(
            "CHECKPOINT; SELECT data \
             FROM pg_logical_slot_get_changes('{slot}', NULL, NULL, 'skip-empty-xacts', '1')"
        );
        server.sql(&sql).unwrap()
    };

    create("observer");
    let locks = connect_as("app", &server).await;
    let guard = locks.lock("job").ttl(secs(6)).acquire().await.unwrap();
    assert!(read("observer").contains("quorumlock"));

    // The holder's next stamp comes from the session that is already open.
    create("changes");
    let has_stamped = format!(
        "SELECT pg_snapshot_xmax(pg_current_snapshot()) > '{}'",
        next_id(&server)
    );
    reaches(&server, &has_stamped, "t").await;
    assert_eq!(read("changes"), "");
    assert!(guard.is_held() && locks.take_notices().is_empty());
}

/// The heartbeats of the hung sessions come first, and one of them never gets its stamp confirmed.
#[tokio::test]
#[ignore = "needs postgres"]
async fn sessions_that_hang_cost_no_other_lock() {
    let server = new_server("replica");
    let locks = connect_as("app", &server).await;
    let request = |key: i64| locks.lock(key).ttl(secs(6)).acquire();
    let hung = try_join_all((1..=30).map(request)).await.unwrap();
    let pids = server.sql(&LOCKS.replace("count(*)", "pid")).unwrap();
    let other = request(0).await.unwrap();

    pids.lines().for_each(|pid| signal("-STOP", pid));
    completes(join_all(hung.iter().map(|guard| guard.lost()))).await;
    timeout(secs(6), other.lost()).await.unwrap_err();
}

/// The commit takes longer than any other statement may.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_slow_disk_delays_a_try_and_does_not_fail_it() {
    let server = new_server("replica");
    let body = "PERFORM pg_sleep(3); RETURN original_pg_current_xact_id()";
    server
        .sql(&replace("pg_current_xact_id", "xid8", body))
        .unwrap();

    let locks = connect_as("app", &server).await;
    let guard = locks.lock("job").ttl(secs(60)).try_acquire().await.unwrap();
    assert!(guard.is_held());
}

/// Only one of the sessions sends the first stamp. A failover would forget the others' leases too.
#[tokio::test]
#[ignore = "needs postgres"]
async fn no_lock_is_granted_while_the_stamp_that_it_shares_is_pending() {
    let server = new_server("replica");
    let body = "PERFORM pg_sleep(3); RETURN original_pg_current_xact_id()";
    server
        .sql(&replace("pg_current_xact_id", "xid8", body))
        .unwrap();

    let locks = connect_as("app", &server).await;
    let before = next_id(&server);
    let request = async |key: i64| {
        let _guard = locks.lock(key).ttl(secs(60)).try_acquire().await.unwrap();
        assert!(next_id(&server) > before, "nothing was committed for {key}");
    };
    join_all((1..=3).map(request)).await;
}
