//! The timeouts under which a lock's session runs, on the server and on the client's socket.
#![cfg(target_os = "linux")]

use crate::periods::{day, runs};
use crate::refused::disguise;
use crate::support::{completes, eventually, secs};
use crate::{client, locks};
use quorumlock::postgres::Locks;
use quorumlock::redis::io::tcp::socket2::SockRef;
use quorumlock_masters::Database;

/// Those that would end a wait, a commit or a held lock. Older servers lack the last two.
const INTERRUPTING: &str =
    "('statement_timeout', 'lock_timeout', 'idle_session_timeout', 'transaction_timeout')";

/// A database that keeps, in the table `seen`, the settings of the session that last released
/// an exclusive lock.
fn recording_settings() -> Database {
    disguise(
        "CREATE TABLE seen (name text, setting text);
         CREATE FUNCTION pg_advisory_unlock(int8) RETURNS bool LANGUAGE sql AS $$
             DELETE FROM seen;
             INSERT INTO seen SELECT name, setting FROM pg_settings;
             SELECT pg_catalog.pg_advisory_unlock($1) $$",
    )
}

/// Gives each of the settings `names` that the server knows a default for the database's sessions.
fn set_defaults(database: &Database, names: &str, value: &str) {
    let sql = format!(
        "SELECT format('ALTER DATABASE %I SET %I = %L', current_database(), name, '{value}') \
         FROM pg_settings WHERE name IN {names} \\gexec"
    );
    database.sql(&sql).unwrap();
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn no_timeout_of_the_database_or_of_an_earlier_statement_stays_in_force() {
    let database = recording_settings();
    set_defaults(&database, INTERRUPTING, "1h");
    let locks = Locks::connect(database.url()).await.unwrap();
    let assert_none_after = |step: &str| {
        let query = format!(
            "WITH taken AS (DELETE FROM seen RETURNING *) \
             SELECT string_agg(DISTINCT setting, ' ') FROM taken WHERE name IN {INTERRUPTING}"
        );
        assert_eq!(database.sql(&query).unwrap(), "0", "after {step}");
    };

    locks.lock(1).run(async |_| ()).await.unwrap();
    assert_none_after("a login");
    locks.lock(1).fenced().run(async |_| ()).await.unwrap();
    assert_none_after("a fencing token");
    for (step, is_due) in [("a job", true), ("a skipped job", false)] {
        assert_eq!(runs(locks.lock(1), day(1)).await.unwrap(), is_due);
        assert_none_after(step);
    }

    let holder = client(database.url()).await;
    let waiters = "SELECT count(*) FROM pg_stat_activity \
        WHERE datname = current_database() AND wait_event = 'advisory'";
    for lock in [locks.lock(1), locks.lock(1).shared()] {
        let hold = "BEGIN; SELECT pg_advisory_xact_lock(1)";
        holder.batch_execute(hold).await.unwrap();
        let waiter = tokio::spawn(lock.run(async |_| ()));
        assert!(eventually(secs(10), || database.sql(waiters).unwrap() == "1").await);
        holder.batch_execute("COMMIT").await.unwrap();
        completes(waiter).await.unwrap().unwrap();

        // The next lock reuses the waiter's session.
        locks.lock(2).run(async |_| ()).await.unwrap();
        assert_none_after("a wait");
    }
}

/// With shorter timeouts, the server would free the lock of a silent holder that is still at work.
/// Without the check of the client, a dead writer would stay in the queue and keep readers out.
#[tokio::test]
#[ignore = "needs postgres"]
async fn the_server_keeps_a_silent_holder_for_its_ttl_and_looks_for_dead_waiters() {
    let database = recording_settings();
    let keepalives = "('tcp_keepalives_idle', 'tcp_keepalives_interval', 'tcp_keepalives_count')";
    set_defaults(&database, keepalives, "2");
    set_defaults(&database, "('tcp_user_timeout')", "20s");
    let locks = Locks::connect(database.url()).await.unwrap();
    locks.lock(1).ttl(secs(60)).run(async |_| ()).await.unwrap();

    // A setting that the server lacks is `None`.
    let seen = |name: &str| {
        let query = format!("SELECT setting FROM seen WHERE name = '{name}'");
        database.sql(&query).unwrap().parse::<u64>().ok()
    };
    let [idle, interval, count] =
        ["idle", "interval", "count"].map(|name| seen(&format!("tcp_keepalives_{name}")).unwrap());
    let patience = idle + interval * count;
    assert!((60..90).contains(&patience), "{idle} {interval} {count}");
    assert_eq!(seen("tcp_user_timeout"), Some(60_000));
    assert_ne!(seen("client_connection_check_interval"), Some(0));
}

/// A waiter sends nothing, so only keepalives tell it that the server has vanished.
#[tokio::test]
#[ignore = "needs postgres"]
async fn the_clients_socket_has_keepalives_unless_the_url_says_otherwise() {
    let (database, locks) = locks().await;
    let guard = locks.lock(1).acquire().await.unwrap();
    let descriptor = guard.socket().unwrap();
    let socket = SockRef::from(&descriptor);
    assert!(socket.keepalive().unwrap());
    assert_eq!(socket.tcp_keepalive_time().unwrap(), secs(10));
    assert_eq!(socket.tcp_keepalive_interval().unwrap(), secs(3));
    assert_eq!(socket.tcp_keepalive_retries().unwrap(), 3);

    let url = format!("{}?keepalives=0&tcp_user_timeout=7000", database.url());
    let locks = Locks::connect(url).await.unwrap();
    let guard = locks.lock(2).acquire().await.unwrap();
    let descriptor = guard.socket().unwrap();
    let socket = SockRef::from(&descriptor);
    assert!(!socket.keepalive().unwrap());
    assert_eq!(socket.tcp_user_timeout().unwrap(), Some(secs(7)));
}
