//! A future that Python polls, and the socket that tells it when to poll again.

use crate::error::Failure;
use crate::process::{ProcessLocal, locked, runtime};
use futures_util::future::BoxFuture;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::io::Write;
use std::os::fd::{IntoRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// Converts a result. That may run Python code, so it happens after the mutex is unlocked.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>>>;

#[pyclass(frozen, generic)]
pub(crate) struct Operation(Mutex<ProcessLocal<BoxFuture<'static, Output>>>);

impl Operation {
    pub(crate) fn new<T: for<'py> IntoPyObject<'py> + 'static>(
        future: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Self {
        Self(Mutex::new(ProcessLocal::new(Box::pin(async {
            let result = future.await;
            Box::new(|py: Python<'_>| result?.into_py_any(py)) as Output
        }))))
    }
}

#[pymethods]
impl Operation {
    /// Returns `(result,)`, or `None` and reports `key` to the notifier when there is progress.
    fn poll(
        &self,
        py: Python<'_>,
        notifier: &Notifier,
        key: usize,
    ) -> PyResult<Option<(Py<PyAny>,)>> {
        let waker = Waker::from(Arc::new(Notify(Arc::clone(&notifier.0), key)));
        let polled = {
            let runtime = runtime()?;
            let _timers = runtime.enter();
            let mut context = Context::from_waker(&waker);
            let mut future = locked(&self.0);
            future
                .get()
                .map(|future| future.as_mut().poll(&mut context))
        };
        match polled {
            Some(Poll::Pending) => Ok(None),
            Some(Poll::Ready(output)) => {
                self.close();
                Ok(Some((output(py)?,)))
            }
            None => Err(PyRuntimeError::new_err(
                "the operation has ended, or was started before a fork",
            )),
        }
    }

    /// Drops the future, which rolls back an unfinished acquisition.
    fn close(&self) {
        *locked(&self.0) = ProcessLocal::EMPTY;
    }
}

#[pyclass(frozen)]
pub(crate) struct Notifier(Arc<Channel>);

struct Channel {
    socket: UnixStream,
    ready: Mutex<Vec<usize>>,
}

/// Creates a notifier and the socket that it makes readable. The caller owns the descriptor.
#[pyfunction]
pub(crate) fn notifier() -> PyResult<(Notifier, RawFd)> {
    let (socket, reader) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;
    let ready = Mutex::default();
    Ok((
        Notifier(Arc::new(Channel { socket, ready })),
        reader.into_raw_fd(),
    ))
}

#[pymethods]
impl Notifier {
    /// Returns the keys reported since the last call.
    fn take(&self) -> Vec<usize> {
        std::mem::take(&mut locked(&self.0.ready))
    }
}

struct Notify(Arc<Channel>, usize);

impl Wake for Notify {
    fn wake(self: Arc<Self>) {
        let Self(channel, key) = &*self;
        locked(&channel.ready).push(*key);
        // A full socket is readable already, and nobody waits on a closed one.
        drop((&channel.socket).write(&[0]));
    }
}
