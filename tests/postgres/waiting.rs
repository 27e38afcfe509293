//! Waiting on the server: hand-over, giving up, being dropped, and all of these at once.

use crate::pool::relayed_database;
use crate::standby::{COMMITS, LOCKS, reaches, without_its_standby};
use crate::support::completes;
use crate::{RESPONSE_TIMEOUT, client, locks, ms, signal};
use quorumlock::postgres::Locks;
use quorumlock::postgres::tokio_postgres::Client;
use quorumlock_masters::{Database, Postgres, Rule, Stopwatch, eventually};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::timeout;

/// The condition that a session of the database waits for an advisory lock.
pub(crate) const HAS_WAITER: &str = "EXISTS (SELECT FROM pg_stat_activity \
    WHERE datname = current_database() AND wait_event = 'advisory')";

/// Waits until an SQL condition is true.
pub(crate) async fn until(session: &Client, condition: &str) {
    let query = format!("SELECT {condition}");
    let is_true = async || -> bool { session.query_one(&query, &[]).await.unwrap().get(0) };
    completes(async {
        while !is_true().await {
            tokio::time::sleep(ms(2)).await;
        }
    })
    .await;
}

/// Waits until this many sessions of the database are blocked on a lock.
fn waiting_on_the_server(database: &Database, wanted: &str) {
    let query = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    let reached = eventually(ms(5_000), || database.sql(query).unwrap() == wanted);
    assert!(reached, "never {wanted} in the queue");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn case_28_a_dropped_waiter_gets_nothing_later() {
    let (database, locks) = locks().await;
    let others = Locks::connect(database.url()).await.unwrap();
    let holder = locks.lock("job").acquire().await.unwrap();
    let dropped = tokio::spawn(others.lock("job").acquire());
    waiting_on_the_server(&database, "1");
    dropped.abort();
    waiting_on_the_server(&database, "0");

    let next = tokio::spawn(locks.lock("job").acquire());
    holder.release().await.unwrap();
    let next = completes(next).await.unwrap().unwrap();
    let holders = locks.holders("job").await.unwrap();
    assert_eq!(holders.len(), 1);
    next.release().await.unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn wait_timeout_names_the_holder() {
    let (database, locks) = locks().await;
    let holder = locks.lock("job").acquire().await.unwrap();

    // The holder is looked up in a short time after the deadline, which on a busy host is too short
    // to connect. So the wait and the lookup each get an open connection.
    let spare = [locks.lock(1).acquire().await, locks.lock(2).acquire().await];
    for guard in spare {
        guard.unwrap().release().await.unwrap();
    }
    locks.holders("job").await.unwrap();

    let (watch, wait) = (Stopwatch::start(), ms(1_000));
    let error = locks.lock("job").wait(wait).acquire().await.unwrap_err();
    let took = watch.elapsed();
    assert!(took >= wait && took < wait + RESPONSE_TIMEOUT, "{took:?}");
    assert!(error.is_wait_timeout() && error.is_held(), "{error}");
    assert!(error.to_string().contains("quorumlock \"job\""), "{error}");
    waiting_on_the_server(&database, "0");
    holder.release().await.unwrap();
}

/// The login goes on in the handle's own thread, but the lock is requested only after the wait.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_request_without_time_for_an_answer_does_not_blame_the_server() {
    let server = Postgres::start();
    let (relay, url) = crate::pool::relay_to(&server);
    let locks = Locks::connect(url).await.unwrap();
    let _has_the_open_connection = locks.lock("other").acquire().await.unwrap();
    // No answer can then arrive within the timer's resolution.
    relay.answers(Rule::Delay(ms(50)));

    let sessions = "SELECT count(*) > 1 FROM pg_stat_activity WHERE state = 'idle'";
    let request = locks.lock("free").wait(ms(100)).acquire();
    let keep_thread_busy = async {
        assert!(eventually(ms(60_000), || server.sql(sessions).unwrap() == "t"));
        #[expect(
            clippy::disallowed_methods,
            reason = "the blocked thread is the subject"
        )]
        std::thread::sleep(ms(3_000));
    };
    let (result, ()) = tokio::join!(biased; request, keep_thread_busy);

    let error = result.unwrap_err();
    assert!(error.is_wait_timeout() && error.is_unreachable(), "{error}");
    let text = error.to_string();
    assert!(text.contains("too little time for an answer"), "{text}");
    assert!(!text.contains("load"), "{text}");

    // A server that had the whole wait is still suspected, also by those that queued meanwhile.
    server.pause();
    let waits =
        [1_500, 1_500, 1_000, 1_000].map(|wait| locks.lock("free").wait(ms(wait)).acquire());
    let results = futures_util::future::join_all(waits).await;
    server.resume();
    for result in results {
        let text = result.unwrap_err().to_string();
        assert!(text.contains("the server's load"), "{text}");
    }
}

/// Whichever wins the race, the lock is held only if the waiter reports success.
///
/// The release moves later after a success and earlier after a timeout, so the two converge on any
/// host.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_timeout_that_races_a_release_ends_held_or_not() {
    let (_database, locks) = locks().await;
    let (mut wait_limit, mut after, step) = (ms(4), ms(0), ms(1));
    let (mut won, mut gave_up) = (0, 0);
    for _ in 0..500 {
        let holder = locks.lock("job").acquire().await.unwrap();
        let waiter = tokio::spawn(locks.lock("job").wait(wait_limit).acquire());
        tokio::time::sleep(after).await;
        holder.release().await.unwrap();
        match waiter.await.unwrap() {
            Ok(guard) => {
                assert!(guard.is_held());
                let other = locks.lock("job").try_acquire().await;
                assert!(other.unwrap_err().is_held());
                guard.release().await.unwrap();
                won += 1;
                after += step;
            }
            Err(error) => {
                assert!(error.is_wait_timeout(), "{error}");
                gave_up += 1;
                if after.is_zero() {
                    wait_limit += step;
                }
                after = after.saturating_sub(step);
            }
        }
        let free = locks.lock("job").try_acquire().await.unwrap();
        free.release().await.unwrap();
    }
    assert!(won > 0 && gave_up > 0, "{won} won, {gave_up} gave up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn tasks_exclude_each_other_and_wait_in_one_session() {
    let (database, locks) = locks().await;
    let (inside, runs) = (Arc::new(AtomicUsize::new(0)), 20);
    let first = locks.lock("job").acquire().await.unwrap();
    let tasks: Vec<_> = (0..runs)
        .map(|_| {
            let (locks, inside) = (locks.clone(), Arc::clone(&inside));
            tokio::spawn(locks.lock("job").run(async move |_| {
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                tokio::task::yield_now().await;
                assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
            }))
        })
        .collect();
    waiting_on_the_server(&database, "1");
    first.release().await.unwrap();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    assert_eq!(inside.load(Ordering::SeqCst), 0);
}

/// `CREATE INDEX CONCURRENTLY` waits for every older snapshot: one that a waiter never gives up,
/// while the holder waits for the index, would hold up both for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_long_wait_lets_an_index_be_built_under_the_lock() {
    let (database, locks) = locks().await;
    database.sql("CREATE TABLE item (id int)").unwrap();
    let builder = client(database.url()).await;
    for holder in [locks.lock("migration"), locks.lock("migration").shared()] {
        let migration = holder.acquire().await.unwrap();
        let waiter = tokio::spawn(locks.lock("migration").acquire());
        waiting_on_the_server(&database, "1");
        let build = builder.batch_execute("CREATE INDEX CONCURRENTLY ON item (id)");
        completes(build).await.unwrap();
        migration.release().await.unwrap();
        waiter.await.unwrap().unwrap().release().await.unwrap();
    }
}

/// The readers know nothing but the advisory key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_writer_keeps_its_place_among_the_readers_of_other_libraries() {
    const READ: &str = "SELECT pg_advisory_lock_shared(7)";
    let (database, locks) = locks().await;
    let (first, later) = (client(database.url()).await, client(database.url()).await);
    first.batch_execute(READ).await.unwrap();
    let writer = tokio::spawn(locks.lock(7).acquire());
    waiting_on_the_server(&database, "1");
    let overtakes = timeout(ms(3_000), later.batch_execute(READ)).await;
    assert!(overtakes.is_err());
    drop(first);
    assert!(completes(writer).await.unwrap().unwrap().is_held());
}

/// A stalled backend can be granted the lock and only then notice its timeout. It replies with an
/// error although its session holds the lock, which must not stay held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn late_grant_is_released() {
    let (database, locks) = locks().await;
    let others = Locks::connect(database.url()).await.unwrap();
    // The wait is short, so look for the waiter through a session that is already open.
    let watcher = client(database.url()).await;
    let waits = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    let waiting = async || loop {
        if let Some(waits) = watcher.query_opt(waits, &[]).await.unwrap() {
            return waits.get::<_, i32>(0).to_string();
        }
    };
    let mut given_up = 0;
    for _ in 0..3 {
        let holder = locks.lock("job").acquire().await.unwrap();
        let waiter = tokio::spawn(others.lock("job").wait(ms(400)).acquire());
        let pid = timeout(ms(5_000), waiting()).await.unwrap();
        signal("-STOP", &pid);
        holder.release().await.unwrap();
        tokio::time::sleep(ms(450)).await;
        signal("-CONT", &pid);
        match waiter.await.unwrap() {
            Ok(guard) => drop(guard.release().await),
            Err(error) => {
                assert!(error.is_wait_timeout(), "{error}");
                given_up += 1;
            }
        }
        // Use the other handle: the waiter's own session could take the lock again even if it had
        // kept it.
        let next = locks.lock("job").wait(ms(5_000)).acquire().await.unwrap();
        next.release().await.unwrap();
    }
    assert!(given_up > 0, "it was never too late");
}

/// A silent server does not delay waiters that report the current holder either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_server_that_falls_silent_holds_up_no_wait_that_is_over() {
    let server = Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    let _holder = locks.lock("job").acquire().await.unwrap();
    let first = tokio::spawn(locks.lock("job").acquire());
    let waits = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    assert!(eventually(ms(5_000), || server.sql(waits).unwrap() == "1"));

    let (sender, refused) = tokio::sync::oneshot::channel();
    let sender = std::sync::Mutex::new(Some(sender));
    let second = locks.lock("job").wait(ms(1_000)).on_refusal(move |_| {
        sender.lock().unwrap().take().map(|sender| sender.send(()));
    });
    let watch = Stopwatch::start();
    let second = tokio::spawn(second.acquire());
    refused.await.unwrap();
    server.pause();
    let error = second.await.unwrap().unwrap_err();
    let took = watch.elapsed();
    assert!(error.is_wait_timeout(), "{error}");
    assert!(took < ms(1_000) + RESPONSE_TIMEOUT, "{took:?}");
    first.abort();
    server.resume();
}

/// A dropped guard is released in the background while another session requests the lock (R21).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn no_attempt_is_refused_by_its_handles_own_past() {
    let (_database, locks) = locks().await;
    for round in 0..150 {
        let guard = locks.lock("job").try_acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("in round {round}: {error}"));
        // Leaves an idle session, on which the next attempt could start before the release is done.
        let other = locks.lock("other").acquire().await.unwrap();
        other.release().await.unwrap();
        match round % 3 {
            0 => drop(guard),
            1 => drop(timeout(ms(0), guard.release()).await),
            _ => {
                guard.release().await.unwrap();
                drop(timeout(ms(0), locks.lock("job").try_acquire()).await);
            }
        }
    }
}

/// The last attempt of a wait rarely has time for a reply, so the error must keep the earlier
/// cause.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_that_ends_in_an_attempt_says_why_those_before_it_failed() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://u@{}/db", server.local_addr().unwrap());
    std::thread::spawn(move || {
        // An `ErrorResponse` message of the PostgreSQL protocol.
        const FULL: &[u8] = b"E\0\0\0\x25SFATAL\0C53300\0Mtoo many clients\0\0";
        let mut silent = Vec::new();
        // Refuse the connection of `connect` and that of the first attempt. Leave later ones
        // unanswered.
        for (number, client) in server.incoming().enumerate() {
            let mut client = client.unwrap();
            let _startup_bytes = client.read(&mut [0; 1_024]).unwrap();
            if number < 2 {
                client.write_all(FULL).unwrap();
            } else {
                silent.push(client);
            }
        }
    });
    let locks = Locks::connect(url).await.unwrap();
    let error = locks.lock("job").wait(ms(1_000)).acquire().await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("53300 too many clients"), "{error}");
}

/// Without idle connections, the wait runs in a session that the first try has not prepared.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_wait_in_a_new_session_sets_the_tcp_timeouts() {
    let database = Postgres::shared().database();
    let locks = Locks::builder(database.url()).keep_idle(ms(0));
    let (locks, holder) = (locks.connect().await.unwrap(), client(database.url()).await);
    let lock = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(lock).await.unwrap();
    let waiter = tokio::spawn(locks.lock(1).acquire());
    until(&holder, HAS_WAITER).await;

    drop(holder);
    let guard = completes(waiter).await.unwrap().unwrap();
    assert!(!guard.loss_may_be_late());
}

/// Without PL/pgSQL, no timeout of the server ends the commit of a token. Nor does a disconnect.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_fenced_try_that_is_dropped_while_it_awaits_a_standby_leaves_no_lock() {
    let server = without_its_standby();
    let set_up = "SET synchronous_commit = local; DROP EXTENSION plpgsql";
    server.sql(set_up).unwrap();
    let locks = Locks::connect(server.url()).await.unwrap();
    let request = tokio::spawn(locks.lock("job").fenced().try_acquire());
    reaches(&server, COMMITS, "1").await;

    request.abort();
    reaches(&server, LOCKS, "0").await;

    // The session is not reused, since a late cancellation could hit its next request.
    let sessions =
        "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'";
    reaches(&server, sessions, "0").await;
}

/// A writer's statement behind readers would last for ten minutes.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_writer_behind_readers_notices_that_the_server_is_gone() {
    let (database, relay, url) = relayed_database();
    let locks = Locks::connect(url).await.unwrap();
    let reader = client(database.url()).await;
    let read = "SELECT pg_advisory_lock_shared(1)";
    reader.batch_execute(read).await.unwrap();
    let (sender, mut is_unreachable) = tokio::sync::watch::channel(false);
    let writer = locks.lock(1).on_refusal(move |error| {
        sender.send_replace(error.is_unreachable());
    });
    let _writer = tokio::spawn(writer.acquire());
    until(&reader, HAS_WAITER).await;

    relay.answers(Rule::Drop);
    relay.refuse(true);
    let noticed = is_unreachable.wait_for(|is_unreachable| *is_unreachable);
    assert!(completes(noticed).await.is_ok());
}

/// Waiters consult `pg_locks` when they are writers behind readers, or compete for a place.
#[tokio::test]
#[ignore = "needs postgres"]
async fn waits_outlast_the_loss_of_access_to_pg_locks() {
    let server = Postgres::start();
    server.sql("CREATE USER app").unwrap();
    let locks = Locks::builder(server.url().replace("postgres@", "app@"));
    let locks = locks.connection_limit(2).connect().await.unwrap();
    let reader = client(&server.url()).await;
    let read = "SELECT pg_advisory_lock_shared(1), pg_advisory_lock_shared(2)";
    reader.batch_execute(read).await.unwrap();
    let first = tokio::spawn(locks.lock(1).run(async |_| ()));
    until(&reader, HAS_WAITER).await;
    let since = "SELECT clock_timestamp()::text";
    let since: String = reader.query_one(since, &[]).await.unwrap().get(0);

    let revoke = "REVOKE SELECT ON pg_locks FROM PUBLIC";
    reader.batch_execute(revoke).await.unwrap();
    let second = tokio::spawn(locks.lock(2).run(async |_| ()));
    let waits_anew = format!(
        "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'advisory' AND query_start > '{since}')"
    );
    until(&reader, &waits_anew).await;

    drop(reader);
    for waiter in [first, second] {
        completes(waiter).await.unwrap().unwrap();
    }
}
