//! Starts the engine thread, and stops it when the last handle or guard is dropped.

use super::driver::serve;
use super::shared::{Core, Message, Settings};
use crate::error::Error;
use crate::master::Endpoint;
use std::sync::{Arc, mpsc};
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, LocalOptions};
use tokio::sync::mpsc::unbounded_channel;

/// How long dropping the last handle blocks for unacknowledged deletes (R22).
const DROP_TIMEOUT: Duration = Duration::from_millis(50);

/// Keeps the engine thread running. Every client handle and guard shares one.
#[derive(Debug)]
pub(crate) struct EngineHandle {
    core: Arc<Core>,
    runtime: Handle,
    /// `None` if the engine is a task of a test's runtime.
    thread: Option<ThreadId>,
}

impl EngineHandle {
    /// Starts the thread, which connects to `masters` (endpoint and display name) in the background.
    pub(crate) fn start(
        settings: Settings,
        masters: Vec<(Endpoint, String)>,
    ) -> Result<Self, Error> {
        let failed = |error| Error::system(format!("cannot start the background thread: {error}"));
        let (endpoints, addresses) = masters.into_iter().unzip();
        let (sender, requests) = unbounded_channel();
        let core = Arc::new(Core::new(settings, addresses, sender));
        let (started, start) = mpsc::channel();
        let shared = Arc::clone(&core);

        #[cfg(test)]
        if crate::sys::simulated::is_active() {
            // The engine's tasks end with it, as they do with its thread.
            let tasks = tokio::task::LocalSet::new();
            let engine = serve(shared, endpoints, requests);
            let host = crate::sys::simulated::Thread::of_engine();
            tokio::task::spawn_local(host.run(async move { tasks.run_until(engine).await }));
            return Ok(Self {
                core,
                runtime: Handle::current(),
                thread: None,
            });
        }

        #[cfg(feature = "testing")]
        if crate::sys::runtime_time::is_followed() {
            // Paused time advances whenever its runtime is idle, so the engine must be part of it.
            // That runtime has one thread, which the wrapper checks.
            tokio::spawn(async move {
                let engine = async move {
                    let tasks = tokio::task::LocalSet::new();
                    tasks.run_until(serve(shared, endpoints, requests)).await
                };
                send_wrapper::SendWrapper::new(engine).await
            });
            return Ok(Self {
                core,
                runtime: Handle::current(),
                thread: None,
            });
        }

        let run = move || {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build_local(LocalOptions::default());
            let runtime = match runtime {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(error))),
            };
            drop(started.send(Ok(runtime.handle().clone())));

            // The last handle's `drop` waits for this to be dropped, so keep it until the shutdown.
            let _stopped = runtime.block_on(serve(shared, endpoints, requests));
            // Closes the sockets.
            runtime.shutdown_background();
        };

        let thread = crate::sys::thread::spawn("quorumlock", run);
        let thread = thread.map_err(failed)?.thread().id();
        core.drop_wait.set_sender(thread);
        let runtime = start
            .recv()
            .unwrap_or_else(|gone| Err(std::io::Error::other(gone)));
        Ok(Self {
            core,
            runtime: runtime.map_err(failed)?,
            thread: Some(thread),
        })
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// The engine's runtime, whose timers serve callers that have no runtime of their own.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }
}

impl Drop for EngineHandle {
    fn drop(&mut self) {
        let (stopped, wait) = mpsc::channel();
        // A forked child has no engine thread, and the engine thread cannot wait for itself.
        if !self.core.is_forked()
            && self.core.requests.send(Message::Stop(stopped)).is_ok()
            && self.thread.is_some_and(|id| id != thread::current().id())
        {
            wait.recv_timeout(DROP_TIMEOUT).unwrap_or_default();
        }
    }
}
