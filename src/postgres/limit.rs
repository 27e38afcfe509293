//! Limits the sessions that a handle uses at once, and queues the requests for more.
//!
//! Invariants:
//! 1. Every session that is connecting or in use has a [`Slot`].
//! 2. The queue cannot stand still for ever. The holders may all be in it, waiting for nested locks.

use super::locked;
use super::places::Places;
use crate::sys::process;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// Longer than most requests hold a lock, and shorter than the usual 30 s timeout of their callers.
const STANDSTILL: Duration = Duration::from_secs(15);

/// The standstill after which a default limit lends slots.
const LEND_AFTER: Duration = Duration::from_secs(1);
/// The same while there are waiters, which get the time to hand over theirs.
const LEND_AFTER_WAITERS: Duration = Duration::from_secs(3);
/// Enough to finish any burst of nested pairs, and few enough to leave the application its connections.
const MAX_LOAN: usize = 2;

/// After a standstill, one slot in this many goes to the oldest request. It must exceed the depth of
/// nesting, or outer locks begin faster than they finish.
const OLDEST_EVERY: usize = 4;

pub(super) struct Limit {
    state: Mutex<State>,
    /// Half of the limit may wait on the server.
    pub(super) places: Places,
    process: u32,
}

#[derive(Default)]
struct State {
    limit: usize,
    /// Slots that standstills have added. They last until usage falls below the limit.
    added: usize,
    used: usize,
    /// How far a short standstill may raise the limit.
    loan: usize,
    queue: BTreeMap<u64, oneshot::Sender<()>>,
    next_ticket: u64,
    /// The time since a request last got a slot that was free.
    still_for: Duration,
    /// The part of that time in which requests were queued.
    queued_for: Duration,
    /// How many of the newest requests were served since the oldest was.
    overtakers: usize,
}

/// The right to one session, or a place in the queue for it.
pub(super) struct Slot {
    limit: Arc<Limit>,
    ticket: Option<u64>,
}

impl Limit {
    pub(super) fn new(sessions: usize) -> Arc<Self> {
        let limit = Self {
            state: Mutex::default(),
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
        self.set(sessions, (rest / 2).min(MAX_LOAN));
    }

    fn set(&self, sessions: usize, loan: usize) {
        let mut state = locked(&self.state);
        state.limit = sessions.clamp(1, Semaphore::MAX_PERMITS);
        state.loan = loan;
        self.places.set(state.limit.div_ceil(2));
        state.serve();
    }

    pub(super) fn get(&self) -> usize {
        locked(&self.state).limit
    }

    pub(super) fn has_queue(&self) -> bool {
        !locked(&self.state).queue.is_empty()
    }

    /// Whether a standstill has raised the limit.
    pub(super) fn is_raised(&self) -> bool {
        locked(&self.state).added > 0
    }

    /// Waits for a slot. Dropping the future leaves the queue.
    pub(super) async fn slot(self: &Arc<Self>) -> Slot {
        let Some((ticket, served)) = locked(&self.state).take_or_queue() else {
            return self.wrap(None);
        };
        let slot = self.wrap(Some(ticket));
        served.await.unwrap_or(());
        slot
    }

    /// Takes a slot regardless of the limit.
    pub(super) fn exceed(self: &Arc<Self>) -> Slot {
        locked(&self.state).used += 1;
        self.wrap(None)
    }

    fn wrap(self: &Arc<Self>, ticket: Option<u64>) -> Slot {
        let limit = Arc::clone(self);
        Slot { limit, ticket }
    }

    /// During a standstill, each call adds a slot.
    pub(super) fn tick(&self, elapsed: Duration) {
        let mut state = locked(&self.state);
        state.still_for = state.still_for.saturating_add(elapsed);
        if state.still_for >= STANDSTILL && state.serve_one() {
            state.added = state.used.saturating_sub(state.limit);
        }
        let patience = match self.places.is_any_taken() {
            true => LEND_AFTER_WAITERS,
            false => LEND_AFTER,
        };
        if state.queued_for >= patience {
            state.lend();
        }
        // Added last, because the queue may have formed just before this call.
        state.queued_for = state.queued_for.saturating_add(elapsed);
    }
}

impl State {
    fn has_room(&self) -> bool {
        self.used < self.limit + self.added
    }

    /// Serves the newest request, which is the likeliest to be a nested one.
    fn lend(&mut self) {
        if self.used < self.limit + self.loan && !self.queue.is_empty() {
            self.added = (self.used + 1).saturating_sub(self.limit);
            self.overtakers = 0;
            self.serve_one();
        }
    }

    fn take_or_queue(&mut self) -> Option<(u64, oneshot::Receiver<()>)> {
        if self.has_room() {
            self.used += 1;
            self.still_for = Duration::ZERO;
            return None;
        }
        if self.queue.is_empty() {
            self.queued_for = Duration::ZERO;
        }
        let (sender, served) = oneshot::channel();
        self.next_ticket += 1;
        self.queue.insert(self.next_ticket, sender);
        Some((self.next_ticket, served))
    }

    fn serve(&mut self) {
        while self.has_room() && self.serve_one() {
            self.still_for = Duration::ZERO;
            self.queued_for = Duration::ZERO;
        }
        if self.used < self.limit {
            self.added = 0;
        }
    }

    /// Serves the oldest request. After a standstill most slots go to the newest, because a
    /// nested request is behind all the outer ones, which would only take the slots and stall again.
    fn serve_one(&mut self) -> bool {
        self.overtakers = match self.added {
            0 => 0,
            _ => (self.overtakers + 1) % OLDEST_EVERY,
        };
        let next = match self.overtakers {
            0 => self.queue.pop_first(),
            _ => self.queue.pop_last(),
        };
        let Some((_, sender)) = next else {
            return false;
        };
        self.used += 1;
        // A request that was cancelled meanwhile returns the slot itself.
        sender.send(()).unwrap_or(());
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // In a forked child the mutex may be locked for ever.
        if self.limit.process != process::id() {
            return;
        }
        let mut state = locked(&self.limit.state);
        if self
            .ticket
            .and_then(|ticket| state.queue.remove(&ticket))
            .is_none()
        {
            state.used -= 1;
            state.serve();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::task::JoinSet;
    use tokio::time::sleep;

    const TICK: Duration = Duration::from_millis(250);

    #[test]
    fn cancelled_requests_pass_their_slots_on() {
        let limit = Limit::new(1);
        let held = limit.slot().now_or_never().unwrap();
        let [queued, served, mut last] = [(); 3].map(|()| {
            let mut request = Box::pin(limit.slot());
            assert!((&mut request).now_or_never().is_none());
            request
        });
        drop((limit.exceed(), queued, held));
        assert!((&mut last).now_or_never().is_none());
        drop(served);
        assert!(last.now_or_never().is_some());
        assert_eq!(locked(&limit.state).used, 0);
    }

    /// Runs tasks that each nest `depth` slots of 80. Returns the seconds taken and the peak usage.
    async fn run(tasks: u32, depth: usize, hold: Duration) -> (u64, usize) {
        run_under(Limit::new(80), tasks, depth, hold).await
    }

    async fn run_under(
        limit: Arc<Limit>,
        tasks: u32,
        depth: usize,
        hold: Duration,
    ) -> (u64, usize) {
        let task = move |limit: Arc<Limit>| async move {
            let mut slots = Vec::new();
            for _ in 0..depth {
                slots.push(limit.slot().await);
                sleep(hold).await;
            }
        };
        let mut running: JoinSet<_> = (0..tasks).map(|_| task(Arc::clone(&limit))).collect();
        let (mut took, mut peak) = (Duration::ZERO, 0);
        while !running.is_empty() {
            sleep(TICK).await;
            limit.tick(TICK);
            (took, peak) = (took + TICK, peak.max(locked(&limit.state).used));
            while running.try_join_next().is_some() {}
        }
        assert!(!limit.is_raised());
        (took.as_secs(), peak)
    }

    #[tokio::test(start_paused = true)]
    async fn a_moving_queue_keeps_the_limit() {
        assert_eq!(run(400, 1, Duration::from_secs(8)).await, (40, 80));
    }

    #[tokio::test(start_paused = true)]
    async fn a_default_limit_lends_at_most_two_slots_after_a_second() {
        for (allowed, tasks, depth, hold_ms, max_seconds, max_peak) in [
            (20, 16, 2, 5, 1, 18),
            (20, 100, 2, 5, 3, 18),
            (100, 1_000, 2, 5, 3, 82),
            (100, 400, 1, 8_000, 41, 82),
            (10, 8, 2, 5, 1, 9),
            (10, 50, 2, 5, 3, 9),
            (10, 20, 1, 8_000, 24, 9),
        ] {
            let limit = Limit::new(1);
            limit.set_default(allowed, 97);
            let (seconds, peak) =
                run_under(limit, tasks, depth, Duration::from_millis(hold_ms)).await;
            assert!(
                seconds <= max_seconds && peak <= max_peak,
                "{tasks} on {allowed}: {seconds} s, {peak}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nested_requests_finish_within_the_servers_connections() {
        for (tasks, depth, standstills) in [
            (80, 2, 1),
            (150, 2, 1),
            (1_000, 2, 1),
            (150, 3, 4),
            (1, 95, 1),
        ] {
            let (seconds, peak) = run(tasks, depth, Duration::from_millis(5)).await;
            assert!(
                seconds / STANDSTILL.as_secs() <= standstills && peak < 97,
                "{tasks} of {depth}: {seconds} s, {peak}"
            );
        }
    }
}
