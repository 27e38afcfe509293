//! Runs blocking work beside the event loop.

use std::io;
use std::thread::Builder;

use tokio::sync::oneshot::{Receiver, channel};

/// Starts `job` on a thread of its own. Tokio's `spawn_blocking` would panic where this fails.
pub(crate) fn run<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (sender, result) = channel();
    Builder::new().spawn(move || drop(sender.send(job())))?;
    Ok(result)
}
