//! Advisory locks on a real PostgreSQL server: the API, waiting, loss and unsupported setups.
//!
//! Tests share one server, with a database each. Those that stop or restart a server start their
//! own.

mod barriers;
mod cancelled_statement;
mod checks;
mod closing;
mod failover;
mod faulty_functions;
mod fork;
mod hardened;
mod idle;
#[cfg(feature = "tls")]
mod libpq;
#[cfg(feature = "tracing")]
mod log_events;
mod login_errors;
mod login_triggers;
mod logins;
mod loss;
mod operations;
mod partition;
mod periods;
#[cfg(feature = "tls")]
mod plaintext;
mod pool;
mod poolers;
mod promotion;
mod quarantine;
mod refused;
mod restarts;
mod rotation;
mod shared_answers;
#[cfg(feature = "tls")]
mod sslmode;
mod stamps;
mod standby;
mod steady;
#[path = "../support/mod.rs"]
mod support;
mod timeouts;
#[cfg(feature = "tls")]
mod tls;
mod transactions;
mod validity;
mod waiting;

use crate::support::ms;
use quorumlock::postgres::Locks;
use quorumlock::postgres::tokio_postgres::{self, Client, NoTls};
use quorumlock_masters::{Database, Postgres};

/// A fresh database, and a handle on its locks.
async fn locks() -> (Database, Locks) {
    let database = Postgres::shared().database();
    let locks = Locks::connect(database.url()).await.unwrap();
    (database, locks)
}

/// A plain session, independent of the library.
async fn client(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Signals a server process. That is permitted, since the tests run as its user or as root.
fn signal(kind: &str, pid: &str) {
    let sent = std::process::Command::new("kill")
        .args([kind, pid])
        .status();
    assert!(sent.unwrap().success());
}

/// How long the library waits for the reply to a statement. A call that wrongly waits for a silent
/// server takes at least this much longer.
const RESPONSE_TIMEOUT: std::time::Duration = ms(2_000);
