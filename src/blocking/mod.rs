//! The Redis client for synchronous code.
//!
//! Each method blocks on the async method of the same name, which documents it. The caller needs no
//! runtime: all I/O runs on the handle's background thread.
//!
//! # When not to use it
//! - **In async code.** A call blocks its thread and every task on it. It does not panic inside a
//!   runtime, even a single-threaded one. But if the holder is a task on the blocked thread, both
//!   are stuck until the [wait](Lock::wait) times out. Use [`quorumlock::Redlock`] or
//!   `tokio::task::spawn_blocking`.
//! - **If work must stop automatically when the lock is lost.** Blocking work continues without the
//!   lock until it calls [`is_held`](crate::Held::is_held), [`loss`](crate::Held::loss) or
//!   [`lost_within`](Held::lost_within). Async work is dropped at its next await.
//!
//! # Examples
//! ```no_run
//! use quorumlock::blocking::Redlock;
//! use std::time::Duration;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let redlock =
//!         Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])?;
//!
//!     let sum = redlock.lock("report").wait(Duration::from_secs(5)).while_held(|held| {
//!         let mut sum = 0;
//!         for part in 1..=10 {
//!             // Blocking work must check for a loss itself.
//!             if !held.is_held() {
//!                 break;
//!             }
//!             sum += part;
//!         }
//!         sum
//!     })?;
//!     assert_eq!(sum, 55);
//!
//!     let guard = redlock.lock("report").acquire()?;
//!     guard.release()?;
//!     Ok(())
//! }
//! ```
//!
//! [`quorumlock::Redlock`]: crate::Redlock

mod election;
mod guard;
mod handle;
mod request;

pub use election::{Election, Leadership};
pub use guard::{Guard, Held};
pub use handle::{Owner, Redlock};
pub use request::Lock;
