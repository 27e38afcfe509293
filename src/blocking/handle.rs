//! The handle and its owners, for code without async.

use super::guard::Guard;
use super::request::Lock;
use super::worker::Worker;
use crate::quorum::{bounded_name, bounded_set};
use crate::{Builder, Error, Fence, MasterAddress, MasterAnswer};
use crate::{Parts, Released, Remaining, Status};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// A handle on N independent masters; see [`quorumlock::Redlock`](crate::Redlock).
///
/// Cheap to clone. All clones, and the guards acquired through them, share one more thread than an
/// async handle has; it ends with the last of them.
#[derive(Clone, Debug)]
pub struct Redlock {
    // Dropped before the thread that carries what its drop still sends.
    redlock: crate::Redlock,
    worker: Arc<Worker>,
}

impl Redlock {
    /// As [`Redlock::connect`](crate::Redlock::connect).
    ///
    /// # Errors
    /// As there, and where the system gives no thread.
    pub fn connect<I>(masters: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<MasterAddress>,
    {
        Self::connect_with(Self::builder().masters(masters))
    }

    /// Settings beyond a list of URLs, for [`connect_with`](Self::connect_with) and
    /// [`build_with`](Self::build_with).
    pub fn builder() -> Builder {
        crate::Redlock::builder()
    }

    /// As [`Builder::connect`].
    ///
    /// # Errors
    /// As there, and where the system gives no thread.
    pub fn connect_with(settings: Builder) -> Result<Self, Error> {
        let worker = Worker::start()?;
        let redlock = worker.run(settings.connect())??;
        Ok(Self { redlock, worker })
    }

    /// As [`Builder::build`]: without waiting for any master.
    ///
    /// # Errors
    /// As there, and where the system gives no thread.
    pub fn build_with(settings: Builder) -> Result<Self, Error> {
        let redlock = settings.build()?;
        let worker = Worker::start()?;
        Ok(Self { redlock, worker })
    }

    /// As [`Redlock::lock`](crate::Redlock::lock).
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        Lock::new(self.redlock.lock(resource), Arc::clone(&self.worker))
    }

    /// As [`Redlock::lock_all`](crate::Redlock::lock_all).
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(self.redlock.lock_all(resources), Arc::clone(&self.worker))
    }

    /// As [`Redlock::owner`](crate::Redlock::owner).
    pub fn owner(&self) -> Owner {
        Owner {
            owner: self.redlock.owner(),
            worker: Arc::clone(&self.worker),
        }
    }

    /// As [`Redlock::adopt`](crate::Redlock::adopt).
    ///
    /// # Errors
    /// As there.
    pub fn adopt(&self, parts: Parts) -> Result<Guard, Error> {
        let guard = self.run(|redlock| async move { redlock.adopt(parts).await })??;
        Ok(Guard::new(guard, Arc::clone(&self.worker)))
    }

    /// As [`Redlock::release`](crate::Redlock::release).
    ///
    /// # Errors
    /// As there.
    pub fn release(&self, resource: impl AsRef<[u8]>, token: &str) -> Result<Released, Error> {
        self.release_all([resource], token)
    }

    /// As [`Redlock::release_all`](crate::Redlock::release_all).
    ///
    /// # Errors
    /// As there.
    pub fn release_all<I>(&self, resources: I, token: &str) -> Result<Released, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        let (names, token) = (bounded_set::<Vec<u8>>(resources), token.to_owned());
        self.run(|redlock| async move { redlock.release_all(names, &token).await })?
    }

    /// As [`Redlock::force_release`](crate::Redlock::force_release), which breaks mutual exclusion.
    ///
    /// # Errors
    /// As there.
    pub fn force_release(&self, resource: impl AsRef<[u8]>) -> Result<Vec<MasterAnswer>, Error> {
        let name = bounded_name(resource.as_ref()).to_vec();
        self.run(|redlock| async move { redlock.force_release(name).await })?
    }

    /// As [`Redlock::raise_fence`](crate::Redlock::raise_fence).
    ///
    /// # Errors
    /// As there.
    pub fn raise_fence(&self, resource: impl AsRef<[u8]>, seen: Fence) -> Result<(), Error> {
        let name = bounded_name(resource.as_ref()).to_vec();
        self.run(|redlock| async move { redlock.raise_fence(name, seen).await })?
    }

    /// As [`Redlock::status`](crate::Redlock::status).
    ///
    /// # Errors
    /// As there.
    pub fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, Error> {
        let name = bounded_name(resource.as_ref()).to_vec();
        self.run(|redlock| async move { redlock.status(name).await })?
    }

    /// As [`Redlock::status_all`](crate::Redlock::status_all).
    ///
    /// # Errors
    /// As there.
    pub fn status_all<I>(&self, resources: I) -> Result<Vec<Status>, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        let names = bounded_set::<Vec<u8>>(resources);
        self.run(|redlock| async move { redlock.status_all(names).await })?
    }

    /// As [`Redlock::close`](crate::Redlock::close).
    pub fn close(&self, at_most: Duration) -> Remaining {
        // On the thread, whose timer bounds it. In a fork there is none, and nothing to drain.
        self.run(|redlock| async move { redlock.close(at_most).await })
            .unwrap_or_default()
    }

    fn run<F, W>(&self, work: F) -> Result<W::Output, Error>
    where
        F: FnOnce(crate::Redlock) -> W,
        W: Future + Send + 'static,
        W::Output: Send + 'static,
    {
        self.worker.run(work(self.redlock.clone()))
    }
}

/// Whoever may acquire again what it holds; see [`quorumlock::Owner`](crate::Owner).
///
/// Where one thread's functions call each other, each with its own lock on the same resource, an
/// owner that they share lets them.
#[derive(Clone, Debug)]
pub struct Owner {
    owner: crate::Owner,
    worker: Arc<Worker>,
}

impl Owner {
    /// As [`Owner::lock`](crate::Owner::lock).
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        Lock::new(self.owner.lock(resource), Arc::clone(&self.worker))
    }

    /// As [`Owner::lock_all`](crate::Owner::lock_all).
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(self.owner.lock_all(resources), Arc::clone(&self.worker))
    }

    /// As [`Owner::close`](crate::Owner::close).
    pub fn close(&self) {
        self.owner.close();
    }
}
