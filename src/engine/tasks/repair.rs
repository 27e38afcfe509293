//! Repairs a master that lost its fencing counters, by copying all of them from the others.
//!
//! A record on that master holds the progress, so any client can continue where another stopped.
//! An *admission* identifies a master's data since its last loss (see `admission.rs`).
//!
//! Invariants:
//! 1. A record names the target's admission and each source's, so a further data loss voids it.
//! 2. A page is recorded only after it was written, and its source was seen to be still admitted.
//! 3. A repaired master has the highest clock floor of its sources (see `jump.rs`).
//! 4. A repair covers every prefix, or fails. In Clusters, it covers one hash tag. If the list mixes
//!    them with other masters, it vouches for this handle's prefix alone.
//! 5. An operator's repair succeeds only if it has skipped nothing.
//! 6. No copy fills a master (see `room.rs`), and none begins if a sample shows that it would (`sample.rs`).
//! 7. A record of another admission is replaced only after a check that this handle's is current.

mod copy;
mod jump;
mod periods;
mod room;
mod sample;
mod share;
mod storage;
mod transfer;
mod unmarked;

use self::sample::Records;
use self::transfer::{Method, Transfer};
use super::TaskContext;
use super::admission::AdmissionDriver;
use crate::answer::Answer;
use crate::engine::client::Command;
use crate::engine::shared::{Core, Membership, RepairReport, until};
use crate::master::commands::parse;
use crate::master::commands::scan::Page;
use crate::master::restart::repair::{
    Repaired, StorageMark, admission_of, earlier_floor, is_of_another,
};
use crate::master::{Fault, FaultKind, REPAIR_KEY, Reason, ask, swap, swapped, time_or_own};
use crate::quorum::{Fence, Marker, Moment, Origin, RepairStep, RestartPolicy};
use crate::sys::clock;
use futures_util::future::{join_all, select};
use redis::{Cmd, Value};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

/// The backoff after a repair that failed or that another client is making.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Who wants a repair.
#[derive(Clone, Copy, PartialEq)]
enum Initiator {
    /// It leaves alone a master that is repaired for this handle's prefix.
    Background,
    Operator {
        accept_loss: bool,
    },
}

/// The finished repairs that a master records for its current admission.
#[derive(Clone, Copy)]
pub(super) struct Recorded {
    /// Set if it has all counters that a repair vouches for (invariant 4).
    all: Option<Repaired>,
    /// Set if it has those of this handle's prefix, whose floor may be higher.
    pub(super) own: Option<Repaired>,
}

/// A handle's knowledge of repairs.
pub(super) struct Repairs {
    pub(super) engine: Rc<TaskContext>,
    pub(super) admission: Rc<AdmissionDriver>,
    /// For each master that is known to be repaired, its admission at that time.
    complete: RefCell<BTreeMap<usize, Arc<str>>>,
    /// The highest clock floor in their records.
    pub(super) floor: Cell<Option<Fence>>,
    /// For each master whose storage was read, its admission at that time, and whether that is bounded.
    storage: RefCell<BTreeMap<usize, (Arc<str>, bool)>>,
    /// Some master has shown that the deployment has had bounded storage from its start.
    is_marked: Cell<bool>,
    /// For each master, locked while it gets that storage, so that a burst of attempts does so once.
    bounding: Vec<Mutex<()>>,
    enabled: Cell<bool>,
    pub(super) running: Cell<bool>,
    wake: Notify,
}

impl Repairs {
    pub(super) fn new(admission: &Rc<AdmissionDriver>) -> Self {
        Self {
            engine: Rc::clone(&admission.engine),
            admission: Rc::clone(admission),
            complete: RefCell::default(),
            floor: Cell::new(None),
            storage: RefCell::default(),
            is_marked: Cell::new(false),
            bounding: admission
                .engine
                .endpoints
                .iter()
                .map(|_| Mutex::default())
                .collect(),
            enabled: Cell::new(false),
            running: Cell::new(false),
            wake: Notify::new(),
        }
    }

    /// Starts background repairs, which only a handle that uses fencing makes.
    pub(super) fn enable(&self) {
        if !self.enabled.replace(true) {
            self.wake.notify_one();
        }
    }

    /// Takes the replies to [`repair_reads`].
    pub(super) fn handle_records(
        &self,
        master: usize,
        admission: &Arc<str>,
        records: &[Value],
    ) -> Recorded {
        let first = parse::into_result(records.first().cloned());
        if first.is_err_and(|fault| Reason::of(&fault) == Some(Reason::ForbiddenKey)) {
            self.engine.notice(
                "warning: this user cannot see that a master was repaired, so fencing tokens can jump; \
                 grant it ~quorumlock:repair and ~quorumlock:periods",
            );
        }

        // Without the floors, this user cannot read the counters that a marked record vouches for.
        let has_floors = self.engine.floors(master).is_some();
        let is_usable = |record: &&[u8]| has_floors || StorageMark::split(record).1.is_none();
        let [shared, prefixed] = [0, 1].map(|index| {
            let record = parse::bytes(records.get(index)?).filter(is_usable)?;
            Repaired::parse(record, admission)
        });
        let own = prefixed.max(shared);
        own.inspect(|repaired| self.set_complete(master, admission, *repaired));

        let all = if self.engine.core.repairs_one_prefix() {
            own
        } else {
            shared
        };
        Recorded { all, own }
    }

    fn set_complete(&self, master: usize, admission: &Arc<str>, repaired: Repaired) {
        self.floor.set(self.floor.get().max(repaired.floor));
        let mut complete = self.complete.borrow_mut();
        complete.insert(master, Arc::clone(admission));
    }

    /// The master's admission, if it may have lost counters before it and is not known to be repaired.
    pub(super) fn unrepaired(&self, master: usize) -> Option<Arc<str>> {
        let admission = self.admission.readmission(master)?;
        (self.complete.borrow().get(&master) != Some(&admission)).then_some(admission)
    }

    /// `None` if the master fails to answer, which must not be taken for a loss.
    async fn read_records(&self, master: usize) -> Option<Vec<Value>> {
        let admission = self.admission.readmission(master);
        let reads = repair_reads(&self.engine.core, master).into_iter();
        let reads = reads.chain(self.flag_read(master)).collect();
        let mut records = self.engine.query_many(master, reads).await.ok()?;
        let is_answer = |record: &Value| {
            parse::into_result(Some(record.clone()))
                .err()
                .is_none_or(|fault| fault.is_unsupported())
        };
        if !records.iter().all(is_answer) {
            return None;
        }

        let flag = records.split_off(records.len().min(2));
        if let Some(admission) = admission {
            self.handle_storage(master, &admission, records.first(), flag.first());
        }
        Some(records)
    }

    pub(super) async fn is_repaired(&self, master: usize, admission: &Arc<str>) -> bool {
        let records = self.read_records(master).await;
        records.is_some_and(|records| {
            self.handle_records(master, admission, &records)
                .own
                .is_some()
        })
    }

    /// Whether the records of the master with this `marker` show a repair of this handle's prefix
    /// that has left out the counters or the periods of any others.
    pub(super) async fn is_repaired_in_part(&self, master: usize, marker: Marker) -> bool {
        // The empty prefix includes all others, and in a Cluster those are separate deployments as a rule.
        let settings = &self.engine.core.settings;
        let has_cluster = settings.groups.iter().any(|group| group.is_cluster());
        if settings.prefix.is_empty() || has_cluster || marker.origin() == Origin::New {
            return false;
        }

        let records = self.read_records(master).await.unwrap_or_default();
        let Recorded { all, own } = self.handle_records(master, &admission_of(marker), &records);
        let has_counters = [all.is_some(), own.is_some()];
        [has_counters, self.has_periods(master, marker).await].contains(&[false, true])
    }

    /// Repairs masters in the background as their quarantines end. Never returns.
    pub(super) async fn run_repairs(&self) {
        let mut due = Moment::MAX;
        let mut pause = MIN_PAUSE;
        loop {
            let wake = pin!(self.wake.notified());
            let changed = pin!(self.admission.changed.notified());
            let woken = until(due, select(wake, changed)).await.is_some();
            pause = match woken {
                true => MIN_PAUSE,
                false => MAX_PAUSE.min(pause * 2),
            };

            due = Moment::MAX;
            if !self.enabled.get()
                || self.engine.core.settings.admission.policy == RestartPolicy::ReadOnly
            {
                continue;
            }

            self.running.set(true);
            for master in self.engine.voters().iter() {
                let result = self.repair(master, Initiator::Background).await;
                if !matches!(result, Ok(true)) {
                    due = clock::now().plus(pause);
                }
                if result.is_err_and(|fault| Reason::of(&fault) == Some(Reason::ForbiddenKey)) {
                    self.engine.notice(
                        "warning: this user may not repair a restarted master for every prefix; run \
                         `quorumlock masters repair` as a user with ~quorumlock:*",
                    );
                }
            }
            self.running.set(false);
            self.engine.progress.notify_waiters();
        }
    }

    /// Sends a `SCAN`. Its refusal has a remedy of its own, since locks do not need the command.
    pub(super) async fn scan(&self, master: usize, scan: Cmd) -> Result<Value, Fault> {
        let reply = self.engine.query(master, scan).await;
        reply.map_err(|fault| match fault.kind() {
            FaultKind::NoPermission => fault.because(Reason::ForbiddenScan),
            _ => fault,
        })
    }

    /// Returns the masters' refusals of `SCAN`, if [`repair_all`](Self::repair_all) would wait for a
    /// quarantine only to fail by them.
    pub(crate) async fn scan_refusals(&self, accept_loss: bool) -> Option<Vec<Answer>> {
        let engine = &self.engine;
        let all = engine.core.all_masters();

        engine.after_roll_call().await;

        // With its loss accepted, a single master has nothing to copy or check.
        if accept_loss && all.len() == 1 || !is_worth_waiting(&engine.core.memberships()) {
            return None;
        }

        let probe = async |master| match self.scan(master, Page::scan(0)).await {
            Err(fault) if fault.kind() == FaultKind::NoPermission => Answer::Failed(fault),
            _ => Answer::Unanswered,
        };
        let answers = join_all(all.iter().map(probe)).await;

        // The repair always scans the first quorum. It may do without the other masters.
        let mut scanned = answers.iter().take(engine.quorum_config.quorum());
        let must_fail = scanned.any(|answer| matches!(answer, Answer::Failed(_)));
        must_fail.then_some(answers)
    }

    /// Waits until no master is quarantined, repairs all of them, and gives each the highest counters
    /// and records of periods.
    pub(crate) async fn repair_all(&self, accept_loss: bool) -> RepairReport {
        let answers = name_permission(self.repair_each(accept_loss).await);

        let mut is_only_short_of_room = true;
        for (master, answer) in answers.iter().enumerate() {
            is_only_short_of_room &= answer.is_granted()
                || answer.fault_kind() == Some(FaultKind::OutOfMemory)
                    && self.is_restored(master).await;
        }
        RepairReport {
            answers,
            is_only_short_of_room,
        }
    }

    /// Whether `master` is intact, and as good a witness as a repair could make it.
    async fn is_restored(&self, master: usize) -> bool {
        let source = self.source(master).await;
        source.is_some_and(|source| source.is_intact())
            && matches!(self.would_gain_periods(master).await, Ok(false))
    }

    async fn repair_each(&self, accept_loss: bool) -> Vec<Answer> {
        let engine = &self.engine;
        let all = self.engine.core.all_masters();

        // A restart that has not broken the connection yet must not be reported as repaired.
        for master in all.iter() {
            self.admission.recheck_admission(master);
        }
        engine.settled(engine.core.settings.connect_timeout).await;
        let done = || !is_worth_waiting(&engine.core.memberships());
        engine.wait_until(Moment::MAX, done).await;

        let repair = async |master| {
            let outcome = self.restore(master, accept_loss).await;
            self.advise_limit(master, outcome).await
        };
        let repaired = self.engine.on_each(all, repair).await;
        if all.len() == 1 || !repaired.iter().all(Answer::is_granted) {
            return repaired;
        }

        // Any quorum includes a master that has a given token or period, so the first one suffices.
        let sources = (0..engine.quorum_config.quorum()).collect();
        let shared = self.share(sources).await;
        if !shared.iter().all(Answer::is_granted) {
            return shared;
        }
        self.share_floor().await
    }

    /// Gives `master` the periods and the counters that it has lost, if any.
    async fn restore(&self, master: usize, accept_loss: bool) -> Result<(), Fault> {
        // The periods come first, and must not take the room if the counters will then not fit.
        if let Ok(Some(_)) = self.marker_after_loss(master) {
            let source = self.source(master).await;
            let records = match source.is_some_and(|source| source.is_intact()) {
                true => Records::Periods,
                false => Records::All,
            };
            let all = self.engine.core.all_masters();
            self.check_room(master, all, records).await?;
        }

        let periods = self.repair_periods(master).await;
        let initiator = Initiator::Operator { accept_loss };
        while !self.repair(master, initiator).await? {}
        periods
    }

    /// Whether a repair covers the lock `key`. A Cluster keeps other hash tags in other slots.
    fn covers(&self, key: &[u8]) -> bool {
        let mut groups = self.engine.core.settings.groups.iter();
        groups.all(|group| group.serves(key))
    }

    /// Repairs `target` if it needs it. Returns `false` if another client has taken over.
    async fn repair(&self, target: usize, initiator: Initiator) -> Result<bool, Fault> {
        let masters = self.engine.quorum_config.masters;
        let check_voter = || self.engine.links().check_voter(target, clock::now());
        let is_left_alone =
            || initiator == Initiator::Background && self.unrepaired(target).is_none();
        check_voter()?;
        let Some(admission) = self
            .admission
            .readmission(target)
            .filter(|_| !is_left_alone())
        else {
            return Ok(true);
        };

        // Reading the sources includes the target's own record, which may show that it is repaired.
        let sources = join_all((0..masters).map(|master| self.source(master))).await;
        if is_left_alone() || sources[target].as_ref().is_some_and(Source::is_intact) {
            return check_voter().map(|()| true);
        }

        if self.is_marked.get() {
            self.check_floors(target)?;
        }

        // The counters count as lost only if every master has answered: a silent one may have them.
        let intact = sources.iter().flatten().filter(|it| it.has_all_counters());
        let is_lost = sources.iter().all(Option::is_some)
            && intact.count() < RepairStep::sources_needed(masters);
        let accept_loss = initiator == Initiator::Operator { accept_loss: true };
        let jump = match is_lost {
            true => Some(self.plan_jump().await?),
            false => None,
        };
        let method = match (jump, accept_loss) {
            (jump, true) => Method::AcceptLoss(jump.and_then(Result::ok)),
            (Some(jump), false) => Method::Jump(self.check_earlier_jumps(jump?, &sources)?),
            (None, false) => Method::Copy,
        };

        let transfer = Transfer {
            repairs: self,
            target,
            admission: &admission,
            sources: &sources,
        };
        transfer.run(method).await
    }

    /// Records a finished repair, unless the record says as much.
    pub(super) async fn raise_record(
        &self,
        master: usize,
        admission: &str,
        repaired: Repaired,
    ) -> Result<(), Fault> {
        let new = repaired.record(admission);
        let (_, mut record) = self.swap_record(master, &[]).await?;
        while Repaired::parse(&record, admission) < Some(repaired) {
            (_, record) = self.swap_record(master, &[&record, new.as_bytes()]).await?;
        }
        Ok(())
    }

    /// Compare-and-set of a record; `arguments` is `[expected, new]`, or empty to read. Returns
    /// whether it wrote, and the record afterwards. The new one gets any [`StorageMark`] that is due.
    async fn swap_record(
        &self,
        master: usize,
        arguments: &[&[u8]],
    ) -> Result<(bool, Vec<u8>), Fault> {
        let key = self.engine.core.written_record_key(master, REPAIR_KEY);
        let admission = self.admission.admission(master).unwrap_or_default();

        // Either that record is outdated or this handle is, since an idle one can miss a new admission.
        if let [old, _] = arguments
            && is_of_another(old, &admission)
        {
            self.check_admission(master).await?;
        }

        let write = match arguments {
            [old, new] if self.needs_mark(old, &admission) => {
                let mark = StorageMark::split(old).1.unwrap_or(StorageMark::New);
                swap(&[key], &[old, &mark.after(new)])
            }
            _ => swap(&[key], arguments),
        };

        let reply = self.engine.query(master, write).await?;
        let (wrote, [record, ..]) = swapped(&reply)?;
        Ok((wrote, record))
    }

    /// Fails if the admission of `master` has changed, and has its marker read again.
    async fn check_admission(&self, master: usize) -> Result<(), Fault> {
        let Some(check) = self.admission.continuity_check(master) else {
            return Ok(());
        };
        let command = Command::Checked(Vec::new(), Some(check));
        let reply = self.engine.request(master, command).await;
        self.admission.handle_checked(master, &reply);
        reply.map(drop)
    }

    /// Asks whether `master` may have evicted permanent keys by now.
    async fn has_evicted(&self, master: usize) -> Result<bool, Fault> {
        let read_evictions = Command::Checked(vec![ask(&[b"TIME"])], None);
        self.engine.request(master, read_evictions).await?;
        Ok(self.engine.links()[master].has_evicted())
    }

    async fn source(&self, master: usize) -> Option<Source> {
        let id = self.source_id(master)?;

        // A failure leaves the latest reading of evictions, and each page of a copy takes another.
        drop(self.has_evicted(master).await);

        let (recorded, earlier_floor) = match self.admission.readmission(master) {
            Some(admission) => {
                let records = self.read_records(master).await?;
                let recorded = self.record_start(master, &admission, &records).await?;
                (recorded, earlier_floor(&records, &admission))
            }
            None => {
                let all = Some(Repaired::default());
                (Recorded { all, own: all }, None)
            }
        };
        Some(Source {
            id,
            recorded,
            earlier_floor,
            has_evicted: self.engine.links()[master].has_evicted(),
        })
    }

    /// As [`handle_records`](Self::handle_records), but first [starts](Self::start_counters) the
    /// counters if that is due. `None` if the master fails to answer.
    async fn record_start(
        &self,
        master: usize,
        admission: &Arc<str>,
        records: &[Value],
    ) -> Option<Recorded> {
        let recorded = self.handle_records(master, admission, records);
        if recorded.own.is_some() || self.admission.marker(master)?.origin() != Origin::RollCall {
            return Some(recorded);
        }

        let time = time_or_own(self.engine.query(master, ask(&[b"TIME"])).await).ok()?;
        let Some(repaired) = self.start_counters(master, admission, records, time) else {
            return Some(recorded);
        };
        // Without the record, the next client starts at a later floor, which is safe.
        drop(self.raise_record(master, admission, repaired).await);
        Some(Recorded {
            all: Some(repaired),
            own: Some(repaired),
        })
    }

    /// Identifies a voting master's data. Without restart detection, it is assumed never to lose any.
    fn source_id(&self, master: usize) -> Option<Arc<str>> {
        let votes = self.engine.links().usable(clock::now()).contains(master);
        let address = || Arc::clone(&self.engine.core.addresses[master]);
        votes.then(|| self.admission.admission(master).unwrap_or_else(address))
    }
}

struct Source {
    id: Arc<str>,
    recorded: Recorded,
    /// A clock floor that it has kept from before its latest loss.
    earlier_floor: Option<Fence>,
    has_evicted: bool,
}

impl Source {
    fn is_intact(&self) -> bool {
        self.recorded.all.is_some()
    }

    /// A master that has evicted needs no repair, since its grants follow the clock. But a copy of
    /// its counters may lack some.
    fn has_all_counters(&self) -> bool {
        self.is_intact() && !self.has_evicted
    }
}

/// The highest clock floor that any of `sources` records for its current admission.
fn highest_floor(sources: &[Option<Source>]) -> Option<Fence> {
    let sources = sources.iter().flatten();
    sources
        .filter_map(|source| source.recorded.own?.floor)
        .max()
}

/// Says which permission a repair needs, in each of its `answers` that is the refusal of a key.
fn name_permission(answers: Vec<Answer>) -> Vec<Answer> {
    let needed = "a repair covers every prefix, and so needs ~quorumlock:*";
    let explain = |answer| match answer {
        Answer::Failed(fault) => {
            Answer::Failed(fault.if_key_forbidden(Reason::ForbiddenRepair, needed))
        }
        answer => answer,
    };
    answers.into_iter().map(explain).collect()
}

/// Whether time alone will let another master vote. An undecided one may depend on a master that
/// is down, and then the repair fails anyway.
fn is_worth_waiting(masters: &[Membership]) -> bool {
    let has_failed =
        |membership: &Membership| matches!(membership, Membership::Unknown | Membership::BadMarker);
    masters.iter().any(|membership| match membership {
        Membership::Quarantined { .. } => true,
        Membership::Undecided { .. } => !masters.iter().any(has_failed),
        _ => false,
    })
}

fn changed() -> Fault {
    let detail = "it changed during the repair; try again";
    Fault::with_detail(FaultKind::Unrepaired, detail)
}

/// Reads the records that say whether a master is repaired.
pub(super) fn repair_reads(core: &Core, master: usize) -> [Cmd; 2] {
    core.record_keys(master, REPAIR_KEY)
        .map(|key| ask(&[b"GET", &key]))
}
