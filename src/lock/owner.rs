//! Reentrancy, asked for by name: an owner whose acquisitions nest and count (R19).
//!
//! It decides nothing about a lock: what is not held yet is acquired as by anybody, and what is
//! held is only counted (`nesting.rs`).

use super::guard::Guard;
use super::handle::{Redlock, names};
use super::nesting::{Asked, Nesting};
use super::request::Lock;
use crate::engine::EngineHandle;
use crate::error::Error;
use crate::master::{Key, Keys};
use crate::quorum::{Patience, bounded_name};
use std::pin::pin;
use std::sync::Arc;

/// Whoever may acquire again what it holds already; made by [`Redlock::owner`].
///
/// What one owner acquires nests: while it holds a resource, a further acquisition of it is
/// granted at once, asks no master and waits in no queue. All guards share one lock, with one
/// token, one validity and one loss, and the last of them that is let go releases it, in whatever
/// order. Two owners exclude each other, and an owner excludes whoever asks without one.
///
/// Clones are the same owner: hand them to the tasks that work together. An owner is no protection
/// of these tasks from one another.
///
/// - Once the lock is lost, all its guards say so, and the owner cannot acquire the resource again
///   until all of them are dropped or released: work under a lost lock must have ended first.
/// - A nested request gets the lock as it is: its watchdog, longest time to hold, fence and TTL are
///   those of the outermost. A fence or a longer TTL that it has not is bad input.
/// - Of a set that is held as one lock, a nested request may name some; its guard tells only of
///   those. A set of which only some is held, or not by one lock, is bad input.
///
/// # Examples
/// ```no_run
/// # async fn example(redlock: quorumlock::Redlock) -> Result<(), quorumlock::Error> {
/// let owner = redlock.owner();
/// let outer = owner.lock("account:7").acquire().await?;
/// let inner = owner.lock("account:7").acquire().await?; // granted at once
/// inner.release().await?; // nothing is sent: the outer guard still holds
/// outer.release().await?; // the last one releases
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Owner {
    engine: Arc<EngineHandle>,
    nesting: Arc<Nesting>,
}

impl Owner {
    /// Asks for the lock on a resource, as [`Redlock::lock`], or for one more guard of it.
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        self.request(Keys::One(Key::from(bounded_name(resource.as_ref()))))
    }

    /// Asks for several resources as one lock, as [`Redlock::lock_all`], or for one more guard.
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        self.request(names(resources))
    }

    /// Refuses new acquisitions through this owner and its clones, also those that wait now.
    ///
    /// Guards that are still held stay held, and the last of a lock releases it.
    pub fn close(&self) {
        self.nesting.close();
    }

    fn request(&self, resources: Keys) -> Lock {
        Lock::new(Arc::clone(&self.engine), resources).through(Arc::clone(&self.nesting))
    }
}

impl Redlock {
    /// A new owner: acquisitions through it nest, those of anybody else wait for it (R19).
    pub fn owner(&self) -> Owner {
        Owner {
            engine: Arc::clone(self.engine()),
            nesting: Arc::default(),
        }
    }
}

impl Lock {
    /// Acquires for an owner: nests in what it holds, or waits as anybody does.
    ///
    /// A wait ends too when another task gets the resource for the same owner.
    pub(super) async fn acquire_through(
        self,
        nesting: &Arc<Nesting>,
        patience: Patience,
    ) -> Result<Guard, Error> {
        let asked = self.asked()?;
        let mut plain = pin!(self.clone().acquire_plain(patience));
        loop {
            let mut changed = pin!(nesting.changed());
            changed.as_mut().enable();
            if let Some(guard) = self.nested(nesting, &asked)? {
                return Ok(guard);
            }
            tokio::select! {
                // What is held by now is looked at before an answer that may be about it.
                biased;
                () = changed => {}
                outcome = &mut plain => return self.take_up(nesting, &asked, outcome?),
            }
        }
    }

    /// Makes what was acquired the owner's.
    fn take_up(&self, nesting: &Arc<Nesting>, asked: &Asked, guard: Guard) -> Result<Guard, Error> {
        loop {
            if let Some(share) = nesting.enroll(guard.state()) {
                return Ok(guard.shared(share));
            }
            if let Some(nested) = self.nested(nesting, asked)? {
                return Ok(nested);
            }
        }
    }

    /// One more guard of what the owner holds, if it does.
    fn nested(&self, nesting: &Arc<Nesting>, asked: &Asked) -> Result<Option<Guard>, Error> {
        let part = nesting.enter(asked)?;
        let guard = |(state, share)| Guard::nested(self.engine(), state, &asked.resources, share);
        Ok(part.map(guard))
    }
}
