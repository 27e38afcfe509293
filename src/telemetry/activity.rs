//! Counts the seconds of waits and holds while they last, so that one that never ends is seen.
//!
//! The rate of such a counter is the number of waiters or holders. Unlike a gauge, it needs no
//! correction from a process that was killed.
//!
//! Invariants:
//! 1. Each moment of an activity is counted once. Counters are whole numbers, so the fraction of a
//!    second is carried over to the next report.
//! 2. A forked child never locks its parent's registry.

use super::batch::Batch;
use super::category::Purpose;
use crate::quorum::Moment;
use crate::sys::{clock, lock, process};
use slab::Slab;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The age from which a hold also counts as [`State::HeldLong`]. The alert for a stuck lock adds its
/// own delay, and should fire within a quarter of an hour.
const LONG_HOLD: Duration = Duration::from_mins(10);
/// A busy handle reports after each batch of events, which is too often to visit all of its locks.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Waiting,
    Held,
    HeldLong,
}

impl State {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Held => "held",
            Self::HeldLong => "held_long",
        }
    }
}

/// Identifies the series that an activity adds to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Labels {
    pub(super) category: Arc<str>,
    pub(super) purpose: Purpose,
    pub(super) state: State,
}

/// The waits and holds that one exporter reports.
pub(super) struct Registry {
    process: u32,
    accounts: Mutex<Accounts>,
}

/// A wait or a hold, which is counted until this is dropped.
pub(super) struct Activity {
    registry: Arc<Registry>,
    id: usize,
}

impl Registry {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            process: process::id(),
            accounts: Mutex::default(),
        })
    }

    /// Counts from now on. Metrics may have been turned on after the activity `began`.
    pub(super) fn open(self: &Arc<Self>, labels: Labels, began: Moment) -> Activity {
        let now = clock::now();
        Activity {
            registry: Arc::clone(self),
            id: lock(&self.accounts).open(labels, began, now),
        }
    }

    /// Whether no counter is growing.
    #[cfg(any(feature = "tracing", feature = "metrics"))]
    pub(super) fn is_idle(&self) -> bool {
        lock(&self.accounts).open.is_empty()
    }

    /// Moves the seconds so far to `batch`.
    pub(super) fn report(&self, batch: &mut Batch) {
        let now = clock::now();
        let counted = lock(&self.accounts).take_seconds(now);
        for (labels, seconds) in counted {
            batch.count_active(labels, seconds);
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        if process::id() == self.registry.process {
            let now = clock::now();
            lock(&self.registry.accounts).close(self.id, now);
        }
    }
}

#[derive(Default)]
struct Accounts {
    open: Slab<Entry>,
    unreported: BTreeMap<Labels, Duration>,
    next_sweep: Option<Moment>,
}

struct Entry {
    labels: Labels,
    began: Moment,
    counted_until: Moment,
}

impl Accounts {
    fn open(&mut self, labels: Labels, began: Moment, now: Moment) -> usize {
        self.open.insert(Entry {
            labels,
            began,
            counted_until: now,
        })
    }

    fn close(&mut self, id: usize, now: Moment) {
        self.open.remove(id).count(now, &mut self.unreported);
    }

    fn take_seconds(&mut self, now: Moment) -> Vec<(Labels, u64)> {
        if self.next_sweep.is_none_or(|due| due <= now) {
            self.next_sweep = Some(now.plus(SWEEP_INTERVAL));
            for (_, entry) in &mut self.open {
                entry.count(now, &mut self.unreported);
            }
        }

        let mut taken = Vec::new();
        for (labels, time) in &mut self.unreported {
            if time.as_secs() > 0 {
                taken.push((labels.clone(), time.as_secs()));
                *time = Duration::new(0, time.subsec_nanos());
            }
        }
        taken
    }
}

impl Entry {
    /// Adds the time since the previous call to `totals`.
    fn count(&mut self, now: Moment, totals: &mut BTreeMap<Labels, Duration>) {
        let from = self.counted_until;
        self.counted_until = from.max(now);

        let mut add = |state, time| {
            let labels = Labels {
                state,
                ..self.labels.clone()
            };
            let total = totals.entry(labels).or_default();
            *total = total.saturating_add(time);
        };
        add(self.labels.state, now.since(from));

        let long_from = self.began.plus(LONG_HOLD);
        if self.labels.state == State::Held && now > long_from {
            add(State::HeldLong, now.since(from.max(long_from)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Held, HeldLong, Waiting};
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(millis))
    }

    fn open(accounts: &mut Accounts, state: State, millis: u64) -> usize {
        let labels = Labels {
            category: "other".into(),
            purpose: Purpose::Lock,
            state,
        };
        accounts.open(labels, at(millis), at(millis))
    }

    fn take(accounts: &mut Accounts, millis: u64) -> Vec<(State, u64)> {
        let taken = accounts.take_seconds(at(millis)).into_iter();
        Vec::from_iter(taken.map(|(labels, seconds)| (labels.state, seconds)))
    }

    #[test]
    fn a_hung_holder_and_its_waiters_count_until_they_end() {
        let accounts = &mut Accounts::default();
        let holder = open(accounts, Held, 0);
        let waiters = Vec::from_iter((0..1_000).map(|_| open(accounts, Waiting, 0)));

        assert_eq!(take(accounts, 599_000), [(Waiting, 599_000), (Held, 599)]);
        let expected = [(Waiting, 11_000), (Held, 11), (HeldLong, 10)];
        assert_eq!(take(accounts, 610_000), expected);

        for id in waiters.into_iter().chain([holder]) {
            accounts.close(id, at(612_000));
        }
        let expected = [(Waiting, 2_000), (Held, 2), (HeldLong, 2)];
        assert_eq!(take(accounts, 700_000), expected);
        assert_eq!(take(accounts, 800_000), []);
    }

    #[test]
    fn short_holds_add_up_and_are_never_long() {
        let accounts = &mut Accounts::default();
        let mut taken = Vec::new();
        for began in (0..900_000).step_by(300) {
            let id = open(accounts, Held, began);
            accounts.close(id, at(began + 300));
            taken.extend(take(accounts, began + 300));
        }
        assert_eq!(taken, [(Held, 1); 900]);
    }
}
