//! Fencing checks and idempotency keys, enforced in the transaction of a PostgreSQL write.
//!
//! A lock cannot stop a holder that is paused just before its write, and does not record that work
//! was already done. The database can do both: [`fence`] rejects a stale holder, and [`once`]
//! detects a repeat. Each is one statement. [`store`] saves the result that repeats receive;
//! [`commit_once`] claims the key, stores the result and commits.
//!
//! [`Lock::transaction`](crate::Lock::transaction) locks, begins, passes both barriers, commits and
//! releases in one call. In a transaction of your own, call them like this:
//!
//! ```no_run
//! use quorumlock::guarded::Proof;
//! use quorumlock::postgres::barriers::{self, Once};
//! use quorumlock::postgres::tokio_postgres::Client;
//!
//! async fn charge(client: &mut Client, proof: &Proof) -> Result<String, Box<dyn std::error::Error>> {
//!     let payment = client.transaction().await?;
//!     barriers::fence(&payment, "account:7", proof).await?; // before anything is read
//!     if let Once::Again(receipt) = barriers::once(&payment, "payment:4821", "7 pays 100").await? {
//!         return Ok(receipt.unwrap_or_default());
//!     }
//!     payment.execute("UPDATE accounts SET balance = balance - 100 WHERE id = 7", &[]).await?;
//!     barriers::store(&payment, "payment:4821", "receipt 12").await?;
//!     payment.commit().await?; // and only then release the lock
//!     Ok("receipt 12".to_owned())
//! }
//! ```
//!
//! These wrap SQL functions created by [`install`]. Other languages and `psql` can call the same
//! functions, defined in [`SQL`].
//!
//! Invariants:
//! 1. A fenced write never commits after a newer holder's fenced write.
//! 2. Of all transactions that claim one key, at most one commits as the first.
//!
//! Effects outside the database, such as sending an email, are not covered.

mod transaction;

pub use transaction::{TransactionGuard, TransactionRequest};

use super::fault::describe;
use super::session::primary::on_primary;
use crate::guarded::Proof;
use crate::master::Text;
use crate::quorum::{Fence, Stale};
use std::borrow::Cow;
use std::fmt;
use std::time::Duration;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Transaction};

/// The tables and functions, as text for `psql` or a migration.
pub const SQL: &str = include_str!("barriers.sql");

/// Serializes concurrent installations; the lock number is arbitrary.
const INSTALL_LOCK: &str = "SET LOCAL client_min_messages = warning; \
    SELECT pg_advisory_xact_lock(7166402847317920529)";

/// Whether an operation is new or a repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Once {
    /// This transaction should perform the operation.
    First,
    /// The operation was already performed; contains its stored result, if any.
    Again(Option<String>),
}

impl Once {
    /// Whether this transaction should perform the operation.
    pub fn is_first(&self) -> bool {
        *self == Self::First
    }
}

/// Why a barrier rejected a transaction, or failed. Roll the transaction back.
#[non_exhaustive]
pub enum Refused {
    /// A newer holder has passed the fence.
    Stale(Stale),
    /// The proof belongs to another resource, so its token is not comparable.
    OtherResource {
        /// The resource that was locked.
        resource: Vec<u8>,
    },
    /// The key was already used with a different payload.
    OtherPayload,
    /// The key was not claimed, or already has a result.
    NotClaimed,
    /// The SQL functions are missing; see [`install`].
    NotInstalled,
    /// A conflict with another transaction. Retrying the whole transaction may succeed.
    TryAgain(Error),
    /// Any other server or connection error.
    Server(Error),
}

impl Refused {
    /// The latest fencing token that the resource has seen, if the holder was stale.
    ///
    /// If the masters lost their counters, pass it to [`raise_fence`](crate::Redlock::raise_fence).
    pub fn seen(&self) -> Option<Fence> {
        match self {
            Self::Stale(stale) => Some(stale.seen),
            _ => None,
        }
    }

    /// Whether a newer holder has passed the fence.
    pub fn is_stale(&self) -> bool {
        self.seen().is_some()
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(stale) => write!(f, "stale fencing token: {stale}"),
            Self::OtherResource { resource } => write!(
                f,
                "the fencing token belongs to another resource, \"{}\": lock the one that is written to",
                resource.escape_ascii()
            ),
            Self::OtherPayload => {
                f.write_str("the key was used for another payload: give each operation its own key")
            }
            Self::NotClaimed => f.write_str(
                "the key was not claimed, or already has a result: call `store` once, after \
                 `once` returned `First`",
            ),
            Self::NotInstalled => f.write_str(
                "this database has no barriers yet, or older ones: call `barriers::install`, or run barriers.sql",
            ),
            Self::TryAgain(error) => write!(
                f,
                "conflict with another transaction, retry from the beginning: {}",
                describe(error)
            ),
            Self::Server(error) => write!(f, "the barrier failed: {}", explained(error)),
        }
    }
}

impl fmt::Debug for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(stale) => f.debug_tuple("Stale").field(stale).finish(),
            Self::OtherResource { resource } => f
                .debug_struct("OtherResource")
                .field("resource", &Text(resource))
                .finish(),
            Self::OtherPayload => f.write_str("OtherPayload"),
            Self::NotClaimed => f.write_str("NotClaimed"),
            Self::NotInstalled => f.write_str("NotInstalled"),
            Self::TryAgain(error) => f.debug_tuple("TryAgain").field(error).finish(),
            Self::Server(error) => f.debug_tuple("Server").field(error).finish(),
        }
    }
}

impl std::error::Error for Refused {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Stale(stale) => Some(stale),
            Self::OtherResource { .. }
            | Self::OtherPayload
            | Self::NotClaimed
            | Self::NotInstalled => None,
            Self::TryAgain(error) | Self::Server(error) => Some(error),
        }
    }
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        let Some(db_error) = error.as_db_error() else {
            return Self::Server(error);
        };
        // The `QL` codes are raised by the functions in `barriers.sql`.
        match db_error.code().code() {
            "QL001" => {
                seen_in(db_error).map_or(Self::Server(error), |seen| Self::Stale(Stale { seen }))
            }
            "QL002" => Self::OtherPayload,
            "QL003" => Self::NotClaimed,
            // Serialization, deadlock, and a wait that `lock_timeout` ended.
            "40001" | "40P01" | "55P03" => Self::TryAgain(error),
            _ => Self::Server(error),
        }
    }
}

/// Classifies an error of a barrier's own statement, as opposed to one of the caller's.
fn call_failed(error: Error) -> Refused {
    match error.code().map(SqlState::code) {
        // No such schema, function or table.
        Some("3F000" | "42883" | "42P01") => Refused::NotInstalled,
        _ => error.into(),
    }
}

fn seen_in(db_error: &DbError) -> Option<Fence> {
    db_error.detail()?.parse().ok().and_then(Fence::new)
}

/// The server's message, with a remedy where one is known.
fn explained(error: &Error) -> String {
    let advice = match error.code().map(SqlState::code) {
        Some("42501") => "; barriers.sql lists the required privileges",
        Some("25006") => "; the transaction is read-only, or the server is a standby",
        Some("25P02") => "; an earlier statement of the transaction has failed",
        _ => "",
    };
    describe(error) + advice
}

/// Creates the tables and functions in the schema `quorumlock`. Idempotent.
///
/// Requires the privilege to create a schema. Without it, run [`SQL`] in a migration.
///
/// # Errors
/// [`Refused::Server`]: a missing privilege, or no response.
///
/// # Cancel safety
/// If the future is dropped, either everything or nothing is installed.
pub async fn install(client: &mut Client) -> Result<(), Refused> {
    let installation = client.transaction().await?;
    installation
        .batch_execute(&on_primary(INSTALL_LOCK))
        .await?;
    installation.batch_execute(&on_primary(SQL)).await?;
    Ok(installation.commit().await?)
}

/// Rejects a stale holder, and blocks other holders of `resource` until the transaction ends.
///
/// Call it before you read what decides the write: until then, an earlier holder can change that.
/// To read outside the transaction of the write, first call it in another one, and commit that.
///
/// One proof can serve many writes and transactions. Rolling back a nested transaction undoes its fence.
///
/// # Errors
/// - [`Refused::Stale`]: a newer holder has passed the fence.
/// - [`Refused::OtherResource`]: the proof is not for `resource`; nothing was sent.
/// - [`Refused::TryAgain`]: a concurrent holder, at REPEATABLE READ or SERIALIZABLE.
/// - [`Refused::NotInstalled`], [`Refused::Server`]: the call failed.
///
/// # Cancel safety
/// If the future is dropped, the check may still run as part of the transaction.
pub async fn fence(
    transaction: &Transaction<'_>,
    resource: impl AsRef<[u8]>,
    proof: &Proof,
) -> Result<(), Refused> {
    fence_in(transaction, "", resource, proof).await
}

/// As [`fence`], among the holders that pass the same `namespace`.
///
/// A proof omits the handle's prefix. Services that share a database, and lock the same name under
/// different prefixes or on different masters, have unrelated tokens and need a namespace each. All
/// writers of the same data must use the same one. The empty namespace is that of [`fence`].
///
/// # Errors
/// As [`fence`]. Any other namespace is [`Refused::NotInstalled`] if the functions come from a
/// release without namespaces; call [`install`] again.
///
/// # Cancel safety
/// As [`fence`].
pub async fn fence_in(
    transaction: &Transaction<'_>,
    namespace: &str,
    resource: impl AsRef<[u8]>,
    proof: &Proof,
) -> Result<(), Refused> {
    if proof.resource() != resource.as_ref() {
        return Err(Refused::OtherResource {
            resource: proof.resource().to_vec(),
        });
    }
    let resource = text_of(proof.resource());
    let number = i64::try_from(proof.fence().number()).unwrap_or(i64::MAX);
    let (statement, count) = match namespace {
        "" => ("SELECT quorumlock.fence($1, $2, $3)", 3),
        _ => ("SELECT quorumlock.fence($1, $2, $3, $4)", 4),
    };
    let arguments: [(&(dyn ToSql + Sync), Type); 4] = [
        (&resource.as_ref(), Type::TEXT),
        (&number, Type::INT8),
        (&proof.token(), Type::TEXT),
        (&namespace, Type::TEXT),
    ];
    let statement = on_primary(statement);
    let fenced = transaction.query_typed(&statement, &arguments[..count]);
    fenced.await.map(drop).map_err(call_failed)
}

/// Claims an idempotency key, or returns the result of the transaction that claimed it first.
///
/// Among concurrent callers one gets [`Once::First`]. The others wait, and get [`Once::Again`] if
/// it commits; if it rolls back, one of them becomes the first. `payload` is any deterministic
/// description of the request.
///
/// # Errors
/// - [`Refused::OtherPayload`]: the key was used with a different payload.
/// - [`Refused::TryAgain`]: a concurrent claim, at REPEATABLE READ or SERIALIZABLE.
/// - [`Refused::NotInstalled`], [`Refused::Server`]: the call failed.
///
/// # Cancel safety
/// If the future is dropped, the key may be claimed; the claim lasts only if the transaction
/// commits.
pub async fn once(
    transaction: &Transaction<'_>,
    key: &str,
    payload: &str,
) -> Result<Once, Refused> {
    claim(transaction, key, payload, None).await
}

/// Claims the key with its result and commits, or rolls back and returns [`Once::Again`] on a
/// repeat.
///
/// This adds one statement, and suits work that only writes in this transaction. Work with external
/// effects should call [`once`] first. Concurrent callers wait for the first to finish. A nested
/// transaction becomes durable only when the outermost one commits.
///
/// # Errors
/// As [`once`]; the transaction is rolled back. If the connection failed, it may have committed:
/// retry to find out.
///
/// # Cancel safety
/// If the future is dropped, the transaction may have been committed or rolled back.
pub async fn commit_once(
    transaction: Transaction<'_>,
    key: &str,
    payload: &str,
    result: &str,
) -> Result<Once, Refused> {
    let once = claim(&transaction, key, payload, Some(result)).await?;
    match once {
        Once::First => transaction.commit().await?,
        Once::Again(_) => transaction.rollback().await?,
    }
    Ok(once)
}

async fn claim(
    transaction: &Transaction<'_>,
    key: &str,
    payload: &str,
    known: Option<&str>,
) -> Result<Once, Refused> {
    let row = transaction
        .query_typed_one(
            &on_primary("SELECT first, result FROM quorumlock.once($1, $2, $3)"),
            &[
                (&key, Type::TEXT),
                (&payload, Type::TEXT),
                (&known, Type::TEXT),
            ],
        )
        .await
        .map_err(call_failed)?;
    Ok(if row.try_get(0)? {
        Once::First
    } else {
        Once::Again(row.try_get(1)?)
    })
}

/// Stores the result that repeats of `key` will receive.
///
/// To save a round trip, call `quorumlock.store(key, result)` in the statement that produces it.
///
/// # Errors
/// - [`Refused::NotClaimed`]: [`once`] has not claimed the key, or it already has a result.
/// - [`Refused::NotInstalled`], [`Refused::Server`]: the call failed.
///
/// # Cancel safety
/// If the future is dropped, the result may be stored; it lasts only if the transaction commits.
pub async fn store(transaction: &Transaction<'_>, key: &str, result: &str) -> Result<(), Refused> {
    transaction
        .query_typed(
            &on_primary("SELECT quorumlock.store($1, $2)"),
            &[(&key, Type::TEXT), (&result, Type::TEXT)],
        )
        .await
        .map_err(call_failed)?;
    Ok(())
}

/// Deletes keys and fences older than `age`, and returns their count.
///
/// A later repeat or stale holder goes undetected, so choose an age well above any job delay or
/// transaction length. Fences in use are skipped. [`SQL`] lists the required privileges.
///
/// # Errors
/// [`Refused::NotInstalled`], [`Refused::TryAgain`] or [`Refused::Server`].
///
/// # Cancel safety
/// If the future is dropped, either all or none are deleted.
pub async fn forget(client: &Client, age: Duration) -> Result<u64, Refused> {
    let row = client
        .query_typed_one(
            &on_primary("SELECT quorumlock.forget(make_interval(secs => $1))"),
            &[(&age.as_secs_f64(), Type::FLOAT8)],
        )
        .await
        .map_err(call_failed)?;
    let forgotten: i64 = row.try_get(0)?;
    Ok(forgotten.unsigned_abs())
}

/// Converts a name to `text`. Names that are not valid text use the `bytea` form, `\x00ff`.
fn text_of(resource: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(resource) {
        Ok(text) if !text.contains('\0') && !text.starts_with("\\x") => Cow::Borrowed(text),
        _ => Cow::Owned(format!("\\x{}", data_encoding::HEXLOWER.encode(resource))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_map_to_distinct_text() {
        for (name, text) in [
            (&b"payment:4821"[..], "payment:4821"),
            ("zahlung:\u{fc}".as_bytes(), "zahlung:\u{fc}"),
            (b"a\0b", "\\x610062"),
            (b"\xff", "\\xff"),
            (b"\\xff", "\\x5c786666"),
        ] {
            assert_eq!(text_of(name), text);
        }
    }
}
