//! What a guard, its clones of `Held` and the watchdog share of one held lock.
//!
//! Invariant: every SET and extension of a hold is sent under this cell's lock, after a look at
//! whether the hold has ended; so none follows its end (R21).

mod heal;
mod late;
mod told;

use super::core::{Core, fork_loss};
use crate::driver::{self, AFTERLIFE, Extending, Fencing, Granted, Route, clock};
use crate::master::{Heard, Keys, Lane, Reply, Tell, Undo};
use crate::quorum::{ExtendOutcome, Fence, Hold, HoldAction, Lease, Loss, Members, Moment, Token};
pub(crate) use crate::telemetry::By;
use crate::telemetry::HoldTrace;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// One held lock.
pub(crate) struct Cell {
    pub(crate) core: Arc<Core>,
    /// As the caller named them.
    pub(crate) resources: Keys,
    /// In their own order.
    pub(crate) keys: Keys,
    pub(crate) token: Token,
    /// One for each resource, as the caller named them; none of a lock that is not fenced.
    pub(crate) fences: Box<[Fence]>,
    /// What became of its counters, and its unanswered SETs; none if it was adopted.
    pub(crate) fencing: Option<Arc<Fencing>>,
    /// What is told of it.
    pub(crate) trace: HoldTrace,
    /// The lanes on which its SETs were sent.
    route: Route,
    state: Mutex<State>,
    /// Told when the lock is lost, and when its validity moves.
    changed: Notify,
    /// Whether the queue counts this hold as one of this process.
    in_queue: AtomicBool,
}

struct State {
    hold: Hold,
    grants: Members,
    /// The masters that may have received a SET of this token.
    sent: Members,
    /// SETs of the acquisition, and heals, that are still unanswered.
    stragglers: Vec<(usize, Reply)>,
    /// The masters that never answered one of those, each with the lane that it was sent on.
    unanswered: Vec<(usize, Arc<Lane>)>,
    /// Where the answers to the deletes of earlier releases are noted.
    deletes: Vec<(usize, Heard)>,
    /// When every key of this token must have expired.
    expired_at: Moment,
    /// Where the watchdog's timetable has this hold.
    slot: Option<(Moment, u64)>,
    /// The watchdog's next extension is due and not sent yet: the hold counts it as begun.
    extension_due: bool,
}

/// What a hold is begun with.
pub(crate) struct Beginning {
    pub(crate) resources: Keys,
    pub(crate) keys: Keys,
    /// Those that an adopted lock was given with.
    pub(crate) fences: Box<[Fence]>,
    pub(crate) lease: Lease,
    pub(crate) watchdog: bool,
    pub(crate) max_hold: Option<Duration>,
}

impl Cell {
    pub(crate) fn new(
        core: &Arc<Core>,
        beginning: Beginning,
        mut granted: Granted,
        now: Moment,
    ) -> Arc<Self> {
        let Beginning {
            resources,
            keys,
            fences,
            lease,
            watchdog,
            max_hold,
        } = beginning;
        // Made for the answers of all masters, of which most are there.
        granted.stragglers.shrink_to_fit();
        let fences = match &granted.fencing {
            Some(fencing) => core.as_named(&resources, &keys, fencing.fences()),
            None => fences,
        };
        Arc::new(Self {
            core: Arc::clone(core),
            trace: HoldTrace::new(&core.telemetry, resources.clone(), now),
            resources,
            keys,
            token: granted.token,
            fences,
            fencing: granted.fencing,
            route: granted.route,
            state: Mutex::new(State {
                hold: Hold::begin(lease, granted.valid_until, watchdog, max_hold, now),
                grants: granted.grants,
                sent: granted.sent,
                stragglers: granted.stragglers,
                unanswered: Vec::new(),
                deletes: Vec::new(),
                expired_at: now.plus(lease.ttl()).plus(AFTERLIFE),
                slot: None,
                extension_due: false,
            }),
            changed: Notify::new(),
            in_queue: AtomicBool::new(false),
        })
    }

    pub(crate) fn is_held(&self) -> bool {
        fork_loss(&self.core).is_none() && self.lock().hold.is_held(clock::now())
    }

    pub(crate) fn remaining(&self) -> Duration {
        if fork_loss(&self.core).is_some() {
            return Duration::ZERO;
        }
        self.lock().hold.remaining(clock::now())
    }

    /// Whether the lock is held, with more than this left; in the process that acquired it.
    pub(crate) fn has_more_than(&self, least: Duration) -> bool {
        let (state, now) = (self.lock(), clock::now());
        state.hold.is_held(now) && state.hold.remaining(now) > least
    }

    pub(crate) fn valid_until(&self) -> Moment {
        self.lock().hold.valid_until()
    }

    /// Why the lock is lost, if it is; looks at the clock itself.
    pub(crate) fn loss(&self) -> Option<Loss> {
        fork_loss(&self.core).or_else(|| {
            // The watchdog may be late; what is past its validity is lost whoever looks.
            let mut state = self.lock();
            let loss = state.hold.poll_loss(clock::now());
            state.withdraw_if_lost();
            drop(state);
            if loss.is_some() {
                self.withdraw_fenced();
            }
            loss
        })
    }

    /// How many masters' losses its numbers survive; see [`Fencing::durability`].
    pub(crate) fn fence_durability(&self) -> Option<usize> {
        self.fencing.as_ref().map(|fencing| fencing.durability())
    }

    /// Whether its numbers may have been given before.
    pub(crate) fn fence_may_repeat(&self) -> bool {
        self.fencing.as_ref().is_some_and(|of| of.may_repeat())
    }

    /// Waits until the lock is lost; for ever if it is released before.
    pub(crate) async fn lost(&self) -> Loss {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            if fork_loss(&self.core).is_none() {
                changed.as_mut().enable();
            }
            if let Some(loss) = self.loss() {
                return loss;
            }
            changed.await;
        }
    }

    /// Waits until the validity has moved beyond `seen`, or the lock is lost or let go.
    pub(crate) async fn moved(&self, seen: Moment) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.loss().is_some() || self.valid_until() > seen || self.lock().hold.is_ended() {
                return;
            }
            changed.await;
        }
    }

    /// Whether the holder has let go.
    pub(crate) fn is_ended(&self) -> bool {
        self.lock().hold.is_ended()
    }

    /// Whether the watchdog extends this hold.
    pub(crate) fn is_watched(&self) -> bool {
        self.lock().hold.is_watched()
    }

    /// Whether the longest time to hold leaves room for an extension.
    pub(crate) fn may_extend(&self) -> bool {
        self.lock().hold.may_extend(clock::now())
    }

    /// What the watchdog has to do for this hold now.
    pub(crate) fn poll(&self, now: Moment) -> HoldAction {
        let mut state = self.lock();
        let aimed = state.hold.lose_at();
        let action = state.hold.poll(now);
        state.withdraw_if_lost();
        drop(state);
        if let HoldAction::Lose(loss) = action {
            self.withdraw_fenced();
            self.trace.lost(loss, Some(aimed));
        }
        action
    }

    /// Makes the lock lost for a reason outside the protocol.
    pub(crate) fn lose(&self, loss: Loss) {
        self.lock().hold.lose(loss);
        self.trace.lost(loss, None);
        self.tell();
    }

    /// Tells all who wait that the lock is lost or its validity has moved.
    pub(crate) fn tell(&self) {
        self.changed.notify_waiters();
        if self.in_queue.load(Ordering::Acquire) && self.lock().hold.loss().is_some() {
            self.leave_queue(None);
        }
    }

    /// Those of this process who wait need not ask while this hold lasts.
    pub(crate) fn enter_queue(&self) {
        if !self.in_queue.swap(true, Ordering::AcqRel) {
            self.core.queue.begin_hold(&self.keys);
        }
    }

    /// The hold is over; `sent` is the route on which deletes wait for their answers (R21).
    pub(crate) fn leave_queue(&self, sent: Option<Route>) {
        if self.in_queue.swap(false, Ordering::AcqRel) {
            self.core.queue.end_hold(&self.keys, sent);
        }
    }

    pub(crate) fn slot(&self) -> Option<(Moment, u64)> {
        self.lock().slot
    }

    pub(crate) fn set_slot(&self, slot: Option<(Moment, u64)>) {
        self.lock().slot = slot;
    }

    /// The watchdog will extend as soon as it can; until then the hold asks for no extension.
    pub(crate) fn expect_extension(&self) {
        let mut state = self.lock();
        if !std::mem::replace(&mut state.extension_due, true) {
            state.hold.handle_extension_begun();
        }
    }

    /// Sends an extension, unless the hold has ended or is lost.
    pub(crate) fn send_extension(&self, route: Route, lease: Lease, by: By) -> Option<Extending> {
        let mut state = self.lock();
        if !state.hold.is_held(clock::now()) {
            return None;
        }
        if by == By::Watchdog && !std::mem::take(&mut state.extension_due) {
            state.hold.handle_extension_begun();
        }
        let expired_at = clock::now().plus(lease.ttl()).plus(AFTERLIFE);
        state.expired_at = state.expired_at.max(expired_at);
        Some(Extending::send(
            &self.core.pool,
            route,
            &self.keys,
            &self.token,
            lease,
        ))
    }

    /// An extension has ended: the machine hears of it, and the watchdog of the machine.
    pub(crate) fn handle_extension(self: &Arc<Self>, outcome: ExtendOutcome, by: By) {
        let now = clock::now();
        match by {
            By::Watchdog => self.lock().hold.handle_extension(outcome, now),
            By::Hand => self.lock().hold.handle_extension_by_hand(outcome, now),
        }
        self.trace
            .extended(outcome, by, now.until(self.valid_until()));
        self.core.registry.reschedule(self, now);
        self.tell();
    }

    /// The TTL and drift of the acquisition.
    pub(crate) fn lease(&self) -> Lease {
        *self.lock().hold.lease()
    }

    /// Ends the hold: no extension and no heal follows. Says what must be deleted.
    pub(crate) fn end(self: &Arc<Self>) -> driver::Held {
        // What follows the end is kept out by the hold; unanswered SETs are withdrawn first.
        self.end_hold();
        self.withdraw_fenced();
        let held = {
            let mut state = self.lock();
            let (unanswered, until) = state.withdraw_all(&self.keys);
            driver::Held {
                undo: Undo::new(self.keys.clone(), self.token.clone(), Tell::Waiters, until),
                ttl: state.hold.lease().ttl(),
                route: self.route,
                sent: state.sent,
                unanswered,
                earlier: std::mem::take(&mut state.deletes),
            }
        };
        self.core.registry.remove(self);
        self.tell();
        held
    }

    /// Keeps where the answers to deletes are noted that nobody waits for at the moment.
    pub(crate) fn keep_deletes(&self, deletes: Vec<(usize, Heard)>) {
        self.lock().deletes.extend(deletes);
    }

    /// As [`State::withdraw`], for SETs that are with the counters.
    fn withdraw_fenced(&self) {
        if let Some(fencing) = &self.fencing {
            let withdrawn = fencing.withdraw();
            let mut state = self.lock();
            for (index, reply) in withdrawn {
                state.note_unanswered(index, reply.lane());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cell")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
