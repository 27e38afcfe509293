//! What the client needs from the operating system: a clock, randomness and the process ID.

pub(crate) mod clock;
#[cfg(feature = "postgres")]
mod own_thread;
pub(crate) mod process;
pub(crate) mod random;
#[cfg(feature = "testing")]
pub(crate) mod runtime_time;
#[cfg(test)]
pub(crate) mod simulated;

#[cfg(feature = "postgres")]
pub(crate) use own_thread::OwnThread;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning, because cleanup must still run after a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
