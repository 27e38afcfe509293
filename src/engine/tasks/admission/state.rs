//! The admission machine with its readings, and what a handle remembers across connections.
//!
//! It does no I/O, so a dry run or a relayed reading can have one of its own.

use super::ledger::DatedLedger;
use crate::engine::client::{Link, Voter};
use crate::master::restart::repair::admission_of;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, QuarantineCause};
use crate::quorum::{
    Admission, Channel, InvalidMarker, Known, Marker, MarkerEditor, Moment, Observation, Order,
    Origin, Process, Reclaim, Remembered, RestartPolicy, Verdict, Write,
};
use crate::sys::clock;
use redis::Value;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// When to ask again after a transient error, such as LOADING or OOM.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// When to read a marker again that is invalid or forbidden, which an operator has to fix.
const INVALID_RETRY_AFTER: Duration = Duration::from_secs(2);
/// The same for a forbidden one on which no lock depends. Each try adds to the ACL's log.
const FORBIDDEN_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The state machine, and the readings that it was given.
pub(in crate::engine::tasks) struct State {
    pub(in crate::engine::tasks) machine: Admission,
    pub(super) editor: MarkerEditor,
    pub(super) masters: Vec<Master>,
    /// Unlike the rest, these three outlive connections.
    pub(super) remembered: Vec<Remembered>,
    pub(super) known_ids: Vec<KnownIds>,
    pub(super) reclaim: Reclaim,
    /// Whether it is for external locks, which a forbidden reading does not stop.
    is_external: bool,
}

/// What a handle asks a master for, to find out whether it is still there.
#[derive(Clone, Default)]
pub(super) struct KnownIds {
    /// The hash of a script that the process of the remembered membership has loaded.
    pub(super) script: Option<Vec<u8>>,
    /// That process, as `INFO` has described it.
    pub(super) process: Option<Process>,
    /// The ID of a ledger that lists all of the handle's locks, for as long as the master has it.
    pub(super) listed_in: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Master {
    /// Tags operations. Incrementing it cancels earlier ones.
    pub(super) generation: u64,
    /// When to start over after a failure.
    pub(super) retry: Option<Moment>,
    /// The result of the latest operation.
    pub(super) latest: Option<Result<Snapshot, Fault>>,
    pub(super) ledger: Option<DatedLedger>,
    /// The replies from the socket's handshake, until the first reading has taken them.
    pub(super) first_reading: Vec<Value>,
    /// The latest marker's admission as text, which each fenced attempt asks for several times.
    admission: RefCell<Option<(Marker, Arc<str>)>>,
}

impl State {
    pub(in crate::engine::tasks) fn new(editor: MarkerEditor, is_external: bool) -> Self {
        let config = editor.config();
        Self {
            machine: Admission::new(config),
            editor,
            masters: vec![Master::default(); config.masters],
            remembered: vec![Remembered::default(); config.masters],
            known_ids: vec![KnownIds::default(); config.masters],
            reclaim: Reclaim::default(),
            is_external,
        }
    }

    pub(in crate::engine::tasks) fn snapshot(&self, master: usize) -> Option<&Snapshot> {
        self.masters[master].latest.as_ref()?.as_ref().ok()
    }

    /// What the master refused or failed to report.
    pub(super) fn fault(&self, master: usize) -> Option<Fault> {
        match self.masters[master].latest.as_ref()? {
            Ok(snapshot) => snapshot.refusal.clone(),
            Err(fault) => Some(fault.clone()),
        }
    }

    /// Adds what this handle knows. The servers of external locks are often caches, whose flushes
    /// must be cheap under any ACL.
    fn observe(&self, master: usize, snapshot: &Snapshot) -> Observation {
        let mut seen = snapshot.observation();
        seen.is_known_term = self.knows_term(master, snapshot);
        seen.are_holders_subscribed |= self.is_external;
        seen
    }

    /// Whether `snapshot` is of a process that this handle has seen as a member, in the same term.
    pub(super) fn knows_term(&self, master: usize, snapshot: &Snapshot) -> bool {
        let known = self.known_ids[master].process;
        known.is_some_and(|known| snapshot.process().continues(&known))
    }

    /// The roll call in which keys may be put back, by the latest reading.
    pub(super) fn roll_call_to_restore_in(&self, master: usize) -> Option<Marker> {
        let seen = self.observe(master, self.snapshot(master)?);
        (self.editor).roll_call_to_restore_in(&seen, &self.remembered[master], clock::now())
    }

    /// Reports a reading to the machine.
    fn handle_snapshot(&mut self, master: usize, snapshot: &Snapshot, now: Moment) {
        let mut seen = self.observe(master, snapshot);
        let ledger = self.masters[master].ledger.as_ref();
        seen.ledger_age = ledger.map(|it| it.age(now));
        seen.ledger_attendance = ledger.and_then(|it| it.attendance);

        let remembered = &mut self.remembered[master];
        (self.editor).follow_admissions(&mut self.reclaim, &seen, remembered, now);
        if self.editor.membership(&seen, remembered, now).is_some() {
            self.known_ids[master].script = snapshot.script.loaded.clone();
            self.known_ids[master].process = Some(snapshot.process());
        }
        let reading = self.editor.read(&seen, remembered, now);
        self.machine.handle_answer(master, &reading);
    }

    fn forbids_lineage(&self, master: usize) -> bool {
        self.fault(master).is_some_and(|it| it.forbids_lineage())
    }

    pub(super) fn admission(&self, master: usize) -> Option<Arc<str>> {
        let marker = self.machine.admitted(master, Moment::MAX)?;
        let mut known = self.masters[master].admission.borrow_mut();
        known.take_if(|(of, _)| *of != marker);
        let (_, text) = known.get_or_insert_with(|| (marker, admission_of(marker)));
        Some(Arc::clone(text))
    }

    pub(in crate::engine::tasks) fn readmission(&self, master: usize) -> Option<Arc<str>> {
        let marker = self.machine.admitted(master, Moment::MAX)?;
        let is_intact = match marker.origin() {
            Origin::New => true,
            Origin::Vouched => self.is_sole_group(),
            Origin::RollCall | Origin::Loss => false,
        };
        (!is_intact).then(|| self.admission(master))?
    }

    fn is_sole_group(&self) -> bool {
        self.masters.len() == 1 && self.snapshot(0).is_some_and(|snapshot| snapshot.is_group)
    }

    /// Whether the master is waiting to vote, or is a group with records to keep current.
    pub(super) fn is_watched(&self, master: usize, now: Moment) -> bool {
        let (Known::Member(from) | Known::Seen(from)) = self.machine.view(master).known else {
            return false;
        };
        let has_records = self
            .snapshot(master)
            .is_some_and(|snapshot| snapshot.keys.len() > 2);
        from > now || has_records
    }

    pub(in crate::engine::tasks) fn voter(&self, master: usize, now: Moment) -> Voter {
        let fault = self.fault(master);
        let cause = self.snapshot(master).and_then(|snapshot| snapshot.cause);
        let roll_call = (self.snapshot(master)).and_then(|it| it.observation().roll_call());
        Voter {
            verdict: match self.machine.verdict(master, now) {
                _ if self.forbids_lineage(master) => Verdict::Away,
                // The server hides its process, or cannot keep the lineage beside the marker.
                Verdict::Counts if fault.is_some() => Verdict::Unwatched,
                verdict => verdict,
            },
            fault,
            cause: cause.unwrap_or(QuarantineCause::Unknown),
            max_ttl: self.editor.config().max_ttl,
            is_sole_group: self.is_sole_group(),
            is_in_roll_call: matches!(self.machine.view(master).known, Known::Fresh(_)),
            rules_out_roll_call: self.machine.rules_out_roll_call(master),
            awaits_ledger: self.machine.awaits_ledger(master, now),
            postponed: self.machine.postponed(master),
            answer: roll_call.map(|marker| Channel::Marker(marker.since)),
            grant_check: None,
        }
    }

    /// The snapshot after `order`, if that changes the marker.
    pub(in crate::engine::tasks) fn edit(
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
        let seen = self
            .editor
            .corroborate(self.observe(master, snapshot), others);
        let now = clock::now();
        let marker = (self.editor).edit(master, order, &seen, &self.remembered, now)?;

        let mut new = snapshot.with_marker(marker);
        let remembered = &self.remembered[master];
        if self.editor.membership(&seen, remembered, now).is_none() {
            let quarantine = self.editor.config().quarantine();
            let cause = QuarantineCause::of(snapshot, remembered.membership, quarantine);
            new.cause = Some(cause);
        }
        Some(new)
    }

    /// Takes the first reading of a dry run.
    pub(in crate::engine::tasks) fn handle_copy(
        &mut self,
        master: usize,
        result: Result<Snapshot, Fault>,
        now: Moment,
    ) {
        let look = Order::new(Write::Look, None, &self.editor.config());
        let result = result.map(|old| self.edit(master, look, &old).unwrap_or(old));
        self.handle_result(master, result, now);
    }

    /// Runs admission to its end. Each order edits the copy of a marker, as if the write had succeeded.
    pub(in crate::engine::tasks) fn run_on_copies(&mut self, now: Moment) {
        let masters = 0..self.masters.len();
        while let Some((master, order)) =
            (masters.clone()).find_map(|master| Some((master, self.machine.poll(master, now)?)))
        {
            let old = self.snapshot(master);
            if let Some(new) = old.and_then(|old| self.edit(master, order, old)) {
                self.handle_result(master, Ok(new), now);
            }
        }
    }

    fn reset(&mut self, master: usize) {
        let generation = self.masters[master].generation + 1;
        self.masters[master] = Master {
            generation,
            ..Master::default()
        };
    }

    pub(in crate::engine::tasks) fn restart(&mut self, master: usize) {
        self.machine.handle_connected(master);
        self.reset(master);
    }

    pub(super) fn give_up(&mut self, master: usize) {
        self.machine.handle_disconnected(master);
        self.reset(master);
    }

    /// Reports the result of an operation to the machine.
    pub(in crate::engine::tasks) fn handle_result(
        &mut self,
        master: usize,
        result: Result<Snapshot, Fault>,
        now: Moment,
    ) {
        // An external lock is not refused, and so needs no remedy.
        let is_forbidden = |fault: &Fault| fault.is_unsupported() && !fault.forbids_lineage();
        let result = result.map_err(|fault| match is_forbidden(&fault) && !self.is_external {
            true => fault.of_marker(),
            false => fault,
        });

        let invalid = InvalidMarker::Text;
        match &result {
            Ok(snapshot) if snapshot.is_invalid() => {
                self.machine.handle_invalid_marker(master, invalid)
            }
            Ok(snapshot) => self.handle_snapshot(master, snapshot, now),
            Err(fault) if fault.kind() == FaultKind::WrongType => {
                self.machine.handle_invalid_marker(master, invalid)
            }
            Err(fault) if fault.forbids_marker() || is_forbidden(fault) => {
                self.machine.handle_unreadable(master)
            }
            Err(_) => self.give_up(master),
        }

        let stops_no_lock =
            self.is_external || self.editor.config().policy == RestartPolicy::ReadOnly;
        self.masters[master].latest = Some(result);
        self.masters[master].retry = match self.machine.view(master).known {
            Known::Away => Some(now.plus(RETRY_AFTER)),
            Known::Unreadable if stops_no_lock => Some(now.plus(FORBIDDEN_RETRY_AFTER)),
            Known::BadMarker(_) | Known::Unreadable => Some(now.plus(INVALID_RETRY_AFTER)),
            _ if self.forbids_lineage(master) => Some(now.plus(INVALID_RETRY_AFTER)),
            _ => None,
        };
    }

    /// Whether the master has answered with something that only an operator can fix.
    pub(super) fn awaits_operator(&self, master: usize) -> bool {
        self.masters[master].retry.is_some() && self.machine.view(master).known != Known::Away
    }

    pub(super) fn handle_time(&mut self, link: &Link, now: Moment) {
        let retry = &mut self.masters[link.index].retry;
        if retry.is_some_and(|due| due <= now) {
            *retry = Some(now.plus(RETRY_AFTER));
            if link.is_responsive() {
                self.restart(link.index);
            }
        }
    }
}
