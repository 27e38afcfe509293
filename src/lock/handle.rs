//! The handle: where locks are asked for, adopted, released by token and, in the end, drained.

use super::builder::{Builder, duplicate};
use super::cell::{Beginning, Cell};
use super::core::{Core, Life};
use super::guard::{Guard, Released};
use super::parts::Parts;
use super::remaining::Remaining;
use super::request::Lock;
use super::watchdog::Command;
use crate::answer::{MasterAnswer, master_answers};
use crate::driver::{self, Granted, clock};
use crate::error::{Error, ErrorKind};
use crate::master::{FaultKind, Key, Keys, MasterAddress, Tell, Undo};
use crate::quorum::{BadInput, Members, ReleaseOutcome, Token, bounded_name, bounded_set};
use crate::telemetry::Stats;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long `connect` waits for the masters beyond a quorum, to see who they are, …
const LAST_ONES: Duration = Duration::from_millis(100);
/// … and for which part of its timeout at most: who has little time needs it for the lock.
const PART_FOR_LAST_ONES: u32 = 10;
/// The TTL by which operations on a bare token choose their timeout.
pub(super) const NOMINAL_TTL: Duration = Duration::from_secs(10);

/// A handle on N independent masters; cheap to clone.
///
/// All clones, and the guards acquired through them, share two connections to each master (the
/// second once a watched lock is held), a third that listens while anybody waits, and one thread. A handle works from any tokio runtime with
/// its timer and I/O enabled, also after the runtime that built it has ended. The connections
/// live in the runtime that used the handle first; calls from another one that is alive at the
/// same time go through the handle's own thread, which costs them a change of threads.
///
/// The drop of the last handle or guard waits up to 50 ms for deletes that are still unanswered.
/// [`close`](Self::close) waits as long as asked, and says what is left.
#[derive(Clone, Debug)]
pub struct Redlock {
    life: Arc<Life>,
}

impl Redlock {
    pub(crate) fn new(life: Arc<Life>) -> Self {
        Self { life }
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
        Lock::new(Arc::clone(&self.life), resource)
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
        Lock::new(Arc::clone(&self.life), names(resources))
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
        self.ready().await;
        let began = clock::now();
        let granted = Granted {
            token,
            // Believed just long enough for the first extension, which proves it or does not.
            valid_until: lease.valid_until(began),
            route: core.pool.route(),
            sent: self.everyone(),
            grants: Members::NONE,
            denied: Members::NONE,
            faults: Vec::new(),
            stragglers: Vec::new(),
            fencing: None,
        };
        let beginning = Beginning {
            resources,
            keys,
            fences,
            lease,
            watchdog: true,
            max_hold: None,
        };
        let cell = Cell::new(core, beginning, granted, began);
        let guard = Adopting {
            guard: Some(Guard::new(Arc::clone(&self.life), cell)),
        };
        guard.prove(lease).await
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
        self.check_process()?;
        let keys = core.keys_of(&resources)?;
        let token = token_of(token)?;
        self.ready().await;
        let until = clock::now().plus(core.longest_ttl);
        let held = driver::Held {
            undo: Undo::new(keys, token, Tell::Waiters, until),
            ttl: NOMINAL_TTL,
            route: core.pool.route(),
            sent: self.everyone(),
            unanswered: Vec::new(),
            earlier: Vec::new(),
        };
        let report = driver::release(&core.pool, held).await;
        match report.outcome {
            ReleaseOutcome::WasOurs => Ok(Released::WasOurs),
            ReleaseOutcome::NoLongerOurs => Ok(Released::NoLongerOurs),
            ReleaseOutcome::Unconfirmed => {
                let answers = master_answers(&core.pool, report.answers);
                Err(Error::of_masters(
                    ErrorKind::Unreachable,
                    &resources,
                    answers,
                ))
            }
        }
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
        self.check_process()?;
        let core = self.core();
        let resource: Arc<[u8]> = Arc::from(bounded_name(resource.as_ref()));
        let key = core.key_of(&resource)?;
        self.ready().await;
        let timeout = core.pool.terms.timeout_for(NOMINAL_TTL);
        let answers = driver::force(&core.pool, &key, timeout).await;
        let fault = |answer: &driver::Answer| match answer {
            driver::Answer::Failed(fault) => Some(fault.kind()),
            _ => None,
        };
        let faults: Vec<FaultKind> = answers.iter().filter_map(fault).collect();
        let answered = answers.len() - faults.len();
        let answers = master_answers(&core.pool, answers);
        let kind = if faults.contains(&FaultKind::WrongType) {
            ErrorKind::NotALock
        } else if answered < core.pool.terms.quorum() {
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
        let (left, answer) = oneshot::channel();
        let asked = self.life.ask(Command::Drain { at_most, left });
        let drained = if asked { answer.await.ok() } else { None };
        // Without a service thread nobody drains; what is left is counted all the same.
        let left = drained.unwrap_or_else(|| driver::left(&core.pool));
        core.telemetry.emitted(clock::now().until(end)).await;
        Remaining {
            deletes: left.undos,
            raises: left.raises,
        }
    }

    /// Waits until a quorum is connected and admitted; an error names two entries that reach one server.
    pub(crate) async fn connected(&self) -> Result<(), Error> {
        let pool = &self.core().pool;
        let route = pool.route();
        let end = clock::now().plus(pool.connect_timeout);
        pool.wait_for(pool.connect_timeout, |pool| pool.is_ready(route))
            .await;
        let more = LAST_ONES.min(pool.connect_timeout / PART_FOR_LAST_ONES);
        pool.wait_for(more.min(clock::now().until(end)), |pool| {
            pool.is_settled(route) && pool.admitting.is_idle()
        })
        .await;
        match pool.duplicates() {
            Some((one, other)) => {
                let shown = |index: usize| &*pool.masters[index].address;
                Err(duplicate((one, shown(one)), (other, shown(other))))
            }
            None => Ok(()),
        }
    }

    /// Waits until a quorum is connected.
    pub(super) async fn ready(&self) {
        let pool = &self.core().pool;
        let route = pool.route();
        pool.wait_for(pool.connect_timeout, |pool| pool.is_reachable(route))
            .await;
    }

    pub(super) fn check_process(&self) -> Result<(), Error> {
        if self.core().is_forked() {
            return Err(Error::closed(
                "this process is a fork of the one that built the handle",
            ));
        }
        Ok(())
    }

    pub(super) fn everyone(&self) -> Members {
        (0..self.core().pool.masters.len()).collect()
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        self.life.core()
    }

    pub(super) fn life(&self) -> &Arc<Life> {
        &self.life
    }
}

/// A guard that is not proved yet: dropped, it must not delete what may be another's to hold.
struct Adopting {
    guard: Option<Guard>,
}

impl Adopting {
    async fn prove(mut self, lease: crate::quorum::Lease) -> Result<Guard, Error> {
        let Some(guard) = self.guard.as_ref() else {
            return Err(Error::closed("the guard was given up"));
        };
        guard.extend_by(lease).await?;
        let Some(guard) = self.guard.take() else {
            return Err(Error::closed("the guard was given up"));
        };
        guard.register(clock::now());
        guard.cell().trace.held(guard.cell().fence_may_repeat());
        Ok(guard)
    }
}

impl Drop for Adopting {
    fn drop(&mut self) {
        if let Some(guard) = self.guard.take() {
            // The token's owner elsewhere may still hold: nothing is deleted.
            drop(guard.into_parts());
        }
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
