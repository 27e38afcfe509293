//! The blocking lock request.
//!
//! The caller has no runtime, so methods that wait enter the engine's to use its timers.

use super::guard::{Guard, Held};
use crate::lock::{finish_job, finish_period};
use crate::sys::executor::wait;
use crate::{Error, Job, Period, PeriodRun, RunError};
use std::time::{Duration, SystemTime};

/// A request for a lock; see [`quorumlock::Lock`](crate::Lock).
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run or acquired"]
pub struct Lock {
    lock: crate::Lock,
}

impl Lock {
    pub(super) fn new(lock: crate::Lock) -> Self {
        Self { lock }
    }

    /// As [`Lock::ttl`](crate::Lock::ttl).
    pub fn ttl(self, ttl: Duration) -> Self {
        self.map(|lock| lock.ttl(ttl))
    }

    /// As [`Lock::wait`](crate::Lock::wait).
    ///
    /// This locks nothing yet: it returns the request, to [`acquire`](Self::acquire) or run.
    pub fn wait(self, at_most: Duration) -> Self {
        self.map(|lock| lock.wait(at_most))
    }

    /// As [`Lock::min_validity`](crate::Lock::min_validity).
    pub fn min_validity(self, min_validity: Duration) -> Self {
        self.map(|lock| lock.min_validity(min_validity))
    }

    /// As [`Lock::without_watchdog`](crate::Lock::without_watchdog).
    pub fn without_watchdog(self) -> Self {
        self.map(crate::Lock::without_watchdog)
    }

    /// As [`Lock::label`](crate::Lock::label).
    pub fn label(self, label: impl AsRef<str>) -> Self {
        self.map(|lock| lock.label(label))
    }

    /// As [`Lock::max_hold`](crate::Lock::max_hold).
    pub fn max_hold(self, longest: Duration) -> Self {
        self.map(|lock| lock.max_hold(longest))
    }

    /// As [`Lock::fenced`](crate::Lock::fenced).
    pub fn fenced(self) -> Self {
        self.map(crate::Lock::fenced)
    }

    /// As [`Lock::shared`](crate::Lock::shared).
    pub fn shared(self) -> Self {
        self.map(crate::Lock::shared)
    }

    /// As [`Lock::permits`](crate::Lock::permits).
    pub fn permits(self, permits: usize) -> Self {
        self.map(|lock| lock.permits(permits))
    }

    /// As [`Lock::on_refusal`](crate::Lock::on_refusal). The callback runs on the waiting thread.
    pub fn on_refusal(self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.map(|lock| lock.on_refusal(callback))
    }

    /// Blocks until the lock is acquired, as [`Lock::acquire`](crate::Lock::acquire).
    ///
    /// Bind the guard to a name, such as `_guard`. `let _ = …` releases it at once.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn acquire(self) -> Result<Guard, Error> {
        let _timers = self.lock.engine().runtime().enter();
        wait(self.lock.clone().acquire()).map(Guard::new)
    }

    /// Tries once, as [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// Match on `Ok(_guard)`. `if lock.try_acquire().is_ok()` releases before its body runs.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn try_acquire(self) -> Result<Guard, Error> {
        let _timers = self.lock.engine().runtime().enter();
        wait(self.lock.clone().try_acquire()).map(Guard::new)
    }

    /// As [`run`](Self::run), with a plain [`Error`]; see [`Lock::while_held`](crate::Lock::while_held).
    ///
    /// The work's own error is inside the `Ok`, so `if let Err(…)` misses it. Check both, as with `??`.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn while_held<F, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(&Held) -> T,
    {
        let guard = self.acquire()?;
        run_while_held(&guard, work)
            .and_then(|output| RunError::judge(guard.release(), output))
            .map_err(|error| guard.explain(error))
    }

    /// Acquires the lock, runs the work on this thread, and releases.
    ///
    /// The lock is extended while the work runs. If it is lost, **the work continues**, because a
    /// thread cannot be cancelled. It should check [`is_held`](crate::Held::is_held) before each
    /// step, and sleep with [`lost_within`](Held::lost_within). `Ok` means, as for
    /// [`Lock::run`](crate::Lock::run), that the work finished within the validity.
    ///
    /// # Errors
    /// - [`RunError::NotAcquired`]: as [`acquire`](Self::acquire); the work did not start.
    /// - [`RunError::Lost`]: the lock was lost; contains the output unless the work never started.
    pub fn run<F, T>(self, work: F) -> Result<T, RunError<T>>
    where
        F: FnOnce(&Held) -> T,
    {
        let guard = self.acquire().map_err(RunError::NotAcquired)?;
        let output = run_while_held(&guard, work)?;
        RunError::judge(guard.release(), output)
    }

    /// As [`run`](Self::run), for work that can fail; see [`Lock::try_run`](crate::Lock::try_run).
    ///
    /// # Errors
    /// The work's error, or a [`RunError`] converted with `From`.
    pub fn try_run<F, T, E>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(&Held) -> Result<T, E>,
        E: From<RunError<T>>,
    {
        RunError::flatten(self.lock.resources().clone(), self.run(work))
    }

    /// As [`while_held`](Self::while_held), once per period; see
    /// [`Lock::while_held_once`](crate::Lock::while_held_once).
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn while_held_once<F, T, E>(
        self,
        period: Period,
        work: F,
    ) -> Result<Result<Option<PeriodRun<T>>, E>, Error>
    where
        F: FnOnce(&Held) -> Result<T, E>,
    {
        let Job::Due { guard, may_repeat } = self.acquire_if_due(period)? else {
            return Ok(Ok(None));
        };

        let result = run_while_held(&guard, work).map_err(|error| guard.explain(error))?;
        wait(finish_job(&guard.guard, period, may_repeat, result))
    }

    /// As [`try_run`](Self::try_run), once per period; see [`Lock::run_once`](crate::Lock::run_once).
    ///
    /// Any `Ok` records the period, even `Ok(Err(_))`, so flatten a nested result inside the work.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn run_once<F, T, E>(self, period: Period, work: F) -> Result<Option<PeriodRun<T>>, E>
    where
        F: FnOnce(&Held) -> Result<T, E>,
        E: From<RunError<T>>,
    {
        let resources = self.lock.resources().clone();
        let job = self.acquire_if_due(period);
        let Job::Due { guard, may_repeat } = job.map_err(RunError::NotAcquired)? else {
            return Ok(None);
        };
        let output = RunError::flatten(resources, run_while_held(&guard, work))?;
        wait(finish_period(&guard.guard, period, may_repeat, output)).map(Some)
    }

    /// As [`Lock::acquire_if_due`](crate::Lock::acquire_if_due).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn acquire_if_due(self, period: Period) -> Result<Job<Guard>, Error> {
        let _timers = self.lock.engine().runtime().enter();
        Ok(wait(self.lock.clone().acquire_if_due(period))?.map(Guard::new))
    }

    /// As [`Lock::forget_period`](crate::Lock::forget_period).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn forget_period(self) -> Result<Option<SystemTime>, Error> {
        let _timers = self.lock.engine().runtime().enter();
        wait(self.lock.clone().forget_period())
    }

    fn map(self, change: impl FnOnce(crate::Lock) -> crate::Lock) -> Self {
        Self {
            lock: change(self.lock),
        }
    }
}

fn run_while_held<T>(guard: &Guard, work: impl FnOnce(&Held) -> T) -> Result<T, RunError<T>> {
    // The validity may have ended since the acquisition (rule R8 in `VERIFICATION.md`).
    if let loss @ Some(_) = guard.loss() {
        return Err(RunError::Lost { loss, output: None });
    }
    let output = work(guard.held());
    match guard.loss() {
        loss @ Some(_) => Err(RunError::Lost {
            loss,
            output: Some(output),
        }),
        None => Ok(output),
    }
}
