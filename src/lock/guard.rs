//! The guard of a held lock: inspection, extension and release.

use super::held::Held;
use super::nesting::{Left, Share};
use super::parts::Parts;
use crate::engine::{Core, EngineHandle, LockState, Report};
use crate::error::{Error, ErrorKind};
use crate::master::{Keys, Text};
use crate::quorum::{BadInput, ExtendOutcome, Lease, Loss, Options, ReleaseOutcome};
use crate::sys::fork::{LeakOnFork, leak_on_fork};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The result of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Released {
    /// A quorum of masters still had our token, and deleted it. Or the only master has just been
    /// flushed, and the key would have been put back.
    WasOurs,
    /// The lock was already lost: fewer than a quorum of masters still had our token.
    NoLongerOurs,
}

impl Released {
    pub(super) fn of(report: Report, core: &Core, resources: &Keys) -> Result<Self, Error> {
        let (outcome, answers) = report;
        match outcome {
            ReleaseOutcome::WasOurs => Ok(Self::WasOurs),
            ReleaseOutcome::NoLongerOurs => Ok(Self::NoLongerOurs),
            ReleaseOutcome::Unconfirmed => {
                Err(core.error(ErrorKind::Unreachable, resources, answers))
            }
        }
    }
}

/// A held lock.
///
/// Dropping the guard releases the lock in the background, even outside a runtime, during runtime
/// shutdown, in an aborted task or while panicking. Call [`release`](Self::release) to get the
/// result. To leave the lock until it expires, as a cooldown, call [`into_parts`](Self::into_parts).
/// After [`close`](crate::Redlock::close), the drop blocks briefly for its release.
///
/// Unless [disabled](crate::Lock::without_watchdog), a watchdog extends the lock every third of its
/// TTL. [`lost`](Self::lost) resolves when ownership is no longer certain.
#[must_use = "dropping the guard releases the lock immediately"]
pub struct Guard {
    pub(super) view: Held,
    /// Set by the first release that was confirmed.
    released: OnceLock<Released>,
    /// Serializes releases; a concurrent second one would find the key missing and report a loss.
    releasing: tokio::sync::Mutex<()>,
    /// Skips the release on drop, as after `into_parts`.
    detached: bool,
    /// Set if the lock is reentrant (R19). Boxed because most locks are not.
    share: Option<Box<Share>>,
    engine: Arc<EngineHandle>,
}

/// # Holding and releasing
impl Guard {
    pub(crate) fn new(engine: Arc<EngineHandle>, state: Arc<LockState>) -> Self {
        Self {
            view: Held { state, names: None },
            released: OnceLock::new(),
            releasing: tokio::sync::Mutex::new(()),
            detached: false,
            share: None,
            engine,
        }
    }

    /// Confirms an adopted lock by extending it. A failure deletes nothing, since the token may still
    /// be in use elsewhere.
    pub(super) async fn adopt(
        engine: Arc<EngineHandle>,
        state: Arc<LockState>,
    ) -> Result<Self, Error> {
        let mut guard = Self::new(engine, state);
        guard.detached = true;
        guard.extend_by(guard.state().lease()).await?;
        guard.detached = false;
        guard.state().activate();
        Ok(guard)
    }

    /// Makes this one of the guards of a reentrant lock. `names` are the resources that it asked
    /// for.
    pub(super) fn with_share(mut self, share: Share, names: &Keys) -> Self {
        self.view.names = (self.state().resources != *names).then(|| names.clone());
        self.share = Some(Box::new(share));
        self
    }

    pub(crate) fn state(&self) -> &Arc<LockState> {
        &self.view.state
    }

    /// Releases the lock and reports whether it was still held.
    ///
    /// Returns as soon as a quorum has deleted the key, or too many masters lack it to form a
    /// quorum. The remaining deletes finish in the background. After an `Ok`, further calls return
    /// the same result.
    ///
    /// If an [owner](crate::Owner) has other guards for the lock, nothing is sent, and the result
    /// is `WasOurs` unless the lock is lost.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`]: too few masters replied within the attempt timeout. The lock
    ///   is no longer held and its keys are still being deleted; the call can be retried.
    /// - [`ErrorKind::Lost`]: called in a fork of the process that acquired the lock.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the deletes are sent even if it is dropped. The call can be
    /// repeated.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// if guard.release().await? == quorumlock::Released::NoLongerOurs {
    ///     println!("another client may have done the work too");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use = "the release may report that the lock was already lost"]
    pub fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send + '_ {
        self.release_inner()
    }

    /// Whether the lock is still valid. This reads the local clock and does no I/O.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// anyhow::ensure!(guard.is_held(), "the lock was lost");
    /// # Ok(()) }
    /// ```
    pub fn is_held(&self) -> bool {
        !self.is_released() && self.state().is_held()
    }

    /// Waits until the lock is lost and returns the reason; see [`Held::lost`].
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the loss.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// # async fn work() {}
    /// tokio::select! {
    ///     biased;
    ///     loss = guard.lost() => return Err(loss.into()),
    ///     () = work() => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn lost(&self) -> Loss {
        self.view.lost().await
    }

    /// Returns a read-only view to pass to the work that runs under the lock.
    ///
    /// The view does not keep the lock. Give the guard itself to work on another task or thread.
    ///
    /// For an [owner](crate::Owner)'s guards, the view reflects the lock that they share.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// let held = guard.held();
    /// tokio::spawn(async move { held.ended().await });
    /// # Ok(()) }
    /// ```
    pub fn held(&self) -> Held {
        self.view.clone()
    }

    /// The remaining validity: how much longer the holder may rely on the lock.
    ///
    /// Zero once the lock is lost or released.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// # async fn query() {}
    /// tokio::time::timeout(guard.remaining(), query()).await?;
    /// # Ok(()) }
    /// ```
    pub fn remaining(&self) -> Duration {
        if self.is_released() {
            return Duration::ZERO;
        }
        self.state().remaining()
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.state().loss()
    }

    /// As [`Held::loss_error`].
    pub fn loss_error(&self) -> Option<Error> {
        self.view.loss_error()
    }

    /// Extends the lock to at least `span` from now and returns the remaining validity.
    ///
    /// An extension never shortens the lock. If it times out, the validity is unchanged and the
    /// call can be retried. `span` must not exceed the handle's maximum TTL; near that limit the
    /// validity falls short of it by the drift allowance and the round trip.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: `span` is zero or above the maximum TTL, or
    ///   [`max_hold`](crate::Lock::max_hold) has passed.
    /// - [`ErrorKind::Lost`]: the lock was lost or released; this is final.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time; the lock may still be held.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock may still be extended.
    ///
    /// # Examples
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(guard: quorumlock::Guard) -> anyhow::Result<()> {
    /// guard.extend(Duration::from_secs(45)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn extend(&self, span: Duration) -> Result<Duration, Error> {
        let core = &self.state().core;
        if self.is_held() && !self.state().may_extend() {
            return Err(Error::bad_input(BadInput::PastLongestHold));
        }
        core.lease(span)?;
        // Add the drift allowance and the timeout, up to the maximum TTL.
        let quorum_config = &core.settings.quorum_config;
        let config = &core.settings.admission;
        let ttl = quorum_config.ttl_to_leave(span, config.drift, config.max_ttl);
        self.extend_by(core.lease(ttl)?).await
    }
}

/// # Details and hand-over
impl Guard {
    /// The locked resource, without the handle's prefix; for a set, the first one.
    pub fn resource(&self) -> &[u8] {
        self.view.resource()
    }

    /// All locked resources, in the order given by the caller.
    ///
    /// A guard nested in an [owner](crate::Owner)'s set returns only those that it asked for.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.view.resources()
    }

    /// As [`Held::slot`].
    pub fn slot(&self) -> Option<usize> {
        self.view.slot()
    }

    /// The owner token: the random value that proves ownership.
    pub fn token(&self) -> &str {
        self.view.token()
    }

    /// How many masters are known to have granted, late grants included.
    pub fn grants(&self) -> usize {
        self.state().grants()
    }

    /// Extends the lock by a validated lease.
    pub(crate) async fn extend_by(&self, lease: Lease) -> Result<Duration, Error> {
        let state = self.state();
        let core = &self.state().core;
        if !self.is_held() {
            return Err(state.lost_error());
        }
        match core.extend(state, lease).await?.filter(|_| self.is_held()) {
            Some((ExtendOutcome::Extended { .. }, _)) => Ok(self.remaining()),
            Some((ExtendOutcome::Unsure, answers)) => {
                Err(core.error(ErrorKind::Unreachable, &state.resources, answers))
            }
            Some((ExtendOutcome::NotOurs { .. }, _)) | None => Err(state.lost_error()),
        }
    }

    /// See [`renew`](crate::__private::renew).
    pub(crate) async fn renew(&self, watchdog: bool, max_hold: Option<Duration>) {
        if self.is_held() {
            self.state().set_watchdog(watchdog, max_hold);

            // The extension's end also files the lock anew in the watchdog's timetable.
            drop(self.extend_by(self.state().lease()).await);
        }
    }

    async fn release_inner(&self) -> Result<Released, Error> {
        let state = self.state();
        if state.core.is_forked() {
            return Err(state.lost_error());
        }

        let _one_at_a_time = LeakOnFork::new(match self.releasing.try_lock() {
            Ok(turn) => turn,
            Err(_) => leak_on_fork(self.releasing.lock()).await,
        });
        if let Some(released) = self.released.get().copied() {
            return Ok(released);
        }
        let released = match self.leave() {
            Left::Last => {
                let report = state.release().await?;
                state.trace.released(Some(report.0));
                if report.0 == ReleaseOutcome::NoLongerOurs {
                    state.record_answers(report.1.clone());
                }
                Released::of(report, &state.core, &state.resources)?
            }
            // The other guards may have released it by now; only an earlier loss matters.
            Left::Others if state.loss().is_none() => Released::WasOurs,
            Left::Others | Left::HandedOver => Released::NoLongerOurs,
        };
        Ok(*self.released.get_or_init(|| released))
    }

    /// Consumes the guard without releasing, so that the lock expires with its TTL unless it is
    /// adopted elsewhere.
    ///
    /// The lock is not extended until [`Redlock::adopt`](crate::Redlock::adopt) takes it over. For
    /// an [owner](crate::Owner), this hands over the whole lock: its other guards report it as
    /// [lost](Loss::LetGo) and release nothing.
    ///
    /// The parts can be adopted more than once, and all adopters are one holder. If they may be
    /// delivered twice, the work needs an idempotency key; see [`adopt`](crate::Redlock::adopt).
    ///
    /// A slow master may get the key only after the adopter's release, and then keeps it for its
    /// TTL. To prevent that, [`close`](crate::Redlock::close) the handle before passing the parts on.
    ///
    /// Nobody answers a roll call for a detached lock. So a flush pauses all locks for the maximum
    /// TTL while it is valid, or while its expiry is in the present hour of the server's clock,
    /// even if it has been released.
    ///
    /// # Examples
    /// A cooldown, which refuses further calls for ten seconds. Dropping the guard would release
    /// the lock at once, and after `mem::forget` the watchdog would extend it forever.
    /// ```no_run
    /// # async fn example(redlock: quorumlock::Redlock) -> anyhow::Result<()> {
    /// let cooldown = redlock.lock("mail:7").ttl(std::time::Duration::from_secs(10));
    /// drop(cooldown.try_acquire().await?.into_parts());
    /// # Ok(()) }
    /// ```
    #[doc(alias("cooldown", "throttle", "detach", "leak", "forget"))]
    pub fn into_parts(mut self) -> Parts {
        let parts = Parts::of(self.state());
        self.detached = true;
        // An already released guard must not take the lock from the owner's other guards.
        if !self.state().core.is_forked()
            && !self.is_released()
            && self.share.as_deref().map(Share::hand_over) == Some(Left::Others)
        {
            self.state().lose(Loss::LetGo);
        }
        parts
    }

    /// Ends the hold without a request, because the caller has deleted the key or taken it over.
    #[doc(hidden)]
    pub fn mark_released(&self) {
        if !self.state().core.is_forked()
            && self.released.set(Released::WasOurs).is_ok()
            && self.leave() == Left::Last
        {
            self.state().end_quietly();
        }
    }

    /// As [`into_parts`](Self::into_parts) for a roll call, but this guard stays valid.
    #[doc(hidden)]
    pub fn mark_handed_over(&self) {
        if self.is_held() {
            self.state().share();
        }
    }

    pub(super) fn check_periodic(&self) -> Result<(), Error> {
        let options = Options {
            set: self.state().resources.len() > 1,
            reentrant: self.share.is_some(),
            ..Options::default()
        };
        let kind = self.state().claim.kind;
        kind.check_periodic(options).map_err(Error::bad_input)
    }

    fn is_released(&self) -> bool {
        self.released.get().is_some()
    }

    /// Decrements the owner's guard count (R19). A guard without an owner is always the last.
    pub(super) fn leave(&self) -> Left {
        self.share.as_deref().map_or(Left::Last, Share::leave)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_released() || self.engine.core().is_forked() {
            return;
        }
        if self.detached {
            self.state().detach();
        } else if self.leave() == Left::Last {
            let release = self.state().release();
            self.state().trace.released(None);
            self.engine.core().wait_if_closed(release);
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("resource", &Text(self.resource()))
            .field("token", &self.token())
            .field("remaining", &self.remaining())
            .finish()
    }
}
