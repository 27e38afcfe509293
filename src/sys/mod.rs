//! What the client needs from the operating system: a clock, randomness, threads, and the ID
//! and limits of the process.

pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod drop_wait;
pub(crate) mod executor;
pub(crate) mod fork;
pub(crate) mod limit;
mod pool;
pub(crate) mod process;
pub(crate) mod random;
#[cfg(feature = "testing")]
pub(crate) mod runtime_time;
#[cfg(test)]
pub(crate) mod simulated;
pub(crate) mod thread;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning, because cleanup must still run after a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
