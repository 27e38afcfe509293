//! The handle: requesting, adopting and releasing locks, and shutting down.

use super::builder::{Builder, duplicate};
use super::guard::{Guard, Released};
use super::parts::Parts;
use super::request::Lock;
use crate::PendingCleanup;
use crate::engine::{Attempts, Core, DisabledFeature, EngineHandle, LockState, WakeUps};
use crate::error::Error;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::master::{Key, Keys, MasterAddress};
use crate::quorum::{Hold, bounded_name, bounded_set};
use crate::sys::fork::leak_on_fork;
use crate::sys::{clock, lock};
use crate::telemetry::Stats;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A handle on N independent masters; cheap to clone.
///
/// All clones and their guards share one background thread, one command connection per master, and
/// a pub/sub connection per master while a task waits. A handle works from any tokio runtime that
/// has timers enabled, and outlives the runtime that built it.
///
/// Dropping the last handle or guard blocks for up to 50 ms while deletes are in flight.
/// [`close`](Self::close) takes a timeout instead, and reports what is still pending.
#[derive(Clone, Debug)]
pub struct Redlock {
    engine: Arc<EngineHandle>,
}

/// # Connecting, locking and closing
impl Redlock {
    pub(crate) fn new(engine: Arc<EngineHandle>) -> Self {
        Self { engine }
    }

    /// Connects to masters by URL, with default settings. For a single master, pass `[url]`.
    ///
    /// Returns once a quorum is connected and identified, or after one second. Unreachable masters
    /// are retried in the background. Success does not mean that locks are available: a restarted
    /// server grants none for 60 s.
    ///
    /// The order of the masters must be the same in every process, or contended waits can time out.
    /// So do not pass a `HashSet`.
    ///
    /// # Errors
    /// - [`ErrorKind::BadConfiguration`]: no master, an invalid address, or two addresses of the
    ///   same server.
    /// - [`ErrorKind::System`]: the background thread could not be started.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example() -> anyhow::Result<()> {
    /// use quorumlock::Redlock;
    /// let redlock = Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect<I>(masters: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<MasterAddress>,
    {
        Self::builder().masters(masters).connect().await
    }

    /// Returns a builder, for settings other than the defaults.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(url: &str) -> anyhow::Result<()> {
    /// let redlock = quorumlock::Redlock::builder().master(url).prefix("locks:").connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Creates a request to lock a resource, whose name must not be empty, exceed
    /// [64 KiB](crate::config::MAX_KEY_BYTES) or start with `quorumlock:`.
    ///
    /// Nothing is sent until the request is [run](Lock::run) or [acquired](Lock::acquire).
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let lock = redlock.lock("order:7").wait(Duration::from_secs(5));
    /// lock.while_held(async |_held| println!("one at a time")).await?;
    /// # Ok(()) }
    /// ```
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        Lock::new(Arc::clone(&self.engine), Keys::One(name(resource)))
    }

    /// Creates a request to lock a set of resources atomically: all of them or none.
    ///
    /// Each master gets one command for the whole set, and the order of the names does not matter.
    /// The set conflicts with any lock on one of its members. A set of one is an ordinary lock.
    ///
    /// An empty set or a duplicate name fails with [`ErrorKind::BadInput`] when it is acquired.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let guard = redlock.lock_all(["account:1", "account:2"]).acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(Arc::clone(&self.engine), names(resources))
    }

    /// Rejects new acquisitions and waits for in-flight commands: releases, rollbacks, fencing
    /// counter updates, and the SETs of locks handed over by [`Guard::into_parts`].
    ///
    /// Call it before the process exits. Keys not deleted within `at_most` may remain until they
    /// expire. Existing guards stay valid. Dropping one now blocks until a quorum has released it, for
    /// at most half a second over all guards of the handle.
    ///
    /// **First end the tasks that hold locks**: await them, after aborting any that would not finish.
    /// A guard that is never dropped, as with `process::exit`, leaves its lock until the TTL.
    ///
    /// It neither waits for nor counts a SET that was unanswered when its connection was replaced. If that
    /// arrives after the process has exited, or over three seconds after the last handle was dropped, its
    /// key stays on that master until it expires.
    ///
    /// # Cancel safety
    /// If the future is dropped, the handle stays closed and cleanup continues in the background.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(redlock: quorumlock::Redlock, mut tasks: tokio::task::JoinSet<()>) -> anyhow::Result<()> {
    /// tasks.shutdown().await;
    /// redlock.close(Duration::from_secs(1)).await;
    /// # Ok(()) }
    /// ```
    pub async fn close(&self, at_most: Duration) -> PendingCleanup {
        let core = self.core();
        if core.is_forked() {
            return PendingCleanup::default();
        }
        core.close();
        let end = clock::now().plus(at_most);
        let remaining = core.drain(at_most).await;
        leak_on_fork(core.telemetry.emitted(clock::now().until(end))).await;
        remaining.unwrap_or_default()
    }
}

/// # Locks from another process
impl Redlock {
    /// Takes over a lock from [`Guard::into_parts`], which may come from another process.
    ///
    /// Ownership is confirmed by extending the lock. After that, the watchdog extends it as usual.
    /// The lock keeps its [holder record](crate::Holder), with the label.
    ///
    /// **All adopters of the same parts are one holder.** If a queue delivers them twice, both workers
    /// hold the lock and pass its fence, and the first release ends it for both. Give the effect an
    /// idempotency key, as in the example.
    ///
    /// # Errors
    /// - [`ErrorKind::Lost`]: the token no longer owns the lock.
    /// - [`ErrorKind::BadInput`]: an invalid resource name, token or TTL.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time.
    /// - [`ErrorKind::Closed`]: the handle was closed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock is left to expire, possibly after one extension.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn charge(_idempotency_key: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: quorumlock::Redlock, parts: quorumlock::Parts, order: u64) -> anyhow::Result<()> {
    /// let guard = redlock.adopt(parts).await?;
    /// // The payment service ignores a second request with this key.
    /// charge(&format!("order:{order}")).await?;
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub async fn adopt(&self, parts: Parts) -> Result<Guard, Error> {
        self.core().check_open()?;
        let core = self.core();
        let resources = names(parts.resources());
        let keys = core.keys_of(&resources)?;
        let fences = parts.fences_checked()?;
        let lease = core.lease(core.ttl(parts.requested_ttl()))?;
        let claim = core.claim_by_token(keys, parts.token(), lease.ttl())?;
        claim.adopted.store(true, Ordering::Relaxed);
        core.reachable().await?;
        // This validity is assumed only until the first extension confirms it.
        let now = clock::now();
        let hold = Hold::begin(lease, lease.valid_until(now), true, None, now);
        let mut state = LockState::new(core, resources, claim, hold, now);
        state.fences = fences;
        Guard::adopt(Arc::clone(&self.engine), Arc::new(state)).await
    }

    /// Releases a lock by its owner token, from any process. Keys with another token are left
    /// alone.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an invalid resource name or token.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time; it can be called again.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the deletes are sent even if it is dropped.
    pub async fn release(
        &self,
        resource: impl AsRef<[u8]>,
        token: &str,
    ) -> Result<Released, Error> {
        self.release_all([resource], token).await
    }

    /// As [`release`](Self::release), for several resources that were locked as one.
    ///
    /// # Errors
    /// As [`release`](Self::release). An empty set or a duplicate name is invalid.
    ///
    /// # Cancel safety
    /// As [`release`](Self::release).
    pub async fn release_all<I>(&self, resources: I, token: &str) -> Result<Released, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        self.release_by_token(names(resources), token).await
    }

    async fn release_by_token(&self, resources: Keys, token: &str) -> Result<Released, Error> {
        let core = self.core();
        let max_ttl = self.core().settings.admission.max_ttl;
        let claim = core.claim_by_token(core.stored_keys_of(&resources)?, token, max_ttl)?;
        Released::of(core.release(claim).await?, core, &resources)
    }
}

/// # Statistics
impl Redlock {
    /// Returns the counters of this handle and its clones.
    pub fn stats(&self) -> Stats {
        self.core().telemetry.stats()
    }

    /// Returns how many attempts this handle and its clones have made.
    pub fn attempts(&self) -> Attempts {
        *lock(&self.core().attempts)
    }

    /// Returns whether each master notifies waiters of releases, in the order of the list.
    ///
    /// The ACL user needs `SUBSCRIBE` on the channels `quorumlock:free:*`, and `PUBLISH` there to wake
    /// others. A missing permission shows here while a task waits, and for a minute afterwards.
    pub fn wake_ups(&self) -> Vec<WakeUps> {
        lock(&self.core().advisory.wake_ups).clone()
    }

    /// Returns the advisory features that a master's ACL has forbidden within the last minute.
    pub fn disabled_features(&self) -> Vec<DisabledFeature> {
        self.core().advisory.disabled_features()
    }

    /// Waits until a quorum is connected and admitted; an error names two entries that reach one server.
    pub(crate) async fn connected(&self, grace: Duration) -> Result<(), Error> {
        let core = self.core();
        let grace = grace.min(core.settings.connect_timeout / 10);
        let entry = |master: usize| (master, &*core.addresses[master]);
        match core.connected(grace).await? {
            Some((one, other)) => Err(duplicate(entry(one), entry(other))),
            None => Ok(()),
        }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        self.engine.core()
    }

    pub(crate) fn engine(&self) -> &Arc<EngineHandle> {
        &self.engine
    }
}

pub(super) fn name(resource: impl AsRef<[u8]>) -> Key {
    bounded_name(resource.as_ref()).into()
}

pub(super) fn names(resources: impl IntoIterator<Item: AsRef<[u8]>>) -> Keys {
    Keys::of(bounded_set(resources))
}
