//! A request for a lock, built by chaining, and the wait that ends in a guard.

use super::guard::Guard;
use super::nesting::{Asked, Nesting};
use super::wait::{Acquisition, OnRefusal};
use crate::engine::{AcquireRequest, Core, EngineHandle};
use crate::error::Error;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::master::Keys;
use crate::quorum::{Approach, BadInput, Lease, Patience};
use crate::telemetry::AcquireTrace;
use std::sync::Arc;
use std::time::Duration;

/// A request for a lock; made by [`Redlock::lock`](crate::Redlock::lock).
///
/// Waits for ever unless told otherwise, as a mutex does.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run or acquired"]
pub struct Lock {
    engine: Arc<EngineHandle>,
    resources: Keys,
    /// None if it was not asked for.
    ttl: Option<Duration>,
    patience: Patience,
    least: Duration,
    watchdog: bool,
    max_hold: Option<Duration>,
    fenced: bool,
    on_refusal: Option<OnRefusal>,
    /// The owner that asks, if one does (R19).
    owner: Option<Arc<Nesting>>,
}

impl Lock {
    pub(crate) fn new(engine: Arc<EngineHandle>, resources: Keys) -> Self {
        Self {
            engine,
            resources,
            ttl: None,
            patience: Patience::Forever,
            least: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            fenced: false,
            on_refusal: None,
            owner: None,
        }
    }

    /// Makes it the request of an owner.
    pub(super) fn through(mut self, owner: Arc<Nesting>) -> Self {
        self.owner = Some(owner);
        self
    }

    pub(crate) fn engine(&self) -> &Arc<EngineHandle> {
        &self.engine
    }

    /// Sets the lifetime that the masters give the key; 30 s by default.
    ///
    /// Where the handle's [longest TTL](crate::Builder::longest_ttl) is shorter, that is the default.
    /// Whole milliseconds count. The watchdog extends it at a third, so it bounds how long the
    /// resource stays locked after a crash, not how long the work may take.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Waits at most so long for the lock; zero tries once.
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.patience = if at_most.is_zero() {
            Patience::Once
        } else {
            Patience::AtMost(at_most)
        };
        self
    }

    /// Asks for a validity above this at the moment of the hand-over; zero by default.
    ///
    /// A quorum that leaves less is no lock: it is rolled back, and the attempt was too slow.
    pub fn min_validity(mut self, least: Duration) -> Self {
        self.least = least;
        self
    }

    /// Does not extend the lock: it is lost when its validity ends.
    pub fn without_watchdog(mut self) -> Self {
        self.watchdog = false;
        self
    }

    /// Extends the lock no more after this time, so that it is lost when its validity ends.
    ///
    /// A bound for work that hangs; without it a watchdog extends for ever.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.max_hold = Some(longest);
        self
    }

    /// Asks for a fencing number with the lock, for each resource its own.
    ///
    /// The number is greater than every one given for that resource before, and the resource can
    /// refuse what comes with an older one ([`Guard::fence`]; `quorumlock::guarded`). It takes
    /// no more round trips as long as the masters' counters agree, and a second one where not.
    /// Each resource that was ever fenced leaves a counter on each master.
    pub fn fenced(mut self) -> Self {
        self.fenced = true;
        self
    }

    /// Tells `heard` who is in the way of a long wait, each time that the masters were asked together.
    ///
    /// It is called by the task that waits, between two attempts, which it holds up for as long as
    /// it runs. Attempts between those, which one master refused alone, are not told. Who stands behind
    /// others of this process makes no attempt, and hears nothing.
    pub fn on_refusal(mut self, heard: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_refusal = Some(OnRefusal::new(heard));
        self
    }

    /// Waits for the lock, and hands it over.
    ///
    /// # Errors
    /// - [`ErrorKind::GaveUp`]: the bound set by [`wait`](Self::wait) passed; the error says who
    ///   was in the way.
    /// - [`ErrorKind::Held`], [`ErrorKind::Unreachable`], [`ErrorKind::TooSlow`]: as
    ///   [`try_acquire`](Self::try_acquire), for a wait of zero.
    /// - [`ErrorKind::Unreachable`]: also at once, where the failures of a quorum cannot pass by
    ///   waiting (no rights, wrong password).
    /// - [`ErrorKind::BadConfiguration`]: a quorum was admitted under another longest TTL.
    /// - [`ErrorKind::NotALock`]: a quorum holds something under the key that is no lock.
    /// - [`ErrorKind::BadInput`]: the resource, TTL or least validity can never be right.
    /// - [`ErrorKind::Closed`]: the handle or the owner was closed, or the watchdog has died.
    /// - [`ErrorKind::Lost`]: the [owner](crate::Owner) that asks has lost the lock, and guards
    ///   of it are still there.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the wait, and rolls back what was sent.
    pub async fn acquire(self) -> Result<Guard, Error> {
        let patience = self.patience;
        self.acquire_with(patience).await
    }

    /// Tries once, without waiting for a holder.
    ///
    /// If simultaneous clients split the vote, it retries for a few round trips so that one of them
    /// wins. [`Error::is_split`] reports a split that persists.
    ///
    /// # Errors
    /// - [`ErrorKind::Held`]: somebody else holds the resource.
    /// - [`ErrorKind::Unreachable`]: no quorum of masters could be reached.
    /// - [`ErrorKind::TooSlow`]: the quorum came too late for this TTL.
    /// - [`ErrorKind::BadConfiguration`], [`ErrorKind::NotALock`], [`ErrorKind::BadInput`],
    ///   [`ErrorKind::Closed`], [`ErrorKind::Lost`]: as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// Dropping the future rolls back what was sent.
    pub async fn try_acquire(self) -> Result<Guard, Error> {
        self.acquire_with(Patience::Once).await
    }

    async fn acquire_with(self, patience: Patience) -> Result<Guard, Error> {
        match self.owner.clone() {
            Some(owner) => Box::pin(self.acquire_through(&owner, patience)).await,
            None => self.acquire_plain(patience).await,
        }
    }

    /// Acquires as anybody does who holds nothing.
    pub(super) async fn acquire_plain(self, patience: Patience) -> Result<Guard, Error> {
        let core = self.engine.core();
        let mut trace = AcquireTrace::begin(
            &core.telemetry,
            &self.resources,
            core.ttl(self.ttl),
            self.fenced,
        );
        let acquired = self.acquire_traced(patience, &mut trace).await;
        match acquired.as_ref().map(Guard::state) {
            Ok(state) => {
                trace.acquired(&state.trace, state.valid_until());
            }
            Err(error) => trace.failed(error.kind()),
        }
        acquired
    }

    async fn acquire_traced(
        &self,
        patience: Patience,
        trace: &mut AcquireTrace,
    ) -> Result<Guard, Error> {
        let core = self.engine.core();
        core.check_open()?;
        let request = AcquireRequest {
            resources: self.resources.clone(),
            keys: core.keys_of(&self.resources)?,
            fenced: self.fenced,
            lease: self.checked_lease(core)?,
            min_validity: self.least,
            watchdog: self.watchdog,
            max_hold: self.max_hold,
            deadline: None,
            approach: Approach::Together,
        };
        let acquisition = Acquisition {
            core,
            request,
            on_refusal: self.on_refusal.as_ref(),
            trace,
        };
        let state = acquisition.run(patience).await?;
        Ok(Guard::new(Arc::clone(&self.engine), state))
    }

    /// What an owner's lock must be like for this request to nest in it.
    pub(super) fn asked(&self) -> Result<Asked, Error> {
        let core = self.engine.core();
        core.check_open()?;
        let keys = core.keys_of(&self.resources)?;
        self.checked_lease(core)?;
        Ok(Asked {
            resources: self.resources.clone(),
            keys,
            ttl: self.ttl,
            least: self.least,
            fenced: self.fenced,
        })
    }

    fn checked_lease(&self, core: &Core) -> Result<Lease, Error> {
        let lease = core.lease(core.ttl(self.ttl))?;
        if self.least >= lease.most_validity() {
            return Err(Error::bad_input(BadInput::ValidityOutOfReach {
                least: self.least,
                most: lease.most_validity(),
            }));
        }
        Ok(lease)
    }
}
