//! A view of a held lock for the work that runs under it.

use super::run::RunError;
use crate::answer::MasterAnswer;
use crate::engine::LockState;
use crate::error::Error;
use crate::master::{Keys, Text};
use crate::quorum::Loss;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A view of a held lock, for the work that runs under it.
///
/// It is cheap to clone, `Send`, `Sync` and `'static`. Unlike the guard, it cannot extend or
/// release the lock. After the release it reports that the lock is not held.
#[derive(Clone)]
pub struct Held {
    pub(super) state: Arc<LockState>,
    /// The resources that a nested guard asked for, if they differ from the outer lock's.
    pub(super) names: Option<Keys>,
}

impl Held {
    /// The locked resource, without the handle's prefix; for a set, the first one.
    pub fn resource(&self) -> &[u8] {
        self.names().first()
    }

    /// All locked resources, in the order given by the caller.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.names().iter().map(|name| &**name)
    }

    /// The slot of a [permit](crate::Lock::permits), counted from zero; `None` for any other lock,
    /// and for an adopted one.
    pub fn slot(&self) -> Option<usize> {
        self.state.slot
    }

    /// The owner token: the random value that proves ownership.
    pub fn token(&self) -> &str {
        self.state.claim.token.as_str()
    }

    /// The remaining validity: how much longer the holder may rely on the lock.
    ///
    /// Zero once the lock is lost or released.
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// Whether the lock is still valid. This reads the local clock and does no I/O.
    ///
    /// The process can still be paused between this check and a write. Only a
    /// [fencing token](crate::Lock::fenced) checked by the resource rules out a stale write.
    pub fn is_held(&self) -> bool {
        self.state.is_held()
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.state.loss()
    }

    /// Returns the loss as an error, if the lock is lost. Its [`masters`](Error::masters) hold each
    /// master's last answer to a failed extension, such as NOPERM or READONLY.
    pub fn loss_error(&self) -> Option<Error> {
        self.loss().map(|_| self.state.lost_error())
    }

    /// Returns each master's last answer since extensions began to fail; empty while they succeed.
    pub fn last_answers(&self) -> Vec<MasterAnswer> {
        self.state.last_answers()
    }

    /// Waits until the lock is lost and returns the reason.
    ///
    /// If extensions fail, this is scheduled to resolve a few milliseconds before the validity
    /// ends, regardless of the network. After a pause of the process or host, it resolves within
    /// 250 ms of resuming. It never resolves for a lock that was released, so a task that can
    /// outlive the guard must wait for [`ended`](Self::ended) instead.
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the loss.
    pub async fn lost(&self) -> Loss {
        self.state.wait_for(|| self.loss()).await
    }

    /// Waits until the lock is extended, lost or released.
    ///
    /// To propagate the deadline, read [`remaining`](Self::remaining) each time this returns.
    ///
    /// # Cancel safety
    /// Cancel safe. An extension between two calls is not signalled, but shows in `remaining`.
    pub async fn changed(&self) {
        let seen = self.state.valid_until();
        let moved =
            || self.loss().is_some() || self.state.valid_until() > seen || self.state.is_ended();
        self.state.wait_for(|| moved().then_some(())).await;
    }

    /// Waits until the lock is lost (`Some`) or released (`None`).
    ///
    /// Use it to stop a task that only accompanies the work. **The release does not wait for that task**,
    /// so one that needs the lock must [hold it itself](crate::Lock::while_held).
    ///
    /// # Cancel safety
    /// Cancel safe: a later call still reports the end.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn show_progress() {}
    /// # fn example(held: quorumlock::Held) {
    /// tokio::spawn(async move {
    ///     tokio::select! {
    ///         biased;
    ///         _ = held.ended() => {}
    ///         () = show_progress() => {}
    ///     }
    /// });
    /// # }
    /// ```
    pub async fn ended(&self) -> Option<Loss> {
        let over = || match self.loss() {
            None => self.state.is_ended().then_some(None),
            loss => Some(loss),
        };
        self.state.wait_for(over).await
    }

    /// The error of work that ran under this lock.
    pub(crate) fn explain<T>(&self, error: RunError<T>) -> Error {
        error.into_error(Some(self.names().into()), self.last_answers())
    }

    pub(super) fn names(&self) -> &Keys {
        self.names.as_ref().unwrap_or(&self.state.resources)
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("resource", &Text(self.resource()))
            .field("token", &self.token())
            .field("remaining", &self.remaining())
            .finish()
    }
}
