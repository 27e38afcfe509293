//! Ablations: disable one protocol rule at a time to show what it prevents.
//!
//! Each reduced rule set is a type defined only here, so the library cannot select one. Scenarios
//! use some of them too.

use crate::plan::{ClientPlan, LockStrategy};
use crate::rules::{All, Rules};
use crate::search::{Found, Search, World, draw};
use crate::simulator::{Simulator, simulate};
use quorumlock::quorum::{self, AllFenceRules, FenceRules, Full};

/// A rule that can be disabled.
#[derive(Clone, Copy, Debug)]
pub struct Ablation {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its ID in `VERIFICATION.md`, such as `R8`.
    pub rule: &'static str,
    /// A short description of the behaviour without it.
    pub without: &'static str,
    /// Which method finds the resulting violation.
    pub found: Place,
    /// The simulator without it.
    pub(crate) simulate: Simulator,
    /// Whether the simulator disables the rule for a client.
    pub(crate) affects: fn(&ClientPlan) -> bool,
}

impl PartialEq for Ablation {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Ablation {}

/// The method that finds an ablation's violation. With all rules enabled, it finds none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Random search over all faults that the assumptions allow.
    Search,
    /// Random search over a special distribution of plans, and the reason that one is needed.
    Among(World, &'static str),
    /// The model check named after the ablation, and the reason that random search fails.
    Exhaustive(&'static str),
    /// The named scenario. Its [twin](crate::scenario::ScenarioFile::twin) has the rule enabled.
    Scenario(&'static str),
}

impl Ablation {
    /// Searches up to `seeds` histories without the rule, stopping at the first violation.
    ///
    /// Returns `None` if the violation needs a [model check](crate::model_check::find) or a
    /// [scenario](crate::scenario::file) instead.
    pub fn search(
        &'static self,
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
            seeds: 0..seeds,
            stops_at_break: true,
            threads,
        };
        Some(search.run(&|seed| draw(world, seed).without(Some(self)), progress))
    }
}

/// Defines a rule set: either with the given constants of [`Rules`] disabled, or with other rules
/// for fencing or admission.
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
without!(RunIdOnly: fencing AllFenceRules, admission NoLineage);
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

#[derive(Clone, Copy, Debug)]
pub(crate) struct NoLineage;

impl quorum::Rules for NoLineage {
    const LINEAGE: bool = false;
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

/// An entry of `ROWS` whose violation the default random search finds.
const fn row<R: Rules>(name: &'static str, rule: &'static str, without: &'static str) -> Ablation {
    rare::<R>(name, rule, without, Place::Search)
}

/// Like `row`, for a violation that the default random search rarely or never finds.
const fn rare<R: Rules>(
    name: &'static str,
    rule: &'static str,
    without: &'static str,
    found: Place,
) -> Ablation {
    Ablation {
        name,
        rule,
        without,
        found,
        simulate: simulate::<R>,
        affects: affects::<R>,
    }
}

/// Whether this client lacks the rule that `R` disables.
fn affects<R: Rules>(client: &ClientPlan) -> bool {
    let is_quorumlock = client.recipe == LockStrategy::Quorumlock;

    if !R::FRESH_TOKEN {
        // The masters implement this ablation, so it covers every client with a token.
        client.recipe.has_owner_token()
    } else if !R::COUNTS_SUSPENSION {
        client.recipe != LockStrategy::None
    } else if !(R::CONFIGURED_QUORUM && R::COUNTS_ELAPSED && R::ALLOWS_DRIFT) {
        // The library alone decides a fenced attempt.
        is_quorumlock && !client.fenced
    } else {
        is_quorumlock
    }
}

const BIRTHS: Place = Place::Among(
    World::Births,
    "the rule only matters while a new deployment starts",
);
const FENCES: Place = Place::Exhaustive("the check only matters when the timing assumptions fail");

/// Every rule that can be disabled.
pub fn all() -> impl Iterator<Item = &'static Ablation> {
    ROWS.iter()
}

const ROWS: &[Ablation] = &[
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
        Place::Scenario("old-readings"),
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
    rare::<ClockIgnored>(
        "elapsed-and-timeout",
        "R7",
        "an attempt never times out, and validity is counted from the last reply",
        Place::Scenario("kleppmann-6-network"),
    ),
    rare::<RunIdOnly>(
        "replication-id",
        "R25",
        "a master that keeps its run ID through a failover votes immediately",
        Place::Scenario("failover-and-back"),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::{Claim, Verdict};
    use crate::scenario;

    /// Seeds per rule; fewer than the command's default.
    const SEEDS: u64 = 60_000;

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn random_search_finds_a_violation_for_each_disabled_rule() {
        for row in all() {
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
        for row in all() {
            let Place::Scenario(name) = row.found else {
                continue;
            };
            let scenario = scenario::file(name).expect(name);
            let (claim, _) = scenario.expected[0];
            let twin = scenario::file(&scenario.twin).expect(name);
            let verdicts = [scenario, twin].map(|of| of.run().findings.verdict(claim));
            assert_eq!(verdicts, [Verdict::Broken, Verdict::Upheld], "{name}");
        }
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn where_a_rule_is_missed_nothing_breaks_with_it() {
        for world in World::ALL
            .into_iter()
            .filter(|world| world.keeps_assumptions())
        {
            let search = Search {
                seeds: 0..20_000,
                stops_at_break: false,
                threads: 2,
            };
            let found = search.run(&|seed| draw(world, seed), &|_| {});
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
