//! Translates a lock's options into the library's request.

use crate::acquisition::Progress;
use crate::error::Failure;
use crate::guard::{Guard, Job};
use crate::resource::Resource;
use crate::settings::With;
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorumlock::any::{self, Lock, Locks};
use quorumlock::{Election, Period, Schedule};
use std::sync::Arc;
use std::time::Duration;

/// The attributes of a `quorumlock._options._request.Request`. `Redlock.lock` documents the options.
#[derive(Default)]
pub(crate) struct Request {
    resources: Vec<Resource>,
    pub(crate) ttl: Option<Duration>,
    wait: Option<Duration>,
    min_validity: Option<Duration>,
    max_hold: Option<Duration>,
    fenced: bool,
    watchdog: Option<bool>,
    shared: bool,
    permits: Option<usize>,
    label: Option<String>,
    once_per: Option<Duration>,
    /// `once_per` if it was given as `day`, `week` or `month`.
    calendar: Option<String>,
    time_zone: Option<String>,
    offset: Option<Duration>,
    at_most_once: bool,
    /// Whether the request is a candidacy in an election.
    campaign: bool,
}

impl FromPyObject<'_, '_> for Request {
    type Error = PyErr;

    /// Reads only the attributes that the instance has, since most requests set few options.
    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let attributes = object.getattr(intern!(object.py(), "__dict__"))?;

        let mut request = Self::default();
        for (name, value) in attributes.cast::<PyDict>()? {
            match name.extract()? {
                "resources" => request.resources = value.extract()?,
                "ttl" => request.ttl = from_seconds(value.extract()?)?,
                "wait" => request.wait = from_seconds(value.extract()?)?,
                "min_validity" => request.min_validity = from_seconds(value.extract()?)?,
                "max_hold" => request.max_hold = from_seconds(value.extract()?)?,
                "fenced" => request.fenced = value.extract()?,
                "watchdog" => request.watchdog = value.extract()?,
                "shared" => request.shared = value.extract()?,
                "permits" => request.permits = value.extract()?,
                "label" => request.label = value.extract()?,
                "once_per" => request.once_per = value.extract()?,
                "calendar" => request.calendar = value.extract()?,
                "time_zone" => request.time_zone = value.extract()?,
                "offset" => request.offset = value.extract()?,
                "at_most_once" => request.at_most_once = value.extract()?,
                "campaign" => request.campaign = value.extract()?,
                _ => {} // Only Python uses it.
            }
        }
        Ok(request)
    }
}

/// Rounds to microseconds like a `timedelta`, so that a rounding error cannot exceed the maximum TTL.
pub(crate) fn from_seconds(seconds: Option<f64>) -> PyResult<Option<Duration>> {
    let rounded = seconds.map(|seconds| (seconds * 1e6).round_ties_even() / 1e6);
    let duration = rounded.map(Duration::try_from_secs_f64).transpose();
    duration.map_err(|error| PyValueError::new_err(error.to_string()))
}

impl Request {
    pub(crate) fn period(&self) -> Result<Option<Period>, Failure> {
        let schedule = match (&self.calendar, self.once_per) {
            (Some(unit), _) => unit.parse()?,
            (None, Some(length)) => Schedule::every(length),
            (None, None) => return Ok(None),
        };
        let period = schedule
            .with(self.offset, Schedule::offset)
            .with(self.time_zone.clone(), Schedule::time_zone)
            .current()?;
        Ok(Some(if self.at_most_once {
            period.at_most_once()
        } else {
            period
        }))
    }

    /// The rarer futures are boxed, since every acquisition would otherwise copy their size.
    pub(crate) async fn acquire(
        self,
        locks: &Locks,
        period: Option<Period>,
        caller: Option<usize>,
        progress: Arc<Progress>,
    ) -> Result<Guard, Failure> {
        if let (true, [resource], Some(label)) = (self.campaign, &*self.resources, &self.label) {
            let election = locks
                .election(resource.name())?
                .with(self.ttl, Election::ttl)
                .with(self.wait, Election::wait);
            let guard = Box::pin(election.campaign(label)).await?.into_guard();
            return Ok(Guard::new(any::Guard::Redlock(guard), None));
        }
        let lock = match (self.build(locks, progress)?, caller) {
            (Lock::Postgres(lock), Some(caller)) => lock.caller(caller).into(),
            (lock, _) => lock,
        };
        let Some(period) = period else {
            return Ok(Guard::new(lock.acquire().await?, None));
        };
        match Box::pin(lock.acquire_if_due(period)).await? {
            quorumlock::Job::Due {
                guard, may_repeat, ..
            } => Ok(Guard::new(guard, Some(Job { period, may_repeat }))),
            quorumlock::Job::Done { .. } => Err(Failure::new(
                "AlreadyDone",
                "the job has already run in this period, or a later period is recorded",
            )),
        }
    }

    pub(crate) fn build(self, locks: &Locks, progress: Arc<Progress>) -> Result<Lock, Failure> {
        let mut lock = match (locks, &*self.resources) {
            (Locks::Postgres(postgres), [Resource::Advisory(key)]) => postgres.lock(key).into(),
            (_, [resource]) => locks.lock(resource.name()),
            (Locks::Redlock(redlock), resources) => {
                let names = resources.iter().map(Resource::name);
                redlock.lock_all(names).into()
            }
            _ => return Err(Failure::needs_redis("locking several resources")),
        };
        if self.watchdog == Some(false) {
            let Lock::Redlock(redis) = lock else {
                return Err(Failure::needs_redis("watchdog=False"));
            };
            lock = redis.without_watchdog().into();
        }
        if self.fenced {
            lock = lock.fenced();
        }
        if self.shared {
            lock = lock.shared();
        }
        Ok(lock
            .on_refusal(move |error| progress.handle_refusal(error))
            .with(self.permits, Lock::permits)
            .with(self.label, Lock::label)
            .with(self.ttl, Lock::ttl)
            .with(self.wait, Lock::wait)
            .with(self.min_validity, Lock::min_validity)
            .with(self.max_hold, Lock::max_hold))
    }
}
