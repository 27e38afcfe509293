//! In-memory masters, as used in downstream tests: `cargo test --features testing in_memory`.
//!
//! The conformance suite checks that they behave like real servers.
#![cfg(feature = "testing")]

mod faults;
mod immediate;
mod losses;
mod paused;
mod sharing;

use quorumlock::InMemory;
use std::future::Future;
use std::time::Duration;

/// An upper bound for in-flight work on a busy host.
const SOON: Duration = Duration::from_secs(3);

/// Awaits the future, and panics with `what` on timeout.
async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(SOON, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what} took longer than {SOON:?}"),
    }
}

/// Waits until no master has any key.
async fn is_empty(masters: &InMemory) -> bool {
    eventually(|| masters.keys().is_empty()).await
}

async fn eventually(condition: impl FnMut() -> bool) -> bool {
    crate::support::eventually(SOON, condition).await
}
