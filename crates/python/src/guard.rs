//! A held lock of either backend.

use crate::error::Failure;
use crate::hints::with_arguments;
use crate::operation::Operation;
use crate::process::{ProcessLocal, is_exiting, runtime};
use crate::request::from_seconds;
use crate::status::unix_time;
use pyo3::prelude::*;
use quorumlock::__private::{Text, age_past_ttl, connection_limit, renew, show_resource};
use quorumlock::guarded::Proof;
use quorumlock::{Period, Released, any};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinError;

#[pyclass(frozen)]
pub(crate) struct Guard {
    inner: Arc<any::Guard>,
    job: Option<Job>,
    /// Whether a release has begun, or has been left to another guard.
    ending: Arc<AtomicBool>,
    /// A second reference to `inner`. It is leaked at exit and in a forked child, so that the guard's
    /// destructor does not release the lock there.
    owner: ProcessLocal<Arc<any::Guard>>,
}

/// The periodic job that a lock was acquired for.
#[derive(Clone, Copy)]
pub(crate) struct Job {
    pub(crate) period: Period,
    pub(crate) may_repeat: bool,
}

impl Guard {
    pub(crate) fn new(guard: any::Guard, job: Option<Job>) -> Self {
        let inner = Arc::new(guard);
        Self {
            owner: ProcessLocal::new(Arc::clone(&inner)),
            inner,
            job,
            ending: Arc::default(),
        }
    }

    /// Returns another reference to the same lock.
    pub(crate) fn share(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            job: self.job,
            ending: Arc::clone(&self.ending),
            owner: match self.owner.peek() {
                Some(guard) => ProcessLocal::new(Arc::clone(guard)),
                None => ProcessLocal::EMPTY,
            },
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

    /// Returns the seconds since the grant, once they amount to a whole TTL.
    fn age_past_ttl(&self) -> Option<f64> {
        age_past_ttl(&self.inner).map(|age| age.as_secs_f64())
    }

    /// Returns each fenced resource with its fencing token and its owner token.
    fn fences(&self) -> Vec<(Vec<u8>, u64, &str)> {
        let token = self.inner.token();
        let fields = |proof: Proof| (proof.resource().to_vec(), proof.fence().number(), token);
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

    fn take_notices(&self) -> Vec<String> {
        match &*self.inner {
            any::Guard::Redlock(guard) => guard.take_notices().iter().map(with_arguments).collect(),
            any::Guard::Postgres(guard) => guard.take_notices(),
            _ => Vec::new(),
        }
    }

    fn period_start(&self) -> Option<f64> {
        self.job.map(|job| unix_time(job.period.start()))
    }

    fn job_may_repeat(&self) -> bool {
        self.job.is_some_and(|job| job.may_repeat)
    }

    fn loss(&self) -> Option<Failure> {
        loss(&self.inner.held())
    }

    /// Waits until the hold is over, and fails if it was lost.
    fn ended(&self) -> Operation {
        let held = self.inner.held();
        Operation::new(async move {
            held.ended().await;
            loss(&held).map_or(Ok(()), Err)
        })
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

    /// Turns the watchdog on or off, and starts one extension, which fails only if the lock is lost.
    #[pyo3(signature = (*, watchdog, max_hold = None))]
    fn renew(&self, watchdog: bool, max_hold: Option<f64>) -> PyResult<Operation> {
        let max_hold = from_seconds(max_hold)?;
        let guard = Arc::clone(&self.inner);
        Ok(Operation::started(async move {
            renew(&guard, watchdog, max_hold).await;
            loss(&guard.held()).map_or(Ok(()), Err)
        })?)
    }

    /// Returns a guard for the same lock, which the tethers of this one no longer release.
    fn transfer(&self) -> Self {
        self.ending.store(true, Ordering::Relaxed);
        let mut successor = self.share();
        successor.ending = Arc::default();
        successor
    }

    /// How many locks the client can hold at once, if each takes a connection.
    fn connection_limit(&self) -> Option<usize> {
        match self.inner.held() {
            any::Held::Postgres(held) => Some(connection_limit(&held)),
            _ => None,
        }
    }

    /// Starts the release, which fails unless the lock was held until now.
    ///
    /// If a periodic job has `finished`, its period is recorded first. If that fails but the lock
    /// was not lost, the operation's value is the error text.
    #[pyo3(signature = (*, finished = false))]
    fn release(&self, finished: bool) -> PyResult<Operation> {
        let guard = Arc::clone(&self.inner);
        let operation = match self.job.filter(|_| finished && guard.loss().is_none()) {
            None => {
                Operation::started(async move { release(&guard).await.map(|()| None::<String>) })?
            }
            Some(job) => {
                // A task of its own, so that it reaches the release even if the caller is interrupted.
                let task = runtime()?.spawn(async move {
                    let recorded = guard.complete_period(job.period).await;
                    match (release(&guard).await, recorded) {
                        (Err(failure), _) if failure.is_loss() => Err(failure),
                        (_, Err(unrecorded)) => Ok(Some(with_arguments(&unrecorded))),
                        (released, Ok(())) => released.map(|()| None),
                    }
                });
                let failed = |error: JoinError| Err(Failure::new("Error", error.to_string()));
                Operation::new(async move { task.await.unwrap_or_else(failed) })
            }
        };
        self.ending.store(true, Ordering::Relaxed);
        Ok(operation)
    }

    /// Releases in the background, unless a release has begun.
    ///
    /// Does nothing in a forked child, or at exit, when a daemon thread may still be working.
    pub(crate) fn abandon(&self) {
        if self.owner.peek().is_some() && !self.ending.load(Ordering::Relaxed) && !is_exiting() {
            drop(self.release(false));
        }
    }

    /// Stops the watchdog of a lock whose key `quorumlock.compat` has deleted.
    fn mark_released(&self) {
        if let any::Guard::Redlock(guard) = &*self.inner {
            guard.mark_released();
            self.ending.store(true, Ordering::Relaxed);
        }
    }

    /// Protects a lock without a watchdog that Python has dropped, also after this process has ended.
    fn mark_handed_over(&self) {
        if let any::Guard::Redlock(guard) = &*self.inner {
            guard.mark_handed_over();
        }
    }

    fn tether(&self) -> Tether {
        Tether(self.share())
    }
}

/// A drop guard for Python: deallocating it calls `abandon`, which no signal handler can interrupt.
#[pyclass(frozen)]
pub(crate) struct Tether(Guard);

impl Drop for Tether {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

async fn release(guard: &any::Guard) -> Result<(), Failure> {
    let earlier_loss = loss(&guard.held());
    let released = guard.release().await;
    earlier_loss.map_or(Ok(()), Err)?;
    match released? {
        Released::WasOurs => Ok(()),
        Released::NoLongerOurs => Err(lost(&guard.held(), "the loss was detected on release")),
    }
}

fn loss(held: &any::Held) -> Option<Failure> {
    match held {
        any::Held::Redlock(held) => held.loss_error().map(Failure::from),
        any::Held::Postgres(held) => held.loss_error().map(Failure::from),
        _ => (held.loss()).map(|loss| lost(held, &loss.to_string())),
    }
}

fn lost(held: &any::Held, reason: &str) -> Failure {
    let resource = match held {
        any::Held::Postgres(held) => show_resource(held),
        _ => format!("{:?}", Text(held.resource())),
    };
    Failure::new(
        "LockLost",
        format!("the lock on {resource} was lost: {reason}"),
    )
}
