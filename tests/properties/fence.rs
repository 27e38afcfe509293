//! The fenced acquisition state machine (R23), in virtual time with random event orders.
//!
//! A reference model tracks the counted grants, their maxima and the holder of each fencing token.
//! An unfenced attempt runs alongside, to check which is stricter.
//!
//! The first round increments each master's counter, and the token is the greatest value among the
//! deciding grants. A *raise*, in the second round, lifts a lower counter among those grants to the
//! token. A *spread* does the same on other masters, in the background after the lock is granted.

use crate::strategies::{config, gap, lease, majority, moment, quorum_config, vote};
use proptest::prelude::*;
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, ErrorClass, Fence, FencedRound, Lease, Members, Moment,
    QuorumConfig, Raised, Vote,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Debug)]
enum Event {
    /// A grant with three counters, of which only the first `Setting::resources` are used.
    Grant(Vec<u64>),
    Vote(Vote),
    /// The answer to a raise, if the master was asked.
    Raised(Option<Raised>),
    Spread(Raised),
    Time,
}

#[derive(Clone, Debug)]
struct Setting {
    quorum_config: QuorumConfig,
    lease: Lease,
    give_up: Option<Duration>,
    resources: usize,
    may_count: Members,
    began: Moment,
}

fn fence(number: u64) -> Fence {
    Fence::new(number).unwrap_or(Fence::LARGEST)
}

fn setting() -> impl Strategy<Value = Setting> {
    let give_up = prop_oneof![3 => Just(None), 1 => gap().prop_map(Some)];
    // A bit mask of the masters whose grants must not count; usually none.
    let excluded = prop_oneof![3 => Just(0_u16), 1 => any::<u16>()];
    (
        quorum_config(),
        lease(),
        give_up,
        1_usize..=3,
        excluded,
        moment(),
    )
        .prop_map(
            |(quorum_config, lease, give_up, resources, excluded, began)| Setting {
                may_count: (0..quorum_config.masters)
                    .filter(|m| excluded & (1 << m) == 0)
                    .collect(),
                quorum_config,
                lease,
                give_up,
                resources,
                began,
            },
        )
}

fn events() -> impl Strategy<Value = Vec<(Duration, usize, Event)>> {
    let raised = prop_oneof![
        4 => Just(Raised::Raised),
        1 => Just(Raised::NotOurs),
        1 => Just(Raised::Passed),
    ];
    let event = prop_oneof![
        8 => prop::collection::vec(1_u64..4, 3).prop_map(Event::Grant),
        1 => vote().prop_map(Event::Vote),
        5 => prop::option::weighted(0.8, raised.clone()).prop_map(Event::Raised),
        3 => raised.prop_map(Event::Spread),
        1 => Just(Event::Time),
    ];
    let step = prop_oneof![12 => Just(Duration::ZERO), 1 => gap()];
    prop::collection::vec((step, 0_usize..9, event), 0..60)
}

struct World {
    setting: Setting,
    round: FencedRound,
    /// An unfenced attempt that gets the same votes.
    unfenced: AcquireRound,
    now: Moment,
    replied: BTreeSet<usize>,
    /// The counters of the grants that arrived before the first round was decided, by master.
    counted_grants: BTreeMap<usize, Vec<u64>>,
    late_grants: BTreeMap<usize, Vec<u64>>,
    /// Each resource's fencing token, once the first round has a quorum.
    tokens: Option<Vec<u64>>,
    /// When the second round times out.
    raise_by: Moment,
    raise_answers: BTreeMap<usize, Option<Raised>>,
    /// Whether each background raise moved all counters to their tokens.
    spread: BTreeMap<usize, bool>,
    decided: Option<AcquireOutcome>,
}

impl World {
    fn new(setting: Setting) -> Self {
        let Setting {
            quorum_config,
            lease,
            give_up,
            resources,
            may_count,
            began,
        } = &setting;
        let end = give_up.map(|span| began.plus(span));
        let min_validity = Duration::ZERO;
        let mut world = Self {
            round: FencedRound::begin(
                quorum_config,
                lease,
                min_validity,
                end,
                *resources,
                *may_count,
                *began,
            ),
            unfenced: AcquireRound::begin(quorum_config, lease, min_validity, end, *began),
            now: *began,
            replied: BTreeSet::new(),
            counted_grants: BTreeMap::new(),
            late_grants: BTreeMap::new(),
            tokens: None,
            raise_by: Moment::ZERO,
            raise_answers: BTreeMap::new(),
            spread: BTreeMap::new(),
            decided: None,
            setting,
        };
        for master in 0..world.setting.quorum_config.masters {
            world.round.handle_sent(master);
            world.unfenced.handle_sent(master);
        }
        world
    }

    fn play(&mut self, after: Duration, master: usize, event: &Event) -> Result<(), TestCaseError> {
        self.now = self.now.plus(after);
        let master = master % self.setting.quorum_config.masters;
        match event {
            Event::Grant(counters) => self.grant(master, &counters[..self.setting.resources]),
            Event::Vote(vote) => {
                let vote = if *vote == Vote::Granted {
                    Vote::Failed(ErrorClass::Transient)
                } else {
                    *vote
                };
                self.replied.insert(master);
                self.round.handle_vote(master, vote, self.now);
                self.unfenced.handle_vote(master, vote, self.now);
            }
            Event::Raised(answer) => {
                let is_open = self.decided.is_none() && self.lagging().contains(&master);
                if is_open {
                    self.round.handle_raise_sent(master);
                    self.raise_answers.entry(master).or_insert(*answer);
                }
                self.round.handle_raised(master, *answer, self.now);
            }
            Event::Spread(answer) => {
                if self.round.due_spreads(self.now).contains(master) {
                    self.round.handle_spread_sent(master);
                    let moved = *answer == Raised::Raised && !self.has_passed(master);
                    self.spread.insert(master, moved);
                    self.round.handle_spread(master, *answer);
                } else if !self.spread.contains_key(&master) {
                    self.round.handle_spread(master, *answer);
                }
            }
            Event::Time => {
                self.round.handle_time(self.now);
                self.unfenced.handle_time(self.now);
            }
        }
        self.check(matches!(event, Event::Time))
    }

    fn grant(&mut self, master: usize, counters: &[u64]) {
        let fences: Vec<Fence> = counters.iter().map(|n| fence(*n)).collect();
        let counts = self.setting.may_count.contains(master);
        let vote = if counts {
            Vote::Granted
        } else {
            Vote::Failed(ErrorClass::Transient)
        };
        let was_open = self.unfenced.outcome().is_none();
        self.round.handle_grant(master, &fences, self.now);
        self.unfenced.handle_vote(master, vote, self.now);
        if !self.replied.insert(master) || !counts {
            return;
        }
        if was_open {
            self.counted_grants.insert(master, counters.to_vec());
        } else {
            self.late_grants.insert(master, counters.to_vec());
        }
        if was_open
            && matches!(
                self.unfenced.outcome(),
                Some(AcquireOutcome::Granted { .. })
            )
        {
            let most = |at: usize| {
                self.counted_grants
                    .values()
                    .map(|all| all[at])
                    .max()
                    .unwrap_or(0)
            };
            self.tokens = Some((0..self.setting.resources).map(most).collect());
            let timeout = self
                .setting
                .quorum_config
                .timeout_for(self.setting.lease.ttl());
            self.raise_by = self.now.plus(timeout);
        }
    }

    /// The masters whose grants counted, but with a counter below its fencing token.
    fn lagging(&self) -> BTreeSet<usize> {
        let below = |all: &Vec<u64>| self.tokens.as_ref().is_some_and(|most| all != most);
        let counted_grants = self.counted_grants.iter().filter(|(_, all)| below(all));
        counted_grants.map(|(master, _)| *master).collect()
    }

    /// A counter above its token may have given that token to another client, unless this attempt
    /// raised it first.
    fn has_passed(&self, master: usize) -> bool {
        let counters = self.late_grants.get(&master).into_iter().flatten();
        let mut pairs = counters.zip(self.tokens.iter().flatten());
        pairs.any(|(has, token)| has > token)
    }

    fn answered(&self, wanted: Option<Raised>) -> usize {
        self.raise_answers
            .values()
            .filter(|answer| **answer == wanted)
            .count()
    }

    fn check(&mut self, time_was_given: bool) -> Result<(), TestCaseError> {
        prop_assert_eq!(self.round.tally(), self.unfenced.tally());
        prop_assert_eq!(self.round.to_roll_back(), self.unfenced.to_roll_back());
        let outcome = self.round.outcome();
        self.check_afterwards()?;
        if let Some(before) = self.decided {
            prop_assert_eq!(outcome, Some(before), "the outcome changed");
            return Ok(());
        }
        self.decided = outcome;
        let Some(AcquireOutcome::Granted { valid_until }) = self.unfenced.outcome() else {
            prop_assert_eq!(outcome, self.unfenced.outcome());
            prop_assert_eq!(self.round.deadline(), self.unfenced.deadline());
            return Ok(());
        };
        let masters = self.setting.quorum_config.masters;
        let accepted =
            self.counted_grants.len() - self.lagging().len() + self.answered(Some(Raised::Raised));
        let open = self.lagging().len() - self.raise_answers.len();
        let cut_at = self
            .setting
            .give_up
            .map(|span| self.setting.began.plus(span));
        match outcome {
            Some(AcquireOutcome::Granted {
                valid_until: reported,
            }) => {
                prop_assert_eq!(reported, valid_until);
                prop_assert!(majority(accepted, masters) && self.now < valid_until);
            }
            Some(AcquireOutcome::Refused) => prop_assert!(!majority(accepted + open, masters)),
            Some(AcquireOutcome::TooSlow) => prop_assert!(self.now >= valid_until),
            Some(AcquireOutcome::TimedOut) => {
                prop_assert!(time_was_given && self.now >= self.raise_by)
            }
            Some(AcquireOutcome::CutShort) => {
                prop_assert!(time_was_given && cut_at.is_some_and(|end| self.now >= end));
            }
            None => {
                prop_assert!(majority(accepted + open, masters) && !majority(accepted, masters));
                let own = self.raise_by.min(valid_until);
                let deadline = cut_at.map_or(own, |end| end.min(own));
                prop_assert_eq!(self.round.deadline(), deadline);
                prop_assert!(!time_was_given || self.now < deadline, "past its deadline");
            }
        }
        Ok(())
    }

    /// Checks the tokens, the pending raises and the durability. This holds in every state.
    fn check_afterwards(&self) -> Result<(), TestCaseError> {
        let tokens = self.tokens.clone().unwrap_or_default();
        let is_granted = matches!(self.round.outcome(), Some(AcquireOutcome::Granted { .. }));
        let reported = self
            .round
            .fences()
            .map(|all| all.iter().map(|n| n.number()).collect());
        prop_assert_eq!(reported, is_granted.then(|| tokens.clone()));
        let due: BTreeSet<usize> = self.round.due_raises().iter().collect();
        let open = self
            .lagging()
            .into_iter()
            .filter(|m| !self.raise_answers.contains_key(m));
        let expected = if self.round.outcome().is_none() {
            open.collect()
        } else {
            BTreeSet::new()
        };
        prop_assert_eq!(&due, &expected);
        for master in due {
            let below = self.counted_grants[&master].iter().zip(&tokens).enumerate();
            let below = below.filter(|(_, (has, number))| has < number);
            let expected: Vec<_> = below.map(|(at, (_, n))| (at, fence(*n))).collect();
            prop_assert_eq!(self.round.raise_for(master), expected);
        }
        if is_granted {
            let raised = self.answered(Some(Raised::Raised));
            let late = self.late_grants.iter().filter(|(_, all)| **all == tokens);
            let spread = self.spread.iter().filter(|(_, moved)| **moved);
            let added: BTreeSet<_> = late.map(|(m, _)| m).chain(spread.map(|(m, _)| m)).collect();
            let holders = self.counted_grants.len() - self.lagging().len() + raised + added.len();
            let (quorum, masters) = (
                self.setting.quorum_config.quorum(),
                self.setting.quorum_config.masters,
            );
            prop_assert_eq!(
                self.round.durability(),
                Some(holders + quorum - masters - 1)
            );
        } else {
            prop_assert_eq!(self.round.durability(), None);
            prop_assert!(self.round.due_spreads(self.now).is_empty());
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_fenced_attempt_keeps_its_rules_in_any_order(setting in setting(), events in events()) {
        let mut world = World::new(setting);
        for (after, master, event) in events {
            world.play(after, master, &event)?;
        }
        world.now = world.now.max(world.round.deadline());
        world.play(Duration::ZERO, 0, &Event::Time)?;
        prop_assert!(world.round.outcome().is_some());
    }
}

/// The generated events reach all five outcomes in both rounds, and a durability above zero.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_outcome_of_a_fenced_attempt_is_reached() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::new(config());
    let (mut seen, mut durable) = (BTreeMap::new(), 0);
    for _ in 0..3_000 {
        let drawn = (setting(), events())
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let mut world = World::new(drawn.0);
        for (after, master, event) in drawn.1 {
            world.play(after, master, &event).unwrap();
        }
        world
            .play(Duration::from_secs(3_600), 0, &Event::Time)
            .unwrap();
        let name = match world.round.outcome() {
            None => "undecided",
            Some(AcquireOutcome::Granted { .. }) => "granted",
            Some(AcquireOutcome::Refused) => "refused",
            Some(AcquireOutcome::TooSlow) => "too slow",
            Some(AcquireOutcome::TimedOut) => "timed out",
            Some(AcquireOutcome::CutShort) => "cut short",
        };
        let in_round = if world.round.is_raising() { 2 } else { 1 };
        *seen.entry((name, in_round)).or_insert(0) += 1;
        durable += usize::from(world.round.durability().is_some_and(|number| number > 0));
    }
    assert!(
        seen.len() == 10 && seen.values().all(|count| *count >= 10),
        "{seen:?}"
    );
    assert!(durable >= 100, "{durable}");
}
