//! A thread of our own with a runtime in it, for work that the application's must not hold up.
//!
//! It is told nothing but to end. What is still blocking then, such as a name that is looked up, is not
//! waited for.

use crate::error::Error;
use std::thread::Builder;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;

/// The thread; dropping this ends it, and waits for nothing.
#[derive(Debug)]
pub(crate) struct OwnThread {
    runtime: Handle,
    /// Dropped to end the thread.
    _stop: oneshot::Sender<()>,
}

impl OwnThread {
    /// Starts it; names are cut after 15 bytes on Linux.
    ///
    /// # Errors
    /// The system gives no thread, or nothing to wait for sockets with.
    pub(crate) fn start(name: &str) -> Result<Self, Error> {
        let failed = |error: std::io::Error| Error::system(format!("the thread {name}: {error}"));
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel::<()>();
        let serve = move || {
            // Nothing is ever sent: it ends when the other side is dropped.
            runtime.block_on(ended).unwrap_or(());
            runtime.shutdown_background();
        };
        Builder::new()
            .name(name.to_owned())
            .spawn(serve)
            .map_err(failed)?;
        Ok(Self {
            runtime: handle,
            _stop: end,
        })
    }

    /// The runtime that it runs.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
