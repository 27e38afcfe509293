//! Values that a forked child leaks instead of dropping (rule R30 in `VERIFICATION.md`).
//!
//! Another thread may have held a mutex at the time of the fork, which then stays locked in the child.
//! Our destructors could check for that, but those of Tokio's timers and wait lists do not. So a
//! pending operation is leaked as a whole.

use super::process;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Drops its value only in the process that created it.
#[derive(Clone, Debug)]
pub(crate) struct LeakOnFork<T> {
    /// `None` only during the drop.
    value: Option<T>,
    process: u32,
}

impl<T> LeakOnFork<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: Some(value),
            process: process::id(),
        }
    }
}

/// Boxes the future, since one that is pinned in place cannot be leaked.
pub(crate) fn leak_on_fork<F: Future>(future: F) -> LeakOnFork<Pin<Box<F>>> {
    LeakOnFork::new(Box::pin(future))
}

impl<T> Deref for LeakOnFork<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let Some(value) = &self.value else {
            unreachable!("only the drop takes the value");
        };
        value
    }
}

impl<F: Future + Unpin> Future for LeakOnFork<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Some(future) = &mut self.value else {
            unreachable!("only the drop takes the value");
        };
        Pin::new(future).poll(cx)
    }
}

impl<T> Drop for LeakOnFork<T> {
    fn drop(&mut self) {
        if self.process != process::id() {
            #[expect(clippy::mem_forget, reason = "its destructor could wait for ever")]
            std::mem::forget(self.value.take());
        }
    }
}
