//! The caller's side of a release (R21, R22), and the cleanup that is left at shutdown.

use super::client::Release;
use super::core::NOMINAL_TTL;
use super::request::{Message, Request};
use super::{Claim, Core, LockState};
use crate::answer::Answer;
use crate::error::Error;
use crate::quorum::ReleaseOutcome;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// The cleanup that [`close`](crate::Redlock::close) could not finish in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingCleanup {
    pub(super) deletes: usize,
    pub(super) raises: usize,
    pub(super) repairing: bool,
}

impl PendingCleanup {
    /// The unconfirmed releases of a PostgreSQL handle.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_releases(deletes: usize) -> Self {
        Self {
            deletes,
            ..Self::default()
        }
    }

    /// Whether all cleanup finished.
    pub fn is_empty(&self) -> bool {
        self.deletes == 0 && self.raises == 0
    }

    /// The unacknowledged deletes, counted per master. Each may leave a key until its TTL ends.
    ///
    /// Unanswered SETs of a lock that was [handed over](crate::Guard::into_parts) count as well.
    pub fn deletes(&self) -> usize {
        self.deletes
    }

    /// The fencing counters that were not raised, counted per master.
    ///
    /// The fencing tokens are still valid, but survive the data loss of fewer masters.
    pub fn raises(&self) -> usize {
        self.raises
    }

    /// Whether a master's [repair](crate::Redlock::repair_masters) was still running.
    ///
    /// Another client continues it, so it does not affect [`is_empty`](Self::is_empty).
    pub fn is_repairing(&self) -> bool {
        self.repairing
    }
}

/// A release's outcome and, unless it succeeded, each master's answer.
pub(crate) type Report = (ReleaseOutcome, Vec<Answer>);

impl LockState {
    /// Ends the hold and queues its deletes, whether or not the returned future is awaited.
    pub(crate) fn release(self: &Arc<Self>) -> impl Future<Output = Result<Report, Error>> + use<> {
        let ttl = self.end();
        let (caller, report) = oneshot::channel();
        let release = Release {
            claim: Arc::clone(&self.claim),
            ttl,
            patient: false,
            caller,
        };
        self.core
            .send(Request::Release(release, Some(Arc::clone(self))));
        // Only now, so that the next local waiter's SET is queued after the deletes.
        self.leave_queue();
        async { report.await.map_err(|_| Core::failed()) }
    }

    /// Ends the hold without deleting anything, for another process to adopt the lock.
    pub(crate) fn detach(self: &Arc<Self>) {
        self.claim.detached.store(true, Ordering::Relaxed);
        self.end();
        self.core.send(Request::Detach(Arc::clone(self)));
        self.leave_queue();
    }
}

impl Core {
    /// Releases a lock that this handle does not hold.
    pub(crate) async fn release(&self, claim: Arc<Claim>) -> Result<Report, Error> {
        let release = |caller| Release {
            claim,
            ttl: NOMINAL_TTL,
            patient: true,
            caller,
        };
        self.ask(|caller| Message::Client(Request::Release(release(caller), None)))
            .await
    }
}
