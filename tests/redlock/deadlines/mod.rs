//! How long things take: silent masters, ties, deadlines, hot loops, and news of a loss.
//!
//! These tests measure, so each of them waits until it is alone in its process. Bounds hold on two
//! slow cores; what they are to catch takes a per-master timeout or longer.

mod cycles;
mod loss;
mod silent;
mod ties;
mod waiting;

use crate::support::ms;
use quorumlock_masters::lateness;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Within this time an undo that nothing hinders is done, on a busy machine too.
pub(crate) const SOON: Duration = ms(1_500);
/// How late a wake-up may be: what a quiet machine needs, and more while this one is busy.
pub(crate) fn late() -> Duration {
    ms(50) + 4 * lateness()
}

/// Runs a test on a multi-thread runtime of its own, when no other test of this process runs.
pub(crate) fn alone<F: Future>(test: F) -> F::Output {
    static ALONE: Mutex<()> = Mutex::new(());
    // The meter runs before anything is judged by it.
    lateness();
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
        .block_on(test)
}
