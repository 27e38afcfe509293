//! Fencing token accessors (R23, R24).

use super::guard::Guard;
use super::held::Held;
use crate::guarded::Proof;
use crate::master::Key;
use crate::quorum::Fence;

/// # Fencing
impl Guard {
    /// The fencing token of a [fenced](crate::Lock::fenced) lock; for a set, that of the first
    /// resource.
    pub fn fence(&self) -> Option<Fence> {
        self.view.fence()
    }

    /// One fencing token for each of [`resources`](Self::resources); empty if the lock is not
    /// fenced.
    pub fn fences(&self) -> impl ExactSizeIterator<Item = Fence> {
        self.view.fences()
    }

    /// How many masters can lose their data while fencing tokens stay unique and increasing.
    ///
    /// This is `masters that store the token + quorum − N − 1`. It grows as slower masters are
    /// updated in the background. `None` if the lock is not fenced, or was adopted.
    pub fn fence_durability(&self) -> Option<usize> {
        self.state().fence_durability()
    }

    /// Whether the fencing tokens may have been issued before, because too many masters lost their
    /// counters, and tokens could not [jump](crate::Builder::fence_jump).
    ///
    /// `false` if the lock is not fenced, or was adopted.
    pub fn fence_may_repeat(&self) -> bool {
        self.state().fence_may_repeat
    }

    /// The first resource's name, fencing token and owner token, for a
    /// [guarded read or write](crate::guarded).
    pub fn proof(&self) -> Option<Proof> {
        self.view.proof()
    }

    /// The [proof](Self::proof) for one resource of a set; `None` if the lock does not cover it or
    /// is not fenced.
    pub fn proof_of(&self, resource: impl AsRef<[u8]>) -> Option<Proof> {
        self.view.proof_of(resource)
    }
}

/// # Fencing
impl Held {
    /// As [`Guard::fence`].
    pub fn fence(&self) -> Option<Fence> {
        self.fence_of(self.resource())
    }

    /// As [`Guard::fences`].
    pub fn fences(&self) -> impl ExactSizeIterator<Item = Fence> {
        let of = |name: &Key| self.fence_of(name);
        let fences = match &self.names {
            Some(names) => names.iter().filter_map(of).collect(),
            None => self.state.fences.to_vec(),
        };
        fences.into_iter()
    }

    /// As [`Guard::fence_durability`].
    pub fn fence_durability(&self) -> Option<usize> {
        self.state.fence_durability()
    }

    /// As [`Guard::fence_may_repeat`].
    pub fn fence_may_repeat(&self) -> bool {
        self.state.fence_may_repeat
    }

    /// As [`Guard::proof`].
    pub fn proof(&self) -> Option<Proof> {
        self.proof_of(self.resource())
    }

    /// As [`Guard::proof_of`].
    pub fn proof_of(&self, resource: impl AsRef<[u8]>) -> Option<Proof> {
        let resource = resource.as_ref();
        let token = self.state.claim.token.clone();
        Some(Proof::new(resource, self.fence_of(resource)?, token))
    }

    fn fence_of(&self, resource: &[u8]) -> Option<Fence> {
        let mut named = self.state.resources.iter().zip(&self.state.fences);
        named.find_map(|(name, fence)| (**name == *resource).then_some(*fence))
    }
}
