//! The caller's side of a release (R21, R22).

use crate::engine::shared::{
    Claim, Core, LockState, Message, NOMINAL_TTL, Release, Report, Request,
};
use crate::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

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
