//! Drives the [`Admission`] state machine, which quarantines restarted masters (R25).
//! `README.md` in this folder follows one restart through the code.
//!
//! A master's *admission* is the text `run_id since` from its *member* marker. It changes whenever
//! the master may have lost data, so other records use it to name the data that they are about.
//!
//! Invariant: a verdict is always about the current socket. A new socket resets it before any
//! request is accepted, and requests that depend on it are never replayed.

mod causes;
mod clearance;
mod first_use;
mod holds;
mod ledger;
mod markers;
mod max_ttl;
mod relayed;
mod script;
mod state;
mod watch;

pub(crate) use relayed::RelayedReading;
pub(super) use state::State;

use super::TaskContext;
use crate::engine::client::{Link, Voter};
use crate::engine::shared::{Clearance, until};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{AdmissionCheck, Fault, FaultKind, LEDGER_KEY, MarkerCheck};
use crate::quorum::{Known, Marker, MarkerState, Moment, Order, RestartPolicy, ServerTime, Write};
use crate::sys::{clock, lock};
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use redis::Value;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Mutex, Notify};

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
    /// Wakes the tasks that watch a master, after each change of the state.
    pub(super) published: Notify,
    /// For each master, notified when a request has seen a replication link that is not recorded.
    pub(super) new_links: Vec<Arc<Notify>>,
    /// Locked while the next is determined, so that a burst of callers shares one reading.
    latest_clearance: Mutex<Option<Clearance>>,
}

impl AdmissionDriver {
    pub(super) fn new(engine: &Rc<TaskContext>) -> Self {
        let mut state = State::new(engine.core.settings.markers);
        state.is_observer = engine.core.settings.is_observer;

        let driver = Self {
            engine: Rc::clone(engine),
            changed: Notify::new(),
            state: RefCell::new(state),
            idle: Cell::new(true),
            is_stopping: Cell::new(false),
            wake: Notify::new(),
            published: Notify::new(),
            latest_clearance: Mutex::default(),
            new_links: engine.endpoints.iter().map(|_| Arc::default()).collect(),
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
        self.update(|state| {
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

    pub(super) fn handle_disconnected(&self, master: usize) {
        self.update(|state| state.give_up(master));
        self.wake.notify_one();
    }

    /// The check that follows each grant. It includes the replication ID in watchful mode, and on a
    /// server that can fail over without closing its connections.
    pub(super) fn grant_check(&self, master: usize) -> Option<Arc<AdmissionCheck>> {
        self.admission(master)?;
        let state = self.state.borrow();
        let snapshot = state.snapshot(master)?;
        let (mut marker, links) = snapshot.expectations()?;

        let may_fail_over = self.engine.core.settings.watchful
            || self.engine.group(master).can_fail_over()
            || snapshot.report.replicated;
        marker.replication_id.take_if(|_| !may_fail_over);

        let ledger = state.masters[master].ledger.as_ref();
        let key = || self.engine.group(master).key(LEDGER_KEY).into();
        marker.ledger = ledger.map(|ledger| (key(), ledger.id.clone()));
        Some(AdmissionCheck::new(marker, links, &self.new_links[master]).into())
    }

    /// A check that the master still has its current admission.
    pub(super) fn continuity_check(&self, master: usize) -> Option<Arc<AdmissionCheck>> {
        self.admission(master)?;
        let (marker, links) = self.state.borrow().snapshot(master)?.expectations()?;
        Some(AdmissionCheck::new(marker, links, &self.new_links[master]).into())
    }

    /// What to compare a master with, while its admission can change without any request noticing.
    pub(super) fn watched(&self, master: usize) -> Option<(MarkerCheck, Option<Vec<u64>>)> {
        let state = self.state.borrow();
        state
            .is_watched(master, clock::now())
            .then(|| state.snapshot(master)?.expectations())?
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
            ..state.voter_at(master, now)
        };
        let voters = Vec::from_iter((0..state.masters.len()).map(voter));
        *lock(&self.engine.core.verdicts) = voters.iter().map(|voter| voter.verdict).collect();

        // The ledger's roll call holds attempts back like the marker's, if only its end is missing.
        let count = |test: &dyn Fn(&Voter) -> bool| voters.iter().filter(|it| test(it)).count();
        let voting = count(&|voter| voter.is_admitted(now));
        let waiting = count(&|voter| voter.awaits_ledger || voter.is_in_roll_call);
        let awaits_ledgers = count(&|voter| voter.awaits_ledger) > 0
            && (voting + 1..=voting + waiting).contains(&self.engine.quorum_config.quorum());

        // Masters that are declared new have fresh markers, but no roll call that a wait must outlast.
        let is_declared_new = |master| {
            let marker = state
                .snapshot(master)
                .and_then(|it| it.observation().marker);
            marker.is_some_and(|marker| marker.since == ServerTime::ZERO)
        };
        let has_roll_call =
            |master: usize| voters[master].is_in_roll_call && !is_declared_new(master);
        let awaits_markers =
            state.machine.awaits_roll_call(now) && (0..voters.len()).any(has_roll_call);

        let in_roll_call = awaits_ledgers || awaits_markers;
        let mut roll_call = lock(&self.engine.core.roll_call);
        match (roll_call.end == Moment::MAX, in_roll_call) {
            (false, true) => *roll_call = now..Moment::MAX,
            (true, false) => roll_call.end = now,
            _ => {}
        }
        drop(roll_call);

        self.engine
            .handle_verdicts(voters, self.idle.get(), in_roll_call);
        self.published.notify_waiters();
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
        let now = clock::now();
        let links = self.engine.links();
        links.iter().for_each(|link| state.handle_time(link, now));

        let all_tried = !links.iter().any(Link::is_starting);
        let mut idle = all_tried;
        for (master, entry) in state.masters.iter().enumerate() {
            // Judging a missing marker earlier would mistake a new deployment for one with masters down.
            let unmarked = matches!(
                state.machine.view(master).known,
                Known::Missing | Known::Seen(_) | Known::Fresh(_)
            );
            if (all_tried || !unmarked)
                && let Some(order) = state.machine.poll(master, now)
            {
                start(master, entry.generation, order);
            }
            idle &= state.machine.view(master).asked.is_none();
        }
        self.idle.set(idle);

        let retries = state.masters.iter().filter_map(|entry| entry.retry);
        let ledgers = state
            .masters
            .iter()
            .filter_map(|entry| entry.ledger.as_ref());
        let ends = ledgers
            .map(|ledger| ledger.complete_at)
            .filter(|complete_at| *complete_at > now);
        let due = retries.chain(ends).chain(state.machine.next_due(now)).min();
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
            self.record_cause(master, &new).await;
            self.record_erasure(&new).await;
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
            && self.state.borrow().remembered[master].is_some()
        {
            self.engine.notice(
                "the masters have lost their restart markers, as in a flush or an eviction; new \
                 locks wait until the holders of lost ones have had time to object",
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
            if !self.engine.group(master).can_fail_over() {
                *lock(&self.engine.core.marker_changed) = clock::now();
            }
            self.recheck(master);
        }
    }
}
