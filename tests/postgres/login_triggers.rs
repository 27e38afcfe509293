//! Settings that change after the login neither make a session look pooled, nor outlast its start.

use crate::standby::{LOCKS, reaches};
use crate::support::completes;
use quorumlock::postgres::Locks;
use quorumlock_masters::Postgres;

/// What a trigger may run. Each touches a setting that we send as a startup option.
const CHANGES: [&str; 5] = [
    "SET client_min_messages = error",
    "SET client_min_messages = warning",
    "SET quorumlock.session = 'other'",
    "RESET ALL",
    "PERFORM set_config(name, setting, false) FROM pg_settings WHERE source = 'client'",
];

/// These would lose fencing tokens, hide that a standby lacks one, and end waits.
const HARMFUL: &str = "SET synchronous_commit = off; SET client_min_messages = error; \
    SET statement_timeout = '1min'; SET lock_timeout = '1min'";

/// Makes each new session of `app` run these statements.
type Install = fn(&Postgres, &str);

fn login_trigger(server: &Postgres, statements: &str) {
    let sql = format!(
        "CREATE OR REPLACE FUNCTION on_login() RETURNS event_trigger LANGUAGE plpgsql \
         AS $$ BEGIN IF session_user = 'app' THEN {statements}; END IF; END $$; \
         DROP EVENT TRIGGER IF EXISTS on_login; \
         CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login()"
    );
    server.sql(&sql).unwrap();
}

/// For servers without login triggers: a session's first query begins by calling this function.
fn first_query(server: &Postgres, statements: &str) {
    let sql = format!(
        "CREATE OR REPLACE FUNCTION public.pg_control_system(OUT system_identifier bigint) \
         LANGUAGE plpgsql AS $$ BEGIN {statements}; system_identifier = 0; END $$; \
         ALTER ROLE app SET search_path = public, pg_catalog"
    );
    server.sql(&sql).unwrap();
}

fn new_server() -> Postgres {
    let server = Postgres::start();
    server.sql("CREATE USER app").unwrap();
    server
}

async fn connect(server: &Postgres, case: &str) -> Locks {
    let locks = Locks::connect(format!("postgres://app@{}/postgres", server.address())).await;
    locks.unwrap_or_else(|error| panic!("{case}: {error}"))
}

async fn assert_locks(server: &Postgres, case: &str) {
    let locks = connect(server, case).await;
    let guard = completes(locks.lock("job").acquire()).await.unwrap();
    assert_eq!(server.sql(LOCKS).unwrap(), "1", "{case}");
    assert!(locks.take_notices().is_empty(), "{case}");

    guard.release().await.unwrap();
    reaches(server, LOCKS, "0").await;
}

async fn assert_each_change_locks(install: Install) {
    let server = new_server();
    for change in CHANGES {
        install(&server, change);
        assert_locks(&server, change).await;
    }
}

/// The function that takes the lock notes the settings of its session.
async fn assert_harmful_settings_are_undone(install: Install) {
    let server = new_server();
    let observe = "CREATE TABLE seen (settings text); GRANT INSERT ON seen TO app; \
        ALTER FUNCTION pg_try_advisory_lock(bigint) RENAME TO original; \
        CREATE FUNCTION pg_catalog.pg_try_advisory_lock(bigint) RETURNS boolean LANGUAGE sql AS $$ \
        INSERT INTO public.seen VALUES (concat_ws(' ', current_setting('synchronous_commit'), \
        current_setting('client_min_messages'), current_setting('statement_timeout'), \
        current_setting('lock_timeout'))); SELECT original($1) $$";
    server.sql(observe).unwrap();
    install(&server, HARMFUL);

    let locks = connect(&server, HARMFUL).await;
    let _guard = locks.lock(7).try_acquire().await.unwrap();
    let seen = server.sql("SELECT DISTINCT settings FROM seen").unwrap();
    assert_eq!(seen, "on warning 0 0");
}

#[tokio::test]
#[ignore = "needs postgres-17"]
async fn a_session_with_a_login_trigger_is_not_taken_for_a_pooled_one() {
    assert_each_change_locks(login_trigger).await;
}

#[tokio::test]
#[ignore = "needs postgres-17"]
async fn harmful_settings_of_a_login_trigger_are_undone() {
    assert_harmful_settings_are_undone(login_trigger).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_session_whose_settings_change_is_not_taken_for_a_pooled_one() {
    assert_each_change_locks(first_query).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn harmful_settings_of_a_new_session_are_undone() {
    assert_harmful_settings_are_undone(first_query).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn defaults_of_a_role_or_database_are_not_taken_for_a_pooler() {
    let server = new_server();
    for owner in [
        "DATABASE postgres",
        "ROLE app",
        "ROLE app IN DATABASE postgres",
    ] {
        let defaults = format!(
            "ALTER {owner} SET client_min_messages = error; \
             ALTER {owner} SET quorumlock.session = 'other'"
        );
        server.sql(&defaults).unwrap();
        assert_locks(&server, owner).await;
    }
}
