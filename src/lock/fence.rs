//! Fencing numbers on guards and views, and raising a counter by hand (R23, R24).

use super::guard::Guard;
use super::handle::{NOMINAL_TTL, Redlock};
use super::held::Held;
use crate::answer::Answer;
use crate::engine::LockState;
use crate::error::{Error, ErrorKind};
use crate::guarded::Proof;
use crate::master::{Key, Keys};
use crate::quorum::{Fence, bounded_name};

impl Guard {
    /// The fencing number of a [fenced](crate::Lock::fenced) lock; of several resources the
    /// first one's.
    pub fn fence(&self) -> Option<Fence> {
        fence_of(self.state(), self.resource())
    }

    /// The fencing numbers, one for each of [`resources`](Self::resources); none if it is not
    /// fenced.
    pub fn fences(&self) -> impl ExactSizeIterator<Item = Fence> {
        fences(self.state(), self.names())
    }

    /// How many masters may lose their data, and the numbers still stay unique and in order.
    ///
    /// Masters that hold the numbers + quorum − all masters − 1. It grows while masters that were
    /// late are raised in the background. `None` if the lock is not fenced, or was adopted.
    pub fn fence_durability(&self) -> Option<usize> {
        self.state().fence_durability()
    }

    /// Whether the numbers may have been given before: too many masters had lost their counters.
    ///
    /// `false` if the lock is not fenced, or was adopted.
    pub fn fence_may_repeat(&self) -> bool {
        self.state().fence_may_repeat
    }

    /// What a resource is shown: the first resource's number and token; see
    /// [`quorumlock::guarded`](crate::guarded).
    pub fn proof(&self) -> Option<Proof> {
        proof(self.state(), self.resource())
    }

    /// The same for one of several resources; `None` for one that this lock is not about.
    pub fn proof_of(&self, resource: impl AsRef<[u8]>) -> Option<Proof> {
        proof(self.state(), resource.as_ref())
    }
}

impl Held {
    /// As [`Guard::fence`].
    pub fn fence(&self) -> Option<Fence> {
        fence_of(&self.state, self.resource())
    }

    /// As [`Guard::fences`].
    pub fn fences(&self) -> impl ExactSizeIterator<Item = Fence> {
        fences(&self.state, self.names())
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
        proof(&self.state, self.resource())
    }

    /// As [`Guard::proof_of`].
    pub fn proof_of(&self, resource: impl AsRef<[u8]>) -> Option<Proof> {
        proof(&self.state, resource.as_ref())
    }
}

impl Redlock {
    /// Sees to it that the next fencing number of a resource is greater than `seen`.
    ///
    /// For when counters were lost: new holders are refused by a resource that has seen a greater
    /// number, and go on once the counter was raised to it. Until then a holder from before the
    /// loss still passes.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an unusable resource.
    /// - [`ErrorKind::Unreachable`]: no quorum confirmed it in time; it can be called again.
    /// - [`ErrorKind::Closed`]: in a fork of the process that built the handle.
    ///
    /// # Cancel safety
    /// A dropped future may have raised it on some masters, which harms nothing.
    pub async fn raise_fence(&self, resource: impl AsRef<[u8]>, seen: Fence) -> Result<(), Error> {
        let core = self.core();
        let resource = Key::from(bounded_name(resource.as_ref()));
        let key = core.key_of(&resource)?;
        let timeout = core.settings.terms.timeout_for(NOMINAL_TTL);
        let answers = core
            .call(async move |engine| engine.raise_counter(key, seen, timeout).await)
            .await?;
        let granted = |answer: &&Answer| matches!(answer, Answer::Granted);
        if answers.iter().filter(granted).count() >= core.settings.terms.quorum() {
            return Ok(());
        }
        let answers = core.label(answers);
        Err(Error::of_masters(
            ErrorKind::Unreachable,
            &Keys::One(resource),
            answers,
        ))
    }
}

/// One number for each of these resources of a lock, in their order.
fn fences(state: &LockState, names: &Keys) -> impl ExactSizeIterator<Item = Fence> {
    let of = |name: &Key| fence_of(state, name);
    let fences = if *names == state.resources {
        state.fences.to_vec()
    } else {
        names.iter().filter_map(of).collect()
    };
    fences.into_iter()
}

fn fence_of(state: &LockState, resource: &[u8]) -> Option<Fence> {
    let named = state.resources.iter().zip(&state.fences);
    let (_, fence) = { named }.find(|(name, _)| ***name == *resource)?;
    Some(*fence)
}

fn proof(state: &LockState, resource: &[u8]) -> Option<Proof> {
    let fence = fence_of(state, resource)?;
    Some(Proof::new(resource, fence, state.claim.token.clone()))
}
