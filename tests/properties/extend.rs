//! The extension state machine (R16): missing keys are recreated only after a quorum confirms
//! ownership.

use crate::strategies::{config, error_class, gap, lease, majority, moment, quorum_config};
use proptest::prelude::*;
use quorumlock::quorum::{ExtendOutcome, ExtendRound, Extension, Lease, Moment, QuorumConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Event {
    Answer(Extension),
    Time,
    /// The driver asks where to recreate the key. `sends` is whether it sends the first of those
    /// SETs.
    Recreate {
        sends: bool,
    },
}

fn events() -> impl Strategy<Value = Vec<(Duration, usize, Event)>> {
    let answer = prop_oneof![
        5 => Just(Extension::Extended),
        2 => Just(Extension::Missing),
        1 => Just(Extension::Foreign),
        1 => error_class().prop_map(Extension::Failed),
    ];
    let event = prop_oneof![
        6 => answer.prop_map(Event::Answer),
        1 => Just(Event::Time),
        2 => any::<bool>().prop_map(|sends| Event::Recreate { sends }),
    ];
    let step = prop_oneof![6 => Just(Duration::ZERO), 4 => gap()];
    prop::collection::vec((step, 0_usize..9, event), 0..40)
}

struct World {
    quorum_config: QuorumConfig,
    lease: Lease,
    began: Moment,
    round: ExtendRound,
    now: Moment,
    /// Each master's first reply.
    first: BTreeMap<usize, Extension>,
    recreated: BTreeSet<usize>,
    decided: Option<ExtendOutcome>,
}

impl World {
    fn new(quorum_config: QuorumConfig, lease: Lease, began: Moment) -> Self {
        Self {
            quorum_config,
            lease,
            began,
            round: ExtendRound::begin(&quorum_config, &lease, began),
            now: began,
            first: BTreeMap::new(),
            recreated: BTreeSet::new(),
            decided: None,
        }
    }

    fn valid_until(&self) -> Moment {
        self.began.plus(self.lease.max_validity())
    }

    /// The masters that gave this reply.
    fn of(&self, wanted: Extension) -> BTreeSet<usize> {
        self.first
            .iter()
            .filter(|(_, answer)| **answer == wanted)
            .map(|(master, _)| *master)
            .collect()
    }

    fn play(&mut self, after: Duration, master: usize, event: Event) -> Result<(), TestCaseError> {
        self.now = self.now.plus(after);
        let master = master % self.quorum_config.masters;
        match event {
            Event::Answer(answer) => {
                self.round.handle_answer(master, answer, self.now);
                self.first.entry(master).or_insert(answer);
            }
            Event::Time => self.round.handle_time(self.now),
            Event::Recreate { sends } => self.recreate(sends)?,
        }
        self.check(event)
    }

    fn recreate(&mut self, sends: bool) -> Result<(), TestCaseError> {
        let proved = matches!(self.decided, Some(ExtendOutcome::Extended { .. }));
        let due: BTreeSet<usize> = self.round.to_recreate(self.now).iter().collect();
        let lasts = proved && self.now < self.valid_until();
        let missing = self.of(Extension::Missing);
        let without: BTreeSet<usize> = missing.difference(&self.recreated).copied().collect();
        prop_assert_eq!(&due, &if lasts { without } else { BTreeSet::new() });
        if let (Some(master), true) = (due.first(), sends) {
            self.round.handle_recreate_sent(*master);
            self.recreated.insert(*master);
        }
        Ok(())
    }

    fn check(&mut self, event: Event) -> Result<(), TestCaseError> {
        let masters = self.quorum_config.masters;
        let deadline = self
            .began
            .plus(self.quorum_config.timeout_for(self.lease.ttl()))
            .min(self.valid_until());
        prop_assert_eq!(self.round.deadline(), deadline);
        prop_assert_eq!(self.round.is_complete(), self.first.len() == masters);
        let outcome = self.round.outcome();
        if let Some(before) = self.decided {
            prop_assert_eq!(outcome, Some(before), "the outcome changed");
            return Ok(());
        }
        let extended = self.of(Extension::Extended).len();
        let (missing, foreign) = (
            self.of(Extension::Missing).len(),
            self.of(Extension::Foreign).len(),
        );
        let not_ours = !majority(masters - missing - foreign, masters);
        let possible = extended + masters - self.first.len();
        // The missing replies can still prove an extension, or a loss.
        let is_open =
            majority(possible, masters) || !majority(self.first.len() - missing - foreign, masters);
        match outcome {
            Some(ExtendOutcome::Extended { valid_until }) => {
                prop_assert!(
                    majority(extended, masters),
                    "extended without a quorum of ours"
                );
                prop_assert_eq!(valid_until, self.valid_until());
                prop_assert!(self.now < valid_until, "extended with no validity left");
            }
            Some(ExtendOutcome::NotOurs {
                missing: reported,
                foreign: others,
            }) => {
                prop_assert!(not_ours, "given up as lost though a quorum may have it");
                prop_assert_eq!((reported, others), (missing, foreign));
            }
            Some(ExtendOutcome::Unsure) => {
                prop_assert!(!not_ours);
                prop_assert!(self.now >= deadline || !is_open);
            }
            None => {
                prop_assert!(!not_ours && !majority(extended, masters) && is_open);
                let time_was_given = matches!(event, Event::Time);
                prop_assert!(
                    !(time_was_given && self.now >= deadline),
                    "past its deadline"
                );
            }
        }
        self.decided = outcome;
        Ok(())
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn an_extension_keeps_its_rules_in_any_order(
        quorum_config in quorum_config(), lease in lease(), began in moment(), events in events(),
    ) {
        let mut world = World::new(quorum_config, lease, began);
        for (after, master, event) in events {
            world.play(after, master, event)?;
        }
        world.now = world.now.max(world.round.deadline());
        world.round.handle_time(world.now);
        world.check(Event::Time)?;
        prop_assert!(world.round.outcome().is_some());
    }
}

/// The events above reach every outcome, and the recreation of keys.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_outcome_is_reached() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::new(config());
    let (mut seen, mut recreated, mut late) = (BTreeMap::new(), 0, 0);
    for _ in 0..2_000 {
        let drawn = (quorum_config(), lease(), moment(), events())
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let mut world = World::new(drawn.0, drawn.1, drawn.2);
        for (after, master, event) in drawn.3 {
            let known = world.of(Extension::Missing).len();
            let proved = world.decided.is_some();
            world.play(after, master, event).unwrap();
            late += usize::from(proved && world.of(Extension::Missing).len() > known);
        }
        recreated += usize::from(!world.recreated.is_empty());
        let name = match world.round.outcome() {
            None => "undecided",
            Some(ExtendOutcome::Extended { .. }) => "extended",
            Some(ExtendOutcome::NotOurs { .. }) => "not ours",
            Some(ExtendOutcome::Unsure) => "unsure",
        };
        *seen.entry(name).or_insert(0) += 1;
    }
    assert!(
        seen.len() == 4 && seen.values().all(|count| *count >= 20),
        "{seen:?}"
    );
    assert!(
        recreated >= 20 && late >= 20,
        "{recreated} recreated, {late} late"
    );
}
