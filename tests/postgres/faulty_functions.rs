//! Servers whose built-in functions fail, warn or have no effect.

use crate::client;
use crate::support::{completes, secs};
use crate::waiting::until;
use quorumlock::postgres::Locks;
use quorumlock_masters::{Database, Postgres};

/// A database in which the function with this signature and PL/pgSQL body hides the built-in one.
fn overriding(signature: &str, body: &str) -> Database {
    let database = Postgres::shared().database();
    let name = database.sql("SELECT current_database()").unwrap();
    let set_up = format!(
        "CREATE FUNCTION public.{signature} LANGUAGE plpgsql AS $$BEGIN {body} END$$; \
         ALTER DATABASE {name} SET search_path = public, pg_catalog"
    );
    database.sql(&set_up).unwrap();
    database
}

const SET_CONFIG: &str = "set_config(text, text, boolean) RETURNS text";

/// A platform that lacks a socket option reads its setting back as zero.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_loss_may_be_late_only_if_the_server_has_neither_tcp_timeout() {
    let database = overriding(
        SET_CONFIG,
        "IF starts_with($1, current_setting('test.unsupported')) THEN RETURN '0'; END IF; \
         RETURN pg_catalog.set_config($1, $2, $3);",
    );

    for (prefix, is_late) in [("tcp_keep", false), ("tcp_user", false), ("tcp_", true)] {
        let url = format!("{}?options=-ctest.unsupported%3D{prefix}", database.url());
        let locks = Locks::connect(url).await.unwrap();
        // A third of this TTL rounds down to zero seconds, which would select the system's default.
        let guard = locks.lock(prefix).ttl(secs(2)).acquire().await.unwrap();
        assert_eq!(guard.loss_may_be_late(), is_late, "{prefix}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn an_unrelated_warning_is_not_taken_for_an_absent_standby() {
    let body = "RAISE WARNING 'unrelated'; RETURN pg_catalog.set_config($1, $2, $3);";
    let database = overriding(SET_CONFIG, body);
    let locks = Locks::connect(database.url()).await.unwrap();

    let guard = locks.lock("job").fenced().try_acquire().await.unwrap();
    assert!(guard.fence().is_some());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_release_that_fails_closes_its_session_and_frees_its_connection() {
    let unlock = "pg_advisory_unlock(bigint) RETURNS boolean";
    let database = overriding(unlock, "RAISE 'out of order';");
    let locks = Locks::builder(database.url()).connection_limit(1);
    let locks = locks.connect().await.unwrap();
    let guard = locks.lock(1).acquire().await.unwrap();

    let error = guard.release().await.unwrap_err();
    assert!(error.to_string().contains("out of order"), "{error}");

    // The guard still exists.
    until(&client(database.url()).await, "pg_try_advisory_lock(1)").await;
    assert!(locks.lock(2).try_acquire().await.unwrap().is_held());
}

/// Only a session that may have died while it was idle is worth replacing.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_statement_that_ends_every_session_is_not_repeated_for_ever() {
    const DIE: &str = "PERFORM pg_terminate_backend(pg_catalog.pg_backend_pid()), pg_sleep(10);";

    let database = overriding("pg_try_advisory_lock(bigint) RETURNS boolean", DIE);
    let locks = Locks::connect(database.url()).await.unwrap();
    let error = completes(locks.lock(1).try_acquire()).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");

    // The query for the holders calls this function, but so does the login.
    let body = format!(
        "IF current_query() LIKE '%''advisory''%' THEN {DIE} END IF; \
         RETURN pg_catalog.pg_backend_pid();"
    );
    let database = overriding("pg_backend_pid() RETURNS integer", &body);
    let locks = Locks::connect(database.url()).await.unwrap();
    let _guard = locks.lock(1).try_acquire().await.unwrap();
    let error = completes(locks.holders(1)).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
}
