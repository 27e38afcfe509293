//! Fenced locks while the synchronous standby is away, so that no commit completes.

use crate::ms;
use crate::support::{completes, eventually, secs};
use quorumlock::postgres::Locks;
use quorumlock_masters::{Close, Postgres, Relay};

pub(crate) const LOCKS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";
pub(crate) const COMMITS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

pub(crate) fn without_its_standby() -> Postgres {
    let server = Postgres::builder()
        .setting("wal_level", "replica")
        .setting("max_wal_senders", "1");
    let server = server.start().unwrap();
    let setup = "CREATE USER app; ALTER SYSTEM SET synchronous_standby_names = 'berlin'";
    server.sql(setup).unwrap();
    server.restart();
    server
}

fn standby_is_removed(server: &Postgres) {
    let reset = "ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()";
    server.sql(reset).unwrap();
}

pub(crate) async fn reaches(server: &Postgres, query: &str, count: &str) {
    let reached = eventually(secs(10), || server.sql(query).unwrap() == count).await;
    assert!(reached, "never {count}: {query}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn an_absent_standby_is_named_and_no_lock_is_left() {
    let server = without_its_standby();
    let locks = Locks::connect(server.url().replace("postgres@", "app@"));
    let locks = locks.await.unwrap();
    for wait in [ms(0), ms(300)] {
        let request = locks.lock("job").fenced().wait(wait);
        let error = request.acquire().await.unwrap_err();
        let text = error.to_string();
        assert!(
            error.is_unreachable() && text.contains("berlin") && !text.contains("load"),
            "{text}"
        );
        assert_eq!(server.sql(&format!("{LOCKS}; {COMMITS}")).unwrap(), "0\n0");
    }
    // A waiter that cannot win keeps nobody out.
    let waiter = tokio::spawn(locks.lock("job").fenced().acquire());
    reaches(&server, COMMITS, "1").await;
    drop(locks.lock("job").try_acquire().await.unwrap());
    standby_is_removed(&server);
    assert!(completes(waiter).await.unwrap().unwrap().fence().is_some());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_client_that_dies_during_the_commit_leaves_no_lock() {
    let server = without_its_standby();
    let relay = Relay::to(server.address());
    let locks = Locks::connect(format!("postgres://app@{}/postgres", relay.address()));
    let _request = tokio::spawn(locks.await.unwrap().lock("job").fenced().try_acquire());
    reaches(&server, COMMITS, "1").await;
    relay.refuse(true);
    relay.cut(Close::Finish);
    reaches(&server, LOCKS, "0").await;
}

/// The server reports such a commit as a success, with a warning.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_commit_that_an_administrator_cancels_yields_no_token() {
    let server = without_its_standby();
    let url = format!("{}?options=-cclient_min_messages%3Derror", server.url());
    let locks = Locks::connect(url).await.unwrap();
    let request = tokio::spawn(locks.lock("job").fenced().try_acquire());
    reaches(
        &server,
        &COMMITS.replace('*', "pg_cancel_backend(pid)"),
        "1",
    )
    .await;
    let error = request.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("berlin"), "{error}");

    // The warning does not count against the session's later commits.
    standby_is_removed(&server);
    let guard = completes(locks.lock("job").fenced().acquire()).await;
    assert!(guard.unwrap().fence().is_some());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn without_plpgsql_the_client_cancels_the_commit() {
    let server = without_its_standby();
    let remove = "SET synchronous_commit = local; DROP EXTENSION plpgsql";
    server.sql(remove).unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();
    let request = locks.lock("job").fenced();
    request.clone().wait(ms(300)).acquire().await.unwrap_err();
    reaches(&server, LOCKS, "0").await;
    standby_is_removed(&server);
    assert!(
        completes(request.acquire())
            .await
            .unwrap()
            .fence()
            .is_some()
    );
}
