//! The acquisition state machine (R6–R10), in virtual time with random event orders.
//!
//! A model tracks the masters' real keys: a SET may execute although its reply is lost, and only a
//! denial or an error proves that it did not.

use crate::strategies::{config, error_class, gap, lease, majority, moment, quorum_config, vote};
use proptest::prelude::*;
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, Lease, Members, Moment, QuorumConfig, Standing, Vote,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What happens to a master, or to the clock.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The SET is sent. `arrives` is whether the master executes it, given a grant or a lost reply.
    Send { arrives: bool },
    /// The master grants or denies, or fails without a usable reply.
    Vote(Vote),
    /// The master replies with an error, which proves that it set no key.
    Refuse(Vote),
    /// The machine is given the current time.
    Time,
}

/// One attempt's settings.
#[derive(Clone, Debug)]
struct Setting {
    quorum_config: QuorumConfig,
    lease: Lease,
    min_validity: Duration,
    give_up: Option<Duration>,
    began: Moment,
}

fn setting() -> impl Strategy<Value = Setting> {
    let give_up = prop_oneof![2 => Just(None), 1 => gap().prop_map(Some)];
    (quorum_config(), lease(), 0_u32..100, give_up, moment()).prop_map(
        |(quorum_config, lease, share, give_up, began)| {
            // In 60% of the cases no minimum, otherwise a fraction of the greatest possible
            // validity.
            let min_validity = if share < 60 {
                Duration::ZERO
            } else {
                lease.max_validity() * (share - 60) / 40
            };
            Setting {
                quorum_config,
                lease,
                min_validity,
                give_up,
                began,
            }
        },
    )
}

/// Each event with the time since the previous one, and a master's index.
fn events() -> impl Strategy<Value = Vec<(Duration, usize, Event)>> {
    let event = prop_oneof![
        4 => any::<bool>().prop_map(|arrives| Event::Send { arrives }),
        6 => vote().prop_map(Event::Vote),
        1 => error_class().prop_map(|error_class| Event::Refuse(Vote::Failed(error_class))),
        1 => Just(Event::Time),
    ];
    let step = prop_oneof![6 => Just(Duration::ZERO), 4 => gap()];
    prop::collection::vec((step, 0_usize..9, event), 0..60)
}

/// The state machine under test, and a model of what the masters really hold.
struct World {
    setting: Setting,
    round: AcquireRound,
    now: Moment,
    /// The masters that were sent the SET, and whether it arrived.
    sent: BTreeMap<usize, bool>,
    /// Each master's first reply or failure.
    replies: BTreeMap<usize, Vote>,
    /// Masters whose denial or error proves that they hold no key of this attempt.
    clean: BTreeSet<usize>,
    decided: Option<AcquireOutcome>,
}

impl World {
    fn new(setting: Setting) -> Self {
        let Setting {
            quorum_config,
            lease,
            min_validity,
            give_up,
            began,
        } = &setting;
        let give_up_at = give_up.map(|span| began.plus(span));
        let round = AcquireRound::begin(quorum_config, lease, *min_validity, give_up_at, *began);
        Self {
            now: setting.began,
            round,
            setting,
            sent: BTreeMap::new(),
            replies: BTreeMap::new(),
            clean: BTreeSet::new(),
            decided: None,
        }
    }

    /// Plays one event, in the calling order that the machine documents.
    fn play(&mut self, after: Duration, master: usize, event: Event) {
        self.now = self.now.plus(after);
        let master = master % self.setting.quorum_config.masters;
        let (first, was_sent) = (
            !self.replies.contains_key(&master),
            self.sent.contains_key(&master),
        );
        match event {
            Event::Send { arrives } if first && !was_sent => {
                self.sent.insert(master, arrives);
                self.round.handle_sent(master);
            }
            // Not sent: it can only have failed.
            Event::Vote(vote) if was_sent || matches!(vote, Vote::Failed(_)) => {
                if first {
                    self.replies.insert(master, vote);
                    if vote == Vote::Denied {
                        self.clean.insert(master);
                    } else if vote == Vote::Granted {
                        self.sent.insert(master, true);
                    }
                }
                // A duplicate reply must change nothing.
                self.round.handle_vote(master, vote, self.now);
            }
            Event::Refuse(vote) if was_sent => {
                if first {
                    self.replies.insert(master, vote);
                    self.clean.insert(master);
                }
                self.round.handle_error(master, vote, self.now);
            }
            Event::Send { .. } | Event::Vote(_) | Event::Refuse(_) => {}
            Event::Time => self.round.handle_time(self.now),
        }
    }

    /// The masters that hold the key: the SET was sent, arrived and was not refused.
    fn holding(&self) -> impl Iterator<Item = usize> {
        self.sent
            .iter()
            .filter(|(master, arrives)| **arrives && !self.clean.contains(master))
            .map(|(master, _)| *master)
    }

    fn granted(&self) -> usize {
        self.replies
            .values()
            .filter(|vote| **vote == Vote::Granted)
            .count()
    }

    fn too_slow_at(&self) -> Moment {
        self.setting
            .lease
            .valid_until(self.setting.began)
            .minus(self.setting.min_validity)
    }

    /// When the caller's own wait ends, where it has one.
    fn cut_at(&self) -> Option<Moment> {
        self.setting
            .give_up
            .map(|span| self.setting.began.plus(span))
    }

    fn timeout_at(&self) -> Moment {
        let Setting {
            quorum_config,
            lease,
            began,
            ..
        } = &self.setting;
        began.plus(quorum_config.timeout_for(lease.ttl()))
    }

    /// What must hold after every event.
    fn check(&mut self, event: Event) -> Result<(), TestCaseError> {
        let own = self.timeout_at().min(self.too_slow_at());
        let deadline = self.cut_at().map_or(own, |end| end.min(own));
        prop_assert_eq!(self.round.deadline(), deadline);
        let undo = self.round.to_roll_back();
        for master in self.holding() {
            prop_assert!(
                undo.contains(master),
                "master {} holds and is not undone",
                master
            );
        }
        let may_hold: Members = self
            .sent
            .keys()
            .copied()
            .filter(|master| !self.clean.contains(master))
            .collect();
        prop_assert_eq!(undo, may_hold, "the rollback goes to the wrong masters");
        self.check_outcome(event)
    }

    /// Checks that the outcome is justified, and never changes.
    fn check_outcome(&mut self, event: Event) -> Result<(), TestCaseError> {
        let masters = self.setting.quorum_config.masters;
        let outcome = self.round.outcome();
        if let Some(before) = self.decided {
            prop_assert_eq!(outcome, Some(before), "the outcome changed");
            return Ok(());
        }
        let possible = self.granted() + masters - self.replies.len();
        let late = self.now >= self.too_slow_at();
        match outcome {
            Some(AcquireOutcome::Granted { valid_until }) => {
                prop_assert!(
                    majority(self.granted(), masters),
                    "granted without a quorum"
                );
                let Setting {
                    lease,
                    min_validity,
                    began,
                    ..
                } = &self.setting;
                prop_assert_eq!(valid_until, began.plus(lease.max_validity()));
                prop_assert!(
                    self.now.until(valid_until) > *min_validity,
                    "less validity than asked for"
                );
            }
            Some(AcquireOutcome::Refused) => {
                prop_assert!(
                    !majority(possible, masters),
                    "refused with a quorum in reach"
                );
            }
            Some(AcquireOutcome::TooSlow) => prop_assert!(late && majority(possible, masters)),
            Some(AcquireOutcome::TimedOut) => {
                prop_assert!(self.now >= self.timeout_at() && majority(possible, masters));
                prop_assert!(!majority(self.granted(), masters));
            }
            Some(AcquireOutcome::CutShort) => {
                let cut = self.cut_at().is_some_and(|end| self.now >= end);
                prop_assert!(cut && self.now < self.timeout_at() && !late);
                prop_assert!(majority(possible, masters) && !majority(self.granted(), masters));
            }
            None => {
                // Undecided: neither outcome is certain, and the machine has not seen its deadline
                // pass.
                prop_assert!(!majority(self.granted(), masters) && majority(possible, masters));
                let time_was_given = matches!(event, Event::Time);
                prop_assert!(
                    !(time_was_given && self.now >= self.round.deadline()),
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
    fn an_attempt_keeps_its_rules_in_any_order(setting in setting(), events in events()) {
        let mut world = World::new(setting);
        for (after, master, event) in events {
            world.play(after, master, event);
            world.check(event)?;
        }
        // Silent masters are not awaited beyond the deadline.
        world.now = world.now.max(world.round.deadline());
        world.round.handle_time(world.now);
        world.check(Event::Time)?;
        prop_assert!(world.round.outcome().is_some());
        prop_assert_eq!(world.round.tally().open(), world.setting.quorum_config.masters - world.replies.len());
    }

    /// Decided with the very vote that makes it certain, not with a later one.
    #[test]
    fn an_attempt_is_decided_at_the_earliest_moment(
        masters in 1_usize..=7, lease in lease(), votes in prop::collection::vec(vote(), 7),
    ) {
        let quorum_config = QuorumConfig { masters, timeout: None };
        let began = Moment::from_nanos(7_000_000_000);
        let mut round = AcquireRound::begin(&quorum_config, &lease, Duration::ZERO, None, began);
        (0..masters).for_each(|master| round.handle_sent(master));
        let (mut granted, mut against) = (0, 0);
        for (master, vote) in votes.into_iter().take(masters).enumerate() {
            round.handle_vote(master, vote, began);
            if vote == Vote::Granted { granted += 1 } else { against += 1 }
            let certain = majority(granted, masters) || !majority(masters - against, masters);
            prop_assert_eq!(round.outcome().is_some(), certain);
            prop_assert_eq!(round.tally().standing() != Standing::Open, certain);
        }
    }
}

/// The generated events reach every outcome, so no check above holds vacuously.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_outcome_is_reached() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::new(config());
    let (mut seen, mut held_without_reply, mut late_grants) = (BTreeMap::new(), 0, 0);
    for _ in 0..2_000 {
        let drawn = (setting(), events())
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let mut world = World::new(drawn.0);
        for (after, master, event) in drawn.1 {
            let was = world.round.outcome();
            let grants = world.granted();
            world.play(after, master, event);
            late_grants += usize::from(was.is_some() && world.granted() > grants);
            world.check(event).unwrap();
        }
        let held = world
            .holding()
            .filter(|master| !world.replies.contains_key(master))
            .count();
        held_without_reply += usize::from(held > 0);
        let name = match world.round.outcome() {
            None => "undecided",
            Some(AcquireOutcome::Granted { .. }) => "granted",
            Some(AcquireOutcome::Refused) => "refused",
            Some(AcquireOutcome::TooSlow) => "too slow",
            Some(AcquireOutcome::TimedOut) => "timed out",
            Some(AcquireOutcome::CutShort) => "cut short",
        };
        *seen.entry(name).or_insert(0) += 1;
    }
    assert!(
        seen.len() == 6 && seen.values().all(|count| *count >= 20),
        "{seen:?}"
    );
    assert!(held_without_reply > 50, "{held_without_reply}");
    assert!(late_grants > 50, "{late_grants}");
}
