//! The same locks for code without async: handle, request, guard, view.
//!
//! Each method blocks on the async method of the same name, which documents it. The caller needs no
//! runtime: all I/O runs on the handle's background thread.
//!
//! # When not to use it
//! - **In async code.** A call blocks the thread that makes it, and with it whatever else runs
//!   there. It panics nowhere and works inside a runtime all the same, also in a runtime of one
//!   thread, since the work is done elsewhere; but if the holder is a task that this very thread
//!   should run, both wait until the [wait](Lock::wait) is over. Use [`quorumlock::Redlock`],
//!   or `tokio::task::spawn_blocking`.
//! - **Where lost work must stop by itself.** Work that blocks cannot be cancelled: it goes on,
//!   without the lock, until it asks [`is_held`](crate::Held::is_held) or
//!   [`loss`](crate::Held::loss), or waits by [`lost_within`](Held::lost_within). Async work
//!   is dropped at its next await.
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
//!     let sum = redlock.lock("report").wait(Duration::from_secs(5)).run(|held| {
//!         let mut sum = 0;
//!         for part in 1..=10 {
//!             // Nobody else stops the work when the lock is lost.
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

mod executor;
mod guard;
mod handle;
mod request;

pub use guard::{Guard, Held};
pub use handle::{Owner, Redlock};
pub use request::Lock;
