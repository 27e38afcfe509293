//! Keeps new readers out while a writer waits for the present ones.
//!
//! The mark is advisory: it only ever refuses a reader, so its failures are ignored.

use crate::engine::shared::{Claim, Core, Request};
use crate::master::{Key, Keys, Listed, NotifyMode};
use crate::quorum::{Kind, Moment};
use crate::sys::random;
use std::sync::Arc;
use std::time::Duration;

/// How long a crashed writer keeps readers out.
const TTL_MS: u64 = 3_000;
const RENEWAL: Duration = Duration::from_millis(TTL_MS / 3);

/// A writer's entry in the list of those waiting for one key. Dropping it removes the entry.
pub(super) struct WriterMark<'a> {
    core: &'a Core,
    claim: Arc<Claim>,
    renew_at: Moment,
}

impl<'a> WriterMark<'a> {
    pub(super) fn new(core: &'a Core, key: Key) -> Self {
        let keys = Keys::One(key);
        let token = random::token();
        Self {
            core,
            claim: Claim::new(Kind::Shared, &Listed::WaitingWriter, keys, token, TTL_MS),
            renew_at: Moment::ZERO,
        }
    }

    /// Writes the mark in the background if that is due, and returns when it is due next.
    pub(super) fn renew(&mut self, now: Moment) -> Moment {
        if now >= self.renew_at {
            self.renew_at = now.plus(RENEWAL);
            self.core
                .send(Request::Mark(Arc::clone(&self.claim), TTL_MS));
        }
        self.renew_at
    }
}

impl Drop for WriterMark<'_> {
    fn drop(&mut self) {
        if self.core.is_forked() {
            return;
        }
        self.claim.end();
        let claim = Arc::clone(&self.claim);
        // Readers are woken unless the writer has the lock now.
        let notify = match self.core.queue.held(&claim.keys).is_empty() {
            true => NotifyMode::Publish,
            false => NotifyMode::Silent,
        };
        self.core.send(Request::Unmark(claim, notify));
    }
}
