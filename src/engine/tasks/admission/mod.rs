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
mod markers;
mod max_ttl;
mod relayed;
mod watch;

pub(crate) use relayed::RelayedReading;

use super::TaskContext;
use crate::engine::client::{Link, Voter};
use crate::engine::shared::{Clearance, until};
use crate::master::restart::repair::admission_of;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{AdmissionCheck, Fault, FaultKind, MarkerCheck, QuarantineCause};
use crate::quorum::{
    Admission, InvalidMarker, Known, Marker, MarkerEditor, MarkerState, Moment, Order, Reading,
    RestartPolicy, ServerTime, Verdict, Write,
};
use crate::sys::{clock, lock};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

/// When to ask again after a transient error, such as LOADING or OOM.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// When to read an invalid marker or a forbidden lineage again, which an operator has to fix.
const INVALID_RETRY_AFTER: Duration = Duration::from_secs(2);
/// When to try a forbidden reading again. Each try adds to the ACL's log.
const FORBIDDEN_RETRY_AFTER: Duration = Duration::from_secs(60);

const TREATED_AS_NEW: &str = "treating the masters as new, as none has a restart marker; if yours can \
                              restart empty, use strict mode (`Restarts::Strict`)";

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

/// The state machine, and the readings that it was given.
pub(super) struct State {
    pub(super) machine: Admission,
    editor: MarkerEditor,
    masters: Vec<Master>,
    /// Each master's latest membership. Unlike the rest, it outlives connections.
    remembered: Vec<Option<Marker>>,
    /// Whether a forbidden reading is repeated on the same socket, as it is for external locks.
    retries_forbidden: bool,
}

#[derive(Clone, Default)]
struct Master {
    /// Tags operations. Incrementing it cancels earlier ones.
    generation: u64,
    /// When to start over after a failure.
    retry: Option<Moment>,
    /// The result of the latest operation.
    latest: Option<Result<Snapshot, Fault>>,
}

impl AdmissionDriver {
    pub(super) fn new(engine: &Rc<TaskContext>) -> Self {
        let driver = Self {
            engine: Rc::clone(engine),
            changed: Notify::new(),
            state: RefCell::new(State::new(engine.core.settings.markers)),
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

    /// The check that follows each grant: in watchful mode, and on a server that can fail over
    /// without closing its connections.
    pub(super) fn grant_check(&self, master: usize) -> Option<Arc<AdmissionCheck>> {
        let needed = self.engine.core.settings.watchful
            || self.engine.group(master).can_fail_over()
            || self.state.borrow().snapshot(master)?.report.replicated;
        needed.then(|| self.continuity_check(master))?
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
        let voter = |master| Voter {
            grant_check: self.grant_check(master),
            ..state.voter(master)
        };
        let voters = Vec::from_iter((0..state.masters.len()).map(voter));
        *lock(&self.engine.core.verdicts) = voters.iter().map(|voter| voter.verdict).collect();
        self.engine.handle_verdicts(voters, self.idle.get());
        self.published.notify_waiters();
    }

    /// Reads and writes the masters' markers as the state machine asks. Never returns.
    pub(super) async fn run_admission(&self) {
        let mut running = FuturesUnordered::new();
        let run = async |master, generation, order| {
            let result = match self.apply(master, generation, order).await {
                Ok(snapshot) => Ok(self.with_cause(master, snapshot).await),
                failed => failed,
            };
            self.update(|state| {
                if state.masters[master].generation == generation {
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
                Known::Missing | Known::Seen(_) | Known::Fresh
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
        let due = retries.chain(state.machine.next_due(now)).min();
        due.unwrap_or(Moment::MAX)
    }

    /// Carries out one order, and returns the marker that results.
    async fn apply(&self, master: usize, generation: u64, order: Order) -> Result<Snapshot, Fault> {
        let state = &self.state;
        if self.is_stopping.get() && !matches!(order.write, Write::Claim | Write::Commit) {
            return Err(Fault::new(FaultKind::NotAdmitted));
        }

        // The steps of a new deployment do not depend on the server's current time, so they reuse
        // the latest reading and save a round trip.
        let undated = matches!(order.write, Write::Claim | Write::Commit)
            && !self.engine.group(master).can_fail_over()
            && state.borrow().remembered[master].is_none();
        let latest = state.borrow().snapshot(master).filter(|_| undated).cloned();
        let old = match latest {
            Some(snapshot) => snapshot,
            None => self.read_marker(master, order.write != Write::Look).await?,
        };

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
        if self.write_marker(master, &old, &new).await? {
            self.warn_if_treated_as_new(master, &old, &new);
            self.record_cause(master, &new).await;
            return Ok(new);
        }

        // That client may not have recorded the cause yet.
        let cause = new.cause;
        let theirs = self.read_marker(master, false).await?;
        Ok(Snapshot { cause, ..theirs })
    }

    /// Warns if the marker that was just written takes a real server for new, without an operator's word.
    fn warn_if_treated_as_new(&self, master: usize, old: &Snapshot, new: &Snapshot) {
        let written = new.observation().marker;
        if written.is_some_and(|marker| marker.state == MarkerState::Fresh)
            && !old.is_declared_new()
            && self.engine.endpoints[master].server().is_some()
        {
            self.engine.notice(TREATED_AS_NEW);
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

impl State {
    pub(super) fn new(editor: MarkerEditor) -> Self {
        let config = editor.config();
        Self {
            machine: Admission::new(config),
            editor,
            masters: vec![Master::default(); config.masters],
            remembered: vec![None; config.masters],
            retries_forbidden: false,
        }
    }

    pub(super) fn snapshot(&self, master: usize) -> Option<&Snapshot> {
        self.masters[master].latest.as_ref()?.as_ref().ok()
    }

    /// What the master refused or failed to report.
    fn fault(&self, master: usize) -> Option<Fault> {
        match self.masters[master].latest.as_ref()? {
            Ok(snapshot) => snapshot.lineage_refusal.clone(),
            Err(fault) => Some(fault.clone()),
        }
    }

    fn forbids_lineage(&self, master: usize) -> bool {
        self.fault(master).is_some_and(|it| it.forbids_lineage())
    }

    fn admission(&self, master: usize) -> Option<Arc<str>> {
        Some(admission_of(self.machine.admitted(master, Moment::MAX)?))
    }

    pub(super) fn readmission(&self, master: usize) -> Option<Arc<str>> {
        let marker = self.machine.admitted(master, Moment::MAX)?;
        let is_intact = marker.since == ServerTime::ZERO
            || marker.since == ServerTime::LONG_AGO && self.is_sole_group();
        (!is_intact).then(|| self.admission(master))?
    }

    fn is_sole_group(&self) -> bool {
        self.masters.len() == 1 && self.snapshot(0).is_some_and(|snapshot| snapshot.is_group)
    }

    /// Whether the master is waiting to vote, or is a group with records to keep current. A
    /// read-only client stores nothing, so it would always find a change.
    fn is_watched(&self, master: usize, now: Moment) -> bool {
        let (Known::Member(from) | Known::Seen(from)) = self.machine.view(master).known else {
            return false;
        };
        let has_records = self
            .snapshot(master)
            .is_some_and(|snapshot| snapshot.keys.len() > 2);
        (from > now || has_records) && self.editor.config().policy != RestartPolicy::ReadOnly
    }

    pub(super) fn voter(&self, master: usize) -> Voter {
        let fault = self.fault(master);
        let cause = self.snapshot(master).and_then(|snapshot| snapshot.cause);
        Voter {
            // Asking at time zero returns a quarantine with its end, which `Voter` compares with
            // the clock.
            verdict: match self.machine.verdict(master, Moment::ZERO) {
                _ if self.forbids_lineage(master) => Verdict::Away,
                // The server itself cannot keep the lineage beside the marker.
                Verdict::Counts if fault.is_some() => Verdict::Unwatched,
                verdict => verdict,
            },
            fault,
            cause: cause.unwrap_or(QuarantineCause::Unknown),
            max_ttl: self.editor.config().max_ttl,
            is_sole_group: self.is_sole_group(),
            grant_check: None,
        }
    }

    /// The snapshot after `order`, if that changes the marker.
    pub(super) fn edit(
        &self,
        master: usize,
        order: Order,
        snapshot: &Snapshot,
    ) -> Option<Snapshot> {
        if snapshot.is_invalid() && order.write != Write::AdmitByHand {
            return None;
        }

        let others = (0..self.masters.len()).filter(|other| *other != master);
        let others = others.filter_map(|other| self.snapshot(other).map(Snapshot::observation));
        let seen = self.editor.corroborate(snapshot.observation(), others);
        let marker = self.editor.edit(master, order, &seen, &self.remembered)?;

        let mut new = snapshot.with_marker(marker);
        let before = self.remembered[master];
        if self.editor.membership(&seen, before).is_none() {
            let quarantine = self.editor.config().quarantine();
            new.cause = Some(QuarantineCause::of(snapshot, before, quarantine));
        }
        Some(new)
    }

    fn reset(&mut self, master: usize) {
        let generation = self.masters[master].generation + 1;
        self.masters[master] = Master {
            generation,
            ..Master::default()
        };
    }

    pub(super) fn restart(&mut self, master: usize) {
        self.machine.handle_connected(master);
        self.reset(master);
    }

    fn give_up(&mut self, master: usize) {
        self.machine.handle_disconnected(master);
        self.reset(master);
    }

    /// Reports the result of an operation to the machine.
    pub(super) fn handle_result(
        &mut self,
        master: usize,
        result: Result<Snapshot, Fault>,
        now: Moment,
    ) {
        let machine = &mut self.machine;
        let invalid = InvalidMarker::Text;
        match &result {
            Ok(snapshot) if snapshot.is_invalid() => machine.handle_invalid_marker(master, invalid),
            Ok(snapshot) => {
                let seen = snapshot.observation();
                let before = self.remembered[master];
                let reading = Reading {
                    server: seen.server,
                    marker: self.editor.interpret(&seen, before),
                    at: now,
                };
                self.remembered[master] = self.editor.membership(&seen, before).or(before);
                machine.handle_answer(master, &reading);
            }
            Err(fault) if fault.kind() == FaultKind::WrongType => {
                machine.handle_invalid_marker(master, invalid)
            }
            Err(fault) if fault.is_unsupported() && !fault.forbids_lineage() => {
                machine.handle_unreadable(master)
            }
            Err(_) => self.give_up(master),
        }

        self.masters[master].latest = Some(result);
        self.masters[master].retry = match self.machine.view(master).known {
            Known::Away => Some(now.plus(RETRY_AFTER)),
            Known::BadMarker(_) => Some(now.plus(INVALID_RETRY_AFTER)),
            Known::Unreadable if self.retries_forbidden => Some(now.plus(FORBIDDEN_RETRY_AFTER)),
            // An external lock takes a new reading for each judgement.
            _ if self.forbids_lineage(master) && !self.retries_forbidden => {
                Some(now.plus(INVALID_RETRY_AFTER))
            }
            _ => None,
        };
    }

    fn handle_time(&mut self, link: &Link, now: Moment) {
        let retry = &mut self.masters[link.index].retry;
        if retry.is_some_and(|due| due <= now) {
            *retry = Some(now.plus(RETRY_AFTER));
            if link.is_responsive() {
                self.restart(link.index);
            }
        }
    }
}
