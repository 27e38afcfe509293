//! The blocking handle and owner.

use super::election::Election;
use super::guard::Guard;
use super::request::Lock;
use crate::sys::executor::wait;
use crate::{Attempts, Builder, Diagnosis, Error, Fence, MasterAddress, MasterAnswer, Membership};
use crate::{Parts, PendingCleanup, Released, Restarts, Stats, Status, WakeUps};
use std::time::Duration;

/// A handle on N independent masters; see [`quorumlock::Redlock`](crate::Redlock).
///
/// Cheap to clone. All clones and their guards share one background thread, which stops when the
/// last of them is dropped.
#[derive(Clone, Debug)]
pub struct Redlock {
    redlock: crate::Redlock,
}

impl Redlock {
    /// As [`Redlock::connect`](crate::Redlock::connect).
    ///
    /// # Errors
    /// The same as for the method that it wraps.
    pub fn connect<I>(masters: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<MasterAddress>,
    {
        Self::connect_with(Self::builder().masters(masters))
    }

    /// Returns a builder for [`connect_with`](Self::connect_with) and
    /// [`build_with`](Self::build_with).
    pub fn builder() -> Builder {
        crate::Redlock::builder()
    }

    /// As [`Builder::connect`].
    ///
    /// # Errors
    /// The same as for the method that it wraps.
    pub fn connect_with(settings: Builder) -> Result<Self, Error> {
        wait(settings.connect()).map(|redlock| Self { redlock })
    }

    /// As [`Builder::build`]: without waiting for any master.
    ///
    /// # Errors
    /// The same as for the method that it wraps.
    pub fn build_with(settings: Builder) -> Result<Self, Error> {
        settings.build().map(|redlock| Self { redlock })
    }

    /// As [`Redlock::lock`](crate::Redlock::lock).
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        Lock::new(self.redlock.lock(resource))
    }

    /// As [`Redlock::lock_all`](crate::Redlock::lock_all).
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(self.redlock.lock_all(resources))
    }

    /// As [`Redlock::election`](crate::Redlock::election).
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election(self.redlock.election(name))
    }

    /// As [`Redlock::owner`](crate::Redlock::owner).
    pub fn owner(&self) -> Owner {
        Owner {
            owner: self.redlock.owner(),
        }
    }

    /// As [`Redlock::adopt`](crate::Redlock::adopt).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn adopt(&self, parts: Parts) -> Result<Guard, Error> {
        wait(self.redlock.adopt(parts)).map(Guard::new)
    }

    /// As [`Redlock::release`](crate::Redlock::release).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn release(&self, resource: impl AsRef<[u8]>, token: &str) -> Result<Released, Error> {
        self.release_all([resource], token)
    }

    /// As [`Redlock::release_all`](crate::Redlock::release_all).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn release_all<I>(&self, resources: I, token: &str) -> Result<Released, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        wait(self.redlock.release_all(resources, token))
    }

    /// As [`Redlock::force_release`](crate::Redlock::force_release), which breaks mutual exclusion.
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn force_release(&self, resource: impl AsRef<[u8]>) -> Result<Vec<MasterAnswer>, Error> {
        wait(self.redlock.force_release(resource))
    }

    /// As [`Redlock::raise_fence`](crate::Redlock::raise_fence).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn raise_fence(&self, resource: impl AsRef<[u8]>, seen: Fence) -> Result<(), Error> {
        wait(self.redlock.raise_fence(resource, seen))
    }

    /// As [`Redlock::status`](crate::Redlock::status).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, Error> {
        wait(self.redlock.status(resource))
    }

    /// As [`Redlock::status_all`](crate::Redlock::status_all).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn status_all<I>(&self, resources: I) -> Result<Vec<Status>, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        wait(self.redlock.status_all(resources))
    }

    /// As [`Redlock::stats`](crate::Redlock::stats).
    pub fn stats(&self) -> Stats {
        self.redlock.stats()
    }

    /// As [`Redlock::attempts`](crate::Redlock::attempts).
    pub fn attempts(&self) -> Attempts {
        self.redlock.attempts()
    }

    /// As [`Redlock::wake_ups`](crate::Redlock::wake_ups).
    pub fn wake_ups(&self) -> Vec<WakeUps> {
        self.redlock.wake_ups()
    }

    /// As [`Redlock::memberships`](crate::Redlock::memberships).
    pub fn memberships(&self) -> Vec<Membership> {
        self.redlock.memberships()
    }

    /// As [`Redlock::diagnose`](crate::Redlock::diagnose).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn diagnose(&self, restarts: Restarts) -> Result<Vec<Diagnosis>, Error> {
        self.block_on(self.redlock.diagnose(restarts))
    }

    /// As [`Redlock::admit_masters`](crate::Redlock::admit_masters).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn admit_masters(&self, which: &[usize]) -> Result<Vec<MasterAnswer>, Error> {
        self.block_on(self.redlock.admit_masters(which))
    }

    /// As [`Redlock::repair_masters`](crate::Redlock::repair_masters).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn repair_masters(&self) -> Result<Vec<MasterAnswer>, Error> {
        self.block_on(self.redlock.repair_masters())
    }

    /// As [`Redlock::repair_masters_accepting_loss`](crate::Redlock::repair_masters_accepting_loss).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn repair_masters_accepting_loss(&self) -> Result<Vec<MasterAnswer>, Error> {
        self.block_on(self.redlock.repair_masters_accepting_loss())
    }

    /// As [`Redlock::set_max_ttl`](crate::Redlock::set_max_ttl).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn set_max_ttl(&self, ttl: Duration) -> Result<Vec<MasterAnswer>, Error> {
        self.block_on(self.redlock.set_max_ttl(ttl))
    }

    /// As [`Redlock::bound_fence_storage`](crate::Redlock::bound_fence_storage).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn bound_fence_storage(&self) -> Result<Vec<MasterAnswer>, Error> {
        self.block_on(self.redlock.bound_fence_storage())
    }

    /// As [`Redlock::disabled_features`](crate::Redlock::disabled_features).
    pub fn disabled_features(&self) -> Vec<crate::DisabledFeature> {
        self.redlock.disabled_features()
    }

    /// As [`Redlock::close`](crate::Redlock::close).
    pub fn close(&self, at_most: Duration) -> PendingCleanup {
        self.block_on(self.redlock.close(at_most))
    }

    /// Blocks on a future that may need Tokio's timers.
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _timers = self.redlock.engine().runtime().enter();
        wait(future)
    }
}

/// Shares an async handle, such as one on in-memory masters, with synchronous code.
impl From<crate::Redlock> for Redlock {
    fn from(redlock: crate::Redlock) -> Self {
        Self { redlock }
    }
}

/// An identity for reentrant locking; see [`quorumlock::Owner`](crate::Owner).
///
/// Share one between functions that call each other and lock the same resource.
#[derive(Clone, Debug)]
pub struct Owner {
    owner: crate::Owner,
}

impl Owner {
    /// As [`Owner::lock`](crate::Owner::lock).
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        Lock::new(self.owner.lock(resource))
    }

    /// As [`Owner::lock_all`](crate::Owner::lock_all).
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(self.owner.lock_all(resources))
    }

    /// As [`Owner::close`](crate::Owner::close).
    pub fn close(&self) {
        self.owner.close();
    }
}
