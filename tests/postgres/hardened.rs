//! Servers that deny system catalogs: each costs only what it is read for.

use crate::ms;
use crate::pool::assert_never_full;
use crate::support::{completes, secs};
use quorumlock::postgres::Locks;
use quorumlock_masters::Postgres;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

async fn denying(catalogs: &str, setup: &str) -> (Postgres, Locks) {
    let server = Postgres::start();
    let sql = format!("CREATE USER app; REVOKE SELECT ON {catalogs} FROM PUBLIC; {setup}");
    server.sql(&sql).unwrap();
    let locks = Locks::connect(server.url().replace("postgres@", "app@"));
    (server, locks.await.unwrap())
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn locks_waits_and_fences_need_no_catalog() {
    let catalogs = "pg_roles, pg_database, pg_language, pg_locks, pg_stat_activity";
    let (server, locks) = denying(catalogs, "").await;
    let reader = locks.lock("job").shared().acquire().await.unwrap();
    let mut writer = tokio::spawn(locks.lock("job").fenced().acquire());
    timeout(secs(3), &mut writer).await.unwrap_err();
    assert!(server.log().contains("due to lock timeout"));
    drop(reader);
    let writer = completes(writer).await.unwrap().unwrap();
    assert!(writer.fence().is_some());
    assert!(locks.lock("job").try_acquire().await.unwrap_err().is_held());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_connection_limit_that_is_readable_still_applies() {
    for (catalog, limited) in [
        ("pg_roles", "DATABASE postgres"),
        ("pg_database", "ROLE app"),
    ] {
        let (server, locks) =
            denying(catalog, &format!("ALTER {limited} CONNECTION LIMIT 10")).await;
        let request = |key| locks.lock(key).run(async |_| sleep(ms(100)).await);
        let requests: JoinSet<_> = (0..30).map(request).collect();
        assert!(requests.join_all().await.iter().all(Result::is_ok));
        assert_never_full(&server);
        let _guard = locks.lock("job").acquire().await.unwrap();
        assert_eq!(locks.holders("job").await.unwrap().len(), 1);
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn connecting_logs_no_error_on_the_server() {
    let catalogs = "pg_roles, pg_database, pg_language";
    let (server, locks) = denying(catalogs, "DROP EXTENSION plpgsql").await;
    locks.lock("job").run(async |_| ()).await.unwrap();
    assert!(!server.log().contains("ERROR"), "{}", server.log());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_role_that_may_not_use_plpgsql_gets_fencing_tokens() {
    let revoke = "REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC";
    let (_server, locks) = denying("pg_roles", revoke).await;
    let guard = completes(locks.lock("job").fenced().acquire()).await;
    assert!(guard.unwrap().fence().is_some());
}
