//! In-memory masters, as used in downstream tests: `cargo test --features testing in_memory`.
//!
//! The conformance suite checks that they behave like real servers.
#![cfg(feature = "testing")]

mod faults;
mod losses;
mod sharing;

use quorumlock::InMemory;
use std::future::Future;
use std::time::Duration;

/// How long something that is under way may take on a busy machine.
const SOON: Duration = Duration::from_secs(3);

/// Fails, and says for what, what should have ended by itself.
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
