//! The tasks' only access to the client.

use super::replies::Replies;
use super::wakeup::Wakeup;
use crate::answer::Answer;
use crate::engine::client::{
    Attendant, Client, Command, Counters, Denial, Encoded, Link, Links, Replay, ReplyTo, Status,
    Stay, Voter,
};
use crate::engine::shared::{Acquire, Claim, Core, LockState, until};
use crate::master::commands::ledger::Ledger;
use crate::master::restart::roll::Roll;
use crate::master::{
    Connected, DeleteCommand, Endpoint, EvictionReading, Fault, FaultKind, Floors, Group,
    NotifyMode,
};
use crate::quorum::wait::quarantine::quarantine_end;
use crate::quorum::{
    Channel, Members, MemoryPolicy, Moment, QuorumConfig, RollCallClock, RollCallPhase,
};
use crate::sys::{clock, lock};
use futures_util::FutureExt;
use futures_util::future::join_all;
use redis::{Cmd, Value};
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::mem::DropGuard;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::Notify;

/// What a task may do: report what its socket did, see the state of the masters, and query them.
pub(crate) struct TaskContext {
    pub(super) core: Arc<Core>,
    pub(super) quorum_config: QuorumConfig,
    pub(super) endpoints: Vec<Endpoint>,
    client: Rc<RefCell<Client>>,
    /// Wakes the driver.
    pub(crate) changed: Wakeup,
    /// Wakes each master's supervisor.
    pub(crate) sockets: Vec<Wakeup>,
    /// Notified after each turn of the driver.
    pub(crate) progress: Notify,
    /// Notified when a task in [`until_next_poll`](Self::until_next_poll) may have to go on.
    pub(super) polls: Notify,
    /// The number of replaced sockets on which a SET may still arrive.
    pub(super) retired_sockets: Cell<usize>,
}

impl TaskContext {
    pub(crate) fn new(
        core: Arc<Core>,
        endpoints: Vec<Endpoint>,
        client: Rc<RefCell<Client>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            quorum_config: core.settings.quorum_config,
            client,
            changed: Wakeup::default(),
            sockets: endpoints.iter().map(|_| Wakeup::default()).collect(),
            progress: Notify::new(),
            polls: Notify::new(),
            retired_sockets: Cell::new(0),
            endpoints,
            core,
        })
    }

    /// Runs `task` on the engine thread.
    pub(crate) fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Rc<Self>) + 'static) {
        let engine = Rc::clone(self);
        tokio::task::spawn_local(async move {
            let task = AssertUnwindSafe(task(&engine)).catch_unwind();
            if task.await.is_err() {
                engine.handle_panic();
            }
        });
    }

    pub(crate) fn handle_panic(&self) {
        self.core.mark_failed();
        self.client().handle_panic();
    }

    pub(crate) fn publish_roll_calls(&self, clock: RollCallClock) {
        self.core.publish_roll_calls(clock);
    }

    /// The client, for a change that the driver must act on.
    fn client(&self) -> RefMut<'_, Client> {
        self.changed.notify();
        self.client.borrow_mut()
    }

    fn link(&self, master: usize) -> RefMut<'_, Link> {
        RefMut::map(self.client(), |client| client.link_mut(master))
    }
}

/// What tasks report. Each of these calls the method of the same name on the client or a link.
impl TaskContext {
    pub(super) fn handle_handshake(&self, master: usize, connected: Option<&Connected>) {
        self.link(master).handle_handshake(connected);
    }

    pub(super) fn handle_connected(&self, master: usize, now: Moment) {
        self.client().handle_connected(master, now);
    }

    pub(super) fn handle_delete_command(&self, master: usize, command: DeleteCommand) {
        self.link(master).handle_delete_command(command);
    }

    pub(super) fn set_status(&self, master: usize, status: Status) {
        self.link(master).set_status(status, clock::now());
    }

    pub(super) fn handle_confirmed_elsewhere(&self, master: usize) -> bool {
        self.link(master).handle_confirmed_elsewhere()
    }

    pub(super) fn handle_reopen_failure(&self, master: usize, fault: Fault) {
        self.link(master).handle_reopen_failure(fault);
    }

    pub(super) fn poll_batch(&self, master: usize) -> Option<Arc<Encoded>> {
        // A socket asks after each of its events, and mostly gets nothing. That needs no turn of the driver.
        if self.links()[master].holds_back() {
            return None;
        }
        self.client().poll_batch(master, clock::now())
    }

    pub(super) fn handle_replies(
        &self,
        master: usize,
        values: Vec<Value>,
        may_retire: bool,
        now: Moment,
    ) -> Option<Fault> {
        let misdirection = self.link(master).handle_replies(values, may_retire, now);
        self.announce_doubts(master);
        misdirection
    }

    /// Takes the reply to a reading of the policy off the end of `values`.
    pub(super) fn handle_policy(&self, master: usize, values: &mut Vec<Value>, sent_at: Moment) {
        (self.link(master)).handle_eviction_reading(EvictionReading::Policy, values, sent_at);
        self.announce_doubts(master);
    }

    fn announce_doubts(&self, master: usize) {
        if self.links()[master].doubts.ledger {
            self.polls.notify_waiters();
        }
    }

    pub(super) fn doubt_ledger(&self, master: usize) {
        self.link(master).doubts.ledger = true;
    }

    pub(super) fn handle_ledger(&self, master: usize, ledger: Ledger, policy: MemoryPolicy) {
        self.link(master).handle_ledger(ledger, policy);
    }

    pub(super) fn handle_no_bypass(&self, master: usize) {
        self.link(master).doubts.bypass = false;
    }

    pub(super) fn handle_no_successor(&self, master: usize) {
        self.link(master).doubts.successor = false;
    }

    pub(super) fn delete(&self, master: usize, claim: &Arc<Claim>, notify: NotifyMode) {
        self.link(master).delete(claim, notify, None, clock::now());
    }

    pub(super) fn handle_verdicts(&self, voters: Vec<Voter>, idle: bool, in_roll_call: bool) {
        let verdicts = voters.iter().map(|voter| voter.verdict);
        self.core.publish_quarantine_end(quarantine_end(verdicts));
        self.client()
            .handle_verdicts(voters, idle, in_roll_call, clock::now());
    }

    pub(super) fn track(&self, lock: &Arc<LockState>) {
        self.track_earlier_locks();
        self.client().track(lock, clock::now());
    }

    fn track_earlier_locks(&self) {
        let untracked = std::mem::take(&mut *lock(&self.core.untracked));
        for (since, lock) in untracked {
            self.client().handle_request_for_lock(since, clock::now());
            if let Some(lock) = lock.upgrade() {
                self.client().track(&lock, since);
            }
        }
    }

    /// Subscribes for an external lock, and stays subscribed at least until the guard is dropped.
    pub(super) fn ask_externally(&self) -> impl Sized {
        let now = clock::now();
        self.client().handle_request_for_lock(now, now);
        self.core.unlisted_holds.fetch_add(1, SeqCst);
        DropGuard::new((), |()| {
            self.core.unlisted_holds.fetch_sub(1, SeqCst);
            self.changed.notify();
        })
    }

    /// Brings the holds up to date before a turn that may unsubscribe. Until then, callers wake nobody.
    pub(crate) fn review_external_locks(&self, now: Moment) {
        let is_lingering = || self.client.borrow().is_lingering(now);
        if self.core.settings.is_external {
            if !is_lingering() {
                self.track_earlier_locks();
            }
            self.core.is_lingering.store(is_lingering(), SeqCst);
        }
    }

    pub(super) fn attendant(&self, master: usize, change: impl FnOnce(&mut Attendant)) {
        self.link(master).attend_with(change);
    }

    /// Answers a roll call, unless a lock is not among the holds that were examined.
    pub(super) fn answer(&self, master: usize, stay: Stay, channel: Channel) {
        if self.core.unlisted_holds.load(SeqCst) == 0 {
            self.attendant(master, |it| it.answer(stay, channel, clock::now()));
        }
    }

    pub(super) fn resume_extension(&self, denial: Denial) {
        self.client().resume_extension(denial, clock::now());
    }

    pub(super) fn handle_close(&self) {
        self.track_earlier_locks();
        self.client().handle_close(clock::now());
    }

    pub(super) fn begin_attempt(&self, acquire: Acquire, counters: Counters) {
        self.client()
            .begin_attempt(acquire, Some(counters), clock::now());
    }
}

/// What tasks ask.
impl TaskContext {
    /// The background raises of fencing counters that are not finished, counted per master.
    pub(super) fn pending_raises(&self) -> usize {
        self.client.borrow().pending_raises()
    }

    pub(super) fn has_pending_advisory(&self) -> bool {
        self.client.borrow().has_pending_advisory()
    }

    pub(super) fn has_undecided_attempt(&self, before: Moment) -> bool {
        self.client.borrow().has_undecided_attempt(before)
    }

    /// The roll of `master`, if its socket may count the subscribers.
    pub(super) fn countable_roll(&self, master: usize) -> Option<Roll> {
        self.links()[master].attendant.countable_roll().cloned()
    }

    /// The roll of `master`, if its socket may subscribe too.
    pub(super) fn roll(&self, master: usize) -> Option<Roll> {
        self.links()[master].attendant.roll().cloned()
    }

    pub(super) fn links(&self) -> Ref<'_, Links> {
        Ref::map(self.client.borrow(), Client::links)
    }

    /// When the oldest lock was granted on which a caller still relies.
    pub(super) fn oldest_hold(&self) -> Option<Moment> {
        self.track_earlier_locks();
        let client = self.client.borrow();
        let (since, _) = client.holds().iter(clock::now()).next()?;
        Some(since)
    }

    /// The locks on which callers still rely.
    pub(super) fn holds(&self) -> Vec<Arc<LockState>> {
        self.track_earlier_locks();
        let client = self.client.borrow();
        let holds = client.holds().iter(clock::now());
        holds.map(|(_, lock)| lock).collect()
    }

    /// Waits for the end of a roll call, if one is running and the handle is open.
    pub(super) async fn after_roll_call(&self) {
        if self.links().is_in_roll_call() {
            let deadline = clock::now().plus(self.core.settings.roll_call_limit());
            let done =
                || self.links().is_past_roll_call(clock::now()) || self.core.check_open().is_err();
            self.wait_until(deadline, done).await;
        }
    }

    /// Waits until `done` holds, at most until `deadline`.
    pub(super) async fn wait_until(&self, deadline: Moment, done: impl Fn() -> bool) {
        while !done() && clock::now() < deadline {
            Box::pin(until(deadline, self.progress.notified())).await;
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.track_earlier_locks();
        self.client.borrow().is_idle(clock::now())
    }

    /// Sleeps for `pause`, and then for as long as the handle is idle, unless a doubt `is_urgent`.
    pub(super) async fn until_next_poll(&self, pause: Duration, is_urgent: impl Fn() -> bool) {
        let due = clock::now().plus(pause);
        while !is_urgent() && (clock::now() < due || self.is_idle()) {
            let deadline = if clock::now() < due { due } else { Moment::MAX };
            until(deadline, self.polls.notified()).await;
        }
    }

    /// When to stop waiting for an advisory request (one whose failure fails no lock) sent now.
    pub(super) fn advisory_deadline(&self) -> Moment {
        self.client.borrow().advisory_deadline(clock::now())
    }

    /// Warns the user, once.
    pub(super) fn notice(&self, text: impl Into<String>) {
        self.core.telemetry.notice(text.into());
    }

    /// How `master` is replicated.
    pub(super) fn group(&self, master: usize) -> &Group {
        &self.core.settings.groups[master]
    }

    /// The floors of `master`, if this user may access them.
    pub(super) fn floors(&self, master: usize) -> Option<&Floors> {
        let may_access = self.links()[master].floors;
        may_access.then(|| self.group(master).floors())
    }

    pub(super) fn connect_deadline(&self) -> Moment {
        clock::now().plus(self.core.settings.connect_timeout)
    }

    /// Waits until every master has been tried, at most for `limit`. Returns those that may vote.
    pub(super) async fn settled(&self, limit: Duration) -> Members {
        let done = || self.links().is_settled();
        self.wait_until(clock::now().plus(limit), done).await;

        // The caller must learn of a roll call that has begun since the driver's last turn.
        let roll_calls = self.client.borrow().roll_call_clock();
        if roll_calls.phase() == RollCallPhase::Running {
            self.publish_roll_calls(roll_calls);
        }
        self.voters()
    }

    /// Waits until a quorum is connected, or all masters have been tried.
    pub(super) async fn reachable(&self) {
        let done = || self.links().is_reachable();
        self.wait_until(self.connect_deadline(), done).await;
    }

    /// The masters that are connected and admitted.
    pub(super) fn voters(&self) -> Members {
        self.links().voters(clock::now())
    }

    /// Waits until a quorum may vote, and up to `grace` for the other masters. Returns the indexes
    /// of two masters that turn out to be the same server, if there are any.
    pub(super) async fn connected(&self, grace: Duration) -> Option<(usize, usize)> {
        let deadline = self.connect_deadline();
        let done = || self.links().is_ready(clock::now());
        self.wait_until(deadline, done).await;
        self.settled(grace.min(clock::now().until(deadline))).await;
        let links = self.links();
        (0..links.len()).find_map(|master| Some((master, links.duplicate_of(master)?)))
    }

    /// Queues a request for each of `masters`. `timeout` does not end the wait; it only decides
    /// when a silent socket is suspected of being dead.
    pub(super) fn send(
        &self,
        masters: Members,
        replay: Replay,
        timeout: Duration,
        command: impl Fn(usize) -> Command,
    ) -> Replies {
        let (responder, replies) = Replies::channel();
        for master in masters.iter() {
            let command = command(master);
            let to = ReplyTo::Task(responder.clone());
            self.link(master).send(command, replay, to, Some(timeout));
        }
        replies
    }

    /// Sends one request on the master's current socket, and waits up to the connect timeout.
    pub(super) async fn request(&self, master: usize, command: Command) -> Result<Value, Fault> {
        let (responder, mut replies) = Replies::channel();
        let to = ReplyTo::Task(responder);
        let timeout = self.core.settings.connect_timeout;
        self.link(master)
            .send(command, Replay::Never, to, Some(timeout));
        let reply = replies.next(self.connect_deadline()).await;
        reply.ok_or_else(|| Fault::new(FaultKind::Timeout))?.1
    }

    /// As [`request`](Self::request), without a time limit. Such a request is not confirmed by
    /// replicas, and so writes nothing.
    pub(super) async fn observe(&self, master: usize, command: Command) -> Option<Value> {
        let (responder, mut replies) = Replies::channel();
        let to = ReplyTo::Task(responder);
        self.link(master).send(command, Replay::Never, to, None);
        replies.next(Moment::MAX).await?.1.ok()
    }

    /// A [`request`](Self::request) of one command.
    pub(super) async fn query(&self, master: usize, cmd: Cmd) -> Result<Value, Fault> {
        self.request(master, Command::one(cmd)).await
    }

    /// As [`query`](Self::query), for a pipeline. An error reply takes its command's position.
    pub(super) async fn query_many(
        &self,
        master: usize,
        commands: Vec<Cmd>,
    ) -> Result<Vec<Value>, Fault> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let replies = self.request(master, Command::Many(commands)).await?;
        Ok(replies.into_sequence().unwrap_or_default())
    }

    /// Runs `work` on each of `masters` concurrently.
    pub(super) async fn on_each(
        &self,
        masters: Members,
        work: impl AsyncFn(usize) -> Result<(), Fault>,
    ) -> Vec<Answer> {
        let one = async |master| match masters.contains(master) {
            true => Answer::of(work(master).await),
            false => Answer::Unanswered,
        };
        join_all((0..self.quorum_config.masters).map(one)).await
    }

    /// Applies backpressure, so that a burst waits here instead of timing out on the connections.
    pub(super) async fn capacity(&self, deadline: Moment) {
        let turn = self.client().reserve(deadline);
        if let Some(turn) = turn {
            turn.await.unwrap_or_default();
        }
    }
}
