//! A handle's connections: their reuse and their limit.

use crate::support::{between_polls, completes, eventually, secs};
use crate::{client, ms};
use quorumlock::postgres::tokio_postgres::Client;
use quorumlock::postgres::{Guard, Locks};
use quorumlock_masters::{Database, Postgres, Relay, Rule};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Four fifths of the `max_connections` of [`small_server`].
pub(crate) const LIMIT: i64 = 16;

pub(crate) async fn small_server() -> (Postgres, Locks) {
    let server = Postgres::builder().setting("max_connections", "20");
    let server = server.start().unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();
    (server, locks)
}

/// A handle with the same limit, which comes from its role.
pub(crate) async fn limited_role() -> (Postgres, Locks) {
    let server = Postgres::start();
    server.sql("CREATE USER app CONNECTION LIMIT 20").unwrap();
    let url = server.url().replace("postgres@", "app@");
    (server, Locks::connect(url).await.unwrap())
}

pub(crate) async fn hold(locks: &Locks, count: i64) -> Vec<Guard> {
    let requests: JoinSet<_> = (0..count).map(|key| locks.lock(key).acquire()).collect();
    let guards = completes(requests.join_all()).await;
    guards.into_iter().map(Result::unwrap).collect()
}

#[track_caller]
pub(crate) fn assert_never_full(server: &Postgres) {
    assert!(!server.log().contains("too many"), "the server was full");
}

pub(crate) fn relay_to(server: &Postgres) -> (Relay, String) {
    let relay = Relay::to(server.address());
    let url = format!("postgres://postgres@{}/postgres", relay.address());
    (relay, url)
}

/// A fresh database of the shared server, a relay to that server, and the URL that leads through it.
pub(crate) fn relayed_database() -> (Database, Relay, String) {
    let server = Postgres::shared();
    let (database, relay) = (server.database(), Relay::to(server.address()));
    let (direct, relayed) = (server.address().to_string(), relay.address().to_string());
    let url = database.url().replace(&direct, &relayed);
    (database, relay, url)
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_connection_that_completes_late_joins_the_pool() {
    let server = Postgres::start();
    let (relay, url) = relay_to(&server);
    let locks = Locks::connect(url).await.unwrap();
    let _uses_the_only_session = hold(&locks, 1).await;
    // Connecting takes three round trips, which outlasts the wait and its grace period.
    relay.answers(Rule::Delay(ms(130)));
    let request = locks.lock("job").wait(ms(100));
    request.clone().acquire().await.unwrap_err();
    completes(async { while request.clone().acquire().await.is_err() {} }).await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_cancelled_try_returns_its_session_with_the_right_timeouts() {
    let server = Postgres::builder().setting("log_statement", "all");
    let server = server.start().unwrap();
    let (relay, url) = relay_to(&server);
    let locks = Locks::connect(url).await.unwrap();
    locks.lock("job").run(async |_| ()).await.unwrap();
    relay.answers(Rule::Hold);
    let cancelled = locks.lock("job").ttl(secs(3)).try_acquire();
    timeout(ms(20), cancelled).await.unwrap_err();
    relay.heal();
    relay.refuse(true);
    locks
        .lock("job")
        .wait(ms(0))
        .run(async |_| ())
        .await
        .unwrap();
    assert_eq!(server.log().matches("$4 = '30000'").count(), 2);
    assert!(locks.holders("job").await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn requests_above_the_limit_queue_and_leave_connections_to_others() {
    let (server, locks) = small_server().await;
    let guards = hold(&locks, LIMIT).await;
    let request = |key| locks.lock(key).run(async |_| sleep(ms(5)).await);
    let mut queued: JoinSet<_> = (100..1_100).map(request).collect();
    assert!(timeout(ms(300), queued.join_next()).await.is_err());
    let sessions =
        "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'";
    assert_eq!(server.sql(sessions).unwrap(), LIMIT.to_string());
    drop(guards);
    while let Some(result) = completes(queued.join_next()).await {
        result.unwrap().unwrap();
    }
    assert_never_full(&server);
    assert!(eventually(secs(10), || server.sql(sessions).unwrap() == "8").await);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_limit_follows_that_of_the_role() {
    let server = Postgres::start();
    server.sql("CREATE USER app CONNECTION LIMIT 5").unwrap();
    let locks = Locks::connect(server.url().replace("postgres@", "app@"));
    let locks = locks.await.unwrap();
    let request = |key| locks.lock(key).run(async |_| sleep(ms(20)).await);
    let requests: JoinSet<_> = (0..30).map(request).collect();
    assert!(requests.join_all().await.iter().all(Result::is_ok));
    assert_never_full(&server);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_crowd_that_cannot_wait_exceeds_the_limit_only_for_its_winner() {
    let (server, locks) = small_server().await;
    let _guards = hold(&locks, LIMIT).await;
    let _patient = tokio::spawn(locks.lock("job").acquire());
    let tries: JoinSet<_> = (0..1_000)
        .map(|_| locks.lock("job").try_acquire())
        .collect();
    let results = completes(tries.join_all()).await;
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    assert_eq!(errors.filter(|error| error.is_held()).count(), 999);
    assert!(results.iter().any(Result::is_ok));
    assert_never_full(&server);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn an_explicit_limit_refuses_requests_that_cannot_wait() {
    let database = Postgres::shared().database();
    let connect = |limit| {
        Locks::builder(database.url())
            .connection_limit(limit)
            .connect()
    };
    assert!(connect(0).await.unwrap_err().is_bad_configuration());
    let locks = connect(2).await.unwrap();
    let _guards = hold(&locks, 2).await;
    for wait in [ms(0), ms(100)] {
        let acquire = |key| locks.lock(key).wait(wait).acquire();
        let (held, free) = tokio::join!(acquire(1), acquire(2));
        assert!(held.unwrap_err().is_held());
        let error = free.unwrap_err();
        let is_named = error.to_string().contains("connection_limit of 2");
        assert!(error.is_unreachable() && is_named, "{error}");
    }
    assert_eq!(locks.holders(1).await.unwrap().len(), 1);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_request_without_a_connection_names_the_remedy() {
    let server = Postgres::start();
    server.sql("CREATE USER app CONNECTION LIMIT 5").unwrap();
    let default = Locks::builder(server.url().replace("postgres@", "app@"));
    let stated = Locks::builder(server.url()).connection_limit(5);

    for (builder, cause) in [(default, "53300"), (stated, "connection_limit of 5")] {
        let locks = builder.connect().await.unwrap();
        let mut guards = Vec::new();
        for key in 0..5 {
            guards.push(locks.lock(key).try_acquire().await.unwrap());
        }

        for wait in [ms(0), secs(2)] {
            let error = locks.lock("inner").wait(wait).acquire().await.unwrap_err();
            let text = error.to_string();
            assert!(text.contains(cause) && text.contains("semaphore"), "{text}");
        }
        for guard in guards {
            guard.release().await.unwrap();
        }
    }
}

/// The outer locks alone would take all of the server's connections.
#[tokio::test]
#[ignore = "long; needs postgres"]
async fn nested_locks_do_not_deadlock_at_the_limit() {
    let (_server, locks) = small_server().await;
    let nested = |key| {
        let inner = locks.lock((key, 2)).run(async |_| ());
        locks.lock((key, 1)).run(async |_| inner.await.unwrap())
    };
    let requests: JoinSet<_> = (0..40).map(nested).collect();
    let results = timeout(secs(28), requests.join_all()).await.unwrap();
    assert!(results.iter().all(Result::is_ok));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn waiters_do_not_starve_requests_for_free_locks() {
    let (server, locks) = small_server().await;
    let holder = client(&server.url()).await;
    let all = "SELECT pg_advisory_lock(key) FROM generate_series(100, 139) key";
    holder.batch_execute(all).await.unwrap();
    let wait = |key| locks.lock(key).run(async |_| ());
    let mut waiters: JoinSet<_> = (100..140).map(wait).collect();
    let waiting = "SELECT count(*) >= 8 FROM pg_locks WHERE NOT granted";
    completes(async {
        while !holder
            .query_one(waiting, &[])
            .await
            .unwrap()
            .get::<_, bool>(0)
        {
            between_polls().await;
        }
    })
    .await;
    drop(hold(&locks, LIMIT).await);

    // Nor do they starve each other.
    let one = "SELECT pg_advisory_unlock(139)";
    holder.batch_execute(one).await.unwrap();
    completes(waiters.join_next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    drop(holder);
    assert!(
        completes(waiters.join_all())
            .await
            .iter()
            .all(Result::is_ok)
    );
    assert_never_full(&server);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn bursts_of_nested_pairs_borrow_connections() {
    let (server, locks) = limited_role().await;
    for _ in 0..2 {
        let transfer = |(from, to): (Guard, i64)| locks.lock(to).run(async |_| drop(from));
        let accounts = hold(&locks, LIMIT).await.into_iter().zip(100..);
        let transfers: JoinSet<_> = accounts.map(transfer).collect();
        let results = completes(transfers.join_all()).await;
        assert!(results.iter().all(Result::is_ok));
    }
    assert_never_full(&server);
}

/// The server reserves three of its connections for superusers.
#[tokio::test]
#[ignore = "needs postgres"]
async fn the_applications_last_connection_is_not_lent() {
    for (role_limit, limit) in [(-1, LIMIT), (5, 4)] {
        let (server, _) = small_server().await;
        let role = format!("CREATE USER app CONNECTION LIMIT {role_limit}");
        server.sql(&role).unwrap();
        let url = server.url().replace("postgres@", "app@");
        let locks = Locks::connect(&url).await.unwrap();
        let _guards = hold(&locks, limit).await;
        let queued = locks.lock("job").acquire();
        timeout(secs(3), queued).await.unwrap_err();
        client(&url).await.batch_execute("SELECT").await.unwrap();
    }
}

/// A handle with four places in the server's queues, which waits for `count` locks that the returned
/// session has taken with `function`.
async fn standby(server: &Postgres, function: &str, count: i64) -> (Locks, Client) {
    let locks = Locks::builder(server.url()).connection_limit(8);
    let (locks, leader) = (locks.connect().await.unwrap(), client(&server.url()).await);
    let all = format!("SELECT {function}(key) FROM generate_series(1, {count}) key");
    leader.batch_execute(&all).await.unwrap();
    for key in 1..=count {
        tokio::spawn(locks.lock(key).acquire());
    }
    completes(async {
        while waiting(&leader).await.len() < 4 {
            between_polls().await;
        }
    })
    .await;
    (locks, leader)
}

/// The process ids of this library's sessions that wait on the server.
async fn waiting(session: &Client) -> Vec<i32> {
    let sql = "SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) \
               WHERE NOT granted AND application_name LIKE 'quorumlock%' ORDER BY pid";
    sleep(ms(10)).await;
    let rows = session.query(sql, &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

/// The ledger passes from one session to the next, so only a waiter in the server's queue gets it.
#[tokio::test]
#[ignore = "needs postgres"]
async fn long_waits_make_room_for_a_new_one() {
    const TURN: &str = "SELECT pg_advisory_xact_lock(0), pg_sleep(0.05)";
    let server = Postgres::start();
    for _ in 0..4 {
        let other = client(&server.url()).await;
        tokio::spawn(async move { while other.batch_execute(TURN).await.is_ok() {} });
    }
    let (locks, leader) = standby(&server, "pg_advisory_lock", 64).await;
    let ledger = tokio::spawn(async move {
        for _ in 0..10 {
            locks.lock(0).wait(secs(6)).run(async |_| ()).await.unwrap();
        }
    });
    while !ledger.is_finished() {
        assert!(waiting(&leader).await.len() <= 4);
    }
    ledger.await.unwrap();
}

/// The waiter notices after 1.25 s, and the cleanup of the dead session takes another two.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_waiter_does_not_wait_for_the_cleanup_of_its_dead_session() {
    let server = Postgres::start();
    let (relay, url) = relay_to(&server);
    let locks = Locks::connect(url).await.unwrap();
    let holder = client(&server.url()).await;
    let lock = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(lock).await.unwrap();
    let waiter = tokio::spawn(locks.lock(1).wait(ms(3_200)).acquire());
    completes(async {
        while waiting(&holder).await.is_empty() {
            between_polls().await;
        }
    })
    .await;

    // The session ends without a word to the client, and new connections work.
    relay.answers(Rule::Drop);
    let end = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE NOT granted";
    holder.batch_execute(end).await.unwrap();
    completes(async {
        while !waiting(&holder).await.is_empty() {
            between_polls().await;
        }
    })
    .await;
    sleep(ms(100)).await;
    relay.heal();

    let unlock = "SELECT pg_advisory_unlock(1)";
    holder.batch_execute(unlock).await.unwrap();
    let _guard = waiter.await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn writers_behind_readers_make_no_room() {
    let server = Postgres::start();
    let (locks, reader) = standby(&server, "pg_advisory_lock_shared", 4).await;
    let writers = waiting(&reader).await;
    let _holder = locks.lock("job").acquire().await.unwrap();
    locks.lock("job").wait(secs(3)).acquire().await.unwrap_err();
    assert_eq!(waiting(&reader).await, writers);
}

/// Statements wait for longer and longer, in the end for a minute.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_waiter_cancels_its_statement_for_a_request_that_lacks_a_connection() {
    let server = Postgres::start();
    let locks = Locks::builder(server.url()).connection_limit(1);
    let (locks, holder) = (locks.connect().await.unwrap(), client(&server.url()).await);
    let lock = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(lock).await.unwrap();
    let _waiter = tokio::spawn(locks.lock(1).acquire());

    completes(async {
        while !server.log().contains("due to user request") {
            locks.lock(2).run(async |_| ()).await.unwrap();
        }
    })
    .await;
}

/// The wait may be too short for a login, but the default limit must not be what refuses it.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_very_short_wait_exceeds_the_default_limit() {
    let server = Postgres::start();
    server.sql("CREATE USER app CONNECTION LIMIT 2").unwrap();
    let locks = Locks::connect(server.url().replace("postgres@", "app@"));
    let locks = locks.await.unwrap();
    let _reaches_the_limit = hold(&locks, 1).await;

    let result = locks.lock("job").wait(ms(100)).acquire().await;
    let is_limited = |error: &quorumlock::Error| error.to_string().contains("connection_limit");
    assert!(!result.as_ref().is_err_and(is_limited), "{result:?}");
}
