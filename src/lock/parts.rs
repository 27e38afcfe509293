//! A lock without its guard, for handing over to another task, process or host.

use crate::engine::LockState;
use crate::error::Error;
use crate::quorum::{BadInput, Fence, bounded_name, bounded_set};
use std::sync::Arc;
use std::time::Duration;

/// A lock given up without a release: what it takes to adopt it elsewhere.
///
/// Plain data; with the feature `serde` it can be serialised. The token is as good as the lock:
/// whoever has it can extend and release.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "parts that are dropped leave the lock to its TTL"]
pub struct Parts {
    resources: Vec<Vec<u8>>,
    token: String,
    validity: Duration,
    /// None if it was not asked for.
    ttl: Option<Duration>,
    fences: Vec<u64>,
}

impl Parts {
    /// The parts of a lock whose resource and token are known, to be adopted for 30 s.
    ///
    /// Where the adopting handle's [longest TTL](crate::Builder::longest_ttl) is shorter, for that.
    pub fn new(resource: impl AsRef<[u8]>, token: impl Into<String>) -> Self {
        Self {
            resources: vec![bounded_name(resource.as_ref()).to_vec()],
            token: token.into(),
            validity: Duration::ZERO,
            ttl: None,
            fences: Vec::new(),
        }
    }

    /// The same for several resources that were locked as one.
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

    /// The resource that is locked, without the handle's prefix; of several the first.
    pub fn resource(&self) -> &[u8] {
        self.resources.first().map_or(&[], Vec::as_slice)
    }

    /// All resources that are locked as one, in the order in which they were named.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.resources.iter().map(Vec::as_slice)
    }

    /// The random value that proves ownership.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// How long the lock was still valid when it was given up; zero if that is not known.
    pub fn validity(&self) -> Duration {
        self.validity
    }

    /// Sets the fencing numbers that the lock was given with, one for each resource in order.
    pub fn fenced(mut self, fences: impl IntoIterator<Item = Fence>) -> Self {
        self.fences = fences.into_iter().map(Fence::number).collect();
        self
    }

    /// The fencing number of a fenced lock; of several resources the first one's.
    pub fn fence(&self) -> Option<Fence> {
        self.fences().next()
    }

    /// The fencing numbers, in the order of the resources; none if it is not fenced.
    pub fn fences(&self) -> impl Iterator<Item = Fence> {
        self.fences.iter().filter_map(|number| Fence::new(*number))
    }

    /// Either no numbers, or one that can be for each resource.
    pub(crate) fn fences_checked(&self) -> Result<Box<[Fence]>, Error> {
        let fences: Box<[Fence]> = self.fences().collect();
        let whole = fences.len() == self.fences.len();
        if whole && (fences.is_empty() || fences.len() == self.resources.len()) {
            Ok(fences)
        } else {
            Err(Error::bad_input(BadInput::FencesMismatch))
        }
    }

    pub(crate) fn ttl_asked(&self) -> Option<Duration> {
        self.ttl
    }
}
