//! Drives the [`Admission`] state machine, which quarantines restarted masters (R25).
//! `README.md` in this folder follows one restart through the code.
//!
//! A master's *admission* is the text `run_id since` from its *member* marker. It changes whenever
//! the master may have lost data, so other records use it to name the data that they are about.
//!
//! Invariant: a verdict is always about the current socket. A new socket resets it before any
//! request is accepted, and requests that depend on it are never replayed.

mod attendance;
mod causes;
mod checks;
mod external;
mod first_use;
mod holds;
mod ledger;
mod markers;
mod max_ttl;
mod put_back;
mod reclaim;
mod relayed;
mod script;
mod state;

pub use relayed::Relayed;
pub(crate) use relayed::judge_relayed;
pub(super) use state::State;

use super::TaskContext;
use crate::engine::client::{Link, Voter};
use crate::engine::shared::until;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{AdmissionCheck, Fault, FaultKind, MarkerCheck};
use crate::quorum::{Eviction, Marker, MarkerState, Moment, Order, RestartPolicy, Write};
use crate::sys::{clock, lock};
use checks::Checks;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use redis::Value;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;

pub(crate) struct AdmissionDriver {
    pub(super) engine: Rc<TaskContext>,
    /// Notified when a verdict may have changed.
    pub(super) changed: Notify,
    state: RefCell<State>,
    /// Whether no marker request is pending, so that only time can change a verdict.
    idle: Cell<bool>,
    /// Set once the last handle is gone.
    is_stopping: Cell<bool>,
    wake: Notify,
    /// For each master, notified when a request has seen a replication link that is not recorded.
    pub(super) new_links: Vec<Arc<Notify>>,
    checks: Vec<Checks>,
}

impl AdmissionDriver {
    pub(super) fn new(engine: &Rc<TaskContext>) -> Self {
        let settings = &engine.core.settings;
        let state = State::new(settings.markers, settings.is_external);

        let driver = Self {
            engine: Rc::clone(engine),
            changed: Notify::new(),
            state: RefCell::new(state),
            idle: Cell::new(true),
            is_stopping: Cell::new(false),
            wake: Notify::new(),
            new_links: engine.endpoints.iter().map(|_| Arc::default()).collect(),
            checks: engine.endpoints.iter().map(|_| Checks::default()).collect(),
        };
        driver.publish();
        driver
    }

    /// A new socket is about to take requests. `replies` are those to the
    /// [`first_reading`](Self::first_reading), if its handshake has sent that.
    pub(super) fn handle_connected(&self, master: usize, replies: Vec<Value>) {
        self.recheck(master);
        self.state.borrow_mut().masters[master].first_reading = replies;
    }

    /// Suspends a master's vote until its marker has been read again.
    pub(super) fn recheck(&self, master: usize) {
        let contact = self.engine.links()[master].contact;
        self.update(|state| {
            state.remembered[master].handle_contact(contact);
            state.restart(master);
            self.idle.set(false);
        });
        self.wake.notify_one();
    }

    /// Starts no more quarantines. The engine still sends deletes for a few seconds, in which an
    /// operator who has replaced this client may change the maximum TTL.
    pub(crate) fn handle_stop(&self) {
        self.is_stopping.set(true);
    }

    /// Asks the masters again whose refusals were not followed up while the handle was idle.
    pub(super) fn handle_end_of_idleness(&self) {
        for master in 0..self.checks.len() {
            if self.state.borrow().awaits_operator(master) {
                self.recheck_admission(master);
            }
        }
    }

    pub(super) fn handle_disconnected(&self, master: usize) {
        self.update(|state| {
            state.remembered[master].handle_restored(false);
            state.give_up(master);
        });
        self.wake.notify_one();
    }

    /// The check that follows each grant. It includes the replication ID in watchful mode, and on a
    /// server that can fail over without closing its connections.
    pub(super) fn grant_check(&self, master: usize) -> Option<Arc<AdmissionCheck>> {
        self.admission(master)?;
        let state = self.state.borrow();
        let snapshot = state.snapshot(master)?;
        let (mut marker, links) = self.expectations(master, snapshot);

        // The handle of an external lock sets no key, so no `READONLY` tells it of a demotion.
        let settings = &self.engine.core.settings;
        let may_fail_over = settings.watchful
            || settings.is_external && !self.engine.links()[master].may_be_proxy
            || self.engine.group(master).can_fail_over()
            || snapshot.report.replicated;
        marker.replication_id.take_if(|_| !may_fail_over);

        let key = self.engine.links()[master].ledger.evictable_key().cloned();
        let ledger = state.masters[master].ledger.as_ref();
        marker.ledger = key.zip(ledger.map(|ledger| ledger.id.clone()));
        Some(AdmissionCheck::new(marker, links, &self.new_links[master]).into())
    }

    /// What `snapshot` lets the master be checked against. Reading a key also delays its eviction.
    fn expectations(&self, master: usize, snapshot: &Snapshot) -> (MarkerCheck, Option<Vec<u64>>) {
        let (mut check, links) = snapshot.expectations();
        if self.engine.links()[master].policy.eviction == Eviction::AllKeys {
            check.records = snapshot.keys[1..].to_vec();
            check.needs_records = !snapshot.is_group;
        }
        (check, links)
    }

    /// A check that the master still has its current admission.
    pub(super) fn continuity_check(&self, master: usize) -> Option<Arc<AdmissionCheck>> {
        self.admission(master)?;
        let (marker, links) = self.state.borrow().snapshot(master)?.expectations();
        Some(AdmissionCheck::new(marker, links, &self.new_links[master]).into())
    }

    /// Reads a master again and updates its records. Its vote is suspended only if its admission
    /// turns out to have changed.
    pub(super) async fn refresh(&self, master: usize) {
        let generation = || self.state.borrow().masters[master].generation;
        let began = generation();
        let result = self.read_marker(master, false).await;
        let Some(old) = self
            .state
            .borrow()
            .snapshot(master)
            .cloned()
            .filter(|_| generation() == began)
        else {
            return;
        };

        match result {
            Ok(new) if new.stored[..2] == old.stored[..2] && !new.observation().lineage_changed => {
                let new = Snapshot {
                    cause: old.cause,
                    ..new
                };
                self.update(|state| state.masters[master].latest = Some(Ok(new)));
            }
            _ => self.recheck_admission(master),
        }
    }

    /// The marker of the master's current admission.
    pub(super) fn marker(&self, master: usize) -> Option<Marker> {
        self.state.borrow().machine.admitted(master, Moment::MAX)
    }

    /// Returns why a grant of `master` would not have counted `at` that earlier moment, if so.
    pub(super) fn check_at(&self, master: usize, at: Moment) -> Result<(), Fault> {
        self.state.borrow().voter(master, at).check(at)
    }

    /// Identifies the master's current admission.
    pub(super) fn admission(&self, master: usize) -> Option<Arc<str>> {
        self.state.borrow().admission(master)
    }

    /// The master's current admission, if it followed a possible loss of fencing counters. `None`
    /// for one that was admitted as part of a new deployment.
    pub(super) fn readmission(&self, master: usize) -> Option<Arc<str>> {
        self.state.borrow().readmission(master)
    }

    fn is_read_only(&self) -> bool {
        self.engine.core.settings.admission.policy == RestartPolicy::ReadOnly
    }

    /// Changes the state and publishes the verdicts, unless restart protection is off.
    fn update(&self, change: impl FnOnce(&mut State)) {
        if self.engine.core.settings.admission.policy == RestartPolicy::Off {
            return;
        }
        change(&mut self.state.borrow_mut());
        self.publish();
    }

    fn publish(&self) {
        let state = self.state.borrow();
        let now = clock::now();
        let voter = |master| Voter {
            grant_check: self.grant_check(master),
            ..state.voter(master, now)
        };
        let voters = Vec::from_iter((0..state.masters.len()).map(voter));
        *lock(&self.engine.core.verdicts) = voters.iter().map(|voter| voter.verdict).collect();

        let in_roll_call = state.machine.awaits_roll_call(now);
        self.engine
            .handle_verdicts(voters, self.idle.get(), in_roll_call);
    }

    /// Reads and writes the masters' markers as the state machine asks. Never returns.
    pub(super) async fn run_admission(&self) {
        let mut running = FuturesUnordered::new();
        let run = async |master, generation, order| {
            let applied = self.apply(master, generation, order);
            let (result, ledger) = match join(applied, self.open_ledger(master)).await {
                (Ok(snapshot), Ok(ledger)) => (Ok(self.with_cause(master, snapshot).await), ledger),
                (Err(fault), _) | (_, Err(fault)) => (Err(fault), None),
            };
            let hidden = result.as_ref().ok().filter(|it| it.report.run_id.is_none());
            if let Some(refusal) = hidden.and_then(|snapshot| snapshot.refusal.as_ref()) {
                self.engine
                    .notice(format!("warning: master {}: {refusal}", master + 1));
            }
            self.update(|state| {
                if state.masters[master].generation == generation {
                    state.masters[master].ledger = ledger;
                    state.handle_result(master, result, clock::now());
                }
            });
            self.schedule_reclaim();
        };

        loop {
            let mut due = Moment::MAX;
            self.update(|state| {
                due = self.poll_orders(state, |master, generation, order| {
                    running.push(run(master, generation, order))
                });
            });
            self.changed.notify_one();

            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                _ = until(due, self.wake.notified()) => {}
            }
        }
    }

    /// Starts the operations that are due, and returns when to check again.
    fn poll_orders(&self, state: &mut State, start: impl Fn(usize, u64, Order)) -> Moment {
        let (now, is_idle) = (clock::now(), self.engine.is_idle());
        let links = self.engine.links();
        let retries = |state: &State, master| !(is_idle && state.awaits_operator(master));
        for link in links.iter() {
            if retries(state, link.index) {
                state.handle_time(link, now);
            }
        }

        let all_tried = !links.iter().any(Link::is_starting);
        let mut idle = all_tried;
        for (master, entry) in state.masters.iter().enumerate() {
            if (all_tried || !state.machine.view(master).awaits_others())
                && let Some(order) = state.machine.poll(master, now)
            {
                start(master, entry.generation, order);
            }
            idle &= state.machine.view(master).asked.is_none();
        }
        self.idle.set(idle);

        let retried = (0..state.masters.len()).filter(|master| retries(state, *master));
        let retries = retried.filter_map(|master| state.masters[master].retry);
        let due = retries.chain(state.machine.next_due(now)).min();
        due.unwrap_or(Moment::MAX)
    }

    /// Carries out one order, and returns the marker that results.
    async fn apply(&self, master: usize, generation: u64, order: Order) -> Result<Snapshot, Fault> {
        let state = &self.state;
        if self.is_stopping.get() && !matches!(order.write, Write::Claim | Write::Commit) {
            return Err(Fault::new(FaultKind::NotAdmitted));
        }

        let old = self.read_marker(master, order.write != Write::Look).await?;

        let editor = self.engine.core.settings.markers;
        let seen = old.observation();
        let may_write = editor.config().policy != RestartPolicy::ReadOnly;
        let is_disputed = |marker: Marker| !editor.accepts(marker.max_ttl);
        if may_write && seen.marker.is_some_and(is_disputed) {
            return self.settle_dispute(master, old).await;
        }

        let Some(mut new) = state.borrow().edit(master, order, &old) else {
            return Ok(old);
        };
        if may_write && editor.is_changing() && seen.live_marker().is_none() {
            let remembered = state.borrow().remembered.clone();
            new = self.with_agreed_max_ttl(new, &remembered).await?;
        }

        let is_current = || may_write && state.borrow().masters[master].generation == generation;
        // A new marker's maximum TTL may be wrong if some master could not be compared with it.
        if let Some(marker) = new.observation().marker
            && is_current()
            && seen.live_marker().is_none()
            && order.write != Write::Claim
            && !state.borrow().machine.is_unanimous()
        {
            self.note_if_unconfirmed(master, marker).await;
        }

        // Nothing is written under the read-only policy, or for a cancelled order. If another
        // client's write came first, its marker is read back.
        if !is_current() {
            return Ok(new);
        }
        let is_first = self.is_first_marker(master, &old, &new);
        if self.write_marker(master, &old, &new).await? {
            self.report_roll_call(master, &new);
            join(
                self.record_replaced(master, &old, &new),
                self.record_cause(master, &new),
            )
            .await;
            if is_first || self.inherits_mark(master, &old).await {
                self.mark_as_new(master, &old, &new).await;
            }
            return Ok(new);
        }

        // That client may not have recorded the cause yet.
        let cause = new.cause;
        let theirs = self.read_marker(master, false).await?;
        Ok(Snapshot { cause, ..theirs })
    }

    /// Explains the pause, if the marker that was just written begins a roll call for a known master.
    fn report_roll_call(&self, master: usize, new: &Snapshot) {
        let written = new.observation().marker;
        if written.is_some_and(|marker| marker.state == MarkerState::Fresh)
            && self.state.borrow().remembered[master].membership.is_some()
        {
            self.engine.notice(
                "the masters have lost their restart markers, as in a flush or an eviction; new \
                 locks wait until the holders have answered a roll call. A database number of their \
                 own spares locks every FLUSHDB",
            );
        }
    }

    /// Takes the result of a checked command, and has the marker read again if the check has failed.
    pub(super) fn handle_checked<T>(&self, master: usize, result: &Result<T, Fault>) {
        if matches!(result, Err(fault) if fault.kind() == FaultKind::NotAdmitted) {
            self.recheck_admission(master);
        }
    }

    /// Reads the marker of `master` again, because it has changed.
    pub(crate) fn recheck_admission(&self, master: usize) {
        if self.engine.links()[master].is_up() {
            self.recheck(master);
        }
    }
}
