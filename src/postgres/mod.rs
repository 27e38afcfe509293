//! Locks backed by PostgreSQL advisory locks, with a subset of the Redis client's API.
//!
//! The server holds a lock as long as the session that took it lives, so each held lock has its own
//! connection. One background thread per handle performs all I/O.
//!
//! ```no_run
//! use quorumlock::postgres::Locks;
//! use std::time::Duration;
//!
//! # async fn charge(_held: quorumlock::postgres::Held) -> Result<(), std::io::Error> { Ok(()) }
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let locks = Locks::connect("postgres://app@10.0.0.1/app").await?;
//!
//!     // If the lock is lost, the work is cancelled.
//!     locks.lock("payment:4821").wait(Duration::from_secs(5)).while_held(charge).await??;
//!
//!     // With a guard. Readers can share a lock.
//!     let guard = locks.lock("report").shared().acquire().await?;
//!     guard.release().await?;
//!     Ok(())
//! }
//! ```
//!
//! # Guarantees
//! Two sessions never hold one key at once, unless both locks are shared. But when a session is
//! terminated, the next holder can start before the first is notified. A restart or failover drops
//! every lock, so none is granted for 30 s afterwards.
//! When the network fails silently, the server keeps the lock for a [TTL](Lock::ttl) and the holder is
//! notified before that, unless [`Guard::loss_may_be_late`]. "Ways to get two holders", in the
//! repository's `docs/guarantees.md`, lists every case.
//!
//! A job that runs [once per period](Lock::while_held_once) is recorded in a table. A restore or a
//! failover to a lagging standby can lose that record, and the job then runs again.
//!
//! Names map to the same numbers as in sqlx's `PgAdvisoryLock`. [`Key::number`] returns the number
//! for other clients to pass to `pg_advisory_lock`.
//!
//! Connect directly: a pooler is refused, since in transaction mode two clients could hold one lock.
//! [`barriers`] makes a repeated or stale write harmless, with either kind of lock.

// The layers, from the top. A file imports only its own layer and lower ones.
// - The API: `handle`, `request`, `periods`, `transaction` and `barriers`, with `front_ends` and
//   `listing` for the command and the Python package.
// - `lock`: one lock, from its acquisition to the release by its guard.
// - `pool`: what a handle's requests share: sessions, queues, held locks and the thread for the I/O.
// - `session`: one connection, its statements, and the checks of the server that precede them.
// - `limit`: how many sessions a handle may use, and who is next. `libpq`: settings, logins and TLS.
// - `key` maps names to numbers, and `fault` classifies errors.
//
// A request goes from `request` to `lock/acquire`, and takes its turn in a `pool/queue`. Each attempt
// gets a slot from `limit` and a session from `pool`, which has `session/connect` log in through `libpq`
// if none is idle. It checks the quarantine, and tries the lock. A refused waiter goes on to wait on the
// server if `limit/places` lets it. A grant becomes a `lock/state` behind a `lock/guard`, whose release
// returns the session to the pool.
//
// Three terms of this module name different things:
// - A *slot* is the right to one session under the handle's connection limit (`limit`). It is
//   unrelated to the slot of a semaphore on Redis.
// - A *place* is the right to wait for a lock on the server (`limit/places`). A handle has half as many
//   places as slots. A waiter with a place needs a slot too, and one without a place polls.
// - A *turn* is the head of one of the handle's own queues for a lock (`pool/queue`). Only the request
//   that has the turn asks the server, and those behind it may share its answer.

pub mod barriers;
mod fault;
pub(crate) mod front_ends;
mod handle;
mod key;
mod libpq;
mod limit;
pub(crate) mod listing;
mod lock;
mod periods;
mod pool;
mod request;
mod session;
mod transaction;

pub use handle::{Builder, Locks};
pub use key::Key;
#[cfg(any(test, fuzzing))]
pub(crate) use libpq::fuzz;
pub use libpq::transport::Socket;
pub(crate) use lock::acquire::unsupported;
pub use lock::guard::{Guard, Held};
pub use request::Lock;
pub use session::Holder;
pub use transaction::{TransactionLock, within};

/// The client this is built on, for its configuration, transactions and TLS connectors.
pub use tokio_postgres;
