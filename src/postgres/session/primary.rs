//! Marks statements so that a load balancer sends them to the primary.
//!
//! Pgpool-II gives each client a session on the primary and one on a standby, and may send a `SELECT`
//! to either. A standby grants advisory locks of its own, which exclude nobody on the primary. Pgpool-II
//! neither balances nor caches a statement that starts with a comment, unless `allow_sql_comments` is on.
//! In streaming replication mode, it always sends a query with a locking clause to the primary.
//!
//! Invariants:
//! 1. Every statement is marked. Our own sessions have only a [`PrimaryClient`], and a statement on the
//!    caller's connection passes through [`on_primary`].
//! 2. A lone query that writes no table starts with `SELECT`, so that it gets the locking clause.

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{CancelToken, Client, Error, Row, SimpleQueryMessage, Statement};

/// Any comment would do, and this one is the customary one.
const COMMENT: &str = "/*NO LOAD BALANCE*/";

/// PostgreSQL neither plans nor runs an unused `WITH` query. This one names no table, so it needs no
/// privilege, and is allowed in a read-only transaction.
const LOCKING_CLAUSE: &str = "WITH on_primary AS (SELECT 1 FOR SHARE)";

/// Prefixes `sql` with the comment, and a `SELECT` with the locking clause too.
pub(in crate::postgres) fn on_primary(sql: &str) -> String {
    match sql.starts_with("SELECT") {
        true => format!("{COMMENT} {LOCKING_CLAUSE} {sql}"),
        false => format!("{COMMENT} {sql}"),
    }
}

/// A [`Client`] that cannot send an unmarked statement. Each method queues its request at the first poll.
pub(in crate::postgres) struct PrimaryClient(Client);

impl PrimaryClient {
    pub(super) fn new(client: Client) -> Self {
        Self(client)
    }

    pub(in crate::postgres) async fn batch_execute(&self, sql: &str) -> Result<(), Error> {
        self.0.batch_execute(&on_primary(sql)).await
    }

    pub(in crate::postgres) async fn simple_query(
        &self,
        sql: &str,
    ) -> Result<Vec<SimpleQueryMessage>, Error> {
        self.0.simple_query(&on_primary(sql)).await
    }

    pub(in crate::postgres) async fn query_typed(
        &self,
        sql: &str,
        params: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        self.0.query_typed(&on_primary(sql), params).await
    }

    pub(in crate::postgres) async fn query_typed_one(
        &self,
        sql: &str,
        params: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Row, Error> {
        self.0.query_typed_one(&on_primary(sql), params).await
    }

    pub(in crate::postgres) async fn prepare(&self, sql: &str) -> Result<Statement, Error> {
        self.0.prepare(&on_primary(sql)).await
    }

    /// Runs a statement from [`prepare`](Self::prepare), which has marked it.
    pub(super) fn query_one<'a>(
        &'a self,
        statement: &'a Statement,
        params: &'a [&'a (dyn ToSql + Sync)],
    ) -> impl Future<Output = Result<Row, Error>> {
        self.0.query_one(statement, params)
    }

    /// Sends a bare `Sync`. That has no text to mark, and Pgpool-II awaits every server's answer to it.
    pub(super) fn check_connection(&self) -> impl Future<Output = Result<(), Error>> {
        self.0.check_connection()
    }

    pub(super) fn cancel_token(&self) -> CancelToken {
        self.0.cancel_token()
    }
}
