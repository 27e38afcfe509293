//! Recognizes errors for which the client's own limits are to blame, and not a server.

use std::error::Error;
use std::{fmt, io};

/// A thread could not be started.
///
/// The system's error is wrapped, because redis-rs would take its kind, `WouldBlock`, for a timeout.
#[derive(Debug)]
pub(super) struct NoThread(pub(super) io::Error);

impl fmt::Display for NoThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for NoThread {}

/// Names the limit that `error` shows to be reached, if any.
///
/// The command's `doctor` recognizes these texts by the words "this client".
pub(crate) fn reached(error: &io::Error) -> Option<&'static str> {
    if error.get_ref().is_some_and(|cause| cause.is::<NoThread>()) {
        return Some(
            "this client cannot start a thread; see ulimit -u and its container's task limit",
        );
    }

    #[cfg(unix)]
    match rustix::io::Errno::from_io_error(error)? {
        rustix::io::Errno::MFILE => {
            return Some("this client is at its limit of open files; see ulimit -n");
        }
        rustix::io::Errno::NFILE => {
            return Some("this client's host is at its limit of open files");
        }
        _ => {}
    }
    None
}
