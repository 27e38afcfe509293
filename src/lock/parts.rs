//! A lock without its guard, for handing over to another task, process or host.

use crate::engine::LockState;
use crate::error::Error;
use crate::master::Text;
use crate::quorum::{BadInput, Fence, bounded_name, bounded_set};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The data needed to [adopt](crate::Redlock::adopt) a held lock elsewhere.
///
/// Serializable with the feature `serde`. Anyone who has the token can extend and release the lock.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "dropping the parts leaves the lock held until its TTL expires"]
pub struct Parts {
    resources: Vec<Vec<u8>>,
    token: String,
    validity: Duration,
    /// `None` selects the default.
    ttl: Option<Duration>,
    fences: Vec<u64>,
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("resources", &Vec::from_iter(self.resources().map(Text)))
            .field("token", &self.token)
            .field("validity", &self.validity)
            .field("ttl", &self.ttl)
            .field("fences", &self.fences)
            .finish()
    }
}

impl Parts {
    /// Creates parts from a resource and its owner token.
    ///
    /// The TTL defaults to 30 s, capped by the adopting handle's
    /// [maximum TTL](crate::Builder::max_ttl).
    pub fn new(resource: impl AsRef<[u8]>, token: impl Into<String>) -> Self {
        Self {
            resources: vec![bounded_name(resource.as_ref()).to_vec()],
            token: token.into(),
            validity: Duration::ZERO,
            ttl: None,
            fences: Vec::new(),
        }
    }

    /// As [`new`](Self::new), for a set of resources.
    pub fn of_all<I>(resources: I, token: impl Into<String>) -> Self
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        Self {
            resources: bounded_set(resources),
            ..Self::new([], token)
        }
    }

    pub(crate) fn of(state: &Arc<LockState>) -> Self {
        Self {
            resources: state.resources.iter().map(|name| name.to_vec()).collect(),
            token: state.claim.token.as_str().to_owned(),
            validity: state.remaining(),
            ttl: Some(state.lease().ttl()),
            fences: state.fences.iter().map(|fence| fence.number()).collect(),
        }
    }

    /// Sets the TTL that the lock is adopted with.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The locked resource, without the handle's prefix; for a set, the first one.
    pub fn resource(&self) -> &[u8] {
        self.resources.first().map_or(&[], Vec::as_slice)
    }

    /// All locked resources, in the order given by the caller.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.resources.iter().map(Vec::as_slice)
    }

    /// The owner token: the random value that proves ownership.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The validity that remained when the guard was consumed; zero if unknown.
    pub fn validity(&self) -> Duration {
        self.validity
    }

    /// Sets the lock's fencing tokens, one per resource in order.
    pub fn fenced(mut self, fences: impl IntoIterator<Item = Fence>) -> Self {
        self.fences = fences.into_iter().map(Fence::number).collect();
        self
    }

    /// The fencing token of a fenced lock; for a set, that of the first resource.
    pub fn fence(&self) -> Option<Fence> {
        self.fences().next()
    }

    /// The fencing tokens, in the order of the resources; none if it is not fenced.
    pub fn fences(&self) -> impl Iterator<Item = Fence> {
        self.fences.iter().filter_map(|number| Fence::new(*number))
    }

    /// Checks that there is one valid fencing token per resource, or none at all.
    pub(crate) fn fences_checked(&self) -> Result<Box<[Fence]>, Error> {
        let fences: Box<[Fence]> = self.fences().collect();
        let whole = fences.len() == self.fences.len();
        if whole && (fences.is_empty() || fences.len() == self.resources.len()) {
            Ok(fences)
        } else {
            Err(Error::bad_input(BadInput::FencesMismatch))
        }
    }

    pub(crate) fn requested_ttl(&self) -> Option<Duration> {
        self.ttl
    }
}
