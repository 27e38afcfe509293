//! Locks that transactions hold, next to each other and to a handle's waiters.

use crate::client;
use crate::standby::{LOCKS, reaches};
use crate::support::completes;
use quorumlock::postgres::{Locks, within};
use quorumlock_masters::Postgres;

#[tokio::test]
#[ignore = "needs postgres"]
async fn transactions_share_a_shared_lock_and_reject_an_invalid_name() {
    let database = Postgres::shared().database();
    let mut one = client(database.url()).await;
    let mut other = client(database.url()).await;
    let first = one.transaction().await.unwrap();
    let second = other.transaction().await.unwrap();

    for reader in [&first, &second] {
        assert!(within(reader, "page").shared().try_acquire().await.unwrap());
    }
    assert!(!within(&second, "page").try_acquire().await.unwrap());

    for name in [String::new(), "x".repeat(65_537)] {
        let invalid = within(&first, name).try_acquire().await;
        assert!(invalid.unwrap_err().is_bad_input());
    }
}

/// Such a holder has no process. A waiter looks at the holders when it has taken its handle's last
/// place in the server's queues.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_waiter_queues_behind_a_prepared_transaction() {
    let server = Postgres::builder().setting("max_prepared_transactions", "1");
    let server = server.start().unwrap();
    let prepare = "BEGIN; SELECT pg_advisory_xact_lock(1); PREPARE TRANSACTION 'payment'";
    server.sql(prepare).unwrap();
    let locks = Locks::builder(server.url()).connection_limit(2).connect();
    let locks = locks.await.unwrap();

    let waiter = tokio::spawn(locks.lock(1).acquire());
    reaches(&server, &format!("{LOCKS} AND NOT granted"), "1").await;
    server.sql("COMMIT PREPARED 'payment'").unwrap();
    assert!(completes(waiter).await.unwrap().unwrap().is_held());
}
