//! Translates a lock's options into the library's request.

use crate::error::Failure;
use crate::settings::With;
use pyo3::prelude::*;
use quorumlock::any::{Lock, Locks};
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
}

impl Request {
    pub(crate) fn build(self, locks: &Locks) -> Result<Lock, Failure> {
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
        Ok(lock
            .with(self.ttl, Lock::ttl)
            .with(self.wait, Lock::wait)
            .with(self.min_validity, Lock::min_validity)
            .with(self.max_hold, Lock::max_hold))
    }
}
