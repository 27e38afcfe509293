//! Reentrancy through an owner (R19), on real servers.
//!
//! The runtimes have two workers, because inspecting the servers blocks one.

mod loss;
mod nesting;
mod self_conflict;
mod tasks;

use crate::support::connect_all;
use crate::support::ms;
use quorumlock::{Error, ErrorKind, Guard, Redlock};
use quorumlock_masters::{Fleet, eventually};
use std::time::Duration;

/// An upper bound for unobstructed work, even on a busy host.
const SOON: Duration = ms(3_000);

async fn connect(fleet: &Fleet) -> Redlock {
    let redlock = connect_all(fleet.urls()).await;
    let status = redlock.status("warm").await.unwrap();
    assert_eq!(status.answered(), fleet.iter().count());
    redlock
}

/// Whether a quorum has the key: one master may still have been busy with its last delete.
fn is_on_quorum(fleet: &Fleet, key: &str) -> bool {
    fleet.holders(key).len() > fleet.iter().count() / 2
}

/// Waits until no master has any key.
#[track_caller]
fn assert_no_keys(fleet: &Fleet) {
    assert!(
        eventually(SOON, || fleet.total_keys() == 0),
        "keys are left"
    );
}

/// Asserts that a new handle can acquire the resource.
async fn assert_free(fleet: &Fleet, resource: &str) {
    let other = connect(fleet).await;
    let guard = other.lock(resource).wait(SOON).acquire().await.unwrap();
    guard.release().await.unwrap();
}

#[track_caller]
fn kind<T: std::fmt::Debug>(outcome: Result<T, Error>) -> ErrorKind {
    outcome.unwrap_err().kind()
}

fn names(guard: &Guard) -> Vec<&[u8]> {
    guard.resources().collect()
}
