//! A background thread with its own runtime, which the application cannot stall.

use crate::error::Error;
use std::thread::ThreadId;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;

/// Dropping this stops the thread without joining it.
#[derive(Debug)]
pub(super) struct OwnThread {
    runtime: Handle,
    pub(super) id: ThreadId,
    /// Dropped to end the thread.
    _stop: oneshot::Sender<()>,
}

impl OwnThread {
    /// Starts the thread. Linux truncates its name to 15 bytes.
    ///
    /// # Errors
    /// The thread or the runtime's I/O driver could not be created.
    pub(super) fn start(name: &str) -> Result<Self, Error> {
        let failed = |error: std::io::Error| Error::system(format!("the thread {name}: {error}"));
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel::<()>();
        let serve = move || {
            // Nothing is ever sent: it ends when the other side is dropped.
            runtime.block_on(ended).unwrap_or(());
            // A custom TLS connector may have started blocking tasks.
            runtime.shutdown_background();
        };
        let thread = crate::sys::thread::spawn(name, serve).map_err(failed)?;
        Ok(Self {
            runtime: handle,
            id: thread.thread().id(),
            _stop: end,
        })
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
