//! A server that comes back as a standby and is then promoted, as under Patroni.

use crate::ms;
use crate::periods::runs;
use crate::restarts::{MAX_TTL_SECS, old_server};
use futures_util::future::join_all;
use quorumlock::postgres::Locks;
use quorumlock::{Answer, Error, ErrorKind, FaultKind, Period};
use quorumlock_masters::{Postgres, Stopwatch};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

fn restart_as_standby(server: &Postgres) {
    server.stop();
    std::fs::write(server.folder().join("data/standby.signal"), "").unwrap();
    server.restart();
}

fn promote(server: &Postgres) {
    assert_eq!(server.sql("SELECT pg_promote()").unwrap(), "t");
}

fn names_a_standby(error: &Error) -> bool {
    let answer = error.masters()[0].answer();
    matches!(answer, Answer::Failed(fault) if fault.kind() == FaultKind::Replica)
}

/// A server that stays a standby.
fn standby() -> Postgres {
    let server = Postgres::builder().setting("wal_level", "replica");
    let server = server.start().unwrap();
    restart_as_standby(&server);
    server
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn waiters_outlast_a_standby_and_then_its_quarantine() {
    let (server, other) = (old_server().await, standby());
    let hosts = format!("{},{}", other.address(), server.address());

    for url in [
        server.url(),
        format!("postgres://postgres@{hosts}/postgres"),
    ] {
        let locks = Locks::connect(&url).await.unwrap();
        let watch = Stopwatch::start();
        restart_as_standby(&server);

        // A crowd waits for one lock, and a periodic job for another.
        let refused = Arc::new(Notify::new());
        let candidate = async |_| {
            let refused = Arc::clone(&refused);
            let lock = locks.lock("leader").on_refusal(move |error| {
                if names_a_standby(error) {
                    refused.notify_one();
                }
            });
            let guard = lock.acquire().await.unwrap();
            assert!(watch.elapsed() > ms(MAX_TTL_SECS * 1_000));
            guard.release().await.unwrap();
        };
        let period = Period::current(CENTURY, Duration::ZERO).unwrap();
        let job = runs(locks.lock(url.as_str()), period);
        let failover = async {
            refused.notified().await;
            promote(&server);
        };

        let (_, job, ()) = tokio::join!(join_all((0..1_000).map(candidate)), job, failover);
        assert!(job.unwrap());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_standby_is_an_outage_only_for_a_handle_that_knew_a_primary() {
    let server = Postgres::builder().setting("wal_level", "replica");
    let server = server.start().unwrap();
    let seasoned = Locks::connect(server.url()).await.unwrap();
    server.stop();
    let novice = Locks::connect(server.url()).await.unwrap();
    restart_as_standby(&server);

    for (locks, expected) in [
        (&seasoned, ErrorKind::Unreachable),
        (&novice, ErrorKind::BadConfiguration),
    ] {
        for error in [
            locks.lock("job").try_acquire().await.unwrap_err(),
            locks.holders("job").await.unwrap_err(),
            locks.last_period("job").await.unwrap_err(),
            quorumlock::__private::list_locks(locks).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), expected, "{error:#}");
            assert!(names_a_standby(&error), "{error:#}");
        }
    }

    let waited = seasoned.lock("job").wait(ms(1_000)).acquire().await;
    let error = waited.unwrap_err();
    assert!(
        error.is_wait_timeout() && error.is_unreachable(),
        "{error:#}"
    );
    assert!(names_a_standby(&error), "{error:#}");

    let endless = novice.lock("job").acquire().await;
    assert!(endless.unwrap_err().is_bad_configuration());
    let connected = Locks::connect(server.url()).await;
    assert!(connected.unwrap_err().is_bad_configuration());
}
