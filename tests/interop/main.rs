//! Locks of other libraries on the same keys exclude ours, and ours exclude theirs: those of Python,
//! JavaScript and Go (`others.rs`), and the crate rslock (`rust.rs`). On PostgreSQL those of sqlx do (`sqlx.rs`).
//!
//! Both directions, also across extensions, releases and releases that come too late.
#![cfg(feature = "client")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "what is not as expected fails the test"
)]

mod driver;
mod others;
mod rust;
#[cfg(feature = "postgres")]
mod sqlx;
#[path = "../support/mod.rs"]
mod support;

use crate::support::ms;
use quorumlock::{Redlock, Verdict};
use quorumlock_masters::{Fleet, Server};
use std::time::Duration;

/// An upper bound for in-flight work on a busy host.
const SOON: Duration = Duration::from_secs(20);
const TTL: Duration = Duration::from_secs(10);
/// What a lock is extended to, which shows in its keys.
const LONGER: Duration = Duration::from_secs(50);

/// A client of ours that waits for its masters, however busy the machine is.
async fn connect(fleet: &Fleet, prefix: &str) -> Redlock {
    let patient = Redlock::builder()
        .attempt_timeout(SOON)
        .connect_timeout(SOON);
    let patient = patient.masters(fleet.urls()).prefix(prefix);
    patient.connect().await.unwrap()
}

/// On a quorum the key lasts for longer than it was first asked for.
fn assert_extended(fleet: &Fleet, key: &str) {
    let lasts = |server: &&Server| server.pttl(key).is_some_and(|left| left > TTL);
    assert!(fleet.iter().filter(lasts).count() > fleet.len() / 2);
}

/// Asserts that a single try finds the lock held by another client.
async fn assert_excluded(client: &Redlock, resource: &str) {
    let error = client
        .lock(resource)
        .ttl(TTL)
        .try_acquire()
        .await
        .unwrap_err();
    assert!(error.is_held() && error.failed() == 0, "{error}");
}

/// The token that a quorum has.
async fn holder(client: &Redlock, resource: &str) -> Vec<u8> {
    match client.status(resource).await.unwrap().verdict() {
        Verdict::Held { token, .. } => token,
        other => panic!("{other:?}"),
    }
}
