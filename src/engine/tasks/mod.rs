//! The tasks of the engine thread, which do what takes several round trips.
//!
//! Each owns its state, if it has any, and reaches the masters through the [`TaskContext`]. Its fields
//! name the other tasks that it depends on.

mod admission;
mod context;
mod fence_storage;
mod force;
mod holder;
mod inspect;
mod job_history;
mod ledger;
mod maintenance;
mod period;
mod quarantine;
#[cfg(feature = "testing")]
mod reconnect;
mod repair;
mod replies;
mod restore;
mod shards;
mod subscriber;
mod supervisor;
mod trust;
mod wakeup;

pub use admission::Relayed;
pub(crate) use admission::judge_relayed;
pub(super) use context::TaskContext;
pub(crate) use period::period_replies;

use crate::engine::client::{Denial, Link};
use crate::engine::shared::{Acquire, LockState, PendingCleanup, Query, Report, until};
use crate::quorum::{Members, Moment, ReleaseOutcome};
use crate::sys::clock;
use admission::AdmissionDriver;
use futures_util::FutureExt;
use maintenance::Maintenance;
use quarantine::QuarantineCheck;
use repair::Repairs;
use restore::Restorer;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use subscriber::Subscriptions;
use supervisor::Supervisor;
use tokio::sync::oneshot;

/// How often a drain checks whether the keys that it waits for have expired by themselves.
const EXPIRY_CHECK: Duration = Duration::from_millis(100);

/// Routes the driver's requests to the tasks.
pub(super) struct Tasks {
    engine: Rc<TaskContext>,
    pub(super) admission: Rc<AdmissionDriver>,
    repairs: Rc<Repairs>,
    restorer: Rc<Restorer>,
    pub(super) subscriptions: Rc<Subscriptions>,
    maintenance: Maintenance,
    quarantine_check: QuarantineCheck,
}

impl Tasks {
    /// Spawns the permanent tasks.
    pub(super) fn start(engine: &Rc<TaskContext>) -> Rc<Self> {
        let admission = Rc::new(AdmissionDriver::new(engine));
        let repairs = Rc::new(Repairs::new(&admission));
        let tasks = Rc::new(Self {
            engine: Rc::clone(engine),
            restorer: Rc::new(Restorer::new(&repairs)),
            subscriptions: Rc::new(Subscriptions::new(engine)),
            maintenance: Maintenance {
                engine: Rc::clone(engine),
                admission: Rc::clone(&admission),
                repairs: Rc::clone(&repairs),
            },
            quarantine_check: QuarantineCheck::default(),
            admission,
            repairs,
        });

        tasks.spawn(async |tasks| tasks.admission.run_admission().await);
        tasks.spawn(async |tasks| tasks.repairs.run_repairs().await);
        if engine.core.settings.is_external {
            tasks.spawn(async |tasks| tasks.admission.run_renewals().await);
        }
        for master in 0..engine.quorum_config.masters {
            let supervisor = Supervisor {
                engine: Rc::clone(engine),
                admission: Rc::clone(&tasks.admission),
                master,
            };
            engine.spawn(async move |_| supervisor.run_connection().await);
            tasks.spawn(async move |tasks| tasks.admission.run_checks(master).await);
            tasks.spawn(async move |tasks| tasks.subscriptions.run_subscriber(master).await);
        }
        tasks
    }

    /// Resumes the polls, before the request that has ended the silence is handled.
    pub(super) fn handle_end_of_idleness(&self) {
        self.engine.polls.notify_waiters();
        self.admission.handle_end_of_idleness();
    }

    /// Begins a fenced attempt once its counters are restored. Usually none is lost, so the future
    /// completes on its first poll and no task is spawned.
    pub(super) fn restore(self: &Rc<Self>, acquire: Acquire, now: Moment) {
        let tasks = Rc::clone(self);
        let mut restore = Box::pin(async move {
            let engine = &tasks.engine;
            let request = &acquire.request;
            let left = now.until(request.end());
            let timeout = engine.quorum_config.timeout_for(request.lease.ttl());
            let restored = tasks.restorer.restore_counters(request, timeout, left);
            let counters = restored.await;
            engine.begin_attempt(acquire, counters);
        });
        if restore.as_mut().now_or_never().is_none() {
            self.engine.spawn(async |_| restore.await);
        }
    }

    /// Lets a denied extension wait until its keys are back, if they may be put back.
    pub(super) fn review_extension(self: &Rc<Self>, denial: Denial) {
        self.spawn(async |tasks| {
            tasks.admission.check_for_loss().await;
            tasks.engine.resume_extension(denial);
        });
    }

    /// Turns the `report` on a denied release into a success, if the lock's keys were only flushed.
    pub(super) fn review_release(
        self: &Rc<Self>,
        lock: Arc<LockState>,
        began: Moment,
        report: Report,
        caller: oneshot::Sender<Report>,
    ) {
        self.reply(caller, async move |tasks| {
            match tasks.admission.was_only_flushed(lock, began).await {
                true => (ReleaseOutcome::WasOurs, Vec::new()),
                false => report,
            }
        });
    }

    /// Starts the task that answers `query`.
    pub(super) fn answer(self: &Rc<Self>, query: Query) {
        macro_rules! route {
            ($tasks:ident; $($variant:ident($($argument:ident),*) => $answer:expr,)*) => {
                match query {
                    $(Query::$variant($($argument,)* caller) => self.reply(caller, async move |$tasks| $answer.await),)*
                }
            };
        }
        route! { tasks;
            Settled(limit) => tasks.engine.settled(limit),
            Reachable() => tasks.engine.reachable(),
            Connected(grace) => tasks.engine.connected(grace),
            AfterRollCall() => tasks.engine.after_roll_call(),
            CheckQuarantines(since) => tasks.quarantine_check.run(&tasks.admission, since),
            Drain(limit) => tasks.drain(limit),
            Read(targets, timeout, deadline) => inspect::read(&tasks.engine, &targets, timeout, deadline),
            ReadPromptly(targets, timeout, grace, deadline) => inspect::read_promptly(&tasks.engine, &targets, timeout, grace, deadline),
            ReadOnQuorum(keys, timeout) => inspect::read_on_quorum(&tasks.engine, &keys, timeout),
            FindExisting(keys, masters) => inspect::find_existing(&tasks.engine, &keys, masters),
            FindHolder(key, slow, deadline) => holder::find_holder(&tasks.engine, &key, slow, deadline.min(tasks.engine.advisory_deadline())),
            ProbeHolder(key) => holder::find_holder(&tasks.engine, &key, Members::NONE, clock::now().plus(tasks.engine.core.timeout())),
            FindLeader(key) => holder::find_leader(&tasks.admission, &key),
            Assess(masters, since) => trust::assess(&tasks.admission, masters, since),
            FindMisplaced(claim) => shards::find_misplaced(&tasks.engine, &claim),
            FindOwnLock(key, timeout) => force::find_own_lock(&tasks.engine, &key, timeout),
            ForceRelease(key, masters) => force::force_release(&tasks.engine, &key, masters),
            RaiseCounter(key, value) => force::raise_counter(&tasks.engine, key, value),
            PeriodRound(key, start, check) => period::period_round(&tasks.admission, &key, start, check),
            ReadPeriod(key) => period::read_period(&tasks.engine, &key),
            DeletePeriod(key, read) => period::delete_period(&tasks.admission, &key, read),
            ReadJobHistory(key) => job_history::read_job_history(&tasks.engine, &key),
            StoreJobStart(key, time) => job_history::store_job_start(&tasks.engine, &key, time),
            ConfirmExternal(lock, token) => tasks.admission.confirm(lock, token),
            FollowExternal(lock) => tasks.admission.follow(lock),
            UnlistExternal(lock) => tasks.admission.unlist(lock),
            WasOnlyFlushed(lock, ended_at) => tasks.admission.was_only_flushed(lock, ended_at),
            Diagnose(policy) => tasks.maintenance.diagnose(policy),
            Admit(masters) => tasks.maintenance.admit(masters),
            SetMaxTtl(ttl) => tasks.maintenance.set_max_ttl(ttl),
            ScanRefusals(accept_loss) => tasks.repairs.scan_refusals(accept_loss),
            RepairAll(accept_loss) => tasks.repairs.repair_all(accept_loss),
            RepairUnmarked() => tasks.repairs.repair_unmarked(),
            BoundFences() => tasks.repairs.bound_fences(),
        }
    }

    /// Waits until no cleanup is pending, at most for `limit`, and returns what is left.
    pub(super) async fn drain(&self, limit: Duration) -> PendingCleanup {
        let engine = &self.engine;
        let deadline = clock::now().plus(limit);
        if engine.core.check_open().is_err() {
            engine.handle_close();
        }

        // Tasks that earlier jobs spawned get to queue their deletes.
        tokio::task::yield_now().await;

        loop {
            let now = clock::now();
            let deletes = |link: &Link| link.pending_cleanup(now);
            let remaining = PendingCleanup {
                deletes: engine.links().iter().map(deletes).sum(),
                raises: engine.pending_raises(),
                repairing: self.repairs.running.get(),
            };
            let advisory_pending = engine.has_pending_advisory();
            if remaining.is_empty() && !remaining.repairing && !advisory_pending || now >= deadline
            {
                return remaining;
            }

            let due = deadline.min(now.plus(EXPIRY_CHECK));
            until(due, engine.progress.notified()).await;
        }
    }

    /// Whether a SET may still arrive on a replaced socket, so that its delete must be repeated.
    pub(super) fn has_retired_sockets(&self) -> bool {
        self.engine.retired_sockets.get() > 0
    }

    /// Waits for the SETs on replaced sockets and for their repeated deletes, at most until `deadline`.
    pub(super) async fn drain_retired_sockets(&self, deadline: Moment) {
        let done = || !self.has_retired_sockets();
        self.engine.wait_until(deadline, done).await;
        let _left_to_expire = self.drain(clock::now().until(deadline)).await;
    }

    fn reply<T: 'static>(
        self: &Rc<Self>,
        caller: oneshot::Sender<T>,
        answer: impl AsyncFnOnce(&Self) -> T + 'static,
    ) {
        self.spawn(async |tasks| drop(caller.send(answer(tasks).await)));
    }

    fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(&Self) + 'static) {
        let tasks = Rc::clone(self);
        self.engine.spawn(async move |_| task(&tasks).await);
    }
}
