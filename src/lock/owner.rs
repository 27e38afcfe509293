//! Opt-in reentrancy through an explicit owner (R19).
//!
//! The first acquisition is an ordinary one. Nested ones are only counted, in `nesting.rs`.

use super::guard::Guard;
use super::handle::{Redlock, names};
use super::nesting::{Nesting, Requirements};
use super::request::Lock;
use crate::engine::EngineHandle;
use crate::error::Error;
use crate::master::{Key, Keys};
use crate::quorum::{WaitPolicy, bounded_name};
use std::pin::pin;
use std::sync::Arc;

/// An identity for reentrant locking; created by [`Redlock::owner`].
///
/// While an owner holds a resource, acquiring it again succeeds at once, without I/O or queueing.
/// All its guards share one lock, token and validity. They can be released in any order, and the
/// last one releases the lock. An owner excludes other owners, and requests without an owner.
///
/// Clones are the same owner. Tasks that share an owner do not exclude each other.
///
/// - If the lock is lost, all its guards report it. The owner cannot acquire the resource again
///   until they are all dropped or released, so that work under the lost lock ends first.
/// - A nested request inherits the outer lock's watchdog, `max_hold`, fencing token and TTL. Asking
///   for a longer TTL, or for fencing inside an unfenced lock, is a `BadInput` error.
/// - A [shared](Lock::shared) request nests in any lock. An exclusive one inside a shared lock is a
///   `BadInput` error.
/// - A nested request may name a subset of a held set; its guard reports only that subset. A set
///   that is partly held, or spans several held locks, is a `BadInput` error.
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
    /// As [`Redlock::lock`], but reentrant.
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        self.request(Keys::One(Key::from(bounded_name(resource.as_ref()))))
    }

    /// As [`Redlock::lock_all`], but reentrant.
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        self.request(names(resources))
    }

    /// Rejects further acquisitions through this owner and its clones, including waiting ones.
    ///
    /// Existing guards stay valid and release as usual.
    pub fn close(&self) {
        self.nesting.close();
    }

    fn request(&self, resources: Keys) -> Lock {
        Lock::new(Arc::clone(&self.engine), resources).with_owner(Arc::clone(&self.nesting))
    }
}

impl Redlock {
    /// Creates an owner, whose acquisitions are reentrant.
    pub fn owner(&self) -> Owner {
        Owner {
            engine: Arc::clone(self.engine()),
            nesting: Arc::default(),
        }
    }
}

impl Lock {
    /// Nests in a lock that the owner holds, or else acquires normally.
    ///
    /// The wait also ends when another task acquires the resource for the same owner.
    pub(super) async fn acquire_reentrant(
        self,
        nesting: &Arc<Nesting>,
        wait_policy: WaitPolicy,
    ) -> Result<Guard, Error> {
        let requirements = self.requirements()?;
        let mut plain = pin!(self.clone().acquire_plain(wait_policy));
        loop {
            let mut changed = pin!(nesting.changed());
            changed.as_mut().enable();
            if let Some(guard) = self.nested(nesting, &requirements)? {
                return Ok(guard);
            }
            tokio::select! {
                // Check the owner's locks first: a refusal may have been caused by one of them.
                biased;
                () = changed => {}
                outcome = &mut plain => return self.register_or_nest(nesting, &requirements, outcome?),
            }
        }
    }

    /// Registers a new lock with the owner, or nests in one that was registered meanwhile.
    fn register_or_nest(
        &self,
        nesting: &Arc<Nesting>,
        requirements: &Requirements,
        guard: Guard,
    ) -> Result<Guard, Error> {
        loop {
            if let Some(share) = nesting.register(guard.state()) {
                return Ok(guard.with_share(share));
            }
            if let Some(nested) = self.nested(nesting, requirements)? {
                return Ok(nested);
            }
        }
    }

    /// Returns a nested guard if the owner holds the resources.
    fn nested(
        &self,
        nesting: &Arc<Nesting>,
        requirements: &Requirements,
    ) -> Result<Option<Guard>, Error> {
        let part = nesting.enter(requirements)?;
        let guard =
            |(state, share)| Guard::nested(self.engine(), state, &requirements.resources, share);
        Ok(part.map(guard))
    }
}
