//! Polls a future on the calling thread, whether or not that thread belongs to a runtime.

use crate::quorum::Moment;
use crate::sys::clock;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// Blocks until `future` completes.
pub(crate) fn wait<F: Future>(future: F) -> F::Output {
    match wait_until(future, Moment::MAX) {
        Some(output) => output,
        None => unreachable!("the clock never reaches its maximum"),
    }
}

/// Blocks until `future` completes, at most until `deadline`.
pub(crate) fn wait_until<F: Future>(future: F, deadline: Moment) -> Option<F::Output> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // Inside a tokio task, an exhausted budget would never be refilled while this thread blocks.
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        let left = clock::now().until(deadline);
        if left.is_zero() {
            return None;
        }
        thread::park_timeout(left);
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
