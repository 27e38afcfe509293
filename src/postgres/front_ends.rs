//! What the command and the Python package need of this backend. `__private` exports it.

use super::{Builder, Held};
use crate::answer::Answer;
use crate::error::Error;
use crate::error::names::Names;
use crate::master::Keys;
use crate::quorum::AcquireOutcome;
use crate::telemetry::samples::Buffer;
use crate::telemetry::{AcquireTrace, Purpose, Telemetry, Votes};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Reads the user and password from `file`, which the URL came from, for each new connection.
///
/// A [provider](Builder::credentials) takes precedence.
pub fn reread_masters_file(mut builder: Builder, file: PathBuf) -> Builder {
    builder.masters_file = Some(file);
    builder
}

/// Adds the handle's metrics to `buffer`, from its first login on.
pub fn keep_samples_in(mut builder: Builder, buffer: Arc<Buffer>) -> Builder {
    builder.samples = Some(buffer);
    builder
}

/// Counts an acquisition that failed because the server refused its handle's first login.
///
/// An error without a server's answer, such as that for a bad URL, is not counted.
pub fn count_failed_acquisition(buffer: Arc<Buffer>, connect_error: &Error) {
    let [server] = connect_error.masters() else {
        return;
    };
    let Answer::Failed(fault) = server.answer() else {
        return;
    };

    let telemetry = Telemetry::new([server.address().into()]);
    telemetry.keep_samples_in(buffer);

    // No metric has the TTL. The login is that of the handle, and so has the category `other`.
    let names = Keys::of(Vec::new());
    let mut trace = AcquireTrace::begin(&telemetry, names, Purpose::Lock, Duration::ZERO, false);
    let mut votes = Votes::default();
    votes.faults.push((0, fault.clone()));
    trace.attempt(AcquireOutcome::Refused, || votes);
    trace.failed(connect_error);
}

/// How many connections the lock's handle may use for locks and waits.
pub fn connection_limit(held: &Held) -> usize {
    held.state.pool.limit.get()
}

/// The lock as messages show it: `"name"`, or `advisory key 7`.
pub fn show_resource(held: &Held) -> String {
    Names(Some(&held.state.resources)).to_string()
}
