//! Acquisition against dead, slow, occupied or broken masters, by regression case number.
//!
//! Each test starts its own servers and leaves no key of ours.

mod duplicates;
mod elapsed;
mod extreme_settings;
mod faulty_masters;
mod flapping;
mod input;
mod matrix;
mod not_independent;
mod quorum;
mod restarts;
mod secrets;
mod server_errors;

use crate::support::{ms, secs};
use quorumlock::{Answer, Error, Fault, FaultKind, Redlock, Restarts};
use std::time::Duration;

/// An upper bound for a rollback to reach every master, even on a busy host.
pub(crate) const SOON: Duration = Duration::from_secs(2);

pub(crate) async fn connect<A: AsRef<str>>(urls: &[A]) -> Redlock {
    Redlock::connect(urls.iter().map(AsRef::as_ref))
        .await
        .unwrap()
}

/// Like [`connect`], for a new deployment with masters down, which would otherwise be quarantined.
pub(crate) async fn connect_to_some<A: AsRef<str>>(urls: &[A]) -> Redlock {
    let builder = Redlock::builder().masters(urls.iter().map(AsRef::as_ref));
    builder.restarts(Restarts::Off).connect().await.unwrap()
}

/// The fault of one master, if that is what it answered.
pub(crate) fn fault(error: &Error, master: usize) -> Option<&Fault> {
    match error.masters().get(master)?.answer() {
        Answer::Failed(fault) => Some(fault),
        _ => None,
    }
}

/// Every master's fault, in the order of the list.
pub(crate) fn faults(error: &Error) -> Vec<Option<FaultKind>> {
    (0..error.masters().len())
        .map(|master| fault(error, master).map(Fault::kind))
        .collect()
}
