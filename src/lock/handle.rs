//! The handle: where locks are asked for, adopted, released by token and, in the end, drained.

use super::builder::{Builder, duplicate};
use super::guard::{Guard, Released};
use super::parts::Parts;
use super::request::Lock;
use crate::answer::{Answer, MasterAnswer};
use crate::engine::{
    AcquireRequest, Attempts, Claim, Core, EngineHandle, LockState, Remaining, WakeUps,
};
use crate::error::{Error, ErrorKind};
use crate::master::{FaultKind, Key, Keys, MasterAddress, exclusive};
use crate::quorum::{Approach, BadInput, Moment, Token, bounded_name, bounded_set};
use crate::sys::{clock, lock};
use crate::telemetry::Stats;
use std::sync::Arc;
use std::time::Duration;

/// The TTL by which operations on a bare token choose their timeout.
pub(super) const NOMINAL_TTL: Duration = Duration::from_secs(10);

/// A handle on N independent masters; cheap to clone.
///
/// All clones and their guards share one background thread, one command connection per master, and
/// a pub/sub connection per master while a task waits. A handle works from any tokio runtime that
/// has timers enabled, and outlives the runtime that built it.
///
/// The drop of the last handle or guard waits up to 50 ms for deletes that are still unanswered.
/// [`close`](Self::close) waits as long as asked, and says what is left.
#[derive(Clone, Debug)]
pub struct Redlock {
    engine: Arc<EngineHandle>,
}

impl Redlock {
    pub(crate) fn new(engine: Arc<EngineHandle>) -> Self {
        Self { engine }
    }

    /// Connects to masters by URL, with default settings.
    ///
    /// Returns once a quorum is connected and known, or after one second with what there is: a
    /// master that cannot be reached is tried again in the background (R3).
    ///
    /// # Errors
    /// - [`ErrorKind::BadConfiguration`]: no master, an address that cannot be read, or two
    ///   entries that reach one server.
    /// - [`ErrorKind::System`]: the system gives no thread.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn connect<I>(masters: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<MasterAddress>,
    {
        Self::builder().masters(masters).connect().await
    }

    /// Settings beyond a list of URLs.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Asks for the lock on a resource: any bytes but none, and not beginning with `quorumlock:`.
    ///
    /// Nothing is sent until the request is [run](Lock::run) or [acquired](Lock::acquire).
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        let resource = Keys::One(Key::from(bounded_name(resource.as_ref())));
        Lock::new(Arc::clone(&self.engine), resource)
    }

    /// Asks for one lock on several resources: all of them or none (R20).
    ///
    /// Each master is asked once for all. In which order they are named does not matter; a set of
    /// one is that resource's ordinary lock. Whoever wants one of them alone is excluded, too.
    ///
    /// No resources at all, or one twice, are bad input, which acquiring tells.
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Lock::new(Arc::clone(&self.engine), names(resources))
    }

    /// Takes up a lock that was given up by [`Guard::into_parts`], here or elsewhere.
    ///
    /// It is held only once a first extension has succeeded; from then on the watchdog extends.
    ///
    /// # Errors
    /// - [`ErrorKind::Lost`]: the lock is not that token's any more.
    /// - [`ErrorKind::BadInput`]: an unusable resource, token or TTL.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time.
    /// - [`ErrorKind::Closed`]: the handle was closed.
    ///
    /// # Cancel safety
    /// A dropped future leaves the lock to its TTL, which may have been extended once.
    pub async fn adopt(&self, parts: Parts) -> Result<Guard, Error> {
        self.core().check_open()?;
        let core = self.core();
        let resources = names(parts.resources());
        let keys = core.keys_of(&resources)?;
        let fences = parts.fences_checked()?;
        let lease = core.lease(core.ttl(parts.ttl_asked()))?;
        let token = token_of(parts.token())?;
        core.call(async |engine| engine.reachable().await).await?;
        let claim = Claim::new(
            exclusive(&keys, false),
            keys.clone(),
            token,
            lease.ttl_ms(),
            core.all_masters(),
        );
        let request = AcquireRequest {
            resources,
            keys,
            fenced: false,
            lease,
            min_validity: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            deadline: None,
            approach: Approach::Together,
        };
        // This validity is assumed only until the first extension confirms it.
        let now = clock::now();
        let mut state = LockState::new(core, &request, claim, lease.valid_until(now), now);
        state.fences = fences;
        Guard::adopt(Arc::clone(&self.engine), Arc::new(state)).await
    }

    /// Deletes a lock by its token, wherever it was acquired; never anybody else's.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an unusable resource or token.
    /// - [`ErrorKind::Unreachable`]: no quorum answered in time; it can be called again.
    ///
    /// # Cancel safety
    /// The deletes are sent whatever becomes of the future.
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
    /// As [`release`](Self::release); no resources, or one twice, are bad input.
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
        let keys = core.keys_of(&resources)?;
        let ttl_ms =
            u64::try_from(core.settings.admission.longest_ttl.as_millis()).unwrap_or(u64::MAX);
        let claim = Claim::new(
            exclusive(&keys, false),
            keys,
            token_of(token)?,
            ttl_ms,
            core.all_masters(),
        );
        let (outcome, answers) = core
            .call(async move |engine| engine.release(&claim, NOMINAL_TTL).await)
            .await?;
        Released::of(outcome, &resources, core.label(answers))
    }

    /// Deletes the key of a resource whoever holds it, and says what each master answered.
    ///
    /// This breaks mutual exclusion: the holder goes on until it learns of its loss. It is for a
    /// person who knows that the holder is gone. `Granted` means deleted, `Denied` no such key.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an unusable resource.
    /// - [`ErrorKind::NotALock`]: a master has another type of value there; nothing was deleted.
    /// - [`ErrorKind::Unreachable`]: no quorum answered.
    ///
    /// # Cancel safety
    /// A dropped future may have deleted on some masters.
    pub async fn force_release(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<MasterAnswer>, Error> {
        let core = self.core();
        let resource: Arc<[u8]> = Arc::from(bounded_name(resource.as_ref()));
        let key = core.key_of(&resource)?;
        let (timeout, connect_timeout) = (
            core.settings.terms.timeout_for(NOMINAL_TTL),
            core.settings.connect_timeout,
        );
        let answers = core
            .call(async move |engine| {
                engine.settled(connect_timeout).await;
                engine.force_release(&key, timeout).await
            })
            .await?;
        let fault = |answer: &Answer| match answer {
            Answer::Failed(fault) => Some(fault.kind()),
            _ => None,
        };
        let faults: Vec<FaultKind> = answers.iter().filter_map(fault).collect();
        let answered = answers.len() - faults.len();
        let answers = core.label(answers);
        let kind = if faults.contains(&FaultKind::WrongType) {
            ErrorKind::NotALock
        } else if answered < core.settings.terms.quorum() {
            ErrorKind::Unreachable
        } else {
            return Ok(answers);
        };
        Err(Error::of_masters(kind, &Keys::One(resource), answers))
    }

    /// Returns the counters of this handle and its clones.
    pub fn stats(&self) -> Stats {
        self.core().telemetry.stats()
    }

    /// Refuses new acquisitions, and waits until nothing is unanswered: releases, rollbacks, raises
    /// of the counters of fenced locks, and what acquired locks that were given up as parts.
    ///
    /// For the end of a process: what is left after `at_most` may live until its TTL ends. Guards
    /// that are still held stay held, and release when they are dropped.
    ///
    /// # Cancel safety
    /// The handle stays closed; the draining goes on in the background.
    pub async fn close(&self, at_most: Duration) -> Remaining {
        let core = self.core();
        if core.is_forked() {
            return Remaining::default();
        }
        core.close();
        let end = clock::now().plus(at_most);
        let remaining = core
            .call(async move |engine| engine.drain(at_most).await)
            .await;
        core.telemetry.emitted(clock::now().until(end)).await;
        remaining.unwrap_or_default()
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
        lock(&self.core().wake_ups).clone()
    }

    /// Waits until a quorum is connected and admitted; an error names two entries that reach one server.
    pub(crate) async fn connected(&self, grace: Duration) -> Result<(), Error> {
        let core = self.core();
        let (timeout, masters) = (core.settings.connect_timeout, core.addresses.len());
        let deadline = clock::now().plus(timeout);
        let found = core.call(async move |engine| {
            engine.ready(Moment::MAX).await;
            engine
                .settled(grace.min(timeout / 10).min(clock::now().until(deadline)))
                .await;
            (0..masters).find_map(|master| Some((master, engine.duplicate_of(master)?)))
        });
        match found.await? {
            Some((one, other)) => Err(duplicate(
                (one, &core.addresses[one]),
                (other, &core.addresses[other]),
            )),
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

pub(super) fn names<I>(resources: I) -> Keys
where
    I: IntoIterator,
    I::Item: AsRef<[u8]>,
{
    Keys::of(bounded_set(resources))
}

fn token_of(text: &str) -> Result<Token, Error> {
    if text.is_empty() {
        return Err(Error::bad_input(BadInput::EmptyToken));
    }
    Ok(Token::from_text(text))
}
