//! Wakes one task of the engine's thread from another.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::task::{Poll, Waker};

/// As Tokio's `Notify` with one waiter. That takes a mutex for each poll and each cancelled wait, which
/// the driver and the supervisors make several times for every request.
#[derive(Default)]
pub(crate) struct Wakeup {
    is_pending: Cell<bool>,
    waiter: Cell<Option<Waker>>,
}

impl Wakeup {
    /// Ends the present wait, or else the next one.
    pub(crate) fn notify(&self) {
        self.is_pending.set(true);
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    /// Forgets a notification, and returns whether there was one.
    pub(crate) fn take(&self) -> bool {
        self.is_pending.take()
    }

    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn notified(&self) {
        let _stop_waiting = DropGuard::new((), |()| self.waiter.set(None));
        poll_fn(|context| {
            if self.take() {
                return Poll::Ready(());
            }
            self.waiter.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}
