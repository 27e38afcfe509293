//! Repairs a master that lost its fencing counters, by copying all of them from the others.
//!
//! A record on that master holds the progress, so any client can continue where another stopped.
//! A user who may read only the counters of its own prefix repairs those, under a record of its own.
//!
//! Invariants:
//! 1. A record names the target's admission and each source's, so a further data loss voids it.
//! 2. A page is recorded only after it was written, and its source was seen to be still admitted.

mod copy;

use self::copy::Copier;
use super::admission::AdmissionDriver;
use super::maintenance::Outcomes;
use crate::engine::client::Command;
use crate::engine::{Core, Engine, Membership, until};
use crate::master::{Fault, FaultKind, ask, parse, swap, swapped};
use crate::quorum::{CopyStage, Members, Moment, RepairStep, RestartPolicy};
use crate::sys::clock;
use futures_util::future::{join_all, select};
use redis::{Cmd, Value};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

pub(super) const REPAIR_KEY: &str = "quorumlock:repair";
/// The backoff after a repair that failed or that another client is making.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Which names a repair covers; an index into [`repair_keys`].
#[derive(Clone, Copy)]
enum Scope {
    All,
    OwnPrefix,
}

/// A handle's knowledge of repairs.
pub(super) struct Repairs {
    pub(super) engine: Rc<Engine>,
    pub(super) admission: Rc<AdmissionDriver>,
    /// The admission for which each master is known to be repaired.
    complete: RefCell<BTreeMap<usize, Arc<str>>>,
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

    /// Takes the replies to [`repair_reads`], and returns which scopes are complete.
    pub(super) fn learn(
        &self,
        master: usize,
        admission: &Arc<str>,
        records: &[Value],
    ) -> [bool; 2] {
        let complete = complete_record(admission);
        let scopes =
            [0, 1].map(|scope| records.get(scope).and_then(parse::text) == Some(&complete));
        if scopes.contains(&true) {
            self.complete
                .borrow_mut()
                .insert(master, Arc::clone(admission));
        }
        scopes
    }

    /// The master's admission, if it may have lost counters before it and is not known to be repaired.
    pub(super) fn unrepaired(&self, master: usize) -> Option<Arc<str>> {
        let admission = self.admission.readmission(master)?;
        (self.complete.borrow().get(&master) != Some(&admission)).then_some(admission)
    }

    pub(super) async fn read_repaired(&self, master: usize, admission: &Arc<str>) -> [bool; 2] {
        let records = self
            .engine
            .query_many(master, repair_reads(&self.engine.core, master).into())
            .await;
        self.learn(master, admission, &records.unwrap_or_default())
    }

    /// Repairs masters in the background as their quarantines end. Never returns.
    pub(super) async fn run_repairs(&self) {
        let (mut due, mut pause) = (Moment::MAX, MIN_PAUSE);
        loop {
            let (wake, changed) = (
                pin!(self.wake.notified()),
                pin!(self.admission.changed.notified()),
            );
            let woken = until(due, select(wake, changed)).await.is_some();
            pause = if woken {
                MIN_PAUSE
            } else {
                MAX_PAUSE.min(pause * 2)
            };
            due = Moment::MAX;
            if !self.enabled.get()
                || self.engine.core.settings.admission.policy == RestartPolicy::ReadOnly
            {
                continue;
            }
            self.running.set(true);
            for master in self.engine.voters(clock::now()).iter() {
                if !matches!(self.repair(master, false).await, Ok(true)) {
                    due = clock::now().plus(pause);
                }
            }
            self.running.set(false);
            self.engine.progress.notify_waiters();
        }
    }

    /// Waits until no master is quarantined, repairs all of them, and gives each the highest counters.
    pub(crate) async fn repair_all(&self, accept_loss: bool) -> Outcomes {
        let waits = |membership: &Membership| matches!(membership, Membership::Quarantined { .. });
        // A restart that has not broken the connection yet must not be reported as repaired.
        self.engine
            .core
            .all_masters()
            .iter()
            .for_each(|master| self.admission.recheck_admission(master));
        self.engine
            .settled(self.engine.core.settings.connect_timeout)
            .await;
        self.engine
            .wait_until(Moment::MAX, || {
                !self.engine.core.memberships().iter().any(waits)
            })
            .await;
        let all = self.engine.core.all_masters();
        let repair = async |master| {
            while !self.repair(master, accept_loss).await? {}
            self.confirm_repair(master).await
        };
        let repaired = self.engine.on_each(all, repair).await;
        if all.len() == 1 || repaired.iter().flatten().any(Result::is_err) {
            return repaired;
        }
        // After a change of the list, a token may be on fewer masters than a quorum. No record shows
        // that, and any quorum has it.
        let level = async |source| match source < self.engine.terms.quorum() {
            true => match self.level(source, self.widest_scope()).await {
                Err(fault) if fault.kind() == FaultKind::NoPermission => {
                    self.level(source, Scope::OwnPrefix).await
                }
                result => result,
            },
            false => Ok(()),
        };
        self.engine.on_each(all, level).await
    }

    /// A Cluster keeps the counters of other prefixes in other slots.
    fn widest_scope(&self) -> Scope {
        let mut groups = self.engine.core.settings.groups.iter();
        match groups.any(|group| group.is_cluster()) {
            true => Scope::OwnPrefix,
            false => Scope::All,
        }
    }

    /// Raises the counters of all other masters to those of `source`.
    async fn level(&self, source: usize, scope: Scope) -> Result<(), Fault> {
        let id = self.source_id(source);
        if id.is_none() || self.unrepaired(source).is_some() {
            let detail = "it changed during the repair; try again";
            return Err(Fault::with_detail(FaultKind::Unrepaired, detail));
        }
        let mut targets = self.engine.core.all_masters();
        targets.remove(source);
        let copier = Copier {
            repairs: self,
            scope,
            source,
            id,
            targets,
        };
        let mut stage = CopyStage::START;
        while stage != CopyStage::Done {
            stage = copier.copy(stage).await?;
        }
        Ok(())
    }

    /// Fails for a master whose data losses go unnoticed. Otherwise records the repair under this
    /// handle's prefix too, for users who can read only that record.
    async fn confirm_repair(&self, master: usize) -> Result<(), Fault> {
        if self.admission.admission(master).is_none() {
            let detail = "it is unwatched, so a restart can be neither waited out nor detected";
            return Err(Fault::with_detail(FaultKind::Unrepaired, detail));
        }
        let prefix = &self.engine.core.settings.prefix;
        let repaired = self.complete.borrow().get(&master).cloned();
        if let Some(admission) = repaired.filter(|_| !prefix.is_empty()) {
            let [_, key] = repair_keys(&self.engine.core, master);
            self.engine
                .query(
                    master,
                    Command::one(ask(&[b"SET", &key, complete_record(&admission).as_bytes()])),
                )
                .await?;
        }
        Ok(())
    }

    /// Repairs `target` if it needs it. Returns `false` if another client has taken over.
    async fn repair(&self, target: usize, accept_loss: bool) -> Result<bool, Fault> {
        self.engine.check_voter(target, clock::now())?;
        let Some(admission) = self.unrepaired(target) else {
            return Ok(true);
        };
        let sources =
            join_all((0..self.engine.terms.masters).map(|master| self.source(master))).await;
        if self.unrepaired(target).is_none() {
            return self.engine.check_voter(target, clock::now()).map(|()| true);
        }
        let copy = async |scope| {
            let usable = |(master, source): (usize, &Option<Source>)| {
                let source = source.as_ref().filter(|_| master != target)?;
                (accept_loss || source.intact[..=scope as usize].contains(&true))
                    .then(|| Arc::clone(&source.id))
            };
            let needed = match accept_loss {
                true => self.engine.terms.masters - 1,
                false => RepairStep::sources_needed(self.engine.terms.masters),
            };
            let sources = sources.iter().enumerate().map(usable).collect();
            Transfer {
                repairs: self,
                target,
                admission: &admission,
                scope,
                sources,
                needed,
            }
            .run()
            .await
        };
        match copy(self.widest_scope()).await {
            Err(fault)
                if matches!(
                    fault.kind(),
                    FaultKind::NoPermission | FaultKind::Unrepaired
                ) =>
            {
                copy(Scope::OwnPrefix).await
            }
            result => result,
        }
    }

    async fn source(&self, master: usize) -> Option<Source> {
        let id = self.source_id(master)?;
        let intact = match self.admission.readmission(master) {
            Some(admission) => self.read_repaired(master, &admission).await,
            None => [true; 2],
        };
        Some(Source { id, intact })
    }

    /// Identifies a voting master's data. An unwatched master is assumed never to lose any.
    fn source_id(&self, master: usize) -> Option<Arc<str>> {
        let votes = self.engine.connections[master].is_responsive()
            && self.admission.admits(master, clock::now());
        votes.then(|| {
            self.admission
                .admission(master)
                .unwrap_or_else(|| Arc::clone(&self.engine.core.addresses[master]))
        })
    }
}

struct Source {
    id: Arc<str>,
    /// Whether it has all counters, for each scope.
    intact: [bool; 2],
}

/// A repair in progress.
struct Transfer<'a> {
    repairs: &'a Repairs,
    target: usize,
    admission: &'a Arc<str>,
    scope: Scope,
    /// The ID of each master that may be copied from.
    sources: Vec<Option<Arc<str>>>,
    needed: usize,
}

impl Transfer<'_> {
    async fn run(&self) -> Result<bool, Fault> {
        let complete = complete_record(self.admission);
        let (_, mut record) = self.swap_record(&[]).await?;
        let mut stages = self.decode(&String::from_utf8_lossy(&record));
        while record != complete.as_bytes() {
            let next = match RepairStep::next(&stages, self.needed) {
                RepairStep::Copy(source, stage) => {
                    let copier = Copier {
                        repairs: self.repairs,
                        scope: self.scope,
                        source,
                        id: self.sources[source].clone(),
                        targets: Members::from_iter([self.target]),
                    };
                    stages[source] = Some(copier.copy(stage).await?);
                    self.encode(&stages)
                }
                RepairStep::Complete => complete.clone(),
                RepairStep::Blocked => {
                    let (needed, available) = (self.needed, stages.iter().flatten().count());
                    let detail = format!(
                        "other masters that are up and intact: {available} of the {needed} needed"
                    );
                    return Err(Fault::with_detail(FaultKind::Unrepaired, detail));
                }
            };
            let wrote;
            (wrote, record) = self.swap_record(&[&record, next.as_bytes()]).await?;
            if !wrote {
                return Ok(false);
            }
        }
        self.repairs
            .complete
            .borrow_mut()
            .insert(self.target, Arc::clone(self.admission));
        Ok(self.repairs.admission.admission(self.target).as_ref() == Some(self.admission))
    }

    async fn swap_record(&self, arguments: &[&[u8]]) -> Result<(bool, Vec<u8>), Fault> {
        let key = &repair_keys(&self.repairs.engine.core, self.target)[self.scope as usize];
        let (wrote, [record, _]) = swapped(&self.write(swap(&[key], arguments)).await?)?;
        Ok((wrote, record))
    }

    async fn write(&self, cmd: Cmd) -> Result<Value, Fault> {
        self.repairs
            .engine
            .query(self.target, Command::one(cmd))
            .await
    }

    fn encode(&self, stages: &[Option<CopyStage>]) -> String {
        let entry = |(id, stage): (&Option<Arc<str>>, &Option<CopyStage>)| {
            let stage = match (*stage)? {
                CopyStage::Counters(cursor) => cursor.to_string(),
                CopyStage::Floors => "floors".to_owned(),
                CopyStage::Done => "done".to_owned(),
            };
            Some(format!(";{}={stage}", id.as_ref()?))
        };
        let entries: String = self.sources.iter().zip(stages).filter_map(entry).collect();
        format!("{}{entries}", self.admission)
    }

    fn decode(&self, record: &str) -> Vec<Option<CopyStage>> {
        let entries = record
            .strip_prefix(&format!("{};", self.admission))
            .unwrap_or_default();
        let stage = |id: &str| match entries
            .split(';')
            .find_map(|entry| entry.strip_prefix(id)?.strip_prefix('='))
        {
            Some("done") => CopyStage::Done,
            Some("floors") => CopyStage::Floors,
            Some(cursor) => CopyStage::Counters(cursor.parse().unwrap_or(0)),
            None => CopyStage::START,
        };
        self.sources
            .iter()
            .map(|id| id.as_deref().map(stage))
            .collect()
    }
}

fn complete_record(admission: &str) -> String {
    format!("{admission};complete")
}

/// Reads the records that say whether a master is repaired.
pub(super) fn repair_reads(core: &Core, master: usize) -> [Cmd; 2] {
    repair_keys(core, master).map(|key| ask(&[b"GET", &key]))
}

pub(super) fn repair_keys(core: &Core, master: usize) -> [Vec<u8>; 2] {
    core.settings.groups[master].record_keys(REPAIR_KEY, &core.settings.prefix)
}
