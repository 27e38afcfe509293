//! `Lock::transaction` charges once, with a lock of either backend and whatever fails.

use super::accounts::Ledger;
use crate::support::{PATIENCE, completes, connect_all, connect_all_with, patient, secs};
use quorumlock::postgres::barriers::{self, Once, Refused, TransactionRequest};
use quorumlock::postgres::tokio_postgres::{Client, Transaction};
use quorumlock::{Error, Redlock, any, postgres};
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, oneshot};
use tokio::task::{JoinHandle, JoinSet};

const ACCOUNT: &str = "account:7";
const KEY: &str = "payment:4821";

#[derive(Clone, Copy)]
enum Backend {
    Redis,
    Postgres,
}

const BACKENDS: [Backend; 2] = [Backend::Redis, Backend::Postgres];

/// A ledger, and the locks of its accounts.
struct Shop {
    locks: any::Locks,
    fleet: Option<Fleet>,
    ledger: Ledger,
}

impl Shop {
    async fn open(backend: Backend) -> Self {
        let ledger = Ledger::open().await;
        let (locks, fleet) = match backend {
            Backend::Redis => {
                let fleet = Fleet::start(3);
                let redlock = connect_all(fleet.urls()).await;
                (any::Locks::Redlock(redlock), Some(fleet))
            }
            Backend::Postgres => {
                let locks = postgres::Locks::connect(ledger.database.url()).await;
                (any::Locks::Postgres(locks.unwrap()), None)
            }
        };
        Self {
            locks,
            fleet,
            ledger,
        }
    }

    fn payment(&self) -> TransactionRequest {
        self.locks.lock(ACCOUNT).transaction().once(KEY)
    }

    /// Pays in a task and a session of its own.
    async fn spawn_payment(&self) -> JoinHandle<Result<Paid, Failure>> {
        let (payment, mut client) = (self.payment(), self.ledger.client().await);
        tokio::spawn(async move { pay(payment, &mut client).await })
    }

    /// Takes the lock away from its holder.
    fn delete_lock(&self) {
        let Some(fleet) = &self.fleet else {
            let terminate = "SELECT pg_terminate_backend(pid) FROM pg_locks \
                JOIN pg_database ON pg_database.oid = database \
                WHERE locktype = 'advisory' AND granted AND datname = current_database()";
            assert_eq!(self.ledger.database.sql(terminate).unwrap(), "t");
            return;
        };
        fleet.assert_key_on_all(ACCOUNT, PATIENCE);
        for server in fleet.iter() {
            server.command(&["DEL", ACCOUNT]).unwrap();
        }
    }

    /// Waits far less than the TTL, but long enough for a slower master's release.
    async fn assert_lock_is_free(&self) {
        let guard = completes(self.locks.lock(ACCOUNT).acquire()).await.unwrap();
        guard.release().await.unwrap();
    }
}

/// An application's own error type.
#[derive(Debug)]
enum Failure {
    Lock(Error),
    Database(Refused),
    Declined,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Self::Database(refused)
    }
}

/// A receipt, and whether this call made the charge.
#[derive(Debug, PartialEq)]
enum Paid {
    Now(String),
    Earlier(String),
}

async fn pay(payment: TransactionRequest, client: &mut Client) -> Result<Paid, Failure> {
    let work = async |tx: &mut Transaction<'_>, once| charge_once(tx, once).await;
    payment.run(client, work).await
}

async fn charge_once(tx: &Transaction<'_>, once: Once) -> Result<Paid, Failure> {
    if let Once::Again(receipt) = once {
        return Ok(Paid::Earlier(receipt.unwrap()));
    }

    let receipt = debit(tx).await?;
    barriers::store(tx, KEY, &receipt).await?;
    Ok(Paid::Now(receipt))
}

/// Reads the balance and then writes it, which loses updates unless it is serialized.
async fn debit(tx: &Transaction<'_>) -> Result<String, Refused> {
    let read = tx.query_one("SELECT balance FROM accounts WHERE id = 7", &[]);
    let balance = read.await?.get::<_, i32>(0) - 100;
    tx.execute("UPDATE accounts SET balance = $1 WHERE id = 7", &[&balance])
        .await?;

    let record = "INSERT INTO debits (amount) VALUES (100) RETURNING id::text";
    Ok(tx.query_one(record, &[]).await?.get(0))
}

async fn idle_timeout(client: &Client) -> String {
    let show = client.query_one("SHOW idle_in_transaction_session_timeout", &[]);
    show.await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_redelivery_gets_the_stored_result() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let mut client = shop.ledger.client().await;

        let first = pay(shop.payment(), &mut client).await.unwrap();
        let second = pay(shop.payment(), &mut client).await.unwrap();

        assert_eq!(first, Paid::Now("1".into()));
        assert_eq!(second, Paid::Earlier("1".into()));
        assert_eq!(shop.ledger.state(), (900, 1));
        shop.assert_lock_is_free().await;
    }
}

/// There is no key, so the fence alone must stop the holder.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_holder_that_froze_before_its_transaction_is_refused() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let mut client = shop.ledger.client().await;
        let request = shop.locks.lock(ACCOUNT).transaction();
        let frozen = request.acquire().await.unwrap();

        shop.delete_lock();
        pay(shop.payment(), &mut client).await.unwrap();
        let resumed = frozen.run(&mut client, async |tx, _| debit(tx).await).await;

        assert_matches!(resumed, Err(Refused::Stale(_)));
        assert_eq!(shop.ledger.state(), (900, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn the_idle_timeout_ends_a_holder_that_froze_in_its_transaction() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let mut client = shop.ledger.client().await;

        let frozen = shop.payment().run(&mut client, async |tx, once| {
            let paid = charge_once(tx, once).await;
            shop.delete_lock();
            let successor = shop.spawn_payment().await;
            shop.ledger.until_waiting(1);

            let shorten = "SET LOCAL idle_in_transaction_session_timeout = '100ms'";
            tx.batch_execute(shorten).await.unwrap();
            assert_matches!(completes(successor).await.unwrap(), Ok(Paid::Now(_)));
            paid
        });

        assert_matches!(frozen.await, Err(Failure::Database(Refused::Server(_))));
        assert_eq!(shop.ledger.state(), (900, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn the_idle_timeout_is_local_and_yields_to_the_sessions() {
    let shop = Shop::open(Backend::Postgres).await;
    let mut client = shop.ledger.client().await;
    for (session, expected) in [("0", "30s"), ("20s", "20s"), ("5min", "5min")] {
        let set = format!("SET idle_in_transaction_session_timeout = '{session}'");
        client.batch_execute(&set).await.unwrap();

        let inside = shop.payment().run(&mut client, async |tx, _| {
            anyhow::Ok(idle_timeout(tx.client()).await)
        });

        assert_eq!(inside.await.unwrap(), expected);
        assert_eq!(idle_timeout(&client).await, session);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_connection_that_dies_in_the_transaction_leaves_the_charge_to_the_retry() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let (mut client, connection) = shop.ledger.session().await;

        let cut = shop.payment().run(&mut client, async |tx, once| {
            let paid = charge_once(tx, once).await;
            connection.abort();
            connection.await.unwrap_err();
            paid
        });
        assert_matches!(cut.await, Err(Failure::Database(Refused::Server(_))));

        let retry = completes(shop.spawn_payment().await).await.unwrap();
        assert_matches!(retry, Ok(Paid::Now(_)));
        assert_eq!(shop.ledger.state(), (900, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn charges_once_through_a_flush() {
    let (ledger, fleet) = (Ledger::open().await, Fleet::start(3));
    // The maximum TTL bounds the quarantine after the flush.
    let redlock = connect_all_with(patient().masters(fleet.urls()).max_ttl(secs(2))).await;
    let payment = redlock.lock(ACCOUNT).transaction().once(KEY);
    let (mut client, mut other) = (ledger.client().await, ledger.client().await);

    let mut duplicate = None;
    let first = payment.clone().run(&mut client, async |tx, once| {
        fleet.assert_key_on_all(ACCOUNT, PATIENCE);
        for server in fleet.iter() {
            server.command(&["FLUSHALL"]).unwrap();
        }

        // The duplicate gets the lock while this holder is still at work.
        let locked = payment.acquire().await?;
        duplicate = Some(tokio::spawn(async move {
            let paid = locked.run(&mut other, async |tx, once| charge_once(tx, once).await);
            paid.await
        }));
        ledger.until_waiting(1);
        charge_once(tx, once).await
    });

    assert_matches!(first.await, Ok(Paid::Now(_)));
    assert_matches!(duplicate.unwrap().await.unwrap(), Ok(Paid::Earlier(_)));
    assert_eq!(ledger.state(), (900, 1));
}

/// The successor has another key, so only the fence makes it wait for this holder's write.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_lock_that_is_lost_during_the_work_neither_cancels_it_nor_fails_the_call() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let (mut client, mut other) = (shop.ledger.client().await, shop.ledger.client().await);
        let next = shop.locks.lock(ACCOUNT).transaction().once("payment:4822");

        let mut successor = None;
        let paid = shop.payment().run(&mut client, async |tx, once| {
            shop.delete_lock();
            let locked = next.acquire().await?;
            successor = Some(tokio::spawn(async move {
                locked.run(&mut other, async |tx, _| debit(tx).await).await
            }));
            shop.ledger.until_waiting(1);
            charge_once(tx, once).await
        });

        assert_eq!(paid.await.unwrap(), Paid::Now("1".into()));
        assert_eq!(successor.unwrap().await.unwrap().unwrap(), "2");
        assert_eq!(shop.ledger.state(), (800, 2));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_transfer_presents_each_names_token_in_the_order_of_the_names() {
    let (ledger, fleet) = (Ledger::open().await, Fleet::start(3));
    let redlock = connect_all(fleet.urls()).await;
    let (mut client, mut blocker) = (ledger.client().await, ledger.client().await);
    let transfer = redlock.lock_all(["account:9", ACCOUNT]).transaction();
    let blocking = blocker.transaction().await.unwrap();
    let fence = "SELECT quorumlock.fence('account:7', 1, 'old')";
    blocking.batch_execute(fence).await.unwrap();

    let transfer = tokio::spawn(async move {
        let run = transfer.run(&mut client, async |tx, once| {
            assert!(once.is_first(), "there is no key");
            anyhow::Ok(debit(tx).await?)
        });
        run.await
    });

    // This would deadlock if the transfer had taken the later name's row first.
    ledger.until_waiting(1);
    let fence = "SELECT quorumlock.fence('account:9', 1, 'old')";
    blocking.batch_execute(fence).await.unwrap();
    blocking.rollback().await.unwrap();
    transfer.await.unwrap().unwrap();

    let passed = "SELECT resource FROM quorumlock.fences ORDER BY resource";
    assert_eq!(ledger.database.sql(passed).unwrap(), "account:7\naccount:9");
    assert_eq!(ledger.state(), (900, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_transfer_is_refused_if_one_name_is_stale_in_its_namespace() {
    let (ledger, fleet) = (Ledger::open().await, Fleet::start(3));
    let redlock = connect_all(fleet.urls()).await;
    let mut client = ledger.client().await;
    let newest = "SELECT quorumlock.fence('account:9', 9007199254740000, 'newer', 'billing')";
    ledger.database.sql(newest).unwrap();
    let transfer = redlock.lock_all([ACCOUNT, "account:9"]).transaction();

    let billing = transfer.clone().once(KEY).namespace("billing");
    let refused = pay(billing, &mut client).await;
    assert_matches!(refused, Err(Failure::Database(Refused::Stale(_))));

    let shipping = transfer.once(KEY).namespace("shipping");
    assert_matches!(pay(shipping, &mut client).await, Ok(Paid::Now(_)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn an_error_of_the_work_rolls_back_and_frees_the_key_and_the_lock() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let mut client = shop.ledger.client().await;

        let declined = shop.payment().run(&mut client, async |tx, once| {
            charge_once(tx, once).await?;
            Err::<(), _>(Failure::Declined)
        });
        assert_matches!(declined.await, Err(Failure::Declined));
        assert_eq!(shop.ledger.state(), (1000, 0));

        let retry = completes(pay(shop.payment(), &mut client)).await;
        assert_matches!(retry, Ok(Paid::Now(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn work_that_ignores_a_failed_statement_is_not_reported_as_committed() {
    let shop = Shop::open(Backend::Postgres).await;
    let mut client = shop.ledger.client().await;

    let ignored = shop.payment().run(&mut client, async |tx, once| {
        let paid = charge_once(tx, once).await;
        tx.batch_execute("SELECT 1 / 0").await.unwrap_err();
        paid
    });
    let Err(Failure::Database(refused)) = ignored.await else {
        panic!("the transaction was rolled back");
    };
    assert!(refused.to_string().contains("an earlier statement"));

    let recovered = shop.payment().run(&mut client, async |tx, once| {
        let nested = tx.transaction().await.unwrap();
        nested.batch_execute("SELECT 1 / 0").await.unwrap_err();
        nested.rollback().await.unwrap();
        charge_once(tx, once).await
    });
    assert_matches!(recovered.await, Ok(Paid::Now(_)));
    assert_eq!(shop.ledger.state(), (900, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn another_payload_is_refused() {
    let shop = Shop::open(Backend::Redis).await;
    let mut client = shop.ledger.client().await;
    let payment = |payload| shop.payment().once_with(KEY, payload);
    assert!(!format!("{:?}", payment("7 pays 100")).contains("pays"));

    pay(payment("7 pays 100"), &mut client).await.unwrap();
    let elsewhere = shop.locks.lock("account:9").transaction();
    let elsewhere = elsewhere.once_with(KEY, "7 pays 100");
    for other in [payment("7 pays 200"), shop.payment(), elsewhere] {
        let refused = completes(pay(other, &mut client)).await;
        assert_matches!(refused, Err(Failure::Database(Refused::OtherPayload)));
    }

    let repeat = pay(payment("7 pays 100"), &mut client).await;
    assert_matches!(repeat, Ok(Paid::Earlier(_)));
    assert_eq!(shop.ledger.state(), (900, 1));
}

/// The lock is taken, so a request that reached its server would wait.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn an_empty_or_oversized_key_and_a_shared_lock_are_refused_at_once() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let lock = shop.locks.lock(ACCOUNT);
        let _guard = lock.clone().acquire().await.unwrap();

        for request in [
            shop.payment().once(""),
            shop.payment().once("x".repeat(65_537)),
            lock.shared().transaction(),
        ] {
            let error = completes(request.acquire()).await.unwrap_err();
            assert!(error.is_bad_input(), "{error}");
        }
    }
}

/// The tasks share one connection, which each takes only once it has the lock.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_thousand_tasks_charge_each_of_a_hundred_payments_once() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let pool = Arc::new(Mutex::new(shop.ledger.client().await));

        let mut tasks = JoinSet::new();
        for task in 0..1000 {
            let payment = shop.payment().once(format!("payment:{}", task % 100));
            let pool = Arc::clone(&pool);
            tasks.spawn(async move {
                let locked = payment.acquire().await?;
                let mut client = pool.lock().await;
                let run = locked.run(&mut client, async |tx, once| {
                    if once.is_first() {
                        debit(tx).await?;
                    }
                    anyhow::Ok(())
                });
                run.await
            });
        }

        for outcome in tasks.join_all().await {
            outcome.unwrap();
        }
        assert_eq!(shop.ledger.state(), (1000 - 100 * 100, 100));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn masters_that_go_down_fail_the_next_call_but_not_the_running_one() {
    let shop = Shop::open(Backend::Redis).await;
    let mut client = shop.ledger.client().await;

    let running = shop.payment().run(&mut client, async |tx, once| {
        for server in shop.fleet.as_ref().unwrap().iter() {
            server.kill();
        }
        charge_once(tx, once).await
    });
    assert_matches!(running.await, Ok(Paid::Now(_)));

    let next = shop.locks.lock(ACCOUNT).wait(Duration::ZERO).transaction();
    let refused = pay(next, &mut client).await;
    assert_matches!(refused, Err(Failure::Lock(error)) if error.is_unreachable());
    assert_eq!(shop.ledger.state(), (900, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_database_that_is_down_or_lacks_the_functions_frees_the_lock() {
    let shop = Shop::open(Backend::Redis).await;
    let bare = Ledger::without_barriers();
    let refused = pay(shop.payment(), &mut bare.client().await).await;
    assert_matches!(refused, Err(Failure::Database(Refused::NotInstalled)));
    shop.assert_lock_is_free().await;

    let server = quorumlock_masters::Postgres::start();
    let mut client = crate::client(&server.url()).await;
    server.kill();
    let failed = pay(shop.payment(), &mut client).await;
    assert_matches!(failed, Err(Failure::Database(Refused::Server(_))));
    shop.assert_lock_is_free().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn a_dropped_future_rolls_back_and_releases() {
    for backend in BACKENDS {
        let shop = Shop::open(backend).await;
        let mut client = shop.ledger.client().await;

        let (charged, has_charged) = oneshot::channel();
        let call = shop.payment().run(&mut client, async |tx, once| {
            charged.send(charge_once(tx, once).await?).unwrap();
            pending::<Result<(), Failure>>().await
        });
        tokio::select! {
            outcome = call => panic!("{outcome:?}"),
            paid = has_charged => assert_matches!(paid, Ok(Paid::Now(_))),
        }

        let retry = completes(pay(shop.payment(), &mut client)).await;
        assert_matches!(retry, Ok(Paid::Now(_)));
        assert_eq!(shop.ledger.state(), (900, 1));
    }
}

/// The work borrows from the handler, which is where async closures tend to lose `Send`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn runs_in_an_axum_handler() {
    use axum::extract::{Path, State};
    type App = State<(Redlock, Arc<Mutex<Client>>)>;

    async fn handler(State((redlock, client)): App, Path(key): Path<String>) -> String {
        let key = key.as_str();
        let mut client = client.lock().await;
        let payment = redlock.lock(ACCOUNT).wait(PATIENCE).transaction().once(key);
        let receipt = payment.run(&mut client, async |tx, once| {
            if let Once::Again(receipt) = once {
                return anyhow::Ok(receipt.unwrap_or_default());
            }
            tx.execute("UPDATE accounts SET balance = balance - $1", &[&100])
                .await?;
            barriers::store(tx, key, "receipt 12").await?;
            Ok("receipt 12".to_owned())
        });
        receipt.await.unwrap()
    }

    let (ledger, fleet) = (Ledger::open().await, Fleet::start(1));
    let client = Arc::new(Mutex::new(ledger.client().await));
    let service = axum::Router::new()
        .route("/{key}", axum::routing::post(handler))
        .with_state((connect_all(fleet.urls()).await, client));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, service).await });

    for _ in 0..2 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = b"POST /4821 HTTP/1.0\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("\r\n\r\nreceipt 12"), "{response}");
    }
    assert_eq!(ledger.state().0, 900);
}
