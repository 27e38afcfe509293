//! Simulates shared locks, semaphores and periodic jobs, and the tempting designs that fail.
//!
//! Clients, network and faults are those of the exclusive lock. The masters store more, and the
//! histories are checked against each kind's own invariant.

mod check;
mod plans;
mod trace;

use crate::history::History;
use crate::plan::Plan;
use crate::time::Time;
use quorumlock::quorum::PeriodVerdict;
use std::ops::Range;
use std::time::Duration;

pub use plans::{DESIGNS, Design};

/// The size of the simulated semaphore.
pub(crate) const PERMITS: usize = 2;
/// The simulated period. A history starts at a boundary, and a master that restarts early in the first
/// period is a witness again in the second.
pub(crate) const PERIOD: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    Shared,
    Permits,
    OncePer,
    AtMostOnce,
}

impl LockKind {
    /// The third client of a shared lock is a writer, with a plain `SET NX`.
    pub(crate) fn is_reader(self, client: u8) -> bool {
        self == Self::Shared && client != 2
    }

    pub(crate) fn is_periodic(self) -> bool {
        matches!(self, Self::OncePer | Self::AtMostOnce)
    }
}

/// A deviation from the library, implemented outside its state machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    CountsPerMaster,
    ReadersInSideKey,
    ReaderDeletesKey,
    NoRecord,
    NoWitnesses,
    ExactBoundary,
}

/// A step of a periodic job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobEvent {
    /// The client has the lock and starts to read the record.
    Checks,
    Decides(PeriodVerdict),
    Succeeds,
    /// A quorum confirmed the record.
    Recorded,
}

/// One simulated history.
#[derive(Clone, Debug)]
pub struct Run {
    pub(crate) kind: LockKind,
    pub(crate) plan: Plan,
    pub(crate) history: History,
    /// The steps of periodic jobs in order, each with its client.
    pub(crate) jobs: Vec<(Time, u8, JobEvent)>,
}

/// The results of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of histories simulated.
    pub histories: u64,
    /// Those in which a client tried to do what the invariant forbids.
    pub tested: u64,
    /// Those with a violation.
    pub broken: u64,
    /// The lowest seed with a violation.
    pub first: Option<u64>,
}

impl Summary {
    fn plus(self, other: Self) -> Self {
        Self {
            histories: self.histories + other.histories,
            tested: self.tested + other.tested,
            broken: self.broken + other.broken,
            first: self.first.into_iter().chain(other.first).min(),
        }
    }
}

impl Design {
    /// Simulates the random history of one seed.
    pub fn run(&self, seed: u64) -> Run {
        crate::world::run_kind(self.kind, self.flaw, plans::draw(self.kind, seed))
    }

    /// Simulates and checks all `seeds`. The result does not depend on the number of `threads`.
    pub fn search(&self, seeds: Range<u64>, threads: usize) -> Summary {
        let check = |seed| {
            let found = self.run(seed).check();
            let first = found.violation.map(|_| seed);
            Summary {
                histories: 1,
                tested: found.tested.into(),
                broken: first.is_some().into(),
                first,
            }
        };
        let mut parts = vec![Summary::default(); threads.max(1)];
        std::thread::scope(|scope| {
            for (index, part) in parts.iter_mut().enumerate() {
                let seeds = seeds.clone().skip(index).step_by(threads.max(1));
                scope.spawn(move || *part = seeds.map(check).fold(*part, Summary::plus));
            }
        });
        parts.into_iter().fold(Summary::default(), Summary::plus)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_histories_break_every_flawed_design_and_no_shipped_one() {
        for design in DESIGNS {
            let found = design.search(0..1_000, 2);
            assert_eq!(
                found.broken == 0,
                design.is_shipped(),
                "{}: {found:?}",
                design.name()
            );
            assert!(found.tested > 300, "{}: {found:?}", design.name());
        }
    }

    #[test]
    fn each_scenario_breaks_only_its_flawed_design() {
        for design in DESIGNS.iter().filter(|design| !design.is_shipped()) {
            let [flawed, shipped] = design.scenario().unwrap();
            assert!(
                flawed
                    .violation()
                    .is_some_and(|text| text != check::UNFINISHED),
                "{}\n{flawed}",
                design.name()
            );
            assert!(
                shipped.violation().is_none() && shipped.check().tested,
                "{}\n{shipped}",
                design.name()
            );
        }
    }
}
