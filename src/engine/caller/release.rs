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
        // The hold ends on this thread, before the engine has left its trace.
        self.core.unlisted_holds.fetch_add(1, Ordering::SeqCst);
        self.end_with(Request::Detach);
    }

    /// Keeps the hold of a lock whose token may have been passed on, but treats it as detached.
    pub(crate) fn share(&self) {
        self.forbid_put_back();
        self.core.send(Request::Trace(self.valid_until()));
    }

    /// Ends the hold of a lock whose keys the caller looks after from now on.
    pub(crate) fn end_quietly(self: &Arc<Self>) {
        self.end_with(Request::Forget);
    }

    fn end_with(self: &Arc<Self>, request: fn(Arc<Self>) -> Request) {
        self.claim.detached.store(true, Ordering::Relaxed);
        self.end();
        self.core.send(request(Arc::clone(self)));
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
