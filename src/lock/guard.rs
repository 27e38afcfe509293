//! A held lock: what it knows, how it is extended, and how it is let go.

use super::held::Held;
use super::nesting::{Left, Share};
use super::parts::Parts;
use crate::answer::MasterAnswer;
use crate::engine::{EngineHandle, LockState};
use crate::error::{Error, ErrorKind};
use crate::master::Keys;
use crate::quorum::{BadInput, ExtendOutcome, Lease, Loss, ReleaseOutcome};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What a release found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Released {
    /// A quorum of masters still had our token, and deleted it.
    WasOurs,
    /// So many masters no longer had it that the lock was not ours any more.
    NoLongerOurs,
}

impl Released {
    pub(super) fn of(
        outcome: ReleaseOutcome,
        resources: &Keys,
        answers: Vec<MasterAnswer>,
    ) -> Result<Self, Error> {
        match outcome {
            ReleaseOutcome::WasOurs => Ok(Self::WasOurs),
            ReleaseOutcome::NoLongerOurs => Ok(Self::NoLongerOurs),
            ReleaseOutcome::Unconfirmed => Err(Error::of_masters(
                ErrorKind::Unreachable,
                resources,
                answers,
            )),
        }
    }
}

/// A held lock.
///
/// Dropping it releases in the background: also outside a runtime, while one shuts down, in an
/// aborted task and while a panic unwinds. [`release`](Self::release) says what came of it.
///
/// Unless it was acquired [without](crate::Lock::without_watchdog) it, a watchdog extends the
/// lock at a third of its TTL, and [`lost`](Self::lost) tells when it can no longer be sure.
#[must_use = "a guard that is dropped at once releases at once"]
pub struct Guard {
    state: Arc<LockState>,
    /// Set by the first release that was confirmed.
    spent: OnceLock<Released>,
    /// One release at a time: of two, the second would find what the first has deleted.
    releasing: tokio::sync::Mutex<()>,
    /// Given up without a release, by `into_parts`.
    given_up: bool,
    /// The part in an owner's lock (R19); none of a guard that holds its lock alone, as most do.
    nested: Option<Box<Nested>>,
    engine: Arc<EngineHandle>,
}

/// A guard's part in a lock that an owner holds.
struct Nested {
    /// What the guard is about, where that is not all of the lock.
    names: Option<Keys>,
    share: Share,
}

impl Guard {
    pub(crate) fn new(engine: Arc<EngineHandle>, state: Arc<LockState>) -> Self {
        Self {
            state,
            spent: OnceLock::new(),
            releasing: tokio::sync::Mutex::new(()),
            given_up: false,
            nested: None,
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
        guard.given_up = true;
        guard.extend_by(guard.state.lease()).await?;
        guard.given_up = false;
        guard.state.activate();
        Ok(guard)
    }

    /// One more guard of a lock that an owner holds.
    pub(super) fn nested(
        engine: &Arc<EngineHandle>,
        state: Arc<LockState>,
        names: &Keys,
        share: Share,
    ) -> Self {
        let mut guard = Self::new(Arc::clone(engine), state);
        let names = (guard.state.resources != *names).then(|| names.clone());
        guard.nested = Some(Box::new(Nested { names, share }));
        guard
    }

    /// Makes it a guard that an owner counts.
    pub(super) fn shared(mut self, share: Share) -> Self {
        self.nested = Some(Box::new(Nested { names: None, share }));
        self
    }

    pub(crate) fn state(&self) -> &Arc<LockState> {
        &self.state
    }

    /// The resource that is locked, without the handle's prefix; of several the first.
    pub fn resource(&self) -> &[u8] {
        self.names().first()
    }

    /// All resources that are locked as one, in the order in which they were named.
    ///
    /// A guard nested in an [owner](crate::Owner)'s set tells of those that it asked for.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.names().iter().map(|name| &**name)
    }

    /// The random value that proves ownership.
    pub fn token(&self) -> &str {
        self.state.claim.token.as_str()
    }

    /// How long the holder may still rely on the lock, by the clock at this call (R15).
    ///
    /// Zero once the lock is lost or let go.
    pub fn remaining(&self) -> Duration {
        if self.is_spent() {
            return Duration::ZERO;
        }
        self.state.remaining()
    }

    /// Whether the holder may still rely on the lock, by the clock at this call (R15).
    pub fn is_held(&self) -> bool {
        !self.is_spent() && self.state.is_held()
    }

    /// How many masters are known to have granted, late grants included.
    pub fn grants(&self) -> usize {
        self.state.grants()
    }

    /// A view for the work that runs under the lock.
    ///
    /// Of several guards of an [owner](crate::Owner) it tells of the lock that they share.
    pub fn held(&self) -> Held {
        Held {
            state: Arc::clone(&self.state),
            names: self.own_names().cloned(),
        }
    }

    /// Why the lock is lost, if it is.
    pub fn loss(&self) -> Option<Loss> {
        self.state.loss()
    }

    /// As [`Held::loss_error`].
    pub fn loss_error(&self) -> Option<Error> {
        self.loss().map(|_| self.state.lost_error())
    }

    /// Waits until the lock is lost, and says why; see [`Held::lost`].
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is lost by dropping the future and asking again.
    pub async fn lost(&self) -> Loss {
        self.state.lost().await
    }

    /// Sees to it that the lock lasts at least `span` from now; says how long it does.
    ///
    /// It never brings an expiry nearer, and undoes nothing when it fails: the validity stays
    /// what it was, and it can be tried again. `span` is at most the handle's longest TTL, and
    /// at that limit drift and the time of the round come off it.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: a span of zero, or longer than the longest TTL; or the longest
    ///   time to hold has passed, after which nothing is extended.
    /// - [`ErrorKind::Lost`]: the lock is no longer ours, or was let go; this is final.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time; the lock may still be held.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the lock as it is, or longer.
    pub async fn extend(&self, span: Duration) -> Result<Duration, Error> {
        let core = &self.state.core;
        if self.is_held() && !self.state.may_extend() {
            return Err(Error::bad_input(BadInput::PastLongestHold));
        }
        core.lease(span)?;
        // What drift and the round itself may take comes on top, as far as it is allowed.
        let terms = &core.settings.terms;
        let ttl = terms.ttl_to_leave(
            span,
            core.settings.admission.drift,
            core.settings.admission.longest_ttl,
        );
        self.extend_by(core.lease(ttl)?).await
    }

    /// Extends by a lease that was checked.
    pub(crate) async fn extend_by(&self, lease: Lease) -> Result<Duration, Error> {
        if !self.is_held() {
            return Err(self.state.lost_error());
        }
        let (core, state) = (&self.state.core, Arc::clone(&self.state));
        match core
            .call(async move |engine| engine.extend(state, lease).await)
            .await?
            .filter(|_| self.is_held())
        {
            Some((ExtendOutcome::Extended { .. }, _)) => Ok(self.remaining()),
            Some((ExtendOutcome::Unsure, answers)) => Err(Error::of_masters(
                ErrorKind::Unreachable,
                &self.state.resources,
                core.label(answers),
            )),
            Some((ExtendOutcome::NotOurs { .. }, _)) | None => Err(self.state.lost_error()),
        }
    }

    /// Lets the lock go, and says whether it was still ours.
    ///
    /// Answers as soon as a quorum has deleted the key, or so many masters did not have it that
    /// a quorum is out of reach (R22); the other masters are deleted from in the background.
    /// Once it has answered `Ok`, the guard is spent and further calls repeat the answer.
    ///
    /// A guard of an [owner](crate::Owner) that is not the last one sends nothing: it was ours as
    /// long as the lock is not lost.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`]: neither could be shown within the per-master timeout. The
    ///   lock is not held any more and its keys are still being deleted; calling again asks again.
    /// - [`ErrorKind::Lost`]: in a fork of the process that acquired the lock.
    ///
    /// # Cancel safety
    /// The deletes are sent whatever becomes of the future; it can be called again.
    #[must_use = "a release can find that the lock was no longer ours"]
    pub fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send + '_ {
        self.release_inner()
    }

    async fn release_inner(&self) -> Result<Released, Error> {
        if self.state.core.is_forked() {
            return Err(self.state.lost_error());
        }
        let _one_at_a_time = self.releasing.lock().await;
        if let Some(released) = self.spent.get().copied() {
            return Ok(released);
        }
        let counted = match self.leave() {
            Left::Last => None,
            // They may have let it go by now: what counts is whether it was lost before.
            Left::Others if self.state.loss().is_none() => Some(Released::WasOurs),
            Left::Others | Left::GivenUp => Some(Released::NoLongerOurs),
        };
        if let Some(released) = counted {
            return Ok(*self.spent.get_or_init(|| released));
        }
        let (outcome, answers) = self.state.release().await?;
        self.state.trace.released(Some(outcome));
        let released = Released::of(
            outcome,
            &self.state.resources,
            self.state.core.label(answers),
        )?;
        Ok(*self.spent.get_or_init(|| released))
    }

    /// Gives the guard up without releasing: the lock can be adopted elsewhere while it lasts.
    ///
    /// Nothing extends it from here on; [`Redlock::adopt`](crate::Redlock::adopt) takes it up.
    /// Of an [owner](crate::Owner)'s lock all of it is given up, for all its guards: to them it is
    /// [lost](Loss::LetGo), and they release nothing.
    pub fn into_parts(mut self) -> Parts {
        let parts = Parts::of(&self.state);
        self.given_up = true;
        // One that has let go already has nothing to give up: an owner's other guards hold on.
        if !self.state.core.is_forked() && !self.is_spent() {
            let nested = self.nested.as_ref();
            if nested.is_some_and(|nested| nested.share.give_up() == Left::Others) {
                self.state.lose(Loss::LetGo);
            }
        }
        parts
    }

    pub(super) fn names(&self) -> &Keys {
        self.own_names().unwrap_or(&self.state.resources)
    }

    fn own_names(&self) -> Option<&Keys> {
        self.nested.as_ref()?.names.as_ref()
    }

    fn is_spent(&self) -> bool {
        self.spent.get().is_some()
    }

    /// Leaves an owner's other guards (R19); one that shares with none is always the last.
    pub(super) fn leave(&self) -> Left {
        let nested = self.nested.as_ref();
        nested.map_or(Left::Last, |nested| nested.share.leave())
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_spent() || self.engine.core().is_forked() {
            return;
        }
        if self.given_up {
            self.state.detach();
        } else if self.leave() == Left::Last {
            drop(self.state.release());
            self.state.trace.released(None);
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("resource", &self.resource().escape_ascii().to_string())
            .field("token", &self.token())
            .field("remaining", &self.remaining())
            .finish()
    }
}
