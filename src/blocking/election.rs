//! Blocking leader election.

use super::guard::Guard;
use crate::sys::executor::wait;
use crate::{Error, Leader, Released};
use std::ops::Deref;
use std::time::Duration;

/// An election; see [`quorumlock::Election`](crate::Election).
#[derive(Clone, Debug)]
#[must_use = "an election does nothing until it is entered or observed"]
pub struct Election(pub(super) crate::Election);

impl Election {
    /// As [`Election::ttl`](crate::Election::ttl).
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`Election::wait`](crate::Election::wait).
    pub fn wait(self, at_most: Duration) -> Self {
        Self(self.0.wait(at_most))
    }

    /// As [`Election::campaign`](crate::Election::campaign).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn campaign(&self, label: impl AsRef<str>) -> Result<Leadership, Error> {
        let won = self.block_on(self.0.campaign(label))?;
        Ok(Leadership {
            term: won.term(),
            guard: Guard::new(won.into_guard()),
        })
    }

    /// As [`Election::leader`](crate::Election::leader).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn leader(&self) -> Result<Option<Leader>, Error> {
        self.block_on(self.0.leader())
    }

    /// As [`Election::observe`](crate::Election::observe). The iterator blocks until the next change.
    pub fn observe(&self) -> impl Iterator<Item = Result<Option<Leader>, Error>> + Send + use<> {
        let (election, mut observer) = (self.clone(), self.0.observe());
        std::iter::from_fn(move || election.block_on(observer.next()))
    }

    /// Blocks on a future that may need Tokio's timers, which the engine's runtime provides.
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _timers = self.0.redlock().engine().runtime().enter();
        wait(future)
    }
}

/// The guard of an election's winner; see [`quorumlock::Leadership`](crate::Leadership).
#[derive(Debug)]
#[must_use = "dropping the leadership resigns immediately"]
pub struct Leadership {
    term: u64,
    guard: Guard,
}

impl Leadership {
    /// As [`Leadership::term`](crate::Leadership::term).
    pub fn term(&self) -> u64 {
        self.term
    }

    /// As [`Leadership::resign`](crate::Leadership::resign).
    ///
    /// # Errors
    /// The same as for the async method.
    pub fn resign(&self) -> Result<Released, Error> {
        self.guard.release()
    }

    /// As [`Leadership::into_guard`](crate::Leadership::into_guard).
    pub fn into_guard(self) -> Guard {
        self.guard
    }
}

impl Deref for Leadership {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.guard
    }
}
