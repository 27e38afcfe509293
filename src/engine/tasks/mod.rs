//! The tasks of the engine thread, which do what takes several round trips.
//!
//! Each owns its state, and reaches the masters through the [`Engine`]. Its fields name the other
//! tasks that it depends on.

mod admission;
mod fence_storage;
mod holder;
mod inspect;
mod maintenance;
mod markers;
mod max_ttl;
mod period;
mod repair;
mod restore;
mod subscriber;
mod supervisor;

pub use admission::Membership;
pub(crate) use holder::Lookup;
pub(crate) use inspect::Entry;
pub use inspect::KeyState;
pub use maintenance::Diagnosis;
pub(crate) use maintenance::Outcomes;
pub(crate) use period::period_replies;
pub(super) use restore::Counters;

use super::client::{Acquire, Client};
use super::request::Query;
use super::{Engine, Mailbox, PendingCleanup, until};
use crate::master::Keys;
use crate::quorum::Moment;
use crate::sys::clock;
use admission::AdmissionDriver;
use futures_util::FutureExt;
use inspect::Inspector;
use maintenance::Maintenance;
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
    engine: Rc<Engine>,
    admission: Rc<AdmissionDriver>,
    repairs: Rc<Repairs>,
    restorer: Rc<Restorer>,
    subscriptions: Rc<Subscriptions>,
    inspector: Inspector,
    maintenance: Maintenance,
}

impl Tasks {
    /// Spawns the permanent tasks.
    pub(super) fn start(engine: &Rc<Engine>) -> Rc<Self> {
        let admission = Rc::new(AdmissionDriver::new(engine));
        let repairs = Rc::new(Repairs::new(&admission));
        let tasks = Rc::new(Self {
            engine: Rc::clone(engine),
            restorer: Rc::new(Restorer::new(&repairs)),
            subscriptions: Rc::new(Subscriptions::new(engine)),
            inspector: Inspector {
                engine: Rc::clone(engine),
            },
            maintenance: Maintenance {
                engine: Rc::clone(engine),
                admission: Rc::clone(&admission),
                repairs: Rc::clone(&repairs),
            },
            admission,
            repairs,
        });
        tasks.spawn(async |tasks| tasks.admission.run_admission().await);
        tasks.spawn(async |tasks| tasks.repairs.run_repairs().await);
        for master in 0..engine.terms.masters {
            let supervisor = Supervisor {
                engine: Rc::clone(engine),
                admission: Rc::clone(&tasks.admission),
            };
            engine.spawn(async move |_| supervisor.run_connection(master).await);
            tasks.spawn(async move |tasks| tasks.subscriptions.run_subscriber(master).await);
        }
        tasks
    }

    pub(super) fn subscribe(&self, keys: &Keys, mailbox: &Arc<Mailbox>) {
        keys.iter()
            .for_each(|key| self.subscriptions.add(key, mailbox));
    }

    pub(super) fn unsubscribe(&self, keys: Keys, mailbox: &Arc<Mailbox>, linger: Duration) {
        self.subscriptions.unsubscribe(keys, mailbox, linger);
    }

    pub(super) fn recheck_admission(&self, master: usize) {
        self.admission.recheck_admission(master);
    }

    /// Begins a fenced attempt once its counters are restored. Usually they are, and it needs no task.
    pub(super) fn restore(self: &Rc<Self>, acquire: Acquire, now: Moment) {
        let tasks = Rc::clone(self);
        let mut restore = Box::pin(async move {
            let (engine, request) = (&tasks.engine, &acquire.request);
            let left = now.until(request.end());
            let timeout = engine.terms.timeout_for(request.lease.ttl()).min(left);
            let counters = tasks
                .restorer
                .restore_counters(&request.keys, timeout)
                .await;
            let begin =
                |client: &mut Client| client.begin_attempt(acquire, Some(counters), clock::now());
            engine.client.update(begin);
        });
        if restore.as_mut().now_or_never().is_none() {
            self.engine.spawn(async |_| restore.await);
        }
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
            Settled(limit) => tasks.engine.settled_voters(limit),
            Reachable() => tasks.engine.reachable(),
            Connected(grace) => tasks.engine.connected(grace),
            Drain(limit) => tasks.drain(limit),
            Read(targets, timeout, deadline) => tasks.inspector.read(&targets, timeout, deadline),
            ReadOnQuorum(keys, timeout) => tasks.inspector.read_on_quorum(&keys, timeout),
            FindExisting(keys, masters) => tasks.inspector.find_existing(&keys, masters, tasks.engine.core.timeout()),
            FindHolder(key, deadline) => tasks.inspector.find_holder(&key, deadline.min(tasks.engine.advisory_deadline())),
            FindLeader(key) => tasks.inspector.find_holder(&key, clock::now().plus(tasks.engine.core.timeout())),
            ForceRelease(key) => tasks.inspector.force_release(&key, tasks.engine.core.timeout()),
            RaiseCounter(key, value) => tasks.inspector.raise_counter(key, value, tasks.engine.core.timeout()),
            PeriodRound(key, start, check) => tasks.inspector.period_round(&key, start, check, tasks.engine.core.timeout()),
            DeletePeriod(key) => tasks.inspector.delete_period(&key, tasks.engine.core.timeout()),
            Diagnose(policy) => tasks.maintenance.diagnose(policy),
            Admit(masters) => tasks.maintenance.admit(masters),
            SetMaxTtl(ttl) => tasks.maintenance.set_max_ttl(ttl),
            RepairAll(accept_loss) => tasks.repairs.repair_all(accept_loss),
            BoundFences() => tasks.repairs.bound_fences(),
        }
    }

    /// Waits until no cleanup is pending, at most for `limit`, and returns what is left.
    pub(super) async fn drain(&self, limit: Duration) -> PendingCleanup {
        let deadline = clock::now().plus(limit);
        // Tasks that earlier jobs spawned get to queue their deletes.
        tokio::task::yield_now().await;
        loop {
            let now = clock::now();
            let (remaining, advising) = {
                let client = self.engine.client.read();
                let remaining = PendingCleanup {
                    deletes: client
                        .links()
                        .iter()
                        .map(|link| link.pending_cleanup(now))
                        .sum(),
                    raises: client.pending_raises(),
                    repairing: self.repairs.running.get(),
                };
                (remaining, client.has_pending_advisory())
            };
            if remaining.is_empty() && !remaining.repairing && !advising || now >= deadline {
                return remaining;
            }
            until(
                deadline.min(now.plus(EXPIRY_CHECK)),
                self.engine.progress.notified(),
            )
            .await;
        }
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
