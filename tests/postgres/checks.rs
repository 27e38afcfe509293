//! Only "not supported" and "not permitted" switch a check off, and the handle says so.

use crate::promotion::{connect_as, replace};
use crate::support::completes;
use quorumlock_masters::Postgres;

/// A server that can have a standby and has the quarantine on, but is too new to be in it.
pub(crate) fn new_server(wal_level: &str) -> Postgres {
    let server = Postgres::builder()
        .setting("wal_level", wal_level)
        .setting("quorumlock.longest_ttl", "10 years");
    let server = server.start().unwrap();
    server.sql("CREATE USER app").unwrap();
    server
}

/// Gives a built-in function a body that first raises `condition`, and later returns `value`.
fn fail_once(server: &Postgres, function: &str, returns: &str, condition: &str, value: &str) {
    let body = format!("IF nextval('calls') = 1 THEN RAISE {condition}; END IF; RETURN {value}");
    let sequence = "CREATE SEQUENCE calls; GRANT ALL ON calls TO PUBLIC";
    let sql = format!("{sequence}; {}", replace(function, returns, &body));
    server.sql(&sql).unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_passing_error_does_not_switch_the_quarantine_off() {
    for condition in [
        "internal_error",
        "io_error",
        "serialization_failure",
        "out_of_memory",
    ] {
        // It passes for a standby that was promoted just now.
        let server = new_server("replica");
        let last_commit = replace(
            "pg_last_xact_replay_timestamp",
            "timestamptz",
            "RETURN now()",
        );
        server.sql(&last_commit).unwrap();
        fail_once(
            &server,
            "pg_last_wal_receive_lsn",
            "pg_lsn",
            condition,
            "'0/1'",
        );

        let locks = connect_as("app", &server).await;
        let error = locks.lock("job").try_acquire().await.unwrap_err();
        assert!(error.to_string().contains("available again in"), "{error}");
        assert!(locks.take_notices().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_other_checks_are_repeated_after_a_passing_error() {
    for (function, returns, value) in [
        ("pg_last_wal_replay_lsn", "pg_lsn", "NULL"),
        ("current_database", "name", "'postgres'"),
        (
            "pg_current_xact_id",
            "xid8",
            "original_pg_current_xact_id()",
        ),
    ] {
        let server = new_server("replica");
        fail_once(&server, function, returns, "internal_error", value);

        let locks = connect_as("app", &server).await;
        let _guard = completes(locks.lock("job").acquire()).await.unwrap();
        let calls = server.sql("SELECT last_value > 1 FROM calls");
        assert_eq!(calls.unwrap(), "t", "{function}");
        assert!(locks.take_notices().is_empty(), "{function}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_refused_check_is_reported_once_and_costs_no_lock() {
    for (function, refusals) in [
        ("pg_stat_get_archiver", 1),
        ("pg_logical_emit_message", 1),
        // Both forms of the stamp need it.
        ("pg_current_xact_id", 2),
    ] {
        let server = new_server("replica");
        let revoke = format!(
            "SELECT format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', oid::regprocedure) \
             FROM pg_proc WHERE proname = '{function}' \\gexec"
        );
        server.sql(&revoke).unwrap();

        // Each lock takes a login of its own.
        let locks = connect_as("app", &server).await;
        let _first = locks.lock(1).try_acquire().await.unwrap();
        tokio::time::sleep(crate::ms(1_100)).await;
        let _second = locks.lock(2).try_acquire().await.unwrap();

        let (log, notices) = (server.log(), locks.take_notices());
        assert_eq!(log.matches("ERROR").count(), refusals, "{log}");
        assert_eq!(notices.len(), refusals, "{notices:?}");
        let is_helpful = |it: &String| it.contains(function) && it.contains("pg_monitor");
        assert!(notices.iter().all(is_helpful), "{notices:?}");
    }
}
