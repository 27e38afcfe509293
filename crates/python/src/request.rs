//! Translates a lock's options into the library's request.

use crate::error::Failure;
use crate::guard::Guard;
use crate::settings::With;
use pyo3::prelude::*;
use quorumlock::any::{self, Lock, Locks};
use quorumlock::{Election, Period, PeriodState};
use std::time::Duration;

/// `quorumlock._request.Request`.
#[derive(FromPyObject)]
pub(crate) struct Request {
    resources: Vec<Vec<u8>>,
    ttl: Option<Duration>,
    wait: Option<Duration>,
    min_validity: Option<Duration>,
    max_hold: Option<Duration>,
    fenced: bool,
    watchdog: bool,
    shared: bool,
    permits: Option<usize>,
    label: Option<String>,
    once_per: Option<Duration>,
    offset: Option<Duration>,
    at_most_once: bool,
    campaign: bool,
}

impl Request {
    pub(crate) fn period(&self) -> Result<Option<Period>, Failure> {
        let Some(length) = self.once_per else {
            return Ok(None);
        };
        let period = Period::current(length, self.offset.unwrap_or_default())?;
        Ok(Some(if self.at_most_once {
            period.at_most_once()
        } else {
            period
        }))
    }

    pub(crate) async fn acquire(
        self,
        locks: &Locks,
        period: Option<Period>,
    ) -> Result<Guard, Failure> {
        if let (true, [name], Some(label)) = (self.campaign, &*self.resources, &self.label) {
            let election = locks
                .election(name)?
                .with(self.ttl, Election::ttl)
                .with(self.wait, Election::wait);
            let guard = election.campaign(label).await?.into_guard();
            return Ok(Guard::new(any::Guard::Redlock(guard), None));
        }
        let guard = self.build(locks)?.acquire().await?;
        let Some(period) = period else {
            return Ok(Guard::new(guard, None));
        };
        let state = guard.begin_period(period).await?;
        if state == PeriodState::Done {
            drop(guard.release().await);
            return Err(Failure::new(
                "AlreadyDone",
                "the job has already run in this period",
            ));
        }
        Ok(Guard::new(guard, Some((period, state))))
    }

    fn build(self, locks: &Locks) -> Result<Lock, Failure> {
        if self.once_per.is_some() && !matches!(locks, Locks::Redlock(_)) {
            return Err(Failure::needs_redis("once_per"));
        }
        let mut lock = match (locks, &*self.resources) {
            (_, [resource]) => locks.lock(resource),
            (Locks::Redlock(redlock), resources) => redlock.lock_all(resources).into(),
            _ => return Err(Failure::needs_redis("locking several resources")),
        };
        if !self.watchdog {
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
            .with(self.permits, Lock::permits)
            .with(self.label, Lock::label)
            .with(self.ttl, Lock::ttl)
            .with(self.wait, Lock::wait)
            .with(self.min_validity, Lock::min_validity)
            .with(self.max_hold, Lock::max_hold))
    }
}
