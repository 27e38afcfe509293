//! Opt-in reentrancy through an explicit owner (R19).
//!
//! The first acquisition is an ordinary one. Nested ones are only counted, in `nesting.rs`.

use super::guard::Guard;
use super::handle::Redlock;
use super::nesting::Nesting;
use super::request::Lock;
use crate::error::Error;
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
    redlock: Redlock,
    nesting: Arc<Nesting>,
}

impl Owner {
    /// As [`Redlock::lock`], but reentrant.
    pub fn lock(&self, resource: impl AsRef<[u8]>) -> Lock {
        self.own(self.redlock.lock(resource))
    }

    /// As [`Redlock::lock_all`], but reentrant.
    pub fn lock_all<I>(&self, resources: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        self.own(self.redlock.lock_all(resources))
    }

    /// Rejects further acquisitions through this owner and its clones, including waiting ones.
    ///
    /// Existing guards stay valid and release as usual.
    pub fn close(&self) {
        self.nesting.close();
    }

    fn own(&self, mut lock: Lock) -> Lock {
        lock.owner = Some(Arc::clone(&self.nesting));
        lock
    }
}

/// # Reentrancy
impl Redlock {
    /// Creates an owner, whose acquisitions are reentrant.
    pub fn owner(&self) -> Owner {
        Owner {
            redlock: self.clone(),
            nesting: Arc::default(),
        }
    }
}

impl Lock {
    /// Nests in a lock that the owner holds, or else acquires normally.
    ///
    /// The wait also ends when another task acquires the resource for the same owner.
    pub(super) async fn acquire_reentrant(
        mut self,
        nesting: &Arc<Nesting>,
    ) -> Result<Guard, Error> {
        let request = self.validate()?;
        // Without an owner, the `acquire` below does not come back here.
        self.owner = None;
        let nest = || {
            let Some((state, share)) = nesting.enter(&request, self.ttl)? else {
                return Ok(None);
            };
            let guard = Guard::new(Arc::clone(self.engine()), state);
            Ok::<_, Error>(Some(guard.with_share(share, &request.resources)))
        };

        let mut plain = pin!(self.clone().acquire());
        let guard = loop {
            // Listen before looking, so that a lock that is registered in between is not missed.
            let mut changed = pin!(nesting.changed());
            changed.as_mut().enable();
            if let Some(nested) = nest()? {
                return Ok(nested);
            }
            tokio::select! {
                // Check the owner's locks first: a refusal may have been caused by one of them.
                biased;
                () = changed => {}
                outcome = &mut plain => break outcome?,
            }
        };

        // Another task of this owner may have registered a lock meanwhile.
        loop {
            if let Some(share) = nesting.register(guard.state()) {
                return Ok(guard.with_share(share, &request.resources));
            }
            if let Some(nested) = nest()? {
                return Ok(nested);
            }
        }
    }
}
