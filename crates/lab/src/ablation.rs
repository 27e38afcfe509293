//! One rule taken away at a time: what breaks without it.
//!
//! Each set of rules is a type of its own, made here and nowhere else; scenarios run some of them,
//! and the shipped path cannot name one.

use crate::history::History;
use crate::plan::Plan;
use crate::rules::{All, Rules};
use crate::search::{FAULTS, Found, Search, World};
use crate::world::run_into;
use quorumlock::quorum::{self, AllFenceRules, FenceRules, Full};

/// A rule that can be taken away.
#[derive(Clone, Copy, Debug)]
pub struct Ablation {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its number in the guarantees.
    pub rule: &'static str,
    /// What is done without it, in a few words.
    pub without: &'static str,
    /// Runs a plan without it.
    pub run: fn(&Plan, &mut History),
    /// Where its lack is found.
    pub found: Place,
}

/// Where the lack of a rule is found; with all rules, nothing breaks there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// By chance, among all that the assumptions allow.
    Search,
    /// By chance, where what the rule is about happens more often: and why that is needed.
    Among(World, &'static str),
    /// Not by chance: by the exhaustive search of the same name, and why.
    Exhaustive(&'static str),
    /// Not by chance: by the scenario of this name, whose twin keeps the rule.
    Scenario(&'static str),
}

impl Ablation {
    /// Takes the rule away, and searches until something breaks, over at most so many seeds.
    ///
    /// `None` where chance does not find it: the [exhaustive search](crate::exhaust::find) of its name does,
    /// or a [scenario](crate::scenario::find).
    pub fn search(
        &self,
        seeds: u64,
        threads: usize,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Option<Found> {
        let world = match self.found {
            Place::Search => World::Assumed,
            Place::Among(world, _) => world,
            Place::Exhaustive(_) | Place::Scenario(_) => return None,
        };
        let search = Search {
            world,
            faults: FAULTS,
            run: self.run,
            seeds: 0..seeds,
            stops_at_break: true,
            threads,
        };
        Some(search.run(progress))
    }
}

/// A set of rules that lacks one: its name, and what is different.
macro_rules! without {
    ($name:ident, $($constant:ident),+) => {
        pub(crate) enum $name {}
        impl Rules for $name {
            $(const $constant: bool = false;)+
            type Fencing = AllFenceRules;
            type Admission = Full;
        }
    };
    ($name:ident: fencing $fencing:ty, admission $admission:ty) => {
        pub(crate) enum $name {}
        impl Rules for $name {
            type Fencing = $fencing;
            type Admission = $admission;
        }
    };
}

without!(StaleToken, FRESH_TOKEN);
without!(StoppingClock, COUNTS_SUSPENSION);
without!(QuorumOfReached, CONFIGURED_QUORUM);
without!(ElapsedForgotten, COUNTS_ELAPSED);
without!(NoDrift, ALLOWS_DRIFT);
without!(NoLastLook, CHECKS_HAND_OVER);
without!(NoRollback, ROLLS_BACK);
without!(UnansweredLeft, ROLLS_BACK_UNANSWERED);
without!(UndoneOnce, REPEATS_UNDOS);
without!(BlindExtension, EXTENSION_COMPARES);
without!(LossRevoked, LOST_IS_FINAL);
without!(WatchdogInside, WATCHDOG_APART);
without!(BlindRelease, RELEASE_COMPARES);
without!(NoQuarantine, QUARANTINE);
without!(CountersLost, RESTORES_COUNTERS);
without!(ClockIgnored, COUNTS_ELAPSED, TIMES_OUT);
without!(UndoByHash, UNDO_IS_WHOLE);
without!(ExtensionShortens, EXTENSION_LENGTHENS);
without!(NoHealing, HEALS);
without!(FirstReading: fencing AllFenceRules, admission OneReading);
without!(NoCommit: fencing AllFenceRules, admission OnePhase);
without!(RaisesLate: fencing AnyGrant, admission Full);
without!(RaisesEqual: fencing AnyCounter, admission Full);
without!(RaisesOthers: fencing AnyLock, admission Full);

#[derive(Clone, Copy, Debug)]
pub(crate) struct OneReading;

impl quorum::Rules for OneReading {
    const SECOND_READING: bool = false;
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct OnePhase;

impl quorum::Rules for OnePhase {
    const COMMIT_PHASE: bool = false;
}

#[derive(Clone, Debug)]
pub(crate) enum AnyGrant {}

impl FenceRules for AnyGrant {
    const RAISE_ONLY_USED: bool = false;
    const COMPARE_COUNTER: bool = true;
    const COMPARE_LOCK: bool = true;
}

#[derive(Clone, Debug)]
pub(crate) enum AnyCounter {}

impl FenceRules for AnyCounter {
    const RAISE_ONLY_USED: bool = true;
    const COMPARE_COUNTER: bool = false;
    const COMPARE_LOCK: bool = true;
}

#[derive(Clone, Debug)]
pub(crate) enum AnyLock {}

impl FenceRules for AnyLock {
    const RAISE_ONLY_USED: bool = true;
    const COMPARE_COUNTER: bool = true;
    const COMPARE_LOCK: bool = false;
}

const fn row<R: Rules>(name: &'static str, rule: &'static str, without: &'static str) -> Ablation {
    Ablation {
        name,
        rule,
        without,
        run: run_into::<R>,
        found: Place::Search,
    }
}

/// The same, where chance alone seldom comes by.
const fn rare<R: Rules>(
    name: &'static str,
    rule: &'static str,
    without: &'static str,
    found: Place,
) -> Ablation {
    Ablation {
        found,
        ..row::<R>(name, rule, without)
    }
}

const BIRTHS: Place = Place::Among(
    World::Births,
    "the rule only matters while a new deployment starts",
);
const FENCES: Place = Place::Exhaustive("the check only matters when the timing assumptions fail");

/// Every rule that can be taken away.
pub const ABLATIONS: [Ablation; 25] = [
    row::<QuorumOfReached>(
        "configured-quorum",
        "R1",
        "the quorum is a majority of the connected masters",
    ),
    rare::<All>(
        "independent-masters",
        "R2",
        "a server that is listed twice votes twice",
        Place::Scenario("listed-twice-extended"),
    ),
    row::<StaleToken>(
        "fresh-token",
        "R4",
        "a client uses one token for all its attempts",
    ),
    row::<StoppingClock>(
        "suspension",
        "R5",
        "the client's clock stops while its host is suspended",
    ),
    row::<ElapsedForgotten>("elapsed", "R8", "validity is counted from the last reply"),
    row::<NoDrift>("drift", "R8", "there is no allowance for clock drift"),
    row::<NoLastLook>(
        "last-look",
        "R8",
        "validity is not rechecked before the lock is returned",
    ),
    row::<NoRollback>("rollback", "R9", "a failed attempt leaves its keys"),
    row::<UnansweredLeft>(
        "rollback-unanswered",
        "R9",
        "a rollback skips masters that did not reply",
    ),
    row::<UndoByHash>(
        "rollback-whole",
        "R9",
        "a rollback uses EVALSHA, which can fail with NOSCRIPT",
    ),
    row::<UndoneOnce>(
        "rollback-repeated",
        "R9",
        "a rollback is not retried after a reconnect",
    ),
    row::<LossRevoked>("lost-is-final", "R15", "a holder resumes a lost lock"),
    row::<BlindExtension>(
        "compare-on-extension",
        "R16",
        "an extension does not compare the owner token",
    ),
    rare::<ExtensionShortens>(
        "extension-lengthens",
        "R16",
        "an extension may shorten the TTL",
        Place::Scenario("short-extension"),
    ),
    rare::<NoHealing>(
        "healing",
        "R16",
        "an extension does not recreate missing keys",
        Place::Scenario("two-lost-without-healing"),
    ),
    row::<WatchdogInside>(
        "watchdog-apart",
        "R17",
        "the watchdog runs on the application's threads",
    ),
    row::<BlindRelease>(
        "compare-on-release",
        "R21",
        "a release does not compare the owner token",
    ),
    rare::<RaisesLate>(
        "fence-used-grants",
        "R23",
        "the fencing counter is also raised on masters that granted late",
        FENCES,
    ),
    rare::<RaisesEqual>(
        "fence-counter",
        "R23",
        "a master accepts a fencing token that its counter has passed",
        FENCES,
    ),
    rare::<RaisesOthers>(
        "fence-lock",
        "R23",
        "a master accepts a fencing token while another client holds the key",
        FENCES,
    ),
    row::<NoQuarantine>("quarantine", "R25", "a restarted master votes immediately"),
    rare::<FirstReading>(
        "second-reading",
        "R25",
        "markers are not read again after the last connect",
        BIRTHS,
    ),
    rare::<NoCommit>(
        "commit-phase",
        "R25",
        "a new deployment is claimed in one step",
        BIRTHS,
    ),
    rare::<CountersLost>(
        "restored-counters",
        "R25",
        "lost fencing counters are not restored",
        Place::Among(World::Counters, "the counters must differ between masters"),
    ),
    rare::<All>(
        "one-change-at-a-time",
        "R26",
        "a master is replaced in one step",
        Place::Scenario("list-swapped"),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::{Claim, Verdict};
    use crate::scenario;

    /// How far each is searched here; the command goes further by default.
    const SEEDS: u64 = 60_000;

    #[test]
    fn every_rule_that_chance_can_test_is_missed() {
        for row in &ABLATIONS {
            if let Some(found) = row.search(SEEDS, 2, &|_| {}) {
                assert!(
                    found.first_break().is_some(),
                    "nothing breaks without {}",
                    row.name
                );
            }
        }
    }

    #[test]
    fn scenarios_miss_the_rules_that_they_are_named_for() {
        for row in &ABLATIONS {
            let Place::Scenario(name) = row.found else {
                continue;
            };
            let scenario = scenario::find(name).expect(name);
            let (claim, _) = scenario.expected[0];
            let twin = scenario::find(scenario.twin).expect(scenario.twin);
            let verdicts = [scenario, twin].map(|of| of.run(None).findings.verdict(claim));
            assert_eq!(verdicts, [Verdict::Broken, Verdict::Upheld], "{name}");
        }
    }

    #[test]
    fn where_a_rule_is_missed_nothing_breaks_with_it() {
        for world in World::ALL
            .into_iter()
            .filter(|world| world.keeps_assumptions())
        {
            let search = Search {
                world,
                faults: FAULTS,
                run: run_into::<All>,
                seeds: 0..20_000,
                stops_at_break: false,
                threads: 2,
            };
            let found = search.run(&|_| {});
            for claim in Claim::ALL {
                let count = found.of(claim);
                assert_eq!(
                    count.broken,
                    0,
                    "{claim} at seed {:?} of {}",
                    count.first,
                    world.name()
                );
            }
        }
    }
}
