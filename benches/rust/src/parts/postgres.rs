//! PostgreSQL locks against the two bare statements in tokio-postgres, with pools of the same size.
//!
//! Both sides use prepared statements on warm connections.

use crate::clients::{Client, Work};
use crate::load::{Load, Side};
use crate::report::Report;
use quorumlock::postgres::Locks;
use quorumlock::postgres::tokio_postgres::{self, NoTls, Statement};
use quorumlock_masters::Postgres;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The size of both pools: the default limit on a server with default settings.
const POOL: usize = 80;
/// Shorter than the time after which surplus connections close, so both pools stay warm.
const ROUND: Duration = Duration::from_millis(200);

struct Session {
    client: tokio_postgres::Client,
    lock: Statement,
    unlock: Statement,
}

impl Session {
    async fn connect(url: &str) -> Self {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        let lock = client.prepare("SELECT pg_advisory_lock($1)").await;
        let unlock = client.prepare("SELECT pg_advisory_unlock($1)").await;
        Self {
            lock: lock.unwrap(),
            unlock: unlock.unwrap(),
            client,
        }
    }
}

/// The cheapest possible pool: no health check, no timeout and no cancel safety.
struct BarePool {
    free: Semaphore,
    idle: Mutex<Vec<Session>>,
}

impl Client for Arc<BarePool> {
    async fn cycle(&self, name: &str, work: impl Work) {
        // A name ends with the number of its task.
        let key: i64 = name.rsplit(':').next().unwrap().parse().unwrap();
        let _permit = self.free.acquire().await.unwrap();
        let session = self.idle.lock().unwrap().pop().unwrap();

        let client = &session.client;
        client.query_one(&session.lock, &[&key]).await.unwrap();
        work.await;
        client.query_one(&session.unlock, &[&key]).await.unwrap();
        self.idle.lock().unwrap().push(session);
    }
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let server = Postgres::start();
    let builder = Locks::builder(server.url()).connection_limit(POOL);
    let locks = builder.connect().await.unwrap();

    let mut idle = Vec::new();
    for _ in 0..POOL {
        idle.push(Session::connect(&server.url()).await);
    }
    let pool = Arc::new(BarePool {
        free: Semaphore::new(POOL),
        idle: idle.into(),
    });

    for (tasks, limit) in [(1, 0.2), (64, 0.5), (512, 0.5)] {
        println!("{tasks} tasks");
        let load = Load {
            span: ROUND,
            rounds: 21,
            ..Load::of(tasks)
        };
        let theirs = Side("tokio-postgres", &pool, &[]);
        let ratios = load.compare(Side("quorumlock", &locks, &[]), theirs).await;
        report.at_least(
            &format!("cycles/s, {tasks} tasks, ratio"),
            ratios.rate,
            limit,
        );
    }
}
