//! A restarted server is quarantined until earlier holders must have noticed their loss.

use crate::promotion::{
    LONGER_THAN_QUARANTINE, ROLES, assert_no_overlap, assert_no_quarantine, connect_relayed,
    primary,
};
use crate::support::{eventually, secs};
use crate::{client, ms};
use quorumlock::postgres::Locks;
use quorumlock::{Answer, FaultKind};
use quorumlock_masters::{Postgres, PostgresBuilder, Rule, Stopwatch};

/// The maximum TTL, in seconds.
pub(crate) const MAX_TTL_SECS: u64 = 3;

/// A server that is configured as `docs/postgres.md` says, and whose data directory is older than
/// the maximum TTL. A newer one is not quarantined.
pub(crate) async fn old_server() -> Postgres {
    old_server_from(Postgres::builder()).await
}

/// As [`old_server`], with further `settings`.
pub(crate) async fn old_server_from(settings: PostgresBuilder) -> Postgres {
    // With a lower level, it could not restart as a standby.
    let server = settings.setting("wal_level", "replica").start().unwrap();
    let page = include_str!("../../docs/postgres.md");
    let sql = page
        .split("```")
        .find_map(|part| part.strip_prefix("sql\n"));
    let sql = sql.unwrap().replace("DATABASE app", "DATABASE postgres");
    server
        .sql(&sql.replace("'10s'", &format!("'{MAX_TTL_SECS}s'")))
        .unwrap();
    // The upper 32 bits of the system identifier are the Unix time of `initdb`.
    let age = "SELECT extract(epoch FROM now())::int8 - (system_identifier >> 32) FROM pg_control_system()";
    while server.sql(age).unwrap().parse::<u64>().unwrap() < MAX_TTL_SECS + 2 {
        tokio::time::sleep(ms(100)).await;
    }
    server
}

async fn check_quarantine(locks: &Locks, watch: Stopwatch) {
    let refused = locks.lock("job").try_acquire().await.unwrap_err();
    let Answer::Failed(fault) = refused.masters()[0].answer() else {
        panic!("{refused}");
    };
    assert_eq!(fault.kind(), FaultKind::Quarantined, "{refused}");
    assert!(refused.is_unreachable() && !refused.is_held(), "{refused}");
    let reported = refused.to_string();
    assert!(reported.contains("available again in "), "{reported}");
    // A waiter proceeds when the quarantine ends.
    let guard = locks.lock("job").ttl(ms(600_000)).acquire().await.unwrap();
    assert!(
        watch.elapsed() > ms(MAX_TTL_SECS * 1_000 - 500),
        "{:?}",
        watch.elapsed()
    );
    // The validity never exceeds the quarantine.
    assert!(guard.remaining() < ms(MAX_TTL_SECS * 1_000));
    guard.release().await.unwrap();
    locks
        .lock("job")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_restarted_server_gives_no_locks_for_the_max_ttl() {
    let server = old_server().await;
    server.restart();
    let watch = Stopwatch::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    check_quarantine(&locks, watch).await;
}

/// A crashed backend ends all sessions and their locks. The postmaster keeps running, so its start
/// time does not reveal the crash.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_that_recovers_from_a_crashed_session_does_not_either() {
    let server = old_server().await;
    let longer = ms(MAX_TTL_SECS * 1_000 + 500);
    tokio::time::sleep(longer).await;
    let locks = Locks::connect(server.url()).await.unwrap();
    let guard = locks.lock("job").acquire().await.unwrap();
    let victim = client(&server.url()).await;
    let pid = victim
        .query_one("SELECT pg_backend_pid()", &[])
        .await
        .unwrap();
    let watch = Stopwatch::start();
    crate::signal("-KILL", &pid.get::<_, i32>(0).to_string());
    guard.lost().await;
    while server.sql("SELECT 1").is_err() {
        tokio::time::sleep(ms(10)).await;
    }
    check_quarantine(&locks, watch).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_plain_role_notices_a_crash_recovery() {
    let server = primary().await;
    tokio::time::sleep(secs(LONGER_THAN_QUARANTINE)).await;
    let (relay, locks) = connect_relayed("app", &server).await;
    let first = locks.lock("job").acquire().await.unwrap();
    let pid = locks.holders("job").await.unwrap()[0].pid();

    relay.both(Rule::Hold);
    crate::signal("-KILL", &pid.to_string());
    let has_recovered = || {
        let answer = server.sql("SELECT pg_last_wal_replay_lsn() IS NOT NULL");
        answer.is_ok_and(|answer| answer == "t")
    };
    assert!(eventually(secs(30), has_recovered).await);

    assert_no_overlap(&first, "app", &server).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_reset_of_statistics_is_not_taken_for_a_crash() {
    let server = primary().await;
    let archiver = "SELECT pg_stat_reset(), pg_stat_reset_shared('archiver')";
    let both = format!("{archiver}, pg_stat_reset_shared('bgwriter')");

    // The server has never recovered before the first reset, and has before the second.
    for reset in [&both, archiver] {
        tokio::time::sleep(secs(LONGER_THAN_QUARANTINE)).await;
        server.sql(reset).unwrap();
        let is_reset =
            "SELECT stats_reset > pg_postmaster_start_time() + '3 s' FROM pg_stat_archiver";
        crate::standby::reaches(&server, is_reset, "t").await;

        for role in ROLES {
            assert_no_quarantine(role, &server).await;
        }
        server.restart();
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_server_whose_data_are_new_gives_locks_at_once() {
    // The cached data directory is younger than this, but one that was dated 1970 would be older.
    let ages = Postgres::builder().setting("quorumlock.longest_ttl", "10 years");
    let server = ages.start().unwrap();
    server.sql("CREATE USER app").unwrap();
    for role in ["postgres", "app"] {
        assert_no_quarantine(role, &server).await;
    }
}
