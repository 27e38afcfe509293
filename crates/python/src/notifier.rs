//! Tells Python which operations to poll again.
//!
//! A thread blocks on a condition variable, which needs no descriptor. An event loop watches one socket
//! for all of its operations. A key is the number by which Python identifies an operation.

use crate::process::{ProcessLocal, locked};
use pyo3::prelude::*;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex};
use std::task::{Wake, Waker};
use std::time::Duration;

/// A forked child leaks the notifiers of its parent instead of closing their sockets: a process that
/// daemonizes closes all descriptors itself, and may have reused their numbers.
#[pyclass(frozen)]
pub(crate) struct Notifier(ProcessLocal<Arc<Channel>>);

struct Channel {
    ready: Mutex<Vec<usize>>,
    changed: Condvar,
    /// The ends for writing and for reading.
    sockets: Option<(UnixStream, UnixStream)>,
}

#[pymethods]
impl Notifier {
    /// If the process is out of descriptors, the notifier gets no socket even if one was requested.
    #[new]
    #[pyo3(signature = (*, socket = false))]
    fn new(socket: bool) -> Self {
        Self(ProcessLocal::new(Arc::new(Channel {
            ready: Mutex::default(),
            changed: Condvar::new(),
            sockets: socket.then(socket_pair).flatten(),
        })))
    }

    /// Returns the descriptor that is readable while there are keys to take.
    fn descriptor(&self) -> Option<RawFd> {
        let (_, reader) = self.0.peek()?.sockets.as_ref()?;
        Some(reader.as_raw_fd())
    }

    fn notify(&self, key: usize) {
        self.waker(key).wake();
    }

    /// Returns the keys reported since the last call.
    fn take(&self) -> Vec<usize> {
        let Some(channel) = self.0.peek() else {
            return Vec::new();
        };
        if let Some(mut reader) = channel.sockets.as_ref().map(|(_, reader)| reader) {
            drop(reader.read(&mut [0; 4096]));
        }
        std::mem::take(&mut locked(&channel.ready))
    }

    /// As `take`, but first waits for a key without the GIL. Signals do not end the wait.
    fn wait(&self, py: Python<'_>, milliseconds: u64) -> Vec<usize> {
        if let Some(channel) = self.0.peek() {
            let (limit, changed) = (Duration::from_millis(milliseconds), &channel.changed);
            py.detach(|| {
                drop(
                    changed
                        .wait_timeout_while(locked(&channel.ready), limit, |keys| keys.is_empty()),
                );
            });
        }
        self.take()
    }
}

impl Notifier {
    pub(crate) fn waker(&self, key: usize) -> Waker {
        match self.0.peek() {
            Some(channel) => Waker::from(Arc::new(Notify(Arc::clone(channel), key))),
            None => Waker::noop().clone(),
        }
    }
}

fn socket_pair() -> Option<(UnixStream, UnixStream)> {
    let (writer, reader) = UnixStream::pair().ok()?;
    writer.set_nonblocking(true).ok()?;
    reader.set_nonblocking(true).ok()?;
    Some((writer, reader))
}

struct Notify(Arc<Channel>, usize);

impl Wake for Notify {
    fn wake(self: Arc<Self>) {
        let Self(channel, key) = &*self;
        locked(&channel.ready).push(*key);
        match channel.sockets.as_ref().map(|(writer, _)| writer) {
            // A full socket is readable already.
            Some(mut writer) => drop(writer.write(&[0])),
            None => channel.changed.notify_one(),
        }
    }
}
