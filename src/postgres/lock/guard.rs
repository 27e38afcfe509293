//! A held lock in PostgreSQL, and its view for the work that runs under it.

use super::state::LockState;
use crate::answer::{Answer, MasterAnswer};
use crate::error::Error;
use crate::guarded::Proof;
use crate::lock::{Released, RunGuard};
use crate::master::Text;
use crate::quorum::{Fence, Loss};
use crate::sys::fork::leak_on_fork;
use crate::telemetry::HoldTrace;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A held PostgreSQL lock, with its own server session.
///
/// Dropping it releases on the handle's background thread, so it can be dropped outside a runtime.
#[must_use = "dropping the guard releases the lock immediately"]
pub struct Guard {
    pub(in crate::postgres) state: Arc<LockState>,
}

/// A view of a held lock, for the work that runs under it.
///
/// Cheap to clone, `Send`, `Sync` and `'static`. Dropping it does not release.
#[derive(Clone)]
pub struct Held {
    pub(in crate::postgres) state: Arc<LockState>,
}

impl Guard {
    pub(crate) fn trace(&self) -> &HoldTrace {
        &self.state.trace
    }

    /// See [`renew`](crate::__private::renew).
    pub(crate) async fn renew(&self, watchdog: bool, max_hold: Option<Duration>) {
        if self.is_held() {
            leak_on_fork(self.state.renew(watchdog, max_hold)).await;
        }
    }

    /// The name that is locked, or its numbers as text.
    pub fn resource(&self) -> &[u8] {
        self.state.resources.first()
    }

    /// The random owner token that identifies this acquisition.
    pub fn token(&self) -> &str {
        self.state.token.as_str()
    }

    /// The [requested TTL](crate::postgres::Lock::ttl), capped at the server's `quorumlock.longest_ttl`.
    pub fn ttl(&self) -> Duration {
        self.state.lease.ttl()
    }

    /// The validity left without further contact with the server; zero once lost or released.
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// Whether the lock is still valid, according to the clock and the connection.
    pub fn is_held(&self) -> bool {
        self.state.is_held()
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.state.loss()
    }

    /// As [`Held::loss_error`].
    pub fn loss_error(&self) -> Option<Error> {
        self.state.loss_error()
    }

    /// Waits until the lock is lost and returns the reason; see [`Held::lost`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn lost(&self) -> Loss {
        leak_on_fork(self.state.lost()).await
    }

    /// Whether another client could acquire the lock before this holder notices a network failure.
    ///
    /// True if the server did not accept the TCP timeouts for the TTL, or is behind a proxy or NAT.
    pub fn loss_may_be_late(&self) -> bool {
        !self.state.session.outlasts_ttl()
    }

    /// The fencing token of a [fenced](crate::postgres::Lock::fenced) lock.
    pub fn fence(&self) -> Option<Fence> {
        self.state.fence
    }

    /// The name, fencing token and owner token of a fenced lock, for the resource to check.
    pub fn proof(&self) -> Option<Proof> {
        self.held().proof()
    }

    /// Returns a read-only view to pass to the work that runs under the lock.
    pub fn held(&self) -> Held {
        let state = Arc::clone(&self.state);
        Held { state }
    }

    /// As [`Locks::take_notices`](crate::postgres::Locks::take_notices).
    #[doc(hidden)]
    pub fn take_notices(&self) -> Vec<String> {
        self.state.pool.take_notices()
    }

    /// Duplicates the connection's socket, for a process that must outlive this one.
    ///
    /// The server holds the lock until it is released or the last duplicate is closed. A supervisor
    /// can thus keep the lock while it stops the work of a killed holder. Never read from the
    /// socket or write to it.
    ///
    /// # Errors
    /// The process has run out of file descriptors.
    #[cfg(unix)]
    pub fn socket(&self) -> std::io::Result<std::os::fd::OwnedFd> {
        self.state.session.socket.try_clone().map(Into::into)
    }

    /// Releases the lock and reports whether it was still held. Later calls return the same result.
    ///
    /// # Errors
    /// - [`Unreachable`](crate::ErrorKind::Unreachable): the server did not respond. The connection
    ///   is closed, which releases the lock once the server notices.
    /// - [`Lost`](crate::ErrorKind::Lost): called in a forked child.
    ///
    /// # Cancel safety
    /// Cancel safe: the release continues in the background, and another call awaits its result.
    #[must_use = "the release may report that the lock was already lost"]
    pub fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send + '_ {
        self.release_inner()
    }

    async fn release_inner(&self) -> Result<Released, Error> {
        let pool = &self.state.pool;
        let resources = &self.state.resources;
        if pool.is_forked() {
            return Err(Error::lost(Loss::Forked, resources.clone(), Vec::new()));
        }
        self.state.begin_release();
        let result = leak_on_fork(self.state.released.wait()).await.clone();
        result.map_err(|fault| pool.error(resources, Answer::Failed(fault)))
    }
}

impl RunGuard for Guard {
    fn loss(&self) -> Option<Loss> {
        self.loss()
    }

    fn lost(&self) -> impl Future<Output = Loss> + Send {
        self.lost()
    }

    fn release(&self) -> impl Future<Output = Result<Released, Error>> + Send {
        self.release()
    }
}

impl Held {
    /// The name that is locked, or its numbers as text.
    pub fn resource(&self) -> &[u8] {
        self.state.resources.first()
    }

    /// As [`Guard::token`].
    pub fn token(&self) -> &str {
        self.state.token.as_str()
    }

    /// As [`Guard::remaining`].
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// As [`Guard::is_held`].
    ///
    /// A holder can be paused right after this check. Effects that must never happen twice need a
    /// check at the resource itself.
    pub fn is_held(&self) -> bool {
        self.state.is_held()
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.state.loss()
    }

    /// Returns the loss as an error with the server's [last answer](Self::last_answers), if the lock is lost.
    pub fn loss_error(&self) -> Option<Error> {
        self.state.loss_error()
    }

    /// Returns the error that failed the latest extension or ended the session, if there was one.
    pub fn last_answers(&self) -> Vec<MasterAnswer> {
        self.state.last_answers()
    }

    /// Waits until the lock is lost and returns the reason.
    ///
    /// Completes immediately when the session ends, shortly before the TTL expires when the server
    /// is silent, and within 250 ms of resuming from suspension. Never completes after a release.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn lost(&self) -> Loss {
        leak_on_fork(self.state.lost()).await
    }

    /// Waits until the lock is lost (`Some`) or released (`None`); see [`Held::ended`](crate::Held::ended).
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn ended(&self) -> Option<Loss> {
        while self.is_held() {
            self.changed().await;
        }
        self.loss()
    }

    /// Waits until the lock is extended, lost or released.
    ///
    /// # Cancel safety
    /// Cancel safe. An extension between two calls shows only in [`remaining`](Self::remaining).
    pub async fn changed(&self) {
        leak_on_fork(self.state.changed()).await;
    }

    /// As [`Guard::fence`].
    pub fn fence(&self) -> Option<Fence> {
        self.state.fence
    }

    /// As [`Guard::proof`].
    pub fn proof(&self) -> Option<Proof> {
        let fence = self.state.fence?;
        Some(Proof::new(self.resource(), fence, self.state.token.clone()))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.state.pool.is_forked() && !self.state.released.initialized() {
            self.state.begin_release();
            self.state.pool.wait_if_closed();
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        describe("Guard", &self.state, f)
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        describe("Held", &self.state, f)
    }
}

fn describe(name: &str, state: &LockState, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.debug_struct(name)
        .field("resource", &Text(state.resources.first()))
        .field("token", &state.token.as_str())
        .field("remaining", &state.remaining())
        .finish()
}
