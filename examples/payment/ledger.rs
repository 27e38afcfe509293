//! The accounts, and a queue that redelivers jobs until they are acknowledged.
//!
//! A real queue is usually a separate system, so no transaction here spans both.

use quorumlock::postgres::barriers;
use quorumlock::postgres::tokio_postgres::{self, Client, Error, NoTls, Transaction};
use quorumlock_masters::Database;
use std::fmt;
use tokio::runtime::{Builder, Runtime};

const SCHEMA: &str = "
    CREATE TABLE accounts (id serial PRIMARY KEY, balance int NOT NULL DEFAULT 1000);
    CREATE TABLE debits (payment text NOT NULL, account int NOT NULL, amount int NOT NULL);
    CREATE TABLE queue (payment text PRIMARY KEY, acknowledged boolean NOT NULL DEFAULT false);";

/// `payment:12 12 100`: account 12 pays 100.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) payment: String,
    account: i32,
    amount: i32,
}

impl Job {
    pub(crate) fn of(text: &str) -> Self {
        let words: Vec<_> = text.split(' ').collect();
        Self {
            payment: words[0].to_owned(),
            account: words[1].parse().unwrap(),
            amount: words[2].parse().unwrap(),
        }
    }

    /// One more payment from the same account.
    pub(crate) fn numbered(&self, number: usize) -> Self {
        Self {
            payment: format!("{}/{number}", self.payment),
            ..self.clone()
        }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.payment, self.account, self.amount)
    }
}

pub(crate) async fn deliver(client: &Client, job: &Job) {
    let deliver = "INSERT INTO queue (payment) VALUES ($1)";
    client.execute(deliver, &[&job.payment]).await.unwrap();
}

pub(crate) async fn is_acknowledged(client: &Client, job: &Job) -> bool {
    let query = "SELECT acknowledged FROM queue WHERE payment = $1";
    client
        .query_one(query, &[&job.payment])
        .await
        .unwrap()
        .get(0)
}

pub(crate) async fn acknowledge(client: &Client, job: &Job) {
    let acknowledge = "UPDATE queue SET acknowledged = true WHERE payment = $1";
    client.execute(acknowledge, &[&job.payment]).await.unwrap();
}

/// Debits the account and returns the new balance.
pub(crate) async fn debit(payment: &Transaction<'_>, job: &Job) -> Result<i32, Error> {
    let note = "INSERT INTO debits VALUES ($1, $2, $3)";
    payment
        .execute(note, &[&job.payment, &job.account, &job.amount])
        .await?;
    let debit = "UPDATE accounts SET balance = balance - $1 WHERE id = $2 RETURNING balance";
    let row = payment
        .query_one(debit, &[&job.amount, &job.account])
        .await?;
    row.try_get(0)
}

/// How often a payment was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Never,
    Once,
    Twice,
}

/// The coordinator's database connection, usable from any thread.
pub(crate) struct Ledger {
    database: Database,
    runtime: Runtime,
    client: Client,
}

impl Ledger {
    pub(crate) fn open(database: Database) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let client = runtime.block_on(async {
            let connected = tokio_postgres::connect(database.url(), NoTls).await;
            let (mut client, connection) = connected.unwrap();
            tokio::spawn(connection);
            barriers::install(&mut client).await.unwrap();
            client.batch_execute(SCHEMA).await.unwrap();
            client
        });
        Self {
            database,
            runtime,
            client,
        }
    }

    pub(crate) fn url(&self) -> &str {
        self.database.url()
    }

    /// Enqueues a payment of 100 from a new account.
    pub(crate) fn new_job(&self) -> Job {
        let open = "INSERT INTO accounts DEFAULT VALUES RETURNING id";
        self.runtime.block_on(async {
            let account = self.client.query_one(open, &[]).await.unwrap().get(0);
            let job = Job {
                payment: format!("payment:{account}"),
                account,
                amount: 100,
            };
            deliver(&self.client, &job).await;
            job
        })
    }

    pub(crate) fn is_acknowledged(&self, job: &Job) -> bool {
        self.runtime.block_on(is_acknowledged(&self.client, job))
    }

    pub(crate) fn outcome(&self, job: &Job) -> Outcome {
        let query = "SELECT 1000 - balance FROM accounts WHERE id = $1";
        let row = self
            .runtime
            .block_on(self.client.query_one(query, &[&job.account]));
        match row.unwrap().get::<_, i32>(0) / job.amount {
            0 => Outcome::Never,
            1 => Outcome::Once,
            _ => Outcome::Twice,
        }
    }

    /// Totals the overpaid and unpaid amounts, and checks the balances against the debits.
    pub(crate) fn summary(&self) -> String {
        let sum = "
            WITH paid AS (SELECT payment, sum(amount) AS sum FROM debits GROUP BY payment)
            SELECT coalesce(sum(greatest(coalesce(sum, 0) - 100, 0)), 0)::bigint,
                   count(*) FILTER (WHERE sum IS NULL) * 100,
                   (SELECT sum(1000 - balance) FROM accounts) = (SELECT sum(sum) FROM paid)
            FROM queue LEFT JOIN paid USING (payment)";
        let row = self
            .runtime
            .block_on(self.client.query_one(sum, &[]))
            .unwrap();
        assert!(row.get::<_, bool>(2), "balances and debits do not agree");
        let (too_much, never): (i64, i64) = (row.get(0), row.get(1));
        format!("Total: customers paid {too_much} too much, and {never} was never paid.")
    }
}
