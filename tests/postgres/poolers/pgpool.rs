//! Pgpool-II in front of a primary and a standby, which would grant locks of its own.

use super::logging_server;
use crate::periods::{day, runs};
use crate::standby::{LOCKS, reaches};
use crate::support::{completes, secs};
use crate::{client, ms, signal};
use quorumlock::postgres::barriers::{self, Once};
use quorumlock::postgres::{Locks, within};
use quorumlock::{Loss, Released};
use quorumlock_masters::{Pgpool, Postgres};
use tokio::time::timeout;

/// Fields are dropped in this order, so Pgpool-II stops before its servers.
struct Balanced {
    pgpool: Pgpool,
    standby: Postgres,
    primary: Postgres,
}

impl Balanced {
    async fn start() -> Self {
        Self::with("").await
    }

    async fn with(settings: &str) -> Self {
        let primary = Postgres::builder()
            .setting("wal_level", "replica")
            .setting("max_wal_senders", "4")
            .setting("wal_keep_size", "64MB")
            .setting("log_statement", "all");
        let primary = primary.start().unwrap();
        let standby = primary.start_standby().unwrap();

        // With this list, Pgpool-II takes every other function for a read.
        let settings = format!("write_function_list = 'nextval,setval'\n{settings}");
        let pgpool = Pgpool::start(&primary, &standby, &settings).unwrap();

        let session = client(&pgpool.url()).await;
        let row = session.query_one("SELECT pg_is_in_recovery()", &[]).await;
        assert!(row.unwrap().get::<_, bool>(0), "nothing is balanced");
        Self {
            pgpool,
            standby,
            primary,
        }
    }

    async fn locks(&self) -> Locks {
        Locks::connect(self.pgpool.url()).await.unwrap()
    }

    #[track_caller]
    fn assert_standby_unused(&self) {
        let log = self.standby.log();
        for word in ["advisory", "pg_locks", "quorumlock", "set_config"] {
            assert!(!log.contains(word), "the standby saw {word}: {log}");
        }
    }
}

/// Tries, looks up, cancels a wait, waits and releases, beside a holder that is connected directly.
async fn contend(locks: &Locks, server: &Postgres) {
    let direct = Locks::connect(server.url()).await.unwrap();
    let holder = direct.lock("job").acquire().await.unwrap();
    assert!(locks.lock("job").try_acquire().await.unwrap_err().is_held());
    assert_eq!(locks.holders("job").await.unwrap().len(), 1);

    let waits = format!("{LOCKS} AND NOT granted");
    let cancelled = tokio::spawn(locks.lock("job").acquire());
    reaches(server, &waits, "1").await;
    cancelled.abort();
    reaches(server, &waits, "0").await;

    let waiter = tokio::spawn(locks.lock("job").acquire());
    reaches(server, &waits, "1").await;
    holder.release().await.unwrap();
    let guard = completes(waiter).await.unwrap().unwrap();
    assert!(
        direct
            .lock("job")
            .try_acquire()
            .await
            .unwrap_err()
            .is_held()
    );
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

async fn lock_in_a_transaction(url: &str, server: &Postgres) {
    let mut session = client(url).await;
    let transaction = session.transaction().await.unwrap();
    within(&transaction, "first").acquire().await.unwrap();
    assert!(within(&transaction, "second").try_acquire().await.unwrap());
    assert_eq!(server.sql(LOCKS).unwrap(), "2");
    transaction.commit().await.unwrap();
}

async fn run_periods(locks: &Locks) {
    assert!(runs(locks.lock("report"), day(1)).await.unwrap());
    assert!(!runs(locks.lock("report"), day(1)).await.unwrap());
    assert!(
        runs(locks.lock("report"), day(2).at_most_once())
            .await
            .unwrap()
    );

    let last = locks.last_period("report").await.unwrap();
    assert!(last.is_some());
    assert_eq!(locks.lock("report").forget_period().await.unwrap(), last);
}

/// Each barrier is the first statement of its transaction: after a write, Pgpool-II balances nothing.
async fn pass_barriers(locks: &Locks, url: &str) {
    let mut session = client(url).await;
    barriers::install(&mut session).await.unwrap();
    let request = locks.lock("account").fenced().wait(secs(10));
    let guard = request.acquire().await.unwrap();

    let transaction = session.transaction().await.unwrap();
    let proof = guard.proof().unwrap();
    barriers::fence(&transaction, "account", &proof)
        .await
        .unwrap();
    transaction.commit().await.unwrap();

    let transaction = session.transaction().await.unwrap();
    let once = barriers::once(&transaction, "payment", "100").await;
    assert_eq!(once.unwrap(), Once::First);
    transaction.commit().await.unwrap();

    let transaction = session.transaction().await.unwrap();
    barriers::store(&transaction, "payment", "receipt")
        .await
        .unwrap();
    transaction.commit().await.unwrap();

    assert_eq!(barriers::forget(&session, ms(0)).await.unwrap(), 2);
    guard.release().await.unwrap();
}

/// The part of the tests below that needs no Pgpool-II.
#[tokio::test]
#[ignore = "needs postgres"]
async fn every_statement_is_marked_for_the_primary() {
    let server = logging_server();
    let locks = Locks::connect(server.url()).await.unwrap();
    contend(&locks, &server).await;
    lock_in_a_transaction(&server.url(), &server).await;
    run_periods(&locks).await;
    pass_barriers(&locks, &server.url()).await;

    let log = server.log();
    let statements = log
        .lines()
        .filter_map(|line| line.split_once("LOG:  ")?.1.split_once(": "))
        .filter(|(kind, _)| *kind == "statement" || kind.starts_with("execute "))
        .map(|(_, sql)| sql);

    let of_this_test = [LOCKS, "START TRANSACTION", "BEGIN", "COMMIT"];
    let is_ours = |sql: &&str| !of_this_test.iter().any(|start| sql.starts_with(start));
    let ours = Vec::from_iter(statements.filter(is_ours));
    for function in [
        "pg_try_advisory_lock",
        "pg_advisory_xact_lock",
        "quorumlock.fence",
    ] {
        let is_logged = ours.iter().any(|sql| sql.contains(function));
        assert!(is_logged, "{function}: {log}");
    }

    for sql in ours {
        assert!(sql.starts_with("/*NO LOAD BALANCE*/"), "{sql}");
        assert!(!sql.starts_with("/*NO LOAD BALANCE*/ SELECT"), "{sql}");
    }
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn locks_through_pgpool_are_taken_on_the_primary() {
    let servers = Balanced::start().await;
    contend(&servers.locks().await, &servers.primary).await;
    servers.assert_standby_unused();
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn a_transactions_locks_through_pgpool_are_taken_on_the_primary() {
    let servers = Balanced::start().await;
    lock_in_a_transaction(&servers.pgpool.url(), &servers.primary).await;
    servers.assert_standby_unused();
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn periods_through_pgpool_use_the_primary() {
    let servers = Balanced::start().await;
    run_periods(&servers.locks().await).await;
    servers.assert_standby_unused();
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn fences_and_barriers_through_pgpool_use_the_primary() {
    let servers = Balanced::start().await;
    pass_barriers(&servers.locks().await, &servers.pgpool.url()).await;
    servers.assert_standby_unused();
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn a_pgpool_that_ignores_comments_uses_the_primary() {
    let settings = "allow_sql_comments = on\nstatement_level_load_balance = on";
    let servers = Balanced::with(settings).await;
    let url = servers.pgpool.url();
    lock_in_a_transaction(&url, &servers.primary).await;

    let locks = servers.locks().await;
    contend(&locks, &servers.primary).await;
    run_periods(&locks).await;
    pass_barriers(&locks, &url).await;
    servers.assert_standby_unused();
}

#[tokio::test]
#[ignore = "long; needs postgres, pgpool"]
async fn the_standby_alone_answers_no_heartbeat() {
    let servers = Balanced::start().await;
    let locks = servers.locks().await;
    let guard = locks.lock("job").ttl(secs(4)).acquire().await.unwrap();
    timeout(secs(5), guard.lost()).await.unwrap_err();

    let backend = servers.primary.sql(&LOCKS.replace("count(*)", "pid"));
    let backend = backend.unwrap();
    assert!(!backend.is_empty(), "the primary has no lock");
    signal("-STOP", &backend);
    let loss = completes(guard.lost()).await;
    signal("-CONT", &backend);
    assert_ne!(loss, Loss::SessionEnded);
}
