//! Random search over the scenarios of shared locks, semaphores and periodic jobs.
//!
//! Each design is the [scenario file](crate::scenario::file) of its name. A search keeps that
//! file's kind of lock and flaw, and draws the clients and faults.

use crate::claims::{Claim, Judge};
use crate::narrative::narrate;
use crate::plan::{Barrier, Fault, FaultKind, Jobs, Plan, Trigger};
use crate::rng::SeededRng;
use crate::scenario::{self, Outcome, ScenarioFile};
use crate::search::{self, World};
use crate::simulator;
use crate::time::Time;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// A kind of lock as the library implements it, or with one flaw.
#[derive(Clone, Copy, Debug)]
pub struct Design {
    name: &'static str,
    summary: &'static str,
}

const fn design(name: &'static str, summary: &'static str) -> Design {
    Design { name, summary }
}

/// The shipped designs, then the flawed ones.
pub const DESIGNS: &[Design] = &[
    design("shared", "a writer is the only holder"),
    design("permits", "two permits have at most two holders"),
    design("once-per", "no silent repeat, and no skip before a success"),
    design("at-most-once", "a job starts at most once in a period"),
    design("counted-permits", "each master admits two holders"),
    design(
        "readers-in-side-key",
        "readers are listed beside the lock's key",
    ),
    design("reader-deletes-key", "any reader's release deletes the key"),
    design("period-without-record", "the lock alone guards the job"),
    design(
        "period-without-witnesses",
        "a master is trusted once its quarantine ends",
    ),
    design(
        "period-exact-boundary",
        "a start seconds early is in the previous period",
    ),
];

/// One simulated history.
#[derive(Clone, Debug)]
pub struct Run(Outcome);

impl Run {
    fn of(plan: Plan) -> Self {
        let history = simulator::run(&plan);
        let findings = Judge::default().tolerating_repeats().judge(&plan, &history);
        Self(Outcome {
            plan,
            history,
            findings,
        })
    }

    /// Describes the first violation of an invariant, if there is one.
    pub fn violation(&self) -> Option<&'static str> {
        let findings = &self.0.findings;
        // A random holder can pause before an unfenced write and so repeat a job. `Once` is
        // therefore required only of periodic jobs.
        let once = findings.model.period.map(|_| Claim::Once);
        let claims = [Claim::OneHolder, Claim::Progress].into_iter().chain(once);
        let first = claims
            .filter_map(|claim| Some((findings.broken(claim)?.at, claim)))
            .min();
        let unfinished = findings.is_cut_short().then_some("a client never finishes");
        first
            .map(|(_, claim)| findings.headline(claim))
            .or(unfinished)
    }

    /// Whether a client tried to do what the design's invariant forbids.
    fn is_tested(&self) -> bool {
        let findings = &self.0.findings;
        findings.is_tested(
            findings
                .model
                .period
                .map_or(Claim::OneHolder, |_| Claim::Once),
        )
    }
}

impl fmt::Display for Run {
    /// Writes a summary and one line per step. `!!` marks a violation.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        narrate(&self.0.plan, &self.0.history, &self.0.findings).fmt(f)
    }
}

/// The results of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    /// Its name on the command line.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The invariant of a shipped design, or the flaw of another.
    pub fn summary(&self) -> &'static str {
        self.summary
    }

    /// Whether the library implements it.
    pub fn is_shipped(&self) -> bool {
        self.file().model().flaw.is_none()
    }

    fn file(&self) -> &'static ScenarioFile {
        scenario::file(self.name).unwrap_or_else(|| unreachable!("every design has a scenario"))
    }

    /// Runs a flawed design's scenario twice: with the flaw, and as shipped.
    pub fn scenario(&self) -> Option<[Run; 2]> {
        let flawed = self.file().plan();
        let mut shipped = flawed.clone();
        shipped.model.flaw.take()?;
        Some([flawed, shipped].map(Run::of))
    }

    /// Simulates the random history of one seed.
    pub fn run(&self, seed: u64) -> Run {
        let mut model = self.file().model();
        model.is_scenario = false;
        // The clients' clocks differ by seconds, so they disagree near a period's boundary.
        model.clocks_ahead[..4].copy_from_slice(&[-3_000, 2_000, 25_000, -25_000]);
        if model.readers != 0 {
            // One bit per client: the third is the only writer.
            model.readers = 0b1011;
        }
        Run::of(Plan {
            model,
            ..draw(model.period.map(|period| period.length), seed)
        })
    }

    /// The kinds of fault that the first thousand histories of `seeds` lack.
    pub fn not_tried(&self, seeds: Range<u64>) -> Vec<&'static str> {
        let period = self.file().model().period.map(|period| period.length);
        search::not_tried(seeds.take(1_000).map(|seed| draw(period, seed)))
    }

    /// Simulates and checks all `seeds`. The result does not depend on the number of `threads`.
    pub fn search(&self, seeds: Range<u64>, threads: usize) -> Summary {
        let check = |seed| {
            let run = self.run(seed);
            let first = run.violation().map(|_| seed);
            Summary {
                histories: 1,
                tested: run.is_tested().into(),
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

/// Four clients on three or five masters, with pauses, crashes, partitions, restarts and failovers.
fn draw(period: Option<Duration>, seed: u64) -> Plan {
    let mut draws = SeededRng::new(!seed);
    // These two distributions have every kind of fault. Their fencing is switched off below.
    let mut plan = search::draw(draws.one_of(&[World::Counters, World::Fenced]), seed);
    plan.setting.resource = Barrier::default();
    plan.clients = plan.clients.iter().cycle().take(4).cloned().collect();
    for client in &mut plan.clients {
        client.fenced = false;
        client.jobs = Jobs::Own(client.jobs.count());
    }
    let Some(period) = period else {
        return plan;
    };
    plan.setting.ends = Time::ZERO.plus(period * 2);
    // A master that is hours behind refuses every period.
    plan.setting.clocks_ahead[1..]
        .iter_mut()
        .for_each(|hours| *hours = hours.abs());
    // A client starts at once, after the rolling restart below, or in the second period.
    let late = Duration::from_secs(25);
    for client in &mut plan.clients {
        client.starts += draws.one_of(&[Duration::ZERO, Duration::ZERO, late, period]);
    }
    // In 30% of the histories, the masters restart one after another.
    if draws.happens(300) {
        plan.faults
            .extend((0_u8..).take(plan.setting.masters).map(|master| Fault {
                when: Trigger::At(Time::from_millis(10_000 + 2_000 * u64::from(master))),
                kind: FaultKind::Restart(master, Duration::from_millis(100)),
            }));
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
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
                flawed.violation().is_some() && flawed.0.findings.broken(Claim::Progress).is_none(),
                "{}\n{flawed}",
                design.name()
            );
            assert!(
                shipped.violation().is_none() && shipped.is_tested(),
                "{}\n{shipped}",
                design.name()
            );
        }
    }
}
