//! Randomized search: simulates many seeds and counts the violations of each claim.
//!
//! The result does not depend on the number of threads. Histories are not kept, so memory use is
//! constant.

mod custom;
mod generate;
pub mod shrink;
mod untried;

pub use custom::Plans;
pub(crate) use generate::draw_with;
pub use generate::{FAULTS, World, draw};
pub use untried::not_tried;

use crate::claims::{Claim, Findings, Judge};
use crate::history::History;
use crate::plan::Plan;
use crate::simulator::run_into;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

/// Seeds that one thread takes at a time.
const BLOCK: u64 = 256;

/// The parameters of a search.
#[derive(Clone, Debug)]
pub struct Search {
    /// The seeds, in order.
    pub seeds: Range<u64>,
    /// Whether to stop at the first violation.
    pub stops_at_break: bool,
    /// The number of worker threads.
    pub threads: usize,
}

/// The results of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The number of simulated histories.
    pub histories: u64,
    /// The total number of events.
    pub events: u64,
    counts: [Count; Claim::ALL.len()],
    cut_short: u64,
}

/// The results for one claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// The number of histories that threatened the claim.
    pub tested: u64,
    /// The number of histories that violated the claim.
    pub broken: u64,
    /// The lowest seed that violated the claim.
    pub first: Option<u64>,
}

impl Found {
    /// The counts for one claim.
    pub fn of(&self, claim: Claim) -> Count {
        self.counts[claim as usize]
    }

    /// The number of histories that a limit stopped before all clients were done.
    pub fn cut_short(&self) -> u64 {
        self.cut_short
    }

    /// The lowest seed that violated any claim, and that claim.
    pub fn first_break(&self) -> Option<(u64, Claim)> {
        let first = |claim: Claim| Some((self.of(claim).first?, claim));
        Claim::ALL.into_iter().filter_map(first).min()
    }

    pub(crate) fn note(&mut self, seed: u64, events: usize, findings: &Findings) {
        self.histories += 1;
        self.cut_short += u64::from(findings.is_cut_short());
        self.events += u64::try_from(events).unwrap_or(0);
        for claim in Claim::ALL {
            let count = &mut self.counts[claim as usize];
            count.tested += u64::from(findings.is_tested(claim));
            if findings.broken(claim).is_some() {
                count.broken += 1;
                count.first.get_or_insert(seed);
            }
        }
    }

    /// Adds the counts of another search.
    pub fn merge(&mut self, other: &Self) {
        self.histories += other.histories;
        self.events += other.events;
        self.cut_short += other.cut_short;
        for (own, others) in self.counts.iter_mut().zip(other.counts) {
            own.tested += others.tested;
            own.broken += others.broken;
            own.first = own.first.into_iter().chain(others.first).min();
        }
    }
}

/// Merges the results of blocks in seed order.
struct Merging {
    found: Found,
    /// The first seed of the block that comes next.
    next: u64,
    /// Blocks that finished out of order, and whether a violation ended each.
    early: BTreeMap<u64, (Found, bool)>,
    /// The first violation has been merged, so later blocks are ignored.
    over: bool,
}

impl Merging {
    fn add(&mut self, from: u64, block: Found, broke: bool) {
        self.early.insert(from, (block, broke));
        while !self.over
            && let Some((block, broke)) = self.early.remove(&self.next)
        {
            self.found.merge(&block);
            self.next = self.next.saturating_add(BLOCK);
            self.over = broke;
        }
    }
}

impl Search {
    /// Simulates the plan that `draw` generates for each seed, periodically calling `progress` with the
    /// number of finished histories.
    ///
    /// A search that stops at a violation has checked every lower seed.
    pub fn run(
        &self,
        draw: &(dyn Fn(u64) -> Plan + Sync),
        progress: &(dyn Fn(u64) + Sync),
    ) -> Found {
        let simulate = |seed, history: &mut History, judge: &mut Judge| {
            let plan = draw(seed);
            run_into(&plan, history);
            judge.judge(&plan, history)
        };
        let stops_at: &[Claim] = if self.stops_at_break {
            &Claim::ALL
        } else {
            &[]
        };
        search_seeds(
            self.seeds.clone(),
            self.threads,
            stops_at,
            &simulate,
            progress,
        )
    }
}

/// Counts the verdicts that `simulate` gives for each seed, until a claim in `stops_at` breaks.
pub(crate) fn search_seeds(
    seeds: Range<u64>,
    threads: usize,
    stops_at: &[Claim],
    simulate: &(dyn Fn(u64, &mut History, &mut Judge) -> Findings + Sync),
    progress: &(dyn Fn(u64) + Sync),
) -> Found {
    let next = AtomicU64::new(seeds.start);
    // Lowered to the seed of the first violation, if that stops the search.
    let end = AtomicU64::new(seeds.end);
    let merging = Mutex::new(Merging {
        found: Found::default(),
        next: seeds.start,
        early: BTreeMap::new(),
        over: false,
    });
    let work = || {
        let (mut history, mut judge) = (History::default(), Judge::default());
        loop {
            let advance = |from: u64| Some(from.saturating_add(BLOCK));
            let (Ok(from) | Err(from)) =
                next.try_update(Ordering::Relaxed, Ordering::Relaxed, advance);
            if from >= end.load(Ordering::Relaxed) {
                return;
            }
            let (mut block, mut broke) = (Found::default(), false);
            for seed in from..from.saturating_add(BLOCK).min(seeds.end) {
                let findings = simulate(seed, &mut history, &mut judge);
                block.note(seed, history.events.len(), &findings);
                if findings.all_broken().any(|claim| stops_at.contains(&claim)) {
                    end.fetch_min(seed, Ordering::Relaxed);
                    broke = true;
                    break;
                }
            }
            let mut merging = merging.lock().unwrap_or_else(PoisonError::into_inner);
            merging.add(from, block, broke);
            progress(merging.found.histories);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(work);
        }
    });
    merging
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner)
        .found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ablation::{self, Ablation};
    use quorumlock::quorum::stable_hash;

    /// Hashes of the histories and of the verdicts for each world's first seeds.
    ///
    /// The first changes with plan generation or client behaviour, the second with the checker.
    /// After an intended change, copy the new values from the failing test. An optimization must
    /// change neither.
    const KNOWN: [(&str, u64, u64); World::ALL.len()] = [
        (
            "assumed",
            5_211_959_762_148_759_790,
            15_160_389_443_397_926_775,
        ),
        (
            "counters",
            1_095_443_917_356_791_992,
            10_227_283_779_354_423_903,
        ),
        (
            "births",
            3_441_885_680_174_270_274,
            7_609_230_045_781_876_651,
        ),
        (
            "careless",
            13_507_912_322_043_282_151,
            18_254_860_904_496_862_046,
        ),
        (
            "fenced",
            13_249_122_556_050_615_427,
            3_163_346_566_206_997_914,
        ),
    ];

    fn search_one_to_seven_masters(seeds: u64) {
        let (mut history, mut judge) = (History::default(), Judge::default());
        let mut first_violations = BTreeMap::new();
        for masters in 1..=7 {
            let mut contended = 0;
            for seed in 0..seeds {
                let plan = generate::draw_on(World::Assumed, masters, FAULTS, seed);
                run_into(&plan, &mut history);
                let findings = judge.judge(&plan, &history);
                contended += u64::from(findings.is_tested(Claim::OneHolder));
                for claim in findings.all_broken() {
                    first_violations
                        .entry((masters, claim.name()))
                        .or_insert(seed);
                }
            }
            assert!(contended > seeds / 10, "{contended} on {masters} masters");
        }
        assert!(first_violations.is_empty(), "{first_violations:?}");
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn one_to_seven_masters_keep_every_claim() {
        search_one_to_seven_masters(2_000);
    }

    #[test]
    #[ignore = "long: searches"]
    fn one_to_seven_masters_keep_every_claim_within_wider_bounds() {
        search_one_to_seven_masters(150_000);
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn the_same_seeds_give_the_same_histories_and_verdicts() {
        let (mut history, mut judge) = (History::default(), Judge::default());
        let found = World::ALL.map(|world| {
            let (mut histories, mut verdicts) = (0, 0);
            for seed in 0..2_000 {
                let plan = draw(world, seed);
                run_into(&plan, &mut history);
                let findings = judge.judge(&plan, &history);
                histories =
                    stable_hash(format!("{histories} {}", history.fingerprint()).as_bytes());
                let found =
                    Claim::ALL.map(|claim| (findings.verdict(claim), findings.broken(claim)));
                verdicts = stable_hash(format!("{verdicts} {found:?}").as_bytes());
            }
            (world.name(), histories, verdicts)
        });
        assert_eq!(found, KNOWN);
    }

    fn search(threads: usize, without: Option<&'static Ablation>, stops_at_break: bool) -> Found {
        let search = Search {
            seeds: 0..1_500,
            stops_at_break,
            threads,
        };
        search.run(&|seed| draw(World::Assumed, seed).without(without), &|_| {})
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn one_thread_and_three_find_the_same() {
        assert_eq!(search(1, None, false), search(3, None, false));
        let without_rollback = ablation::all().find(|row| row.name == "rollback");
        let found = search(1, without_rollback, true);
        let (seed, _) = found.first_break().expect("it breaks");
        assert_eq!(found.histories, seed + 1, "later seeds must not count");
        assert_eq!(found, search(3, without_rollback, true));
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn the_highest_seeds_are_searched_once() {
        let search = Search {
            seeds: u64::MAX - 3..u64::MAX,
            stops_at_break: false,
            threads: 2,
        };
        let found = search.run(&|seed| draw(World::Assumed, seed), &|_| {});
        assert_eq!(found.histories, 3);
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn under_the_assumptions_nothing_breaks_and_everything_was_tried() {
        let found = search(2, None, false);
        for claim in Claim::ALL {
            let count = found.of(claim);
            assert_eq!(count.broken, 0, "{claim} at seed {:?}", count.first);
            assert!(count.tested > 20, "{claim} only {} times", count.tested);
        }
        assert!(found.events / found.histories >= 60);
    }
}
