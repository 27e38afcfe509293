//! The blocking API on real servers, from plain threads and inside runtimes.

mod contexts;
mod maintenance;
mod operations;

use crate::support::ms;
use quorumlock::blocking::Redlock;
use quorumlock_masters::{Fleet, eventually};
use std::time::Duration;

/// An upper bound for unobstructed work, even on a busy host.
const SOON: Duration = ms(3_000);

fn connect(fleet: &Fleet) -> Redlock {
    let redlock = Redlock::connect(fleet.urls()).unwrap();
    let status = redlock.status("warm").unwrap();
    assert_eq!(status.answered(), fleet.iter().count());
    redlock
}

/// Waits until no master has any key.
#[track_caller]
fn assert_no_keys(fleet: &Fleet) {
    assert!(
        eventually(SOON, || fleet.total_keys() == 0),
        "keys are left"
    );
}

/// Overwrites the key with a foreign token on every master.
fn steal(fleet: &Fleet, resource: &str) {
    for master in fleet.iter() {
        drop(
            master
                .command(&["SET", resource, "thief", "PX", "60000"])
                .unwrap(),
        );
    }
}
