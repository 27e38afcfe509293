//! An acquisition in progress. Python can read its latest refusal, and cancel it at any point.

use crate::error::Failure;
use crate::guard::Guard;
use crate::operation::Operation;
use crate::process::locked;
use crate::request::Request;
use pyo3::prelude::*;
use quorumlock::any::{self, Locks};
use quorumlock::{Answer, Error, FaultKind};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Notify;

#[pyclass(frozen, generic)]
pub(crate) struct Acquisition {
    #[pyo3(get)]
    operation: Py<Operation>,
    progress: Arc<Progress>,
}

/// What an acquisition has seen so far.
#[derive(Default)]
pub(crate) struct Progress {
    refusal: Mutex<Option<Error>>,
    refused: Notify,
    guard: OnceLock<Guard>,
}

impl Progress {
    pub(crate) fn handle_refusal(&self, error: &Error) {
        *locked(&self.refusal) = Some(error.clone());
        self.refused.notify_one();
    }

    /// Remembers the lock, so that it can be released if it never reaches the caller.
    pub(crate) fn keep(&self, guard: Guard) -> Guard {
        self.guard.get_or_init(|| guard).share()
    }

    /// Acquires the lock, but fails at the first outage instead of waiting for the masters to return.
    pub(crate) async fn acquire_unless_down(
        self: &Arc<Self>,
        request: Request,
        locks: &Locks,
    ) -> Result<any::Guard, Failure> {
        let lock = request.build(locks, Arc::clone(self))?;
        tokio::select! {
            biased;
            acquired = lock.acquire() => Ok(acquired?),
            error = self.outage() => Err(error.into()),
        }
    }

    /// Waits for a refusal by masters that failed, other than by being quarantined.
    async fn outage(&self) -> Error {
        let failed = |answer: &Answer| matches!(answer, Answer::Failed(fault) if fault.kind() != FaultKind::Quarantined);
        loop {
            self.refused.notified().await;
            if let Some(error) = locked(&self.refusal).clone()
                && error.is_unreachable()
                && error.masters().iter().any(|master| failed(master.answer()))
            {
                return error;
            }
        }
    }
}

impl Acquisition {
    pub(crate) fn new<F, T>(
        py: Python<'_>,
        start: impl FnOnce(Arc<Progress>) -> F,
    ) -> PyResult<Self>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let progress = Arc::<Progress>::default();
        let operation = Operation::new(start(Arc::clone(&progress)));
        Ok(Self {
            operation: Py::new(py, operation)?,
            progress,
        })
    }
}

#[pymethods]
impl Acquisition {
    /// Returns why the latest attempt failed.
    fn refusal(&self) -> Option<Failure> {
        locked(&self.progress.refusal).clone().map(Failure::from)
    }

    /// Ends the wait, or releases the lock if it was acquired.
    fn abandon(&self) {
        self.operation.get().close();
        if let Some(guard) = self.progress.guard.get() {
            guard.abandon();
        }
    }
}
