//! Lets a `drop` block for its release once the handle is closed, since the process is about to exit.
//!
//! Invariants:
//! 1. No thread blocks for more than twice [`DROP_BUDGET`] on one handle, however much it drops.
//! 2. The drop that ends the handle's last hold has a budget of its own. So it can wait for the
//!    releases of earlier drops that have found theirs used up.
//! 3. The thread that sends the releases never blocks.

use super::{clock, executor, lock};
use std::sync::{Mutex, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

/// Enough for a round trip between continents, and little beside a service's grace period.
pub(crate) const DROP_BUDGET: Duration = Duration::from_millis(250);

/// The time that the drops of one handle have spent on waiting.
#[derive(Debug, Default)]
pub(crate) struct DropWait {
    /// Unset if the releases are sent by a task of a test's runtime, which a wait would stop.
    sender: OnceLock<ThreadId>,
    spent_earlier: Mutex<Duration>,
    spent_last: Mutex<Duration>,
}

impl DropWait {
    /// Names the thread that sends the releases. Until then, nothing waits.
    pub(crate) fn set_sender(&self, thread: ThreadId) {
        self.sender.get_or_init(|| thread);
    }

    /// Makes every later drop return at once.
    pub(crate) fn use_up(&self) {
        *lock(&self.spent_earlier) = DROP_BUDGET;
        *lock(&self.spent_last) = DROP_BUDGET;
    }

    /// Blocks until `release` completes or the budget is used up. `is_last` if no lock is held any more.
    ///
    /// A forked child must not call this: it has no sender, and a mutex may be locked for ever.
    pub(crate) fn wait(&self, is_last: bool, release: impl Future) {
        let is_other = |sender: &ThreadId| *sender != thread::current().id();
        if !self.sender.get().is_some_and(is_other) {
            return;
        }

        let spent = match is_last {
            true => &self.spent_last,
            false => &self.spent_earlier,
        };
        let left = DROP_BUDGET.saturating_sub(*lock(spent));
        if left.is_zero() {
            return;
        }

        let began = clock::now();
        executor::wait_until(release, began.plus(left));
        let mut spent = lock(spent);
        *spent = spent.saturating_add(clock::now().since(began));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, poll_fn};
    use std::task::Poll;

    fn waits(drops: &DropWait, is_last: bool) -> bool {
        let mut is_polled = false;
        let release = poll_fn(|_| {
            is_polled = true;
            Poll::Ready(())
        });
        drops.wait(is_last, release);
        is_polled
    }

    #[test]
    fn the_last_drop_still_waits_after_the_others_have_used_up_their_time() {
        let drops = DropWait::default();
        drops.set_sender(thread::spawn(|| ()).thread().id());
        assert!(waits(&drops, false));

        drops.wait(false, pending::<()>());
        assert!(!waits(&drops, false));
        assert!(waits(&drops, true));

        drops.wait(true, pending::<()>());
        assert!(!waits(&drops, true));
    }

    #[test]
    fn no_drop_waits_once_the_time_is_given_up() {
        let drops = DropWait::default();
        drops.set_sender(thread::spawn(|| ()).thread().id());
        drops.use_up();
        assert!(!waits(&drops, false) && !waits(&drops, true));
    }

    #[test]
    fn only_a_thread_other_than_the_sender_waits() {
        let drops = DropWait::default();
        assert!(!waits(&drops, true));

        drops.set_sender(thread::current().id());
        assert!(!waits(&drops, true));
        assert!(thread::spawn(move || waits(&drops, true)).join().unwrap());
    }
}
