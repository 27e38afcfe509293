//! Transaction-level locks, taken on the caller's own connection.
//!
//! The server releases them after the commit becomes visible. The next holder sees that commit only
//! at READ COMMITTED: at stricter levels its snapshot predates its wait for the lock.

use super::fault::from_postgres;
use super::key::Key;
use super::session::primary::on_primary;
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use std::sync::Arc;
use tokio_postgres::Transaction;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// Asks for a lock that lasts until the end of this transaction.
///
/// It conflicts with session locks on the same key. No handle is involved, so include any
/// [prefix](super::Builder::prefix) in the name. The transaction's `lock_timeout` limits the wait.
///
/// The isolation level must be READ COMMITTED, the default. At stricter levels the transaction
/// would not see the previous holder's writes.
///
/// The transaction must be on the primary. That is not checked, and a standby's locks are local to it.
///
/// # Examples
/// ```no_run
/// # async fn example(client: &mut tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use quorumlock::postgres;
/// let transaction = client.transaction().await?;
/// postgres::within(&transaction, "account:7").acquire().await?;
/// transaction.execute("UPDATE account SET balance = balance - 1 WHERE id = 7", &[]).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
pub fn within<'a>(transaction: &'a Transaction<'a>, key: impl Into<Key>) -> TransactionLock<'a> {
    TransactionLock {
        transaction,
        key: key.into(),
        shared: false,
    }
}

/// A request for a lock that lasts until the end of a transaction; created by [`within`].
#[must_use = "a request does nothing until it is acquired"]
#[expect(missing_debug_implementations, reason = "a transaction has none")]
pub struct TransactionLock<'a> {
    transaction: &'a Transaction<'a>,
    key: Key,
    shared: bool,
}

impl TransactionLock<'_> {
    /// Requests a shared lock, which conflicts only with exclusive ones.
    pub fn shared(mut self) -> Self {
        self.shared = true;
        self
    }

    /// Waits for the lock.
    ///
    /// # Errors
    /// - [`BadInput`](crate::ErrorKind::BadInput): an invalid name.
    /// - [`BadConfiguration`](crate::ErrorKind::BadConfiguration): a stricter isolation level; no
    ///   lock was requested.
    /// - [`Held`](crate::ErrorKind::Held): the transaction's `lock_timeout` expired.
    /// - [`Aborted`](crate::ErrorKind::Aborted): a deadlock, `statement_timeout` or any other error of
    ///   the statement; see [`Error::sqlstate`].
    /// - [`Unreachable`](crate::ErrorKind::Unreachable): the connection or session ended.
    ///
    /// The last three abort the transaction.
    ///
    /// # Cancel safety
    /// The statement continues if the future is dropped. A lock that it acquires ends with the
    /// transaction.
    pub async fn acquire(self) -> Result<(), Error> {
        self.lock("pg_advisory_xact_lock").await.map(drop)
    }

    /// Takes the lock if it is free, and says whether it did.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// As [`acquire`](Self::acquire).
    pub async fn try_acquire(self) -> Result<bool, Error> {
        let row = self.lock("pg_try_advisory_xact_lock").await?;
        row.try_get(0).map_err(|error| self.refused(error))
    }

    /// At a stricter isolation level the query returns no row and takes no lock.
    async fn lock(&self, function: &str) -> Result<tokio_postgres::Row, Error> {
        self.key.check(&[]).map_err(Error::bad_input)?;
        let lock = self.key.on_server(&[]).id.call(function, self.shared);
        let text = format!(
            "SELECT {lock} WHERE current_setting('transaction_isolation') \
             IN ('read committed', 'read uncommitted')"
        );
        let rows = self.transaction.query_typed(&on_primary(&text), &[]).await;
        let mut rows = rows.map_err(|error| self.refused(error))?;
        rows.pop().ok_or_else(|| {
            Error::configuration(
                "a transaction-level lock needs READ COMMITTED, or the previous holder's writes may \
                 be invisible: acquire the lock through a handle before BEGIN instead",
            )
        })
    }

    fn refused(&self, error: tokio_postgres::Error) -> Error {
        let sqlstate = error.code().map(|code| code.code().into());
        let severity = error.as_db_error().and_then(DbError::parsed_severity);
        let (kind, answer) = if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) {
            (ErrorKind::Held, Answer::Denied)
        } else if severity == Some(Severity::Error) {
            (ErrorKind::Aborted, Answer::Failed(from_postgres(error)))
        } else {
            (ErrorKind::Unreachable, Answer::Failed(from_postgres(error)))
        };
        let address = Arc::from("the transaction's server");
        let answer = MasterAnswer::lone(&address, answer);
        Error::of_masters(kind, self.key.resources(), vec![answer]).with_sqlstate(sqlstate)
    }
}
