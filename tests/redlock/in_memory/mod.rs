//! In-memory masters, as used in downstream tests: `cargo test --features testing in_memory`.
//!
//! The conformance suite checks that they behave like real servers.

mod faults;
mod immediate;
mod losses;
mod paused;
mod sharing;

use crate::fixture::soon;
use quorumlock::InMemory;

/// Waits until no master has any key.
async fn is_empty(masters: &InMemory) -> bool {
    soon(|| masters.keys().is_empty()).await
}
