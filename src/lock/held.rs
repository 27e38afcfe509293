//! A view of a held lock for the work that runs under it.

use crate::answer::MasterAnswer;
use crate::engine::LockState;
use crate::error::Error;
use crate::master::Keys;
use crate::quorum::Loss;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A view of a held lock, for the work that runs under it.
///
/// Cheap to clone, `Send`, `Sync` and `'static`: hand it to whoever must know whether the lock
/// is still held. It neither extends nor releases; that is the guard's. After the guard has let
/// go it says that the lock is not held.
#[derive(Clone)]
pub struct Held {
    pub(super) state: Arc<LockState>,
    /// What a nested guard is about, where that is not all of the lock.
    pub(super) names: Option<Keys>,
}

impl Held {
    /// The resource that is locked, without the handle's prefix; of several the first.
    pub fn resource(&self) -> &[u8] {
        self.names().first()
    }

    /// All resources that are locked as one, in the order in which they were named.
    pub fn resources(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.names().iter().map(|name| &**name)
    }

    /// The random value that proves ownership.
    pub fn token(&self) -> &str {
        self.state.claim.token.as_str()
    }

    /// How long the holder may still rely on the lock, by the clock at this call (R15).
    ///
    /// Zero once the lock is lost or let go.
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// Whether the holder may still rely on the lock, by the clock at this call (R15).
    ///
    /// A check before an effect narrows the window in which a paused holder does harm; it does
    /// not close it. What must never happen twice needs a check at the resource itself.
    pub fn is_held(&self) -> bool {
        self.state.is_held()
    }

    /// Why the lock is lost, if it is.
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

    /// Waits until the lock is lost, and says why.
    ///
    /// Aimed a few milliseconds before the validity ends, whatever the network does; after the
    /// process or host was paused, at most 250 ms after it goes on (R15). A lock that is let go
    /// is not lost: the future then never ends.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is lost by dropping the future and asking again.
    pub async fn lost(&self) -> Loss {
        self.state.lost().await
    }

    /// Waits until the validity has moved, the lock is lost, or it is let go.
    ///
    /// For whoever hands deadlines on: ask [`remaining`](Self::remaining) after each return.
    ///
    /// # Cancel safety
    /// Cancel safe; a move between two calls is missed, but `remaining` tells it.
    pub async fn changed(&self) {
        let seen = self.state.valid_until();
        self.state.moved(seen).await;
    }

    /// Waits until the lock is lost, and says why; `None` once it is let go.
    pub(crate) async fn over(&self) -> Option<Loss> {
        loop {
            let seen = self.state.valid_until();
            if let loss @ Some(_) = self.state.loss() {
                return loss;
            }
            if self.state.is_ended() {
                return None;
            }
            self.state.moved(seen).await;
        }
    }

    pub(super) fn names(&self) -> &Keys {
        self.names.as_ref().unwrap_or(&self.state.resources)
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("resource", &self.resource().escape_ascii().to_string())
            .field("token", &self.token())
            .field("remaining", &self.remaining())
            .finish()
    }
}
