//! A held lock of either backend.

use crate::error::Failure;
use crate::operation::Operation;
use crate::process::ProcessLocal;
use pyo3::prelude::*;
use quorumlock::guarded::Proof;
use quorumlock::{Period, PeriodState, Released, any};
use std::sync::Arc;
use std::time::Duration;

#[pyclass(frozen)]
pub(crate) struct Guard {
    inner: Arc<any::Guard>,
    period: Option<(Period, PeriodState)>,
    /// Leaking this reference keeps the destructor from releasing the lock at exit.
    _owner: ProcessLocal<Arc<any::Guard>>,
}

impl Guard {
    pub(crate) fn new(guard: any::Guard, period: Option<(Period, PeriodState)>) -> Self {
        let inner = Arc::new(guard);
        Self {
            _owner: ProcessLocal::new(Arc::clone(&inner)),
            inner,
            period,
        }
    }
}

#[pymethods]
impl Guard {
    fn token(&self) -> &str {
        self.inner.token()
    }

    fn remaining(&self) -> f64 {
        self.inner.remaining().as_secs_f64()
    }

    fn is_held(&self) -> bool {
        self.inner.is_held()
    }

    /// Returns each fenced resource with its fencing token.
    fn fences(&self) -> Vec<(Vec<u8>, u64)> {
        let fields = |proof: Proof| (proof.resource().to_vec(), proof.fence().number());
        match &*self.inner {
            any::Guard::Redlock(guard) => {
                let proofs = guard.resources().filter_map(|name| guard.proof_of(name));
                proofs.map(fields).collect()
            }
            guard => guard.proof().into_iter().map(fields).collect(),
        }
    }

    fn fence_may_repeat(&self) -> bool {
        self.inner.fence_may_repeat()
    }

    fn slot(&self) -> Option<usize> {
        self.inner.slot()
    }

    fn period_is_unknown(&self) -> bool {
        matches!(self.period, Some((_, PeriodState::Unknown)))
    }

    /// Records a periodic job as done, unless it lost its lock.
    fn complete_period(&self) -> Option<Operation> {
        let (period, _) = self.period.filter(|_| self.inner.loss().is_none())?;
        let guard = Arc::clone(&self.inner);
        Some(Operation::new(async move {
            Ok(guard.complete_period(period).await?)
        }))
    }

    /// Raises `LockLost` if the lock was lost.
    fn check(&self) -> Result<(), Failure> {
        check(&self.inner)
    }

    fn lost(&self) -> Operation {
        let held = self.inner.held();
        Operation::new(async move { Ok(held.lost().await.to_string()) })
    }

    fn extend(&self, span: Duration) -> Operation {
        let guard = Arc::clone(&self.inner);
        Operation::new(async move {
            match &*guard {
                any::Guard::Redlock(guard) => Ok(guard.extend(span).await?.as_secs_f64()),
                _ => Err(Failure::needs_redis("extend()")),
            }
        })
    }

    /// Releases the lock, and raises `LockLost` unless it was held until now.
    fn release(&self) -> Operation {
        let guard = Arc::clone(&self.inner);
        Operation::new(async move {
            let was_held = check(&guard);
            let released = guard.release().await;
            was_held?;
            match released? {
                Released::WasOurs => Ok(()),
                Released::NoLongerOurs => Err(lost(&guard, "the loss was detected on release")),
            }
        })
    }
}

fn check(guard: &any::Guard) -> Result<(), Failure> {
    let failure = match guard {
        any::Guard::Redlock(guard) => guard.loss_error().map(Failure::from),
        any::Guard::Postgres(guard) => guard.loss_error().map(Failure::from),
        _ => guard.loss().map(|loss| lost(guard, &loss.to_string())),
    };
    failure.map_or(Ok(()), Err)
}

fn lost(guard: &any::Guard, reason: &str) -> Failure {
    let name = String::from_utf8_lossy(guard.resource());
    Failure::new(
        "LockLost",
        format!("the lock on {name:?} was lost: {reason}"),
    )
}
