//! The mistake of `docs/library.md` in which a timeout cancels a statement, and its cures.
//!
//! The lock is on Redis. A charge is slow for as long as the test holds the advisory lock 1.

use crate::client;
use crate::support::{PATIENCE, connect_all, eventually};
use quorumlock::Redlock;
use quorumlock::postgres::tokio_postgres::Client;
use quorumlock_masters::{Fleet, Postgres};
use std::time::Duration;
use tokio::time::timeout;

#[derive(Clone, Copy)]
enum Work {
    Statement,
    Transaction,
}

#[derive(Clone, Copy)]
enum Call {
    Awaited,
    Spawned,
}

const SLOW_INSERT: &str = "NOT DEFERRABLE";
const SLOW_COMMIT: &str = "INITIALLY DEFERRED";

async fn charge_unless_charged(db: &mut Client, work: Work, worker: &str) {
    let charges = db.query("SELECT FROM charges", &[]).await.unwrap();
    if !charges.is_empty() {
        return;
    }

    let insert = format!("INSERT INTO charges VALUES ('{worker}')");
    match work {
        Work::Statement => db.batch_execute(&insert).await.unwrap(),
        Work::Transaction => {
            let transaction = db.transaction().await.unwrap();
            transaction.batch_execute(&insert).await.unwrap();
            transaction.commit().await.unwrap();
        }
    }
}

async fn pay(redlock: Redlock, url: String, work: Work, worker: &str) {
    let mut db = client(&url).await;
    let lock = redlock.lock("payment");
    let charge = charge_unless_charged(&mut db, work, worker);
    lock.while_held(|_held| charge).await.unwrap();
}

/// The first worker times out in its slow step, and a second one tries before that step ends.
async fn charges_after_a_timeout(call: Call, work: Work, slow_step: &str) -> String {
    let (fleet, database) = (Fleet::start(1), Postgres::shared().database());
    let (redlock, url) = (connect_all(fleet.urls()).await, database.url());
    let gate = client(url).await;
    let set_up = format!(
        "CREATE TABLE charges (worker text);
         CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER linger AFTER INSERT ON charges {slow_step}
             FOR EACH ROW WHEN (NEW.worker = 'first') EXECUTE FUNCTION linger();
         SELECT pg_advisory_lock(1)"
    );
    gate.batch_execute(&set_up).await.unwrap();

    let first = pay(redlock.clone(), url.to_owned(), work, "first");
    let mut first = Box::pin(async {
        match call {
            Call::Awaited => first.await,
            Call::Spawned => tokio::spawn(first).await.unwrap(),
        }
    });
    let waiting = "SELECT count(*) FROM pg_stat_activity \
                   WHERE datname = current_database() AND wait_event = 'advisory'";
    let is_slow = || database.sql(waiting).unwrap() == "1";
    tokio::select! {
        () = &mut first => unreachable!("the gate is closed"),
        has_begun = eventually(PATIENCE, is_slow) => assert!(has_begun),
    }
    timeout(Duration::ZERO, first).await.unwrap_err();

    let second = pay(redlock.clone(), url.to_owned(), work, "second");
    let open_gate = gate.batch_execute("SELECT pg_advisory_unlock(1)");
    if redlock.lock("payment").try_acquire().await.is_ok() {
        second.await;
        open_gate.await.unwrap();
    } else {
        open_gate.await.unwrap();
        second.await;
    }

    // This waits until the first worker's transaction has ended.
    let await_writers = "BEGIN; LOCK TABLE charges; COMMIT";
    gate.batch_execute(await_writers).await.unwrap();
    let charged = "SELECT string_agg(worker, ' ' ORDER BY worker) FROM charges";
    database.sql(charged).unwrap()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_cancelled_statement_outlives_its_lock() {
    let charges = charges_after_a_timeout(Call::Awaited, Work::Statement, SLOW_INSERT);
    assert_eq!(charges.await, "first second");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_transaction_helps_until_its_commit_is_sent() {
    for (slow_step, expected) in [(SLOW_INSERT, "second"), (SLOW_COMMIT, "first second")] {
        let charges = charges_after_a_timeout(Call::Awaited, Work::Transaction, slow_step);
        assert_eq!(charges.await, expected);
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_spawned_call_keeps_the_lock_until_its_statement_has_ended() {
    for (work, slow_step) in [
        (Work::Statement, SLOW_INSERT),
        (Work::Transaction, SLOW_COMMIT),
    ] {
        let charges = charges_after_a_timeout(Call::Spawned, work, slow_step);
        assert_eq!(charges.await, "first");
    }
}
