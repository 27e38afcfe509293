//! A promoted standby is quarantined like a restarted server, and other recoveries no longer than before.

use crate::restarts::{MAX_TTL_SECS, old_server_from};
use crate::standby::reaches;
use crate::support::{completes, eventually, secs};
use crate::{ms, signal};
use futures_util::future::join_all;
use quorumlock::postgres::{Guard, Locks};
use quorumlock_masters::{Postgres, Relay, Rule};
use std::fs;
use std::process::Command;
use std::time::Duration;
use tokio::time::sleep;

/// One role sees the server's own processes, and the other does not.
pub(crate) const ROLES: [&str; 2] = ["monitor", "app"];
/// A quarantine can end a second later if it counts from a commit.
pub(crate) const LONGER_THAN_QUARANTINE: u64 = MAX_TTL_SECS + 2;

pub(crate) async fn primary() -> Postgres {
    let settings = Postgres::builder().setting("max_wal_senders", "4");
    let server = old_server_from(settings).await;
    let roles = "CREATE USER app; CREATE USER monitor IN ROLE pg_monitor";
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

pub(crate) async fn connect_as(role: &str, server: &Postgres) -> Locks {
    let url = server.url().replace("postgres@", &format!("{role}@"));
    Locks::connect(url).await.unwrap()
}

pub(crate) async fn assert_no_quarantine(role: &str, server: &Postgres) {
    let locks = connect_as(role, server).await;
    let result = locks.lock(role).try_acquire().await;
    assert!(result.is_ok(), "{role}: {result:?}");
}

/// SQL that gives a built-in function another body.
pub(crate) fn replace(function: &str, returns: &str, body: &str) -> String {
    format!(
        "ALTER FUNCTION {function} RENAME TO original_{function}; \
         CREATE FUNCTION pg_catalog.{function}() RETURNS {returns} LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;"
    )
}

/// A handle that reaches `server` through a relay, which can cut it off.
pub(crate) async fn connect_relayed(role: &str, server: &Postgres) -> (Relay, Locks) {
    let relay = Relay::to(server.address());
    let locks = Locks::connect(format!("postgres://{role}@{}/postgres", relay.address()));
    (relay, locks.await.unwrap())
}

/// Lets 1,000 rivals wait on `server`. None may start while `first` counts as held.
pub(crate) async fn assert_no_overlap(first: &Guard, role: &str, server: &Postgres) {
    let rivals = connect_as(role, server).await;
    let rival = async |_| {
        let guard = rivals.lock("job").acquire().await.unwrap();
        assert_eq!(first.remaining(), Duration::ZERO, "overlap for {role}");
        guard.release().await.unwrap();
    };
    join_all((0..1_000).map(rival)).await;
}

fn stop_process(server: &Postgres, backend_type: &str) {
    let pid = format!("SELECT pid FROM pg_stat_activity WHERE backend_type = '{backend_type}'");
    signal("-STOP", &server.sql(&pid).unwrap());
}

/// Waits until the standby has what the primary has flushed, and commits nothing.
async fn catch_up(primary: &Postgres, standby: &Postgres) {
    let position = primary.sql("SELECT pg_current_wal_flush_lsn()").unwrap();
    let has_received = format!("SELECT pg_last_wal_receive_lsn() >= '{position}'");
    reaches(standby, &has_received, "t").await;
}

/// What precedes a failover.
#[derive(Clone, Copy)]
enum Past {
    /// The lock was granted just now, in an idle database. So were the next two.
    Grant,
    FencedGrant,
    GrantAfterWait,
    /// The lock has outlasted its TTL in an idle database.
    Heartbeats,
    /// The database is in use to the end.
    Commits,
    /// The standby receives the WAL, but replays it only when it is promoted.
    ReplayLag,
    /// The standby receives nothing from before the grant on.
    StreamLag,
}

/// A holder that is cut off from the primary must have stopped before the next starts on the standby.
async fn fail_over(roles: [&str; 2], past: Past, end_primary: fn(&Postgres)) {
    let (primary, standby) = idle_pair().await;
    let (relay, locks) = connect_relayed(roles[0], &primary).await;

    // The failover comes before the WAL writer's next round.
    stop_process(&primary, "walwriter");
    let mut request = locks.lock("job");
    match past {
        Past::FencedGrant => request = request.fenced(),
        Past::GrantAfterWait => {
            let holder = crate::client(&primary.url()).await;
            let key = quorumlock::postgres::Key::from("job").number().unwrap();
            let hold = format!("SELECT pg_advisory_lock({key})");
            holder.batch_execute(&hold).await.unwrap();
            tokio::spawn(async move {
                sleep(secs(LONGER_THAN_QUARANTINE)).await;
                drop(holder);
            });
        }
        Past::ReplayLag => drop(standby.sql("SELECT pg_wal_replay_pause()").unwrap()),
        Past::StreamLag => stop_process(&primary, "walsender"),
        Past::Grant | Past::Heartbeats | Past::Commits => {}
    }
    let first = request.acquire().await.unwrap();

    if matches!(past, Past::Heartbeats) {
        sleep(secs(LONGER_THAN_QUARANTINE)).await;
    }
    assert!(first.is_held());
    relay.both(Rule::Hold);
    if matches!(past, Past::Commits) {
        primary.sql("CREATE TABLE payments ()").unwrap();
    }
    if !matches!(past, Past::StreamLag) {
        catch_up(&primary, &standby).await;
    }

    end_primary(&primary);
    promote(&standby);
    standby.sql("CHECKPOINT").unwrap();
    assert_no_overlap(&first, roles[1], &standby).await;

    // An earlier promotion delays nobody.
    sleep(secs(LONGER_THAN_QUARANTINE)).await;
    for role in ROLES {
        assert_no_quarantine(role, &standby).await;
    }
}

/// Each case has the roles of the holder and of its rivals.
macro_rules! failovers {
    ($($(#[$mark:meta])* $name:ident: $roles:expr, $past:ident, $end:ident;)*) => {$(
        #[tokio::test]
        $(#[$mark])*
        async fn $name() {
            fail_over($roles, Past::$past, Postgres::$end).await;
        }
    )*};
}

const PLAIN: [&str; 2] = ["app", "app"];

failovers! {
    #[ignore = "needs postgres"]
    an_idle_primary_freezes_after_a_grant: PLAIN, Grant, pause;
    #[ignore = "needs postgres"]
    an_idle_primary_is_killed_after_heartbeats: PLAIN, Heartbeats, kill;
    #[ignore = "needs postgres"]
    an_idle_primary_is_switched_after_a_wait: PLAIN, GrantAfterWait, stop;
    #[ignore = "needs postgres"]
    an_idle_primary_freezes_after_a_fenced_grant: PLAIN, FencedGrant, pause;
    #[ignore = "needs postgres"]
    a_busy_primary_freezes: PLAIN, Commits, pause;
    #[ignore = "long; needs postgres"]
    a_busy_primary_is_killed: PLAIN, Commits, kill;
    #[ignore = "long; needs postgres"]
    a_busy_primary_is_switched: PLAIN, Commits, stop;
    #[ignore = "long; needs postgres"]
    a_standby_replays_late: PLAIN, ReplayLag, kill;
    #[ignore = "long; needs postgres"]
    a_plain_role_follows_a_holder_with_pg_monitor: ["monitor", "app"], Grant, pause;
}

/// With `pg_monitor`, that holds however much the standby has missed.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_promoted_standby_is_quarantined() {
    fail_over(["app", "monitor"], Past::StreamLag, Postgres::kill).await;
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

    // Before version 15, any role sees only the end of the recovery, as if a backend had just crashed.
    let version: u32 = server
        .sql("SHOW server_version_num")
        .unwrap()
        .parse()
        .unwrap();
    if version < 150_000 {
        sleep(secs(LONGER_THAN_QUARANTINE)).await;
    }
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

    let notices = locks.take_notices();
    assert_eq!(notices.len(), 1, "{notices:?}");
    assert!(
        notices[0].contains("not supported for Aurora"),
        "{notices:?}"
    );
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
        assert_eq!(locks.take_notices().len(), expected_errors, "{function}");
    }
}
