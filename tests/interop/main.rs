//! Our locks and those of other libraries exclude each other on the same keys.
//!
//! `others.rs` tests libraries for Python, JavaScript and Go, `rust.rs` the crate rslock, and
//! `sqlx.rs` PostgreSQL advisory locks. Each library takes both roles, holder and contender.
//! `old_lock_file.rs` installs ours beside old versions of its dependencies.
#![cfg(feature = "client")]

mod driver;
mod old_lock_file;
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
/// The TTL after an extension. It exceeds `TTL`, so that PTTL shows whether a key was extended.
const EXTENDED_TTL: Duration = Duration::from_secs(50);

/// A client of ours that waits for its masters, however busy the machine is.
async fn connect(fleet: &Fleet, prefix: &str) -> Redlock {
    let builder = Redlock::builder()
        .attempt_timeout(SOON)
        .connect_timeout(SOON);
    let builder = builder.masters(fleet.urls()).prefix(prefix);
    builder.connect().await.unwrap()
}

/// Asserts that the key has more than the original TTL left on a quorum.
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

/// The token of the client that holds the resource on a quorum.
async fn holder(client: &Redlock, resource: &str) -> Vec<u8> {
    match client.status(resource).await.unwrap().verdict() {
        Verdict::Held { token, .. } => token,
        other => panic!("{other:?}"),
    }
}
