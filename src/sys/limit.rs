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

/// The error of opening a file now, if the process is out of descriptors. It explains a failure
/// whose cause is known only as text.
pub(crate) fn lack_of_descriptors() -> Option<io::Error> {
    let error = std::fs::File::open("/").err();
    error.filter(|error| reached(error).is_some())
}

/// Names the limit that `error` shows to be reached, if any.
///
/// The command's `doctor` reads these texts.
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
