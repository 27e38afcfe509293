//! Redlock over N independent Redis or Valkey masters: a lock that several machines share.
//!
//! Two workers take one job. Both look whether it was done, both find that it was not, both do it. With
//! a lock the second looks only when the first has finished:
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
//!     lock.run(|held| charge(held)).await??;
//!     Ok(())
//! }
//! ```
//!
//! The lock is held while a majority of the servers has its random token under the resource's key. It
//! ends by itself if its holder crashes, after the TTL; it is extended while the work runs; and if it
//! is lost all the same, the work is cancelled before somebody else can begin.
//!
//! # What it promises, and what it does not
//! While a majority of the masters works, keeps its memory, and counts time at about the rate of
//! the client, two guards of one resource are never valid at the same time; release and extension
//! never touch another owner's lock; and what does not end as a held guard is undone.
//!
//! No lock with an expiry can stop a holder that is paused between its last look at the lock and
//! its write. What must never happen twice needs a check at the resource as well: a
//! [fenced](Lock::fenced) lock has a number for it, and [`guarded`] is such a check.
//!
//! The book in `docs/` has a tutorial, how to choose the settings, and what each error means;
//! `docs/guarantees.md` has every promise with its assumptions, and the tests that show it.
//!
//! An "R7" or the like in these pages is a rule of the lock by its number, as it stands there.
//!
//! # Where to begin
//! - [`Redlock`] is the handle, [`Builder`] its settings.
//! - [`Lock`] is a request: [`run`](Lock::run), [`acquire`](Lock::acquire),
//!   [`try_acquire`](Lock::try_acquire).
//! - [`Guard`] is a held lock, [`Held`] a view of it for the work.
//! - [`Error`] says what went wrong, with each master's own [`Answer`].
//! - [`Owner`] acquires again what it holds already.
//! - [`blocking`] has all this for code without async.
//! - [`any`] is one interface over these locks and those in PostgreSQL.
//! - [`guarded`] has writes that refuse a holder that was overtaken.
//! - [`quorum`] has the protocol itself, as machines without I/O.
//!
//! # Features
//! | feature | default | what it adds |
//! |---|---|---|
//! | `client` | yes | everything but [`quorum`]: connections, handle, guard, watchdog |
//! | `tls` | no | `rediss://` by rustls; the application installs a crypto provider |
//! | `durations` | no | `config::parse_duration`: durations as the command reads them |
//! | `serde` | no | [`Parts`] can be serialised |
//! | `tracing` | no | a span for each acquisition, events for what becomes of each lock |
//! | `metrics` | no | counters and histograms for the recorder of the `metrics` facade |
//! | `postgres` | no | `quorumlock::postgres`: locks and barriers in PostgreSQL |
//! | `testing` | no | `Redlock::in_memory`: masters in the process, for tests of your own code |

pub mod quorum;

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
#[cfg(feature = "client")]
pub mod guarded;
#[cfg(feature = "client")]
mod lock;
#[cfg(feature = "client")]
mod master;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(all(feature = "client", any(test, fuzzing)))]
mod strange;
#[cfg(feature = "client")]
mod sys;
#[cfg(feature = "client")]
mod telemetry;
#[cfg(feature = "testing")]
mod testing;

#[cfg(feature = "client")]
pub use answer::{Answer, MasterAnswer};
#[cfg(feature = "client")]
pub use engine::{Attempts, KeyState, Membership, Remaining, WakeUps};
#[cfg(feature = "client")]
pub use error::{Error, ErrorKind};
#[cfg(feature = "client")]
pub use lock::{
    Builder, Guard, Held, Lock, MasterStatus, Owner, Parts, Redlock, Released, Restarts, RunError,
    Stats, Status, Verdict,
};
#[cfg(feature = "client")]
pub use master::{Fault, FaultKind, MasterAddress};
#[cfg(feature = "client")]
pub use quorum::{BadInput, Fence, Loss, Stale};
#[cfg(feature = "testing")]
pub use testing::InMemory;

/// The redis crate this is built on, for its connection types.
#[cfg(feature = "client")]
pub use redis;

/// For the fuzzer alone, which needs a way in.
#[cfg(all(feature = "client", fuzzing))]
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    strange::answer(bytes);
    strange::text(&String::from_utf8_lossy(bytes));
}

#[cfg(all(doctest, feature = "client"))]
mod pages;
