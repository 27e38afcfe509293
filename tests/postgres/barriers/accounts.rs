//! A per-test database with one account, and connections to it.

use quorumlock::postgres::barriers;
use quorumlock::postgres::tokio_postgres::{self, Client, IsolationLevel, NoTls};
use quorumlock_masters::{Database, PgBouncer, Postgres, eventually};
use std::time::Duration;
use tokio::task::JoinHandle;

pub(crate) const LEVELS: [IsolationLevel; 3] = [
    IsolationLevel::ReadCommitted,
    IsolationLevel::RepeatableRead,
    IsolationLevel::Serializable,
];

/// A database with account 7, whose balance starts at 1000, and a table of its debits.
pub(crate) struct Ledger {
    pub(crate) database: Database,
}

impl Ledger {
    /// Creates the database and installs the SQL functions of `barriers`.
    pub(crate) async fn open() -> Self {
        let ledger = Self::without_barriers();
        barriers::install(&mut ledger.client().await).await.unwrap();
        ledger
    }

    pub(crate) fn without_barriers() -> Self {
        let database = Postgres::shared().database();
        database
            .sql(
                "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
                 CREATE TABLE debits (id serial PRIMARY KEY, amount int NOT NULL);
                 INSERT INTO accounts VALUES (7, 1000)",
            )
            .unwrap();
        Self { database }
    }

    pub(crate) async fn client(&self) -> Client {
        self.session().await.0
    }

    /// Connects through a pooler.
    pub(crate) async fn client_through(&self, pooler: &PgBouncer) -> Client {
        let (_, database) = self.database.url().rsplit_once('/').unwrap();
        let url = format!("postgres://postgres@{}/{database}", pooler.address());
        connect(&url).await.0
    }

    /// A client and its connection task. Aborting the task cuts the connection.
    pub(crate) async fn session(&self) -> (Client, JoinHandle<()>) {
        connect(self.database.url()).await
    }

    /// The balance, and how many debits there were.
    pub(crate) fn state(&self) -> (i32, u32) {
        let rows = self
            .database
            .sql("SELECT balance, (SELECT count(*) FROM debits) FROM accounts")
            .unwrap();
        let (balance, debits) = rows.split_once('|').unwrap();
        (balance.parse().unwrap(), debits.parse().unwrap())
    }

    /// Returns once this many sessions wait for another's transaction.
    pub(crate) fn until_waiting(&self, sessions: u32) {
        let waiting = || {
            let count = self.database.sql(
                "SELECT count(*) FROM pg_stat_activity \
                 WHERE datname = current_database() AND wait_event_type = 'Lock'",
            );
            count.unwrap().parse::<u32>().unwrap() >= sessions
        };
        let all = tokio::task::block_in_place(|| eventually(Duration::from_secs(20), waiting));
        assert!(all, "{sessions} sessions never waited");
    }
}

async fn connect(url: &str) -> (Client, JoinHandle<()>) {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    let connection = tokio::spawn(async move { drop(connection.await) });
    (client, connection)
}
