//! A lock, its fences, an idempotency key and a transaction, in one call.
//!
//! Invariants:
//! 1. The transaction begins after the lock is acquired, and ends before it is released, unless
//!    the future is dropped.
//! 2. The work runs only after every name's fence has been passed. The fences' row locks then keep
//!    later fenced holders out until the transaction ends, so a loss of the lock is ignored.
//! 3. The call returns `Ok` only if the transaction has committed, and nothing fails after that.

use super::{Once, Refused, fence_in, once, text_of};
use crate::error::Error;
use crate::guarded::Proof;
use crate::postgres::lock::guard::Guard;
use crate::postgres::request::Lock;
use crate::postgres::session::primary::on_primary;
use crate::quorum::{BadInput, MAX_KEY_BYTES};
use std::fmt;
use tokio_postgres::{Client, Transaction};

/// Without a timeout, a holder that freezes in its transaction blocks its successors for ever.
/// The value is the default TTL, for which a frozen holder blocks them anyway.
const SET_IDLE_TIMEOUT: &str = "SELECT set_config('idle_in_transaction_session_timeout', '30s', true) \
    WHERE current_setting('idle_in_transaction_session_timeout') = '0'";

/// # Running a transaction under the lock
impl crate::Lock {
    /// Turns this into a request for a fenced PostgreSQL transaction under the lock.
    ///
    /// [`TransactionRequest::run`] has an example.
    pub fn transaction(self) -> TransactionRequest {
        TransactionRequest::new(EitherLock::Redlock(self.fenced()))
    }
}

impl Lock {
    /// Turns this into a request for a fenced transaction under the lock, on your own connection.
    ///
    /// [`TransactionRequest::run`] has an example.
    pub fn transaction(self) -> TransactionRequest {
        TransactionRequest::new(EitherLock::Postgres(self.fenced()))
    }
}

/// A request for a fenced transaction under a lock; created by [`Lock::transaction`](crate::Lock::transaction).
///
/// The database needs the SQL functions of [`install`](super::install).
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
pub struct TransactionRequest {
    lock: EitherLock,
    namespace: String,
    claim: Option<Claim>,
}

impl TransactionRequest {
    fn new(lock: EitherLock) -> Self {
        Self {
            lock,
            namespace: String::new(),
            claim: None,
        }
    }

    /// Claims an idempotency key, with an empty payload. The work learns whether it is the first.
    ///
    /// Keys are unique in the database, so a repeat under a lock with other names is refused.
    pub fn once(self, key: impl Into<String>) -> Self {
        self.once_with(key, "")
    }

    /// As [`once`](Self::once), but refuses a repeat whose `payload` differs.
    ///
    /// `payload` is any deterministic description of the request, such as its body.
    pub fn once_with(mut self, key: impl Into<String>, payload: impl Into<String>) -> Self {
        self.claim = Some(Claim {
            key: key.into(),
            payload: payload.into(),
        });
        self
    }

    /// Presents the fencing tokens in this namespace, as [`fence_in`] does. Keys have no namespace.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Acquires the lock, runs the work in a fenced transaction, commits, and releases.
    ///
    /// The work starts once the fencing token of every name is accepted and the key is claimed.
    /// **It also runs for a repeat**, and then gets [`Once::Again`] with the result that the first
    /// run passed to [`store`](super::store). Without a key it always gets [`Once::First`]. If it
    /// returns an error, the transaction is rolled back and the key stays free.
    ///
    /// The fence keeps later fenced holders waiting until the transaction ends. So a loss of the lock
    /// neither cancels the work nor prevents the commit, and is not reported. Holders that present
    /// no token are not kept out, and effects outside the database are not covered. A
    /// [permit](crate::Lock::permits) fences only its own slot.
    ///
    /// If the session has no `idle_in_transaction_session_timeout`, this transaction gets one of 30 s,
    /// which ends it if the process freezes. Work that pauses for longer between two statements needs
    /// its own `SET LOCAL`. The isolation level is the session's default.
    ///
    /// # Errors
    /// The work's error, or one of these, converted with `From`:
    /// - [`Error`]: as [`acquire`](Self::acquire); nothing was sent on `client`.
    /// - [`Refused`]: as [`TransactionGuard::run`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and rolls back and releases in the background. A `COMMIT`
    /// that was already sent still takes effect. The next fenced holder waits for either outcome.
    ///
    /// # Examples
    /// ```no_run
    /// use quorumlock::Redlock;
    /// use quorumlock::postgres::barriers::{self, Once};
    /// use quorumlock::postgres::tokio_postgres::Client;
    /// use std::time::Duration;
    ///
    /// async fn pay(redlock: &Redlock, client: &mut Client, key: &str) -> anyhow::Result<String> {
    ///     let lock = redlock.lock("account:7").wait(Duration::from_secs(5));
    ///     lock.transaction().once(key).run(client, async |tx, once| {
    ///         if let Once::Again(receipt) = once {
    ///             return Ok(receipt.unwrap_or_default());
    ///         }
    ///         tx.execute("UPDATE accounts SET balance = balance - 100 WHERE id = 7", &[]).await?;
    ///         barriers::store(tx, key, "receipt 12").await?;
    ///         Ok("receipt 12".to_owned())
    ///     }).await
    /// }
    /// ```
    pub async fn run<T, E>(
        self,
        client: &mut Client,
        work: impl AsyncFnOnce(&mut Transaction<'_>, Once) -> Result<T, E>,
    ) -> Result<T, E>
    where
        E: From<Error> + From<Refused>,
    {
        self.acquire().await?.run(client, work).await
    }

    /// Only acquires the lock, so that no pooled connection is occupied during the wait.
    ///
    /// # Errors
    /// As [`Lock::acquire`](crate::Lock::acquire) of its backend. An empty key, one above 64 KiB
    /// and a shared lock are [`BadInput`](crate::ErrorKind::BadInput), and nothing is sent.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the wait, and releases anything granted.
    ///
    /// # Examples
    /// ```no_run
    /// # use quorumlock::postgres::tokio_postgres::{Client, Transaction};
    /// # struct Pool;
    /// # impl Pool { async fn get(&self) -> std::io::Result<Box<Client>> { unimplemented!() } }
    /// # async fn charge(_: &Transaction<'_>) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: quorumlock::Redlock, pool: Pool) -> anyhow::Result<()> {
    /// let locked = redlock.lock("account:7").transaction().once("payment:4821").acquire().await?;
    /// let mut client = pool.get().await?;
    /// locked.run(&mut client, async |tx, once| {
    ///     if once.is_first() {
    ///         charge(tx).await?;
    ///     }
    ///     anyhow::Ok(()) // names the error type for `?`
    /// }).await?;
    /// # Ok(()) }
    /// ```
    pub async fn acquire(self) -> Result<TransactionGuard, Error> {
        match self.claim.as_ref().map(|claim| claim.key.len()) {
            // A missing header often becomes an empty key, which all such requests would share.
            Some(0) => return Err(Error::bad_input(BadInput::EmptyIdempotencyKey)),
            Some(bytes) if bytes > MAX_KEY_BYTES => {
                return Err(Error::bad_input(BadInput::IdempotencyKeyTooLong));
            }
            _ => {}
        }

        let guard = match self.lock {
            EitherLock::Redlock(lock) => EitherGuard::Redlock(lock.acquire().await?),
            EitherLock::Postgres(lock) => EitherGuard::Postgres(lock.acquire().await?),
        };
        Ok(TransactionGuard {
            guard,
            namespace: self.namespace,
            claim: self.claim,
        })
    }
}

/// A held lock whose transaction has not begun; created by [`TransactionRequest::acquire`].
///
/// Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock immediately"]
pub struct TransactionGuard {
    guard: EitherGuard,
    namespace: String,
    claim: Option<Claim>,
}

impl TransactionGuard {
    /// Runs the work in a fenced transaction, commits, and releases; see [`TransactionRequest::run`].
    ///
    /// # Errors
    /// The work's error, or one of these, converted with `From`:
    /// - [`Refused::Stale`]: a newer holder has passed the fence; the work did not start.
    /// - [`Refused::OtherPayload`]: the key was used with another payload or name; the work did not start.
    /// - [`Refused::NotInstalled`]: the SQL functions are missing; the work did not start.
    /// - [`Refused::TryAgain`]: a conflict with another transaction; nothing was committed.
    /// - [`Refused::Server`]: any other failure, also if the work returned `Ok` after one of its
    ///   statements had failed. If the connection broke during the commit, the transaction may have
    ///   committed: retry with the same key to find out.
    ///
    /// # Cancel safety
    /// As [`TransactionRequest::run`].
    pub async fn run<T, E>(
        self,
        client: &mut Client,
        work: impl AsyncFnOnce(&mut Transaction<'_>, Once) -> Result<T, E>,
    ) -> Result<T, E>
    where
        E: From<Refused>,
    {
        let outcome = self.transact(client, work).await;
        self.guard.release().await;
        outcome
    }

    async fn transact<T, E: From<Refused>>(
        &self,
        client: &mut Client,
        work: impl AsyncFnOnce(&mut Transaction<'_>, Once) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut transaction = client.transaction().await.map_err(Refused::from)?;

        let outcome = match self.pass_barriers(&transaction).await {
            Ok(once) => work(&mut transaction, once).await,
            Err(refused) => Err(refused.into()),
        };

        match outcome {
            Ok(_) => commit(transaction).await?,
            // This fails only with the connection, and the server then rolls back by itself.
            Err(_) => drop(transaction.rollback().await),
        }
        outcome
    }

    async fn pass_barriers(&self, transaction: &Transaction<'_>) -> Result<Once, Refused> {
        let set_timeout = on_primary(SET_IDLE_TIMEOUT);
        transaction.batch_execute(&set_timeout).await?;

        // Every client takes the row locks in this order, so two transfers cannot deadlock.
        let mut proofs = self.guard.proofs();
        proofs.sort_unstable_by(|one, other| one.resource().cmp(other.resource()));
        for proof in &proofs {
            fence_in(transaction, &self.namespace, proof.resource(), proof).await?;
        }

        let Some(claim) = &self.claim else {
            return Ok(Once::First);
        };

        // Without the names, a key's use for another account would pass for a repeat.
        let mut lines = Vec::from_iter(proofs.iter().map(|proof| text_of(proof.resource())));
        lines.push(claim.payload.as_str().into());
        once(transaction, &claim.key, &lines.join("\n")).await
    }
}

/// Commits, or fails if an earlier statement has aborted the transaction.
async fn commit(transaction: Transaction<'_>) -> Result<(), Refused> {
    // The server answers `COMMIT` in an aborted transaction with a rollback, which the driver reports
    // as success. Any other statement fails there.
    transaction.batch_execute(&on_primary("SELECT 1")).await?;
    Ok(transaction.commit().await?)
}

/// An idempotency key, and the description of its request.
#[derive(Clone)]
struct Claim {
    key: String,
    payload: String,
}

/// Omits the payload, which is often the body of a payment.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// A fenced request of either backend. [`any`](crate::any) has such types, but is a higher layer.
#[derive(Clone, Debug)]
enum EitherLock {
    Redlock(crate::Lock),
    Postgres(Lock),
}

#[derive(Debug)]
enum EitherGuard {
    Redlock(crate::Guard),
    Postgres(Guard),
}

impl EitherGuard {
    /// One proof for each name, since the lock is fenced.
    fn proofs(&self) -> Vec<Proof> {
        match self {
            Self::Redlock(guard) => {
                let names = guard.resources();
                names.filter_map(|name| guard.proof_of(name)).collect()
            }
            Self::Postgres(guard) => Vec::from_iter(guard.proof()),
        }
    }

    /// Ignores the result: a loss did no harm, and an unconfirmed release goes on in the background.
    async fn release(&self) {
        match self {
            Self::Redlock(guard) => drop(guard.release().await),
            Self::Postgres(guard) => drop(guard.release().await),
        }
    }
}
