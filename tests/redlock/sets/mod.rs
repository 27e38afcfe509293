//! Multi-resource locks on real servers (R20), fenced or not: atomic acquisition, extension, loss
//! and release.

mod all_or_none;
mod holding;
mod naming;
mod releasing;

use crate::support::connect_all;
use crate::support::{ms, timer_slack};
use quorumlock::{Guard, Redlock};
use quorumlock_masters::{Fleet, Network, Request, Server, Stopwatch, eventually};
use std::time::Duration;

/// An upper bound for unobstructed work, even on a busy host.
const SOON: Duration = ms(3_000);
/// A handle that is connected to every master through its relay.
async fn connect(network: &Network) -> Redlock {
    let redlock = connect_all(network.relay_urls()).await;
    let status = redlock.status("warm").await.unwrap();
    assert_eq!(status.answered(), network.relays.len());
    redlock
}

/// Whether a request can create keys.
fn creates(request: &Request) -> bool {
    request.name() == "SET" || request.mentions("'NX'")
}

/// Whether a request is an extension script.
fn extends(request: &Request) -> bool {
    request.mentions("PEXPIRE") && !creates(request)
}

/// Waits until each of the keys is on every master.
#[track_caller]
fn await_everywhere(fleet: &Fleet, keys: &[&str]) {
    for key in keys {
        let everywhere = || fleet.holders(key).len() == fleet.iter().count();
        assert!(eventually(SOON, everywhere), "{key} is not everywhere");
    }
}

/// Waits until no keys but fencing counters remain.
#[track_caller]
fn assert_no_keys(fleet: &Fleet, within: Duration) {
    let lock = |key: &Vec<u8>| !key.starts_with(b"quorumlock:fence:");
    let locks = |server: &Server| server.keys().into_iter().filter(lock).count();
    let none = || fleet.iter().map(locks).sum::<usize>() == 0;
    assert!(eventually(within, none), "keys are left");
}

fn names(guard: &Guard) -> Vec<&[u8]> {
    guard.resources().collect()
}

/// Waits for the loss, no longer than this.
async fn lost_within(guard: &Guard, at_most: Duration) -> quorumlock::Loss {
    let watch = Stopwatch::start();
    let loss = tokio::time::timeout(at_most + timer_slack() * 4, guard.lost()).await;
    let loss = loss.unwrap();
    let took = watch.elapsed();
    assert!(
        took <= at_most + timer_slack(),
        "reported only after {took:?}"
    );
    assert!(!guard.is_held() && guard.loss() == Some(loss));
    loss
}
