//! A promoted standby is quarantined like a restarted server, and other recoveries no longer than before.

use crate::ms;
use crate::restarts::{MAX_TTL_SECS, old_server_from};
use crate::standby::reaches;
use crate::support::{completes, eventually, secs};
use futures_util::future::join_all;
use quorumlock::postgres::Locks;
use quorumlock_masters::{Postgres, Relay, Rule};
use std::fs;
use std::process::Command;
use tokio::time::sleep;

/// One role sees the server's own processes, and the other does not.
const ROLES: [&str; 2] = ["monitor", "app"];
const LONGER_THAN_QUARANTINE: u64 = MAX_TTL_SECS + 1;

async fn primary() -> Postgres {
    let settings = Postgres::builder().setting("max_wal_senders", "4");
    let server = old_server_from(settings).await;
    let roles = "CREATE USER app; CREATE USER monitor IN ROLE pg_read_all_stats";
    server.sql(roles).unwrap();
    server
}

/// A primary and its streaming standby, both past the quarantine of their start and of any commit.
async fn idle_pair() -> (Postgres, Postgres) {
    let primary = primary().await;
    let standby = primary.start_standby().unwrap();
    sleep(secs(LONGER_THAN_QUARANTINE)).await;
    (primary, standby)
}

/// Commits `sql`, and waits until the standby has replayed that.
async fn replicate(primary: &Postgres, standby: &Postgres, sql: &str) {
    primary.sql(sql).unwrap();
    let position = primary.sql("SELECT pg_current_wal_lsn()").unwrap();
    let has_replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{position}'");
    assert!(eventually(secs(30), || standby.sql(&has_replayed).unwrap() == "t").await);
}

fn promote(standby: &Postgres) {
    assert_eq!(standby.sql("SELECT pg_promote()").unwrap(), "t");
}

async fn connect_as(role: &str, server: &Postgres) -> Locks {
    let url = server.url().replace("postgres@", &format!("{role}@"));
    Locks::connect(url).await.unwrap()
}

async fn assert_no_quarantine(role: &str, server: &Postgres) {
    let locks = connect_as(role, server).await;
    let result = locks.lock(role).try_acquire().await;
    assert!(result.is_ok(), "{role}: {result:?}");
}

/// SQL that gives a built-in function another body.
fn replace(function: &str, returns: &str, body: &str) -> String {
    format!(
        "ALTER FUNCTION {function} RENAME TO original_{function}; \
         CREATE FUNCTION pg_catalog.{function}() RETURNS {returns} LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;"
    )
}

/// The holder on a frozen primary must have stopped before the next one starts on its standby.
async fn fail_over(role: &str) {
    let (primary, standby) = idle_pair().await;
    let relay = Relay::to(primary.address());
    let locks = Locks::connect(format!("postgres://{role}@{}/postgres", relay.address()));
    let first = locks.await.unwrap().lock("job").acquire().await.unwrap();

    // The role without the grant goes by the last commit, so its database is in use to the end.
    relay.both(Rule::Hold);
    if role == "app" {
        replicate(&primary, &standby, "CREATE TABLE payments ()").await;
    }
    primary.pause();
    promote(&standby);

    let rivals = connect_as(role, &standby).await;
    let rival = async |_| {
        let guard = rivals.lock("job").acquire().await.unwrap();
        assert!(!first.is_held(), "{role}");
        guard.release().await.unwrap();
    };
    join_all((0..1_000).map(rival)).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_promoted_standby_is_quarantined() {
    fail_over("monitor").await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_role_without_the_grant_dates_a_promotion_by_the_last_commit() {
    fail_over("app").await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_commit_that_is_dated_hours_ahead_delays_no_later_process() {
    let (primary, standby) = idle_pair().await;
    let ahead = "RETURN original_pg_last_xact_replay_timestamp() + interval '5 hours'";
    let ahead = replace("pg_last_xact_replay_timestamp", "timestamptz", ahead);
    replicate(&primary, &standby, &ahead).await;
    primary.pause();
    promote(&standby);

    let locks = connect_as("monitor", &standby).await;
    let _guard = completes(locks.lock("job").acquire()).await.unwrap();
    for role in ROLES {
        assert_no_quarantine(role, &standby).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_long_crash_recovery_counts_towards_the_quarantine() {
    let server = primary().await;
    server.kill();

    // Recovery reads this file, so a pipe in its place holds it up.
    let file = server
        .folder()
        .join("data/pg_logical/replorigin_checkpoint");
    let content = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    let created = Command::new("mkfifo").arg("--mode=666").arg(&file).status();
    assert!(created.unwrap().success());
    #[expect(clippy::disallowed_methods, reason = "this thread is the delay")]
    let slow_disk = std::thread::spawn(move || {
        let mut pipe = fs::File::create(file).unwrap();
        std::thread::sleep(secs(LONGER_THAN_QUARANTINE));
        std::io::Write::write_all(&mut pipe, &content).unwrap();
    });
    server.restart();
    slow_disk.join().unwrap();

    for role in ROLES {
        assert_no_quarantine(role, &server).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_long_restore_counts_towards_the_quarantine() {
    let server = primary().await;
    let settings = format!(
        "ALTER SYSTEM SET hot_standby = off; ALTER SYSTEM SET restore_command = 'exit 1'; \
         ALTER SYSTEM SET recovery_end_command = '/bin/sleep {LONGER_THAN_QUARANTINE}'"
    );
    server.sql(&settings).unwrap();
    server.kill();
    fs::write(server.folder().join("data/recovery.signal"), "").unwrap();
    server.restart();

    let has_restored =
        "SELECT NOT pg_is_in_recovery() AND pg_last_xact_replay_timestamp() IS NOT NULL";
    assert!(
        eventually(secs(30), || server
            .sql(has_restored)
            .is_ok_and(|it| it == "t"))
        .await
    );
    for role in ROLES {
        assert_no_quarantine(role, &server).await;
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_refuses_the_functions_logs_one_error_for_a_handle() {
    // Aurora's code and message.
    let refusal = "RAISE feature_not_supported USING MESSAGE = \
        'Function pg_last_xlog_receive_location() is currently not supported for Aurora'";
    let server = Postgres::start();
    let refusing = replace("pg_last_wal_receive_lsn", "pg_lsn", refusal);
    server.sql(&refusing).unwrap();

    // The handle has had no session, so its first logins all come at once.
    server.stop();
    let locks = Locks::connect(server.url()).await.unwrap();
    for _ in 0..2 {
        server.restart();
        let request = |key: i64| locks.lock(key).run(async |_| sleep(ms(1)).await);
        let results = join_all((0..1_000).map(request)).await;
        assert!(results.iter().all(Result::is_ok));
    }
    assert_eq!(server.log().matches("ERROR").count(), 1, "{}", server.log());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_passing_error_does_not_switch_the_quarantine_off() {
    let server = Postgres::start();
    let fails_once = "IF nextval('calls') = 1 THEN RAISE out_of_memory; END IF; RETURN '0/1'";
    let standby = replace("pg_last_wal_receive_lsn", "pg_lsn", fails_once);
    server
        .sql(&format!("CREATE SEQUENCE calls; {standby}"))
        .unwrap();

    let locks = Locks::connect(server.url()).await.unwrap();
    let _guard = completes(locks.lock("job").acquire()).await.unwrap();
    assert_eq!(server.sql("SELECT last_value FROM calls").unwrap(), "2");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_login_that_hangs_delays_no_other() {
    let server = Postgres::start();
    let second_hangs = "IF nextval('calls') = 2 THEN PERFORM pg_sleep(600); END IF; RETURN NULL";
    let hanging = replace("pg_last_wal_receive_lsn", "pg_lsn", second_hangs);
    let sql = format!("CREATE SEQUENCE calls; {hanging}");
    server.sql(&sql).unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();
    let _uses_the_only_session = locks.lock(1).acquire().await.unwrap();

    let hung = tokio::spawn(locks.lock(2).try_acquire());
    reaches(&server, "SELECT last_value FROM calls", "2").await;
    let _other = locks.lock(3).try_acquire().await.unwrap();
    assert!(!hung.is_finished());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_revoked_function_costs_at_most_one_logged_error_for_a_handle() {
    for (function, expected_errors) in [
        ("has_function_privilege(oid, text)", 0),
        ("int48mul", 0),
        ("pg_last_wal_receive_lsn", 1),
        ("pg_last_xact_replay_timestamp", 1),
    ] {
        let server = Postgres::start();
        let sql = format!("CREATE USER app; REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC");
        server.sql(&sql).unwrap();

        // Each lock takes a login of its own.
        let locks = connect_as("app", &server).await;
        let _first = locks.lock(1).try_acquire().await.unwrap();
        let _second = locks.lock(2).try_acquire().await.unwrap();

        let log = server.log();
        assert_eq!(log.matches("ERROR").count(), expected_errors, "{log}");
    }
}
