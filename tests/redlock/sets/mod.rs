//! Multi-resource locks on real servers (R20), fenced or not: atomic acquisition, extension, loss
//! and release.

mod all_or_none;
mod holding;
mod naming;
mod releasing;

use crate::fixture::SOON;
use crate::support::ms;
use quorumlock_masters::{Fleet, Request, eventually};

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
