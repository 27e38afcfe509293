//! Limits the sessions that a handle uses at once, and queues the requests for more.
//!
//! Invariants:
//! 1. Every session that is connecting or in use has a [`Slot`].
//! 2. The queue cannot stand still for ever. The holders may all be in it, waiting for nested locks.

pub(super) mod callers;
pub(super) mod places;
mod schedule;
#[cfg(test)]
mod tests;

use crate::sys::{lock, process};
use callers::Nesting;
use places::Places;
use schedule::{Schedule, Ticket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The standstill after which a default limit lends a slot.
const LEND_AFTER: Duration = Duration::from_secs(1);
/// The same while there are waiters, which get the time to hand over theirs.
const LEND_AFTER_WAITERS: Duration = Duration::from_secs(3);
/// Enough for locks nested three deep, and few enough to leave the application its connections.
const MAX_LOANS: usize = 2;

pub(super) struct Limit {
    schedule: Mutex<Schedule>,
    /// Half of the limit may wait on the server.
    pub(super) places: Places,
    process: u32,
}

/// The right to one session, or a place in the queue for it.
pub(super) struct Slot {
    limit: Arc<Limit>,
    ticket: Option<Ticket>,
}

impl Limit {
    pub(super) fn new(sessions: usize) -> Arc<Self> {
        let limit = Self {
            schedule: Mutex::default(),
            places: Places::default(),
            process: process::id(),
        };
        limit.set(sessions, 0);
        Arc::new(limit)
    }

    /// Takes four fifths of the connections that the server allows. Lends up to half of the
    /// rest that an ordinary role can use, and so never the application's last one.
    pub(super) fn set_default(&self, allowed: usize, unreserved: usize) {
        let sessions = (allowed * 4 / 5).max(1);
        let rest = allowed.min(unreserved).saturating_sub(sessions);
        self.set(sessions, (rest / 2).min(MAX_LOANS));
    }

    fn set(&self, sessions: usize, max_loans: usize) {
        let sessions = sessions.clamp(1, Semaphore::MAX_PERMITS);
        let mut schedule = lock(&self.schedule);
        self.places.set(sessions.div_ceil(2));
        schedule.set(sessions, max_loans);
    }

    pub(super) fn get(&self) -> usize {
        lock(&self.schedule).limit
    }

    pub(super) fn has_queue(&self) -> bool {
        lock(&self.schedule).has_queue()
    }

    /// Whether a standstill has raised the limit.
    pub(super) fn is_raised(&self) -> bool {
        lock(&self.schedule).is_raised()
    }

    /// Waits for a slot. Dropping the future leaves the queue.
    pub(super) async fn slot(self: &Arc<Self>, nesting: Nesting) -> Slot {
        let Some((ticket, served)) = lock(&self.schedule).take_or_queue(nesting) else {
            return self.wrap(None);
        };
        let slot = self.wrap(Some(ticket));
        served.await.unwrap_or(());
        slot
    }

    /// Takes a slot regardless of the limit.
    pub(super) fn exceed(self: &Arc<Self>) -> Slot {
        lock(&self.schedule).used += 1;
        self.wrap(None)
    }

    fn wrap(self: &Arc<Self>, ticket: Option<Ticket>) -> Slot {
        let limit = Arc::clone(self);
        Slot { limit, ticket }
    }

    /// Lets time pass, which may end a standstill.
    pub(super) fn tick(&self, elapsed: Duration) {
        let lend_after = match self.places.is_any_taken() {
            true => LEND_AFTER_WAITERS,
            false => LEND_AFTER,
        };
        lock(&self.schedule).tick(elapsed, lend_after);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // In a forked child the mutex may be locked for ever.
        if self.limit.process == process::id() {
            lock(&self.limit.schedule).give_back(self.ticket);
        }
    }
}
