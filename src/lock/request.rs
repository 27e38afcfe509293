//! The builder for one lock request, and its acquire methods.

use super::guard::Guard;
use super::nesting::Nesting;
use crate::engine::{AcquireRequest, Acquisition, EngineHandle, OnRefusal, Room, Slots};
use crate::error::Error;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::master::Keys;
use crate::quorum::{BadInput, Fanout, Kind, MAX_LABEL_BYTES, Options, WaitPolicy};
use crate::sys::fork::leak_on_fork;
use crate::telemetry::{AcquireTrace, Purpose};
use std::sync::Arc;
use std::time::Duration;

/// A request for a lock; created by [`Redlock::lock`](crate::Redlock::lock).
///
/// By default it waits indefinitely, like a mutex.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run or acquired"]
pub struct Lock {
    engine: Arc<EngineHandle>,
    resources: Keys,
    /// `None` selects the default.
    pub(super) ttl: Option<Duration>,
    wait_policy: WaitPolicy,
    /// Cleared for the command, and for what is left of a long wait: no quarantine shortens those.
    pub(crate) may_fail_early: bool,
    min_validity: Duration,
    watchdog: bool,
    max_hold: Option<Duration>,
    fenced: bool,
    label: Option<Arc<str>>,
    /// An error if two kinds were selected. Setters do not fail.
    kind: Result<Kind, BadInput>,
    pub(super) purpose: Purpose,
    on_refusal: Option<OnRefusal>,
    /// Set if the request is reentrant (R19).
    pub(super) owner: Option<Arc<Nesting>>,
}

/// # Acquiring a guard
impl Lock {
    pub(crate) fn new(engine: Arc<EngineHandle>, resources: Keys) -> Self {
        Self {
            engine,
            resources,
            ttl: None,
            wait_policy: WaitPolicy::Forever,
            may_fail_early: true,
            min_validity: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            fenced: false,
            label: None,
            kind: Ok(Kind::Exclusive),
            purpose: Purpose::Lock,
            on_refusal: None,
            owner: None,
        }
    }

    pub(crate) fn engine(&self) -> &Arc<EngineHandle> {
        &self.engine
    }

    pub(crate) fn resources(&self) -> &Keys {
        &self.resources
    }

    /// Waits for the lock and returns its guard.
    ///
    /// Bind the guard to a name, such as `_guard`. `let _ = …` releases it at once.
    ///
    /// Without [`wait`](Self::wait), there is no limit. A restarted server grants no lock for the
    /// maximum TTL, 60 s by default, so even a free lock can take that long.
    ///
    /// # Errors
    /// - [`ErrorKind::GaveUp`]: the [`wait`](Self::wait) timed out, or a quarantine would outlast
    ///   it; the error describes the conflict.
    /// - [`ErrorKind::Held`], [`ErrorKind::Unreachable`], [`ErrorKind::TooSlow`]: as
    ///   [`try_acquire`](Self::try_acquire), for a wait of zero.
    /// - [`ErrorKind::Unreachable`]: also without waiting, if permanent errors (missing
    ///   permissions, a wrong password) rule out a quorum.
    /// - [`ErrorKind::BadConfiguration`]: a quorum was admitted under another maximum TTL.
    /// - [`ErrorKind::NotALock`]: a quorum stores something other than a lock under the key.
    /// - [`ErrorKind::BadInput`]: the resource, label, TTL, minimum validity or number of permits is
    ///   invalid, or two options cannot be combined.
    /// - [`ErrorKind::Closed`]: the handle or the owner was closed, or the background thread has
    ///   failed.
    /// - [`ErrorKind::Lost`]: the [owner](crate::Owner) has lost this lock and still has guards for
    ///   it.
    ///
    /// # Cancel safety
    /// Dropping the future stops waiting and rolls back any attempt in flight.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let guard = redlock.lock("order:7").acquire().await?;
    /// // The work goes here.
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Give blocking work the guard, so that a timeout or a shutdown cannot release before it has ended.
    /// A `move` closure takes the guard only if it uses it.
    ///
    /// ```no_run
    /// # fn import(_: &quorumlock::Guard) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let guard = redlock.lock("import").acquire().await?;
    /// tokio::task::spawn_blocking(move || import(&guard)).await??;
    /// # Ok(()) }
    /// ```
    pub async fn acquire(self) -> Result<Guard, Error> {
        leak_on_fork(self.acquire_inner()).await
    }

    async fn acquire_inner(self) -> Result<Guard, Error> {
        if let Some(owner) = self.owner.clone() {
            return Box::pin(self.acquire_reentrant(&owner)).await;
        }

        // This stays one function for speed: a nested future is copied twice, and these are
        // kilobytes.
        let core = self.engine.core();
        let ttl = core.ttl(self.ttl);
        let mut trace = AcquireTrace::begin(
            &core.telemetry,
            &self.resources,
            self.purpose,
            ttl,
            self.fenced,
        );
        let prepared = self
            .validate()
            .and_then(|mut request| Ok((Slots::of(core, &mut request)?, request)));
        let (slots, request) = prepared.inspect_err(|error| trace.failed(error))?;

        let mut acquisition = Acquisition {
            room: Room::Slots(None),
            slots: slots.as_ref(),
            core,
            request,
            on_refusal: self.on_refusal.as_ref(),
            trace: &mut trace,
            blocker: None,
        };
        let acquired = match self.wait_policy {
            WaitPolicy::Once if acquisition.request.kind.has_several_holders() => {
                Box::pin(acquisition.try_together()).await
            }
            WaitPolicy::Once => Box::pin(acquisition.try_once()).await,
            policy => acquisition.wait(policy, self.may_fail_early).await,
        };

        let state = acquired.inspect_err(|error| trace.failed(error))?;
        let guard = Guard::new(Arc::clone(&self.engine), state);
        if guard.state().may_span_shards() {
            let checked = Box::pin(guard.state().check_shards()).await;
            checked.inspect_err(|error| trace.failed(error))?;
        }

        trace.acquired(&guard.state().trace, guard.state().valid_until());
        Ok(guard)
    }

    /// Tries once, without waiting for a holder.
    ///
    /// If simultaneous clients split the vote, it retries for a few round trips so that one of them
    /// wins. [`Error::is_split`] reports a split that persists.
    ///
    /// Match on `Ok(_guard)`. `if lock.try_acquire().await.is_ok()` releases before its body runs.
    ///
    /// # Errors
    /// - [`ErrorKind::Held`]: another client holds the resource.
    /// - [`ErrorKind::Unreachable`]: no quorum of masters could be reached.
    /// - [`ErrorKind::TooSlow`]: the quorum came too late for this TTL.
    /// - [`ErrorKind::BadConfiguration`], [`ErrorKind::NotALock`], [`ErrorKind::BadInput`],
    ///   [`ErrorKind::Closed`], [`ErrorKind::Lost`]: as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// Dropping the future rolls back the attempt.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// match redlock.lock("cleanup").try_acquire().await {
    ///     Ok(_guard) => println!("cleaning up"),
    ///     Err(error) if error.is_held() => println!("busy"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn try_acquire(self) -> Result<Guard, Error> {
        self.wait(Duration::ZERO).acquire().await
    }
}

/// # Options
impl Lock {
    /// Sets the maximum time to wait for the lock; zero tries once.
    ///
    /// The roll call of new or emptied masters does not count, up to 6 s with the default settings.
    /// One that goes on for a frozen holder or a detached lock does.
    ///
    /// A wait of at most 15 s fails after about a second if restarted masters are certain to grant
    /// nothing before it ends. [`Error::retry_after`] then says when they will.
    ///
    /// This locks nothing yet: it returns the request, to [`acquire`](Self::acquire) or run.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let guard = redlock.lock("order:7").wait(Duration::from_secs(5)).acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.wait_policy = if at_most.is_zero() {
            WaitPolicy::Once
        } else {
            WaitPolicy::AtMost(at_most)
        };
        self
    }

    /// Sets the key's time to live, in whole milliseconds.
    ///
    /// The default is 30 s, capped by the handle's [maximum TTL](crate::Builder::max_ttl). The
    /// watchdog extends the lock every third of its TTL, so the TTL limits how long the resource
    /// stays locked after a crash, not how long the work may take.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let guard = redlock.lock("leader:mailer").ttl(Duration::from_secs(10)).acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Requires more than this much validity when the guard is returned; zero by default.
    ///
    /// An attempt that leaves less is rolled back and counts as [`ErrorKind::TooSlow`].
    pub fn min_validity(mut self, min_validity: Duration) -> Self {
        self.min_validity = min_validity;
        self
    }

    /// Disables automatic extension, so the lock is lost when its validity ends.
    ///
    /// Dropping the guard still releases the lock. For a cooldown, which must stay until its TTL
    /// ends, give up the guard with [`Guard::into_parts`].
    pub fn without_watchdog(mut self) -> Self {
        self.watchdog = false;
        self
    }

    /// Stops extending the lock after this time, so it is lost when its validity ends.
    ///
    /// This bounds hung work, for which the watchdog would otherwise extend the lock forever.
    /// The lock can outlast this time by up to one TTL.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.max_hold = Some(longest);
        self
    }

    /// Requests a fencing token for each resource.
    ///
    /// The token is greater than all earlier ones for that resource, unless too many masters have
    /// [lost their counters](Guard::fence_may_repeat). So the resource can reject stale holders; see
    /// [`Guard::fence`] and [`guarded`](crate::guarded). Present the token before you read what
    /// decides a write, and with every write.
    ///
    /// It costs a second round trip only if the masters' counters differ. Each fenced resource leaves
    /// a counter on each master, which is permanent unless fencing storage is bounded.
    pub fn fenced(mut self) -> Self {
        self.fenced = true;
        self
    }

    /// Records this process as the [holder](crate::Holder), with a label of at most 512 bytes.
    ///
    /// [`Status::holder`](crate::Status::holder) shows the record, and a refusal of this request
    /// [names the other holder](Error::holder). It costs one background command per master for each
    /// grant, extension and release. A nested request keeps the outer lock's record.
    ///
    /// A lock without a label gets a record only once it has been held for a whole TTL.
    pub fn label(mut self, label: impl AsRef<str>) -> Self {
        self.label = Some(label.as_ref().into());
        self
    }

    /// Requests a read lock, which conflicts only with exclusive locks, those of other libraries included.
    ///
    /// Up to 256 readers hold the resource together, each with its own TTL. While an exclusive request
    /// waits for them, new readers wait too, so a task that nests read locks needs an
    /// [owner](crate::Owner). A shared lock cannot be fenced, labelled, upgraded, or cover a set.
    pub fn shared(mut self) -> Self {
        self.kind = self.kind.and_then(|kind| kind.and(Kind::Shared));
        self
    }

    /// Requests one of a semaphore's `permits`, of which there can be 1 to 256.
    ///
    /// A permit is an ordinary lock on one [slot](Guard::slot). Slot 0 is the resource itself, and slot N
    /// is `RESOURCE#slot:N`; [`Guard::resource`] and fencing tokens refer to that name. If clients disagree
    /// on `permits`, the greatest number is the limit. A permit cannot be shared, reentrant, or cover a set.
    pub fn permits(mut self, permits: usize) -> Self {
        self.kind = self.kind.and_then(|kind| kind.and(Kind::Permit(permits)));
        self
    }

    /// Calls `callback` with the error of each refused attempt, for example to log a long wait.
    ///
    /// It runs in the waiting task and delays the next attempt. It is not called for retries that
    /// only probed one master, for a split vote that did not wait for a slow master, nor while the
    /// request is queued behind other waiters of this handle.
    pub fn on_refusal(mut self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_refusal = Some(OnRefusal::new(callback));
        self
    }

    fn kind(&self) -> Result<Kind, Error> {
        self.kind.clone().map_err(Error::bad_input)
    }

    pub(super) fn check_periodic(&self) -> Result<(), Error> {
        self.kind()?
            .check_periodic(self.options())
            .map_err(Error::bad_input)
    }

    fn options(&self) -> Options {
        Options {
            set: self.resources.len() > 1,
            labelled: self.label.is_some(),
            reentrant: self.owner.is_some(),
            fenced: self.fenced,
        }
    }

    /// Returns the parameters of the first attempt, or what makes this request fail without one.
    pub(super) fn validate(&self) -> Result<AcquireRequest, Error> {
        let core = self.engine.core();
        core.check_open()?;

        let kind = self.kind()?;
        kind.check(self.options()).map_err(Error::bad_input)?;
        let keys = core.keys_of(&self.resources)?;
        if self.label.as_deref().map_or(0, str::len) > MAX_LABEL_BYTES {
            return Err(Error::bad_input(BadInput::LabelTooLong));
        }

        let lease = core.lease(core.ttl(self.ttl))?;
        let least = self.min_validity;
        let most = lease.max_validity();
        if least >= most {
            return Err(Error::bad_input(BadInput::ValidityOutOfReach {
                least,
                most,
            }));
        }

        let unlabelled = || core.settings.identify.then(Arc::default);
        Ok(AcquireRequest {
            resources: self.resources.clone(),
            keys,
            fenced: self.fenced,
            kind,
            purpose: self.purpose,
            slot: None,
            lease,
            min_validity: self.min_validity,
            watchdog: self.watchdog,
            max_hold: self.max_hold,
            label: self.label.clone().or_else(unlabelled),
            budget: core.begin_wait(self.wait_policy, lease.ttl()),
            deadline: None,
            fanout: Fanout::All,
            skips_slow: false,
            awaits_counters: false,
        })
    }
}
