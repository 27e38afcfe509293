//! Simultaneous single tries of one handle for a read lock or a permit.
//!
//! To find a free slot, or the cause of a refusal, takes a read of all slots or readers. So the
//! tries queue, apart from the waiters, and the first does that for all: it shares either the room
//! that it found, or its refusal.
//!
//! Invariants:
//! 1. A try reports another's refusal only if the masters were read after the try began.
//! 2. A try waits for others for a bounded time, since their futures may no longer be polled.

use super::Acquisition;
use crate::engine::shared::{LockState, QueueEntry};
use crate::error::{Error, ErrorKind};
use crate::quorum::MAX_TIMEOUT;
use crate::sys::clock;
use std::sync::Arc;

impl Acquisition<'_> {
    pub(crate) async fn try_together(&mut self) -> Result<Arc<LockState>, Error> {
        let mut refusal = None;
        if self.request.kind.tries_before_queueing() {
            match self.attempt().await? {
                Ok(lock) => return Ok(lock),
                Err(denial) if denial.kind == ErrorKind::Held => refusal = Some(denial),
                Err(failure) => return Box::pin(self.resolve(failure)).await,
            }
        }

        let keys = self.request.keys.clone();
        let kind = self.request.kind;
        let entry = self.core.tries.enter(keys, kind);
        if !entry.is_head() {
            if let Some(lock) = Box::pin(self.follow(&entry)).await? {
                return Ok(lock);
            }
            // That refusal is out of date after the wait.
            refusal = None;
        }

        // The arrivals are counted before the masters are read (invariant 1).
        let lead = entry.is_head().then(|| (entry.arrivals(), entry));
        let result = match (self.slots, refusal) {
            (Some(slots), _) => self.try_any_slot(slots).await,
            (None, Some(refusal)) => Box::pin(self.resolve(refusal)).await,
            (None, None) => self.try_once().await,
        };

        match (lead, &result) {
            (Some((_, entry)), Ok(_)) => drop(self.invite(&entry)),
            (Some((arrivals, entry)), Err(error)) => entry.share_error(error, arrivals),
            (None, _) => {}
        }
        result
    }

    /// Waits for the tries ahead. Returns `None` if this one must find out for itself.
    async fn follow(&mut self, entry: &QueueEntry<'_>) -> Result<Option<Arc<LockState>>, Error> {
        let end = clock::now().plus(self.timeout().max(MAX_TIMEOUT));
        loop {
            let posted = tokio::time::timeout(clock::now().until(end), entry.mailbox.posted());
            let is_overdue = posted.await.is_err();
            self.core.check_open()?;

            // Read first, so that whatever the previous head has shared is seen below.
            let is_head = entry.is_head();
            if let Some(lock) = self.use_room(entry).await? {
                return Ok(Some(lock));
            }
            match entry.shared_error() {
                Some(error) if error.kind() == ErrorKind::Held => {
                    return Err(self.report(Error::clone(&error).held_by(None)).await?);
                }
                None if !is_head && !is_overdue => {}
                // Any other error may be due to that request's options, such as its TTL.
                _ => return Ok(None),
            }
        }
    }
}
