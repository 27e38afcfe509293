//! Reachability tests of the group model: a model that never grants a lock would be trivially safe.

use super::super::engine::{Successor, World, search};
use super::super::{exhaust, find, rival};
use super::checks::{ALONE, LONG, SHARDS};
use super::state::{Evidence, Phase, State};
use super::{Groups, Restart, Step};

/// Recognizes the transition to reach: a replica's acknowledgement to this primary, with the states
/// before and after it.
type Goal = fn(u8, &State, &State) -> bool;

/// The model with a goal reported as a violation, so that the search returns a shortest path to it.
struct Reach(Groups, Goal);

impl World for Reach {
    type State = State;
    type Key = State;
    type Step = Step;
    type Property = ();

    fn first(&self) -> State {
        self.0.first()
    }

    fn steps(&self, state: &State, found: &mut Vec<Step>) {
        self.0.steps(state, found);
    }

    fn after(&mut self, before: &State, step: Step) -> Successor<State, ()> {
        let mut after = Successor::from(&self.0.after(before, step).state);
        if let Step::Sync { primary, .. } = step {
            after.broken = self.1(primary, before, &after.state).then_some(());
        }
        after
    }

    fn key(&mut self, state: &State) -> State {
        self.0.key(state)
    }

    fn describe(&mut self, state: &State, step: Step) -> String {
        self.0.describe(state, step)
    }
}

fn shortest(groups: Groups, goal: Goal) -> Vec<String> {
    let mut found = search(&mut Reach(groups, goal), &[()], &mut |_| {});
    found.broken.pop().expect("the goal is reachable").1
}

fn is_extended_without_admission(primary: u8, before: &State, after: &State) -> bool {
    let phases = [before, after].map(|state| state.clients[0].phase);
    phases == [Phase::Holding(1), Phase::Holding(2)] && !after.is_member(primary)
}

#[test]
fn a_holder_survives_a_failover() {
    let goal: Goal = |primary, before, after| {
        after.node(primary).evidence == Evidence::Promoted
            && is_extended_without_admission(primary, before, after)
    };
    assert_eq!(
        shortest(ALONE, goal),
        [
            "a's SET succeeds on N1",
            "N2 acknowledges N1; a holds the lock",
            "N2 is promoted",
            "half the TTL passes",
            "a's new extension succeeds on N2",
            "N3 attaches to N2; a's lock is extended",
        ]
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_new_lock_is_granted_after_a_failover() {
    let goal: Goal = |primary, _, after| {
        after.node(primary).evidence == Evidence::Promoted
            && after.clients.map(|client| client.phase) == [Phase::Expired, Phase::Done]
    };
    assert_eq!(
        shortest(ALONE, goal),
        [
            "a's SET succeeds on N1",
            "N2 acknowledges N1; a holds the lock",
            "N2 is promoted",
            "N3 attaches to N2",
            "N2's quarantine begins",
            "half the TTL passes",
            "half the TTL passes; a's lock expires",
            "b's SET succeeds on N2",
            "N3 acknowledges N2; b holds the lock",
        ]
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_restarted_replica_needs_no_quarantine() {
    let mut groups = ALONE;
    let restart = Step::Restart(1, Restart::EmptyReplica);
    let sync = Step::Sync {
        replica: 1,
        primary: 0,
    };
    let mut state = groups.first();
    for step in [restart, sync, Step::Record(0)] {
        let mut enabled = Vec::new();
        groups.steps(&state, &mut enabled);
        assert!(
            enabled
                .iter()
                .any(|other| format!("{other:?}") == format!("{step:?}")),
            "{step:?}"
        );
        state = groups.after(&state, step).state;
    }
    assert!(groups.is_admitted(&state, 0));
}

#[test]
fn a_holder_survives_a_migration() {
    let goal: Goal = |primary, before, after| {
        primary >= SHARDS.sizes[0] && is_extended_without_admission(primary, before, after)
    };
    let steps = shortest(SHARDS, goal);
    assert!(
        steps.contains(&"the lock moves from N1 to N3".to_owned()),
        "{steps:?}"
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn an_abandoned_migration_leaves_the_marker_without_the_lock() {
    let check = find("group-migration-abandoned").expect("a check of this name");
    assert_eq!(
        exhaust(check, &mut |_| {}).findings[0].steps,
        [
            "a's SET succeeds on N1",
            "the slot begins to leave N1",
            "the lock moves from N1 to N3",
            "the migration is cancelled",
            "b's SET succeeds on N1",
            "N2 acknowledges N1; a holds the lock; b holds the lock",
        ]
    );
}

#[test]
#[ignore = "long: searches"]
fn no_two_holders_within_wider_bounds() {
    for check in LONG.iter().chain(&rival::checks::LONG) {
        let report = exhaust(check, &mut |_| {});
        assert!(report.is_as_expected(), "{report:#?}");
    }
}
