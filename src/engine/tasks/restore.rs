//! Restores the fencing counters of restarted masters before their grants count again (R25).
//!
//! Until a master is [repaired](super::repair), this happens per resource, when a fenced attempt
//! needs it. Unless tokens may repeat, a restoration leaves a *note* on the master: a key that
//! holds the master's admission (see `admission.rs`), so that other clients can trust the counter
//! too. It expires unless the name has a permanent counter already, so one-off names leave none.
//! With too few intact masters, the counter jumps to the clock (see `repair/jump.rs`).
//!
//! Invariants:
//! 1. Only masters whose quarantine is over are restored, so every attempt from before the data
//!    loss has ended.
//! 2. A master counts only if it had the same admission from the start to the end of this step.

mod plan;

use self::plan::{Note, Plan, Readings};
use super::TaskContext;
use super::admission::AdmissionDriver;
use super::repair::{Repairs, repair_reads};
use crate::engine::client::{Command, Counters, Replay};
use crate::engine::shared::{AcquireRequest, until};
use crate::master::commands::counters::storage_of;
use crate::master::commands::parse;
use crate::master::restart::repair::earlier_floor;
use crate::master::{Key, Keys, ask, note_of, time_or_own};
use crate::quorum::{Fence, Members, Moment, ServerTime};
use crate::sys::clock;
use futures_util::future::join_all;
use redis::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The cache of restored counters is cleared at this size.
const MAX_CACHED: usize = 65_536;
/// How long a slow master is waited for once enough others have answered.
const GRACE: Duration = Duration::from_millis(10);

/// For each master and key: the admission that it was restored for, and whether tokens may repeat.
type RestoredCounters = BTreeMap<(usize, Key), (Arc<str>, bool)>;

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// Slow masters are left out once enough others have answered.
    BeforeAttempt,
    /// Those others have not sufficed, since a master can answer a read and still reject the lock.
    BeforeRetry,
    /// For the masters that were too slow. A counter may now be the attempt's own.
    BesideAttempt,
}

pub(super) struct Restorer {
    engine: Rc<TaskContext>,
    admission: Rc<AdmissionDriver>,
    repairs: Rc<Repairs>,
    restored: RefCell<RestoredCounters>,
}

impl Restorer {
    pub(super) fn new(repairs: &Rc<Repairs>) -> Self {
        Self {
            engine: Rc::clone(&repairs.engine),
            admission: Rc::clone(&repairs.admission),
            repairs: Rc::clone(repairs),
            restored: RefCell::default(),
        }
    }

    /// Restores the counters of a `request` on as many masters as possible within `timeout`, or within
    /// what is `left` of the caller's wait. Requests get the whole `timeout`, since it also says when
    /// replicas or a socket have failed.
    ///
    /// # Cancel safety
    /// A dropped future may have raised counters, which is harmless.
    pub(super) async fn restore_counters(
        self: &Rc<Self>,
        request: &AcquireRequest,
        timeout: Duration,
        left: Duration,
    ) -> Counters {
        let (keys, limit) = (&request.keys, timeout.min(left));
        let stage = match request.awaits_counters {
            true => Stage::BeforeRetry,
            false => Stage::BeforeAttempt,
        };
        self.repairs.enable();
        let mut counters = self.restore_with(keys, timeout, limit, stage).await;

        // Otherwise a master that is always slower than the others would never be restored.
        let usable = self.engine.links().usable(clock::now());
        if !usable.without(counters.intact).is_empty() {
            counters.is_hurried = stage == Stage::BeforeAttempt;
            let restorer = Rc::clone(self);
            let keys = keys.clone();
            self.engine.spawn(async move |_| {
                restorer
                    .restore_with(&keys, timeout, limit, Stage::BesideAttempt)
                    .await;
            });
        }
        counters
    }

    async fn restore_with(
        &self,
        keys: &Keys,
        timeout: Duration,
        limit: Duration,
        stage: Stage,
    ) -> Counters {
        let now = clock::now();
        let voters = self.engine.voters();
        let readmission = |master| self.admission.readmission(master);
        let admissions = (0..self.engine.quorum_config.masters)
            .map(readmission)
            .collect();
        let run = Run {
            restorer: self,
            keys,
            admissions,
            deadline: now.plus(limit),
            limit,
            timeout,
            grace: match stage {
                Stage::BeforeAttempt => GRACE,
                Stage::BeforeRetry | Stage::BesideAttempt => limit,
            },
            stage,
        };

        // Start from what this handle already knows, which usually spares the read. A master is
        // `trusted` if it is intact and its tokens cannot repeat.
        let mut counters = Counters {
            intact: voters,
            may_repeat: false,
            floor: self.repairs.floor.get(),
            start: self.start(),
            bounded: self.bounded(),
            is_hurried: false,
        };
        let mut trusted = voters;
        for master in voters.iter() {
            match run.cached(master) {
                Some(false) => continue,
                Some(true) => counters.may_repeat = true,
                None => counters.intact.remove(master),
            }
            trusted.remove(master);
        }
        if counters.intact == voters {
            return counters;
        }

        // A master with a note for every key was restored before. The others are raised now.
        let mut readings = run.read(voters, trusted, true).await;
        if !readings.unbounded.is_empty() {
            // A master on which this fails keeps permanent counters for now.
            let bound = readings
                .unbounded
                .iter()
                .map(|it| self.repairs.bound_new(it));
            until(run.deadline, join_all(bound)).await;
            readings = run.read(voters, trusted, false).await;
        }
        for master in readings.noted.iter() {
            run.accept(master, false, &mut counters);
        }
        if let Some(plan) = readings.plan() {
            let lost = readings.answered.without(counters.intact);
            for master in run.raise(&plan, lost, &readings).await.iter() {
                run.accept(master, plan.may_repeat, &mut counters);
                if plan.jumps {
                    self.repairs.report_jump();
                }
            }
        }

        // The read may have found a higher floor, and a master may have lost data again meanwhile
        // (invariant 2).
        counters.floor = self.repairs.floor.get();
        counters.bounded = self.bounded();
        let intact = counters.intact.iter();
        counters.intact = intact.filter(|master| run.is_unchanged(*master)).collect();
        counters
    }

    /// Without restart detection, nothing tells a new counter from a lost one. So it starts at this
    /// host's clock, which is above every token of a counter that started there earlier.
    fn start(&self) -> Option<Fence> {
        if !self.engine.core.settings.starts_counters_at_clock() {
            return None;
        }
        let since_1970 = clock::wall().duration_since(UNIX_EPOCH).ok()?;
        Fence::new(since_1970.as_micros().try_into().ok()?)
    }

    /// Not only voters, since a master can be admitted before the attempt begins.
    fn bounded(&self) -> Members {
        let masters = self.engine.core.all_masters();
        let is_bounded = |master: &usize| self.repairs.creates_floors(*master);
        masters.iter().filter(is_bounded).collect()
    }
}

/// A restoration in progress.
struct Run<'a> {
    restorer: &'a Restorer,
    keys: &'a Keys,
    /// The admission of each master that may have lost its counters.
    admissions: Vec<Option<Arc<str>>>,
    deadline: Moment,
    /// The time from the start to the `deadline`.
    limit: Duration,
    /// The timeout of each request.
    timeout: Duration,
    grace: Duration,
    stage: Stage,
}

impl Run<'_> {
    fn is_unchanged(&self, master: usize) -> bool {
        self.restorer.admission.readmission(master) == self.admissions[master]
    }

    /// `None` if this master's counters still need restoring; otherwise whether tokens may repeat.
    fn cached(&self, master: usize) -> Option<bool> {
        self.restorer.repairs.storage(master)?;
        let Some(admission) = &self.restorer.repairs.unrepaired(master) else {
            return Some(false);
        };
        let cache = self.restorer.restored.borrow();
        self.keys.iter().try_fold(false, |any, key| {
            let (restored_for, may_repeat) = cache.get(&(master, Arc::clone(key)))?;
            (restored_for == admission).then_some(any || *may_repeat)
        })
    }

    fn accept(&self, master: usize, may_repeat: bool, counters: &mut Counters) {
        counters.intact.insert(master);
        counters.may_repeat |= may_repeat;
        let mut cache = self.restorer.restored.borrow_mut();
        if cache.len() + self.keys.len() > MAX_CACHED {
            cache.clear();
        }
        if let Some(admission) = &self.admissions[master] {
            for key in self.keys.iter() {
                let restored = (Arc::clone(admission), may_repeat);
                cache.insert((master, Arc::clone(key)), restored);
            }
        }
    }

    /// Reads the counters on all `voters`, and the notes on those that are not `trusted`.
    ///
    /// With `may_bound`, it leaves out a master whose storage is to be bounded first.
    async fn read(&self, voters: Members, trusted: Members, may_bound: bool) -> Readings {
        let restorer = self.restorer;
        let engine = &self.restorer.engine;
        let with_floors = engine.links().matching(|link| link.floors);
        let mut replies = engine.send(voters, Replay::Never, self.timeout, |master| {
            let locks = self.keys.iter().map(|key| &**key);
            let floors = engine.floors(master);
            let get = |key: Vec<u8>| ask(&[b"GET", &key]);
            let mut reads: Vec<_> = storage_of(locks.clone(), floors).map(get).collect();
            if !trusted.contains(master) {
                reads.extend(locks.map(note_of).map(get));
                reads.extend(repair_reads(&engine.core, master));
                reads.extend(restorer.repairs.flag_read(master));
                reads.push(ask(&[b"TIME"]));
            }
            Command::Checked(reads, restorer.admission.grant_check(master))
        });

        let mut readings = Readings::new(engine.quorum_config.masters, self.keys.len());
        readings.max_ttl = engine.core.settings.markers.config().max_ttl;
        let mut deadline = self.deadline;
        while let Some((master, result)) = replies.next(deadline).await {
            restorer.admission.handle_checked(master, &result);
            let Ok(Value::Array(mut values)) = result else {
                continue;
            };

            let mut intact = vec![true; self.keys.len()];
            if !trusted.contains(master)
                && let Some(admission) = &self.admissions[master]
            {
                // The replies are the counters, any floors, one note per key, two repair
                // records, any flag, and the time.
                let time = time_or_own(parse::into_result(values.pop())).ok();
                readings.clock = readings
                    .clock
                    .max(time.and_then(|time| restorer.repairs.floor_at(time)));

                let flag = values.pop_if(|_| with_floors.contains(master));
                let records = values.split_off(values.len().saturating_sub(2));
                let notes = values.split_off(values.len().saturating_sub(self.keys.len()));

                let repairs = &restorer.repairs;
                repairs.handle_storage(master, admission, records.first(), flag.as_ref());
                if may_bound && repairs.storage(master).is_none() {
                    readings.unbounded.insert(master);
                    if readings.is_first_of_two(engine.quorum_config.quorum()) {
                        deadline = deadline.min(clock::now().plus(self.grace));
                    }
                    continue;
                }

                readings.earlier = readings.earlier.max(earlier_floor(&records, admission));
                let is_repaired = self.is_repaired(master, admission, &records, time);
                intact =
                    readings.record_notes(master, &notes, admission, is_repaired, flag.is_some());
            }

            // It may have evicted the latest token, so it is no source for the others.
            if engine.links()[master].has_evicted() {
                intact.fill(false);
            }

            readings.recorded = restorer.repairs.floor.get();
            readings.record(master, &values, &intact);
            if readings.is_first_of_two(engine.quorum_config.quorum()) {
                deadline = deadline.min(clock::now().plus(self.grace));
            }

            if let Some(plan) = readings.plan() {
                // After a loss, the highest surviving counter is worth a longer wait.
                let wait = match plan.may_repeat || plan.jumps {
                    true => self.limit / 2,
                    false => self.grace,
                };
                deadline = deadline.min(clock::now().plus(wait));
            }
        }
        readings
    }

    /// Whether `master` has all its counters by its `records`, or because they start at `time`.
    fn is_repaired(
        &self,
        master: usize,
        admission: &Arc<str>,
        records: &[Value],
        time: Option<ServerTime>,
    ) -> bool {
        let repairs = &self.restorer.repairs;
        if repairs
            .handle_records(master, admission, records)
            .own
            .is_some()
        {
            return true;
        }
        let start = |time| repairs.start_counters(master, admission, records, time);
        let Some(repaired) = time.and_then(start) else {
            return false;
        };

        let repairs = Rc::clone(repairs);
        let admission = Arc::clone(admission);
        self.restorer.engine.spawn(async move |_| {
            // Without the record, the next client starts at a later floor, which is safe.
            drop(repairs.raise_record(master, &admission, repaired).await);
        });
        true
    }

    /// Raises the counters on the `lost` masters, and returns those that confirmed it or needed nothing.
    async fn raise(&self, plan: &Plan, lost: Members, readings: &Readings) -> Members {
        let engine = &self.restorer.engine;
        let command = |master: usize| {
            let admission = self.admissions[master].as_deref();
            let note = admission.filter(|_| readings.may_note.contains(master));
            let note = note.map(|admission| Note {
                admission,
                may_last: self.stage != Stage::BesideAttempt,
            });
            let is_bounded = self.restorer.repairs.creates_floors(master);
            let floors = engine.floors(master);
            Some((master, plan.raise(self.keys, note, floors, is_bounded)?))
        };
        let targets = Members::from_iter(lost.iter().filter(|master| self.is_unchanged(*master)));
        let commands = BTreeMap::from_iter(targets.iter().filter_map(command));
        let asked = Members::from_iter(commands.keys().copied());
        let mut replies = engine.send(asked, Replay::Never, self.timeout, |master| {
            Command::one(commands[&master].clone())
        });

        let mut raised = targets.without(asked);
        let mut deadline = self.deadline;
        loop {
            // Once a quorum is intact, the remaining masters get only the grace period.
            if readings.answered.without(lost).len() + raised.len() >= engine.quorum_config.quorum()
            {
                deadline = deadline.min(clock::now().plus(self.grace));
            }
            match replies.next(deadline).await {
                Some((master, result)) if parse::raised(&result).is_ok() => raised.insert(master),
                Some(_) => {}
                None => return raised,
            }
        }
    }
}
