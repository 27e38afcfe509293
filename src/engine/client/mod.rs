//! The locks in progress, the queue of each master and all timers. Nothing here does I/O or waits.
//!
//! Calling order: pass requests to [`Client::handle_request`], and what sockets do to
//! [`Client::link_mut`]. Then call [`Client::advance`], and drain [`Client::poll_event`] and
//! [`Client::poll_wake`]. Call [`Client::handle_time`] at [`Client::poll_timeout`].
//!
//! Invariants:
//! 1. Replies reach operations only in `advance`, so a change of a link is complete before any
//!    operation sees a failure that it caused.
//! 2. When an operation ends, its unwritten requests are withdrawn, except deletes.

mod acquire;
mod advisory;
mod batch;
mod extend;
mod gate;
mod holds;
mod link;
mod links;
mod operations;
mod presence;
mod release;
mod revalidation;
mod roll_call;
mod voter;
mod watchdog;

pub(super) use acquire::Counters;
pub(super) use batch::{Command, Encoded, Replay, ReplyTo, Responder};
pub(super) use extend::Denial;
pub(super) use link::{Doubts, Link, Status};
pub(super) use links::Links;
pub(super) use presence::{Attendant, Stay};
pub(super) use voter::Voter;

use crate::engine::shared::{
    Acquire, Advisory, Claim, DisabledFeature, Extend, LockFactory, LockState, Report, Request,
    Settings,
};
use crate::master::NotifyMode;
use crate::quorum::{
    HOLD_CHECK, Linger, MIN_TIMEOUT, Members, Moment, QuorumConfig, RollCallClock, RttEstimator,
};
use crate::telemetry::Telemetry;
use gate::{Gate, Work};
use holds::Holds;
use operations::{Id, Operations, Running};
use roll_call::RollCalls;
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use watchdog::Watchdog;

/// New work waits while a quorum has this many requests outstanding. A busy machine answers that
/// many within the shortest timeout, and at a 50 ms round trip they allow 10,000 locks a second.
const HIGH_WATER_MARK: usize = 1_024;
/// The backlog limit for the watchdog's extensions. It is higher, so that a burst of acquisitions
/// cannot hold them up.
const WATCHDOG_MARK: usize = 2 * HIGH_WATER_MARK;
/// Replaces [`HIGH_WATER_MARK`] while an extension is at risk, so that it finds short queues.
const THROTTLED_MARK: usize = 64;
/// A generous count of the driver's turns from an extension's start to its last reply, with a retry.
const TURNS_PER_EXTENSION: u32 = 20;
/// The most that one turn counts for, since a pause of the process looks like a slow turn too.
const MAX_LAG: Duration = Duration::from_millis(250);

/// A handle without locks stops polling its masters this long after its latest request. Each command
/// costs money on a metered service, and keeps a sleeping host awake.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// What the client needs from the background tasks.
pub(super) enum Event {
    /// This master's restart marker has changed, and must be read again.
    Recheck(usize),
    /// Restore the attempt's fencing counters, then pass it to [`Client::begin_attempt`].
    Restore(Acquire),
    /// Publish this clock, from which callers derive their deadlines.
    RollCall(RollCallClock),
    /// Look for a loss of data, then pass this to [`Client::resume_extension`].
    DeniedExtension(Denial),
    /// Send the report on a release that began at this moment, unless the lock was only flushed.
    DeniedRelease(Arc<LockState>, Moment, Report, oneshot::Sender<Report>),
}

pub(crate) struct Client {
    gate: Gate,
    roll_calls: RollCalls,
    operations: Operations,
    /// When the request of the latest attempt began.
    latest_request: Moment,
    /// When a caller has last asked for anything.
    used_at: Moment,
    cx: Context,
}

/// Everything that an operation may touch.
struct Context {
    settings: Arc<Settings>,
    advisory: Arc<Advisory>,
    telemetry: Arc<Telemetry>,
    locks: LockFactory,
    quorum_config: QuorumConfig,
    links: Links,
    watchdog: Watchdog,
    holds: Holds,
    linger: Linger,
    /// Until then, an extension is at risk: it has failed, or this thread is overloaded.
    throttled_until: Moment,
    /// The moving average of an attempt's duration.
    rtt: RttEstimator,
    /// The claims whose holder records must be updated after a grant, an extension or a release.
    stale_records: VecDeque<Arc<Claim>>,
    events: VecDeque<Event>,
}

impl Client {
    pub(super) fn new(
        settings: &Arc<Settings>,
        advisory: &Arc<Advisory>,
        telemetry: &Arc<Telemetry>,
        locks: LockFactory,
        now: Moment,
    ) -> Self {
        Self {
            gate: Gate::new(),
            roll_calls: RollCalls::new(settings),
            operations: Operations::default(),
            latest_request: Moment::MAX,
            used_at: now,
            cx: Context {
                settings: Arc::clone(settings),
                advisory: Arc::clone(advisory),
                telemetry: Arc::clone(telemetry),
                locks,
                quorum_config: settings.quorum_config,
                links: Links::new(settings, advisory, telemetry, now),
                watchdog: Watchdog::new(settings.quorum_config.masters),
                holds: Holds::default(),
                linger: Linger::default(),
                throttled_until: Moment::ZERO,
                rtt: RttEstimator::default(),
                stale_records: VecDeque::new(),
                events: VecDeque::new(),
            },
        }
    }

    pub(super) fn links(&self) -> &Links {
        &self.cx.links
    }

    pub(super) fn roll_call_clock(&self) -> RollCallClock {
        self.roll_calls.timer
    }

    pub(super) fn holds(&self) -> &Holds {
        &self.cx.holds
    }

    /// For what its socket does.
    pub(super) fn link_mut(&mut self, master: usize) -> &mut Link {
        &mut self.cx.links[master]
    }

    /// When to stop waiting for an advisory request that is sent now.
    pub(super) fn advisory_deadline(&self, now: Moment) -> Moment {
        self.cx.advisory_deadline(now)
    }

    /// The background raises of fencing counters that are not finished, counted per master.
    pub(super) fn pending_raises(&self) -> usize {
        self.operations.iter().map(Running::pending_raises).sum()
    }

    /// Whether an advisory request is neither answered nor late.
    pub(super) fn has_pending_advisory(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|operation| matches!(operation, Running::Advisory(_)))
    }

    /// How many requests to handle before the sockets get their turn.
    pub(super) fn requests_per_turn(&self, now: Moment) -> usize {
        self.cx.high_water_mark(now) / 2
    }

    /// A busy turn took `lag`, with the work of the sockets and tasks. If that is long and a lock
    /// needs attention soon, less work is admitted, which shortens the turns.
    pub(super) fn handle_lag(&mut self, lag: Duration, now: Moment) {
        if lag >= MIN_TIMEOUT {
            let until = now.plus(lag.min(MAX_LAG) * TURNS_PER_EXTENSION);
            if self.cx.watchdog.next_due() <= until {
                self.cx.throttled_until = self.cx.throttled_until.max(until);
            }
        }
    }

    /// Whether the handle has no reason to poll its masters. A waiter keeps making requests.
    pub(super) fn is_idle(&self, now: Moment) -> bool {
        now.since(self.used_at) >= IDLE_AFTER && self.cx.holds.iter(now).next().is_none()
    }

    /// A caller asks for something. Returns whether the handle was idle.
    pub(super) fn handle_use(&mut self, now: Moment) -> bool {
        let was_idle = self.is_idle(now);
        self.used_at = now;
        if was_idle {
            self.cx
                .links
                .iter_mut()
                .for_each(Link::handle_end_of_idleness);
        }
        was_idle
    }

    /// Attempts and manual extensions start once a quorum is connected and has capacity.
    pub(super) fn handle_request(&mut self, request: Request, now: Moment) {
        match request {
            Request::Acquire(acquire) => self.enter_attempt(acquire, now),
            Request::Extend(extend) => {
                self.enter(extend.lock.valid_until(), Work::Extend(extend), now)
            }
            Request::RollBack(claim) => {
                self.cx.roll_back(&claim, claim.written.get(), now);
                self.sync_records(now);
            }
            Request::Release(release, lock) => {
                if let Some(lock) = &lock {
                    self.cx.watchdog.remove(lock);
                }
                self.start(now, |id, cx| {
                    Running::Release(release::Run::begin(id, release, lock, cx, now))
                });
            }
            Request::Forget(lock) => self.cx.watchdog.remove(&lock),
            Request::Detach(lock) => {
                self.cx.watchdog.remove(&lock);
                self.cx.leave_trace(lock.valid_until(), now);
                lock.core.unlisted_holds.fetch_sub(1, Ordering::SeqCst);
            }
            Request::Trace(until) => self.cx.leave_trace(until, now),
            Request::Wake => {}
            // Its key has probably been deleted, and an evicted marker would make that look like a loss.
            Request::Retain(_) if self.cx.links[0].policy.can_evict_any_key() => {}
            Request::Retain(lock) => self.cx.holds.retain(lock, now),
            Request::Mark(claim, ttl_ms) => {
                for link in self.cx.links.iter_mut() {
                    let claim = Arc::clone(&claim);
                    let command = Command::Recreate { claim, ttl_ms };
                    link.send(command, Replay::Never, ReplyTo::Nobody, None);
                }
            }
            Request::Unmark(claim, notify) => {
                for master in claim.written.take().iter() {
                    self.cx.links[master].delete(&claim, notify, None, now);
                }
            }
            #[cfg(test)]
            Request::RecreateNow(locks) => {
                for lock in &locks {
                    self.cx.watchdog.request_recreation(lock, now);
                }
            }
            Request::Outage(patience, caller) => {
                drop(caller.send(self.cx.links.outage(patience, now)));
            }
            Request::Queue(update) => self.start(now, |id, cx| {
                Running::Advisory(advisory::Run::update_queue(id, update, cx, now))
            }),
        }
    }

    /// Returns `None` if there is capacity for a task's queries. Otherwise the task joins the gate,
    /// and the receiver resolves when it may pass, at `deadline` at the latest.
    pub(super) fn reserve(&mut self, deadline: Moment) -> Option<oneshot::Receiver<()>> {
        if self.gate.has_capacity(&self.cx.links) {
            return None;
        }
        let (task, turn) = oneshot::channel();
        self.gate.push(Work::Query(task), Moment::ZERO, deadline);
        Some(turn)
    }

    /// Sends an attempt's first commands. A fenced one needs the state of its `counters`.
    pub(super) fn begin_attempt(
        &mut self,
        acquire: Acquire,
        counters: Option<Counters>,
        now: Moment,
    ) {
        // The retries of one wait do not make a handle busy.
        let began = acquire.request.budget.began();
        if mem::replace(&mut self.latest_request, began) != began {
            self.cx.linger.handle_request(now);
        }
        self.cx.attend(|_| true, now);
        self.answer_ahead(now);
        self.start(now, |id, cx| {
            Running::Acquire(acquire::Run::begin(id, acquire, counters, cx, now))
        });
    }

    /// Answers the known roll calls, if the handle has no lock that they could be about. Otherwise a
    /// master would wait for the next attempt, which may need its vote.
    fn answer_ahead(&mut self, now: Moment) {
        for master in 0..self.cx.quorum_config.masters {
            if let Some(answer) = self.cx.links.voter(master).answer
                && let Some(stay) = self.cx.links[master].attendant.stay()
                && !self.cx.settings.is_external
                && !self.may_hold(now)
            {
                self.cx.links[master].attend_with(|it| it.answer(stay, answer, now));
            }
        }
    }

    /// Subscribes for an external lock that is asked for `at` this moment, which may have passed.
    pub(super) fn handle_request_for_lock(&mut self, at: Moment, now: Moment) {
        self.cx.linger.handle_request(at);
        // No roll call is that short, so none has passed over a recent grant.
        self.cx.attend(|_| now.since(at) < HOLD_CHECK, now);
    }

    /// Repeats a denied extension if its keys have been put back since, and otherwise reports the loss.
    pub(super) fn resume_extension(&mut self, denial: Denial, now: Moment) {
        if let Some(extend) = denial.resolve(&mut self.cx, now) {
            self.begin(Work::Extend(extend), now);
        }
    }

    /// Whether an attempt from before `moment` may still yield a lock.
    pub(super) fn has_undecided_attempt(&self, moment: Moment) -> bool {
        let mut undecided = self.operations.iter().filter_map(Running::undecided_since);
        undecided.any(|since| since <= moment)
    }

    /// Whether the handle stays subscribed for now, even without a lock.
    pub(super) fn is_lingering(&self, now: Moment) -> bool {
        self.cx.linger.until(now).is_some()
    }

    /// Whether a roll call must wait for this handle. A detached lock is counted before its hold ends,
    /// so that count is read last.
    fn may_hold(&mut self, now: Moment) -> bool {
        self.cx.holds.has_any(now)
            || self.has_undecided_attempt(Moment::MAX)
            || self.cx.locks.has_unlisted_holds()
    }

    /// An idle process may be frozen at any moment, and would then hold up every roll call.
    fn leave_if_idle(&mut self, now: Moment) {
        let is_present = |link: &Link| link.attendant.stay().is_some();
        if !self.is_lingering(now) && self.cx.links.iter().any(is_present) && !self.may_hold(now) {
            for link in self.cx.links.iter_mut() {
                link.attend_with(|it| it.leave(now));
            }
        }
    }

    /// Counts an external lock among the holds, as granted at `since`.
    pub(super) fn track(&mut self, lock: &Arc<LockState>, since: Moment) {
        self.cx.holds.add(lock, since);
        if lock.is_watched() {
            self.cx.watchdog.schedule(lock, since);
        }
    }

    /// Takes admission's verdicts. It is `idle` if only time can change them.
    pub(super) fn handle_verdicts(
        &mut self,
        voters: Vec<Voter>,
        idle: bool,
        in_roll_call: bool,
        now: Moment,
    ) {
        self.cx.links.set_voters(voters, idle, in_roll_call);
        self.time_roll_calls(now);
    }

    /// The handle was closed, so its attempts must not wait for a roll call.
    pub(super) fn handle_close(&mut self, now: Moment) {
        self.roll_calls.handle_close();
        self.cx.linger = Linger::default();

        // A lock without a watchdog may be meant to outlast the process, as Python hands one over.
        let holds = self.cx.holds.iter(now).map(|(_, lock)| lock);
        let unwatched = holds.filter(|lock| lock.is_held_at(now) && !lock.is_watched());
        let exposed = unwatched.filter(|lock| !lock.claim.is_deleted.load(Ordering::Relaxed));
        if let Some(until) = exposed.map(|lock| lock.valid_until()).max() {
            self.cx.leave_trace(until, now);
        }
    }

    /// A new socket to `master` has completed its handshake.
    pub(super) fn handle_connected(&mut self, master: usize, now: Moment) {
        self.cx.links[master].set_status(Status::Up, now);
        self.cx.watchdog.handle_connected(master, now);

        let may_hold = self.may_hold(now);
        if may_hold || self.is_lingering(now) {
            let has_holds = self.cx.holds.has_any(now);
            self.cx
                .attend(|link| link.index != master || !has_holds, now);
        }
    }

    /// Loses every lock, and fails every operation, since their state cannot be trusted any more.
    pub(super) fn handle_panic(&mut self) {
        self.cx.watchdog.lose_all();
        self.gate = Gate::new();
        self.roll_calls.clear();
        self.operations.clear();
    }

    /// Applies the replies that have arrived, announces losses, and starts the work that the masters can now take.
    pub(super) fn advance(&mut self, now: Moment) {
        self.deliver(now);
        self.cx.links.report_overdue(now);

        // The watchdog goes before the gate, so that new work cannot take the capacity that held
        // locks need.
        self.cx.watchdog.handle_time(now);
        while self.cx.watchdog.has_due()
            && self.cx.links.has_capacity(WATCHDOG_MARK)
            && let Some(lock) = self.cx.watchdog.poll_due()
        {
            let extend = Extend {
                lease: lock.lease(),
                lock,
                caller: None,
            };
            self.begin(Work::Extend(extend), now);
        }

        self.gate.limit = self.cx.high_water_mark(now);
        self.catch_up(now);
        self.time_roll_calls(now);
        while let Some(acquire) = self.roll_calls.poll(now) {
            self.enter_attempt(acquire, now);
        }
        while let Some(work) = self.gate.poll(&self.cx.links, now) {
            self.begin(work, now);
        }
        self.gate.end_turn();

        // Requests that a link has refused fail in this same turn.
        self.deliver(now);
        self.leave_if_idle(now);
        self.cx.links.flush(now);
    }

    /// Handles the deadlines up to `now`. Call [`advance`](Self::advance) first, so that replies
    /// that arrived in time count.
    pub(super) fn handle_time(&mut self, now: Moment) {
        while let Some(id) = self.operations.poll_expired(now) {
            self.operations.handle_time(id, &mut self.cx, now);
        }
        self.sync_records(now);
        for link in self.cx.links.iter_mut() {
            link.handle_time(now);
        }
    }

    /// Takes the next pipeline to write to `master`, and records it as in flight.
    pub(super) fn poll_batch(&mut self, master: usize, now: Moment) -> Option<Arc<Encoded>> {
        let is_running = |id| self.operations.contains(id);
        self.cx.links.poll_batch(master, is_running, now)
    }

    pub(super) fn poll_event(&mut self) -> Option<Event> {
        self.cx.events.pop_front()
    }

    /// The next master whose socket has something to do.
    pub(super) fn poll_wake(&mut self) -> Option<usize> {
        self.cx.links.poll_wake()
    }

    /// When something is due even if nothing arrives.
    pub(super) fn poll_timeout(&self, now: Moment) -> Moment {
        (self.gate.poll_timeout(now))
            .min(self.roll_calls.poll_timeout())
            .min(self.operations.poll_timeout())
            .min(self.cx.linger.until(now).unwrap_or(Moment::MAX))
            .min(self.cx.watchdog.poll_timeout(now))
            .min(self.cx.links.poll_timeout())
    }

    /// Extends locks early for the masters that have missed their keys, as far as there is room.
    fn catch_up(&mut self, now: Moment) {
        let cx = &mut self.cx;
        let has_room = |link: &Link| link.is_responsive() && link.backlog() < self.gate.limit;
        let ready = cx.links.matching(has_room);

        // Only a successful extension recreates a key, so it takes a quorum to help.
        if cx.watchdog.next_due() <= now || ready.len() < cx.quorum_config.quorum() {
            return;
        }
        for master in ready.iter() {
            cx.watchdog.catch_up(master, now);
        }
    }

    fn time_roll_calls(&mut self, now: Moment) {
        let cx = &mut self.cx;
        if self.roll_calls.update(&cx.links, &cx.settings, now) {
            cx.events.push_back(Event::RollCall(self.roll_calls.timer));
        }
    }

    fn enter_attempt(&mut self, acquire: Acquire, now: Moment) {
        if let Some(acquire) = self.roll_calls.hold(acquire, now) {
            self.enter(acquire.request.end(), Work::Acquire(acquire), now);
        }
    }

    fn enter(&mut self, deadline: Moment, work: Work, now: Moment) {
        if self.gate.is_open(&self.cx.links, now) {
            return self.begin(work, now);
        }
        let connect_by = now.plus(self.cx.settings.connect_timeout);
        self.gate.push(work, connect_by, deadline);
    }

    fn begin(&mut self, work: Work, now: Moment) {
        match work {
            Work::Acquire(acquire) if acquire.claim.is_ended() => {}
            // A roll call may have begun while it was at the gate.
            Work::Acquire(acquire) => match self.roll_calls.hold(acquire, now) {
                Some(acquire) if acquire.request.fenced => {
                    self.gate.reserve();
                    self.cx.events.push_back(Event::Restore(acquire));
                }
                Some(acquire) => self.begin_attempt(acquire, None, now),
                None => {}
            },
            Work::Extend(extend) if extend.lock.is_held_at(now) => self.start(now, |id, cx| {
                Running::Extend(extend::Run::begin(id, extend, cx, now))
            }),
            Work::Extend(extend) => drop(extend.caller.map(|caller| caller.send(None))),
            Work::Query(task) => {
                self.gate.reserve();
                task.send(()).unwrap_or_default();
            }
        }
    }

    fn start(&mut self, now: Moment, begin: impl FnOnce(Id, &mut Context) -> Running) {
        self.operations.start(begin, &mut self.cx, now);
        self.sync_records(now);
    }

    fn deliver(&mut self, now: Moment) {
        while let Some(master) = self.cx.links.iter().position(Link::has_replies) {
            while let Some((id, reply)) = self.cx.links[master].poll_reply() {
                self.operations
                    .handle_reply(id, master, reply, &mut self.cx, now);
            }
            self.sync_records(now);
        }
    }

    fn sync_records(&mut self, now: Moment) {
        while let Some(claim) = self.cx.stale_records.pop_front() {
            let begin =
                |id, cx: &mut _| Running::Advisory(advisory::Run::sync_record(id, &claim, cx, now));
            self.operations.start(begin, &mut self.cx, now);
        }
    }
}

impl Context {
    fn high_water_mark(&self, now: Moment) -> usize {
        match now < self.throttled_until {
            true => THROTTLED_MARK,
            false => HIGH_WATER_MARK,
        }
    }

    /// Shows every master that the handle may hold a lock. `is_ahead` says where that precedes its grant.
    fn attend(&mut self, is_ahead: impl Fn(&Link) -> bool, now: Moment) {
        let until = now.plus(self.settings.admission.max_ttl);
        for link in self.links.iter_mut() {
            let is_ahead = is_ahead(link);
            link.attend_with(|it| it.attend(is_ahead, until, now));
        }
    }

    /// Shows every master that a detached lock is valid `until` then.
    fn leave_trace(&mut self, until: Moment, now: Moment) {
        // An external lock can last longer than any roll call would wait.
        let until = until.min(now.plus(self.settings.admission.max_ttl));
        for link in self.links.iter_mut() {
            link.attend_with(|it| it.handle_detached(until, now));
        }
    }

    /// Whether a key that is gone may have been lost in a flush, and may be put back.
    fn may_restore(&self) -> bool {
        let presence = self.links[0].attendant.presence();
        presence.is_some_and(|presence| self.settings.markers.may_restore(&presence, true))
    }

    fn advisory_deadline(&self, now: Moment) -> Moment {
        now.plus(advisory::SLACK)
            .plus(self.rtt.probe_timeout(Duration::MAX))
    }

    /// Schedules an update of the claim's holder records, if it may have any.
    fn sync_record(&mut self, claim: &Arc<Claim>) {
        let recorded = claim.record.get().is_some()
            || self.settings.identify
            || claim.adopted.load(Ordering::Relaxed)
                && !self.advisory.is_disabled(DisabledFeature::HolderIdentity);
        if recorded && claim.kind.owns_keys() {
            self.stale_records.push_back(Arc::clone(claim));
        }
    }

    /// Deletes the claim's keys on those of `masters` that were sent a SET. Later calls do nothing.
    fn roll_back(&mut self, claim: &Arc<Claim>, masters: Members, now: Moment) {
        claim.end();
        // Waiters may have seen a quorum of these keys, and be waiting for their release.
        let notify = match claim.granted.get().len() >= self.quorum_config.quorum() {
            true => NotifyMode::Publish,
            false => NotifyMode::Silent,
        };
        let written = claim.written.take();
        for master in written.iter().filter(|master| masters.contains(*master)) {
            self.links[master].delete(claim, notify, None, now);
        }
        if claim.record.get().is_some() {
            self.sync_record(claim);
        }
    }
}

#[cfg(test)]
mod tests;
