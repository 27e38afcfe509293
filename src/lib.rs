//! A distributed lock: the Redlock algorithm on one or more Redis or Valkey servers, called *masters*.
//! The feature `postgres` adds locks in PostgreSQL.
//!
//! When two workers receive the same job, both may see that it is not done yet, and both do it.
//! With a lock, the second one checks only after the first has finished:
//!
//! ```no_run
//! use quorumlock::Redlock;
//! use std::time::Duration;
//!
//! # async fn charge(_held: quorumlock::Held) -> Result<(), std::io::Error> { Ok(()) }
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let redlock =
//!         Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).await?;
//!
//!     let lock = redlock.lock("payment:4821").wait(Duration::from_secs(5));
//!     lock.while_held(|held| charge(held)).await??;
//!     Ok(())
//! }
//! ```
//!
//! A client gets the lock when a majority of the masters (a *quorum*) has stored its random *owner
//! token* under the resource's key. It holds the lock until its *validity* ends, shortly before the
//! TTL, or until it releases the lock or learns of a loss. The lock is extended while the work runs,
//! and expires if the holder crashes. If it cannot be extended, the work is cancelled before then.
//!
//! # Overview
//! Five types are enough to begin with:
//!
//! 1. [`Redlock`] is the client. Connect once, and clone it.
//! 2. [`Lock`] is a request for one lock. [`while_held`](Lock::while_held) runs work under it.
//! 3. [`Held`] is what that work gets: it says whether the lock is still valid.
//! 4. [`Guard`] is a held lock that must outlive one call. [`acquire`](Lock::acquire) returns it,
//!    and dropping it releases the lock.
//! 5. [`Error`] describes a failure, with each master's [`Answer`]. [`is_held`](Error::is_held)
//!    tells a busy lock from an outage.
//!
//! The rest is there when you need it:
//!
//! - [`Builder`] has the client's settings.
//! - [`shared`](Lock::shared), [`permits`](Lock::permits) and [`while_held_once`](Lock::while_held_once)
//!   make it a read lock, a semaphore or a job that runs once per [`Period`].
//! - [`Owner`] makes locks reentrant.
//! - [`Holder`] says who has a lock, and [`Election`] elects a leader.
//! - [`blocking`] is this client for synchronous code.
//! - [`any`] is one interface over these locks and those in PostgreSQL.
//! - [`guarded`] has reads and writes that reject a stale holder.
//! - [`quorum`] has the algorithm itself, as state machines without I/O.
//!
//! # Guarantees and limits
//! An exclusive lock has one holder at a time, readers overlap only with readers, and K permits
//! allow at most K holders, whichever messages are lost and whichever clients crash. Releasing and
//! extending never affect another client's lock, and a failed or cancelled acquisition is rolled back.
//!
//! **After a restart or failover, a Redis server grants no lock for 60 s**, and PostgreSQL none for
//! 30 s. A request without [`wait`](Lock::wait) waits without limit.
//!
//! A minority of the masters may be down, but **one master that loses a key unnoticed can allow a
//! second holder**, as after a `DEL` or a step of its clock. The first holder's work then goes
//! on until an extension reveals the loss. "Ways to get two holders", in the repository's
//! `docs/guarantees.md`, lists every case and what prevents it.
//!
//! No expiring lock can stop a holder that is paused between checking the lock and writing. If that
//! must never cause a stale write, the resource has to check too: a [fenced](Lock::fenced) lock
//! provides a fencing token, and [`guarded`] checks it in Redis. Present the token before you read
//! what decides a write, and with every write.
//!
//! # Features
//! | feature | adds |
//! |---|---|
//! | `client` (default) | everything but the protocol's state machines |
//! | `tls` | TLS through rustls; `cargo add rustls@0.23` supplies the crypto provider. The application's own redis-rs 1.x connections move from native-tls to rustls too |
//! | `calendar` | `Schedule`: jobs per day, week or month in a time zone |
//! | `durations` | `config::parse_duration`, and `Builder::with_env` |
//! | `serde` | serialization of [`Parts`], deserialization of [`config::MasterList`] |
//! | `tracing` | spans and events under the target `quorumlock` |
//! | `metrics` | counters and histograms named `quorumlock_*` |
//! | `postgres` | advisory locks, and fencing and idempotency checks in PostgreSQL |
//! | `testing` | `InMemory` masters with fault injection |

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod quorum;

#[cfg(feature = "client")]
#[doc(hidden)]
pub mod __private;
#[cfg(feature = "client")]
mod answer;
#[cfg(feature = "client")]
pub mod any;
#[cfg(feature = "client")]
pub mod blocking;
#[cfg(feature = "client")]
pub mod config;
#[cfg(feature = "client")]
mod engine;
#[cfg(feature = "client")]
mod error;
#[cfg(all(feature = "client", any(test, fuzzing)))]
mod fuzz;
#[cfg(feature = "client")]
pub mod guarded;
#[cfg(feature = "client")]
mod lock;
#[cfg(feature = "client")]
mod master;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(all(test, feature = "testing"))]
mod simulation;
#[cfg(feature = "client")]
mod sys;
#[cfg(feature = "client")]
mod telemetry;
#[cfg(feature = "testing")]
mod testing;

#[cfg(feature = "client")]
pub use answer::{Answer, MasterAnswer};
#[cfg(feature = "client")]
pub use engine::{Attempts, Diagnosis, DisabledFeature, Membership, PendingCleanup, WakeUps};
#[cfg(feature = "client")]
pub use error::{Error, ErrorKind};
#[cfg(feature = "calendar")]
pub use lock::Schedule;
#[cfg(feature = "client")]
pub use lock::{
    Builder, Election, Guard, Held, Job, Leader, Leadership, Lock, MasterStatus, Observer, Owner,
    Parts, Period, PeriodRun, PeriodState, Redlock, Released, Restarts, RunError, Stats, Status,
    Verdict,
};
#[cfg(feature = "client")]
pub use master::{Fault, FaultKind, Holder, KeyState, MasterAddress, QuarantineCause};
#[cfg(feature = "client")]
pub use quorum::{BadInput, Fence, Loss, Stale};
#[cfg(feature = "testing")]
pub use testing::InMemory;

/// The version of redis-rs in use, re-exported for its connection types.
#[cfg(feature = "client")]
pub use redis;

/// The entry point for the fuzz target `answers`.
#[cfg(all(feature = "client", fuzzing))]
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    fuzz::answer(bytes);
    fuzz::text(&String::from_utf8_lossy(bytes));
}

/// The entry point for the fuzz target `postgres_url`.
#[cfg(all(feature = "postgres", fuzzing))]
#[doc(hidden)]
pub fn fuzz_postgres_url(text: &str) {
    postgres::fuzz::connection_string(text);
}

#[cfg(all(doctest, feature = "client"))]
mod pages;
