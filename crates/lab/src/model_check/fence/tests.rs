//! Fencing with delayed refusals, repeated SETs and data loss: two attempts, three masters.
//!
//! In the expected traces, `M1 grants a: 4` means that the grant moved M1's counter to 4.

use super::super::engine::{Found, Successor, World, search};
use super::super::report::{CoverageEvent, Property};
use super::super::spec::{DIVERGED, EVEN, FenceBounds};
use super::state::{Raise, State};
use super::{Fences, Step};
use crate::ablation::{RaisesEqual, RaisesLate, RaisesOthers};
use crate::claims::Claim;
use crate::rules::{All, Rules};
use std::collections::BTreeMap;

const GROW: Property = Property::Of(Claim::FencesGrow);

fn with_duplicates(counters: [u8; 3], late: u8) -> FenceBounds {
    FenceBounds {
        counters,
        late,
        losses: 0,
        attempts: 2,
        delayed_refusals: true,
        durability: None,
    }
}

fn with_losses(counters: [u8; 3], losses: u8, durability: u8) -> FenceBounds {
    FenceBounds {
        losses,
        durability: Some(durability),
        ..with_duplicates(counters, 0)
    }
}

/// The model, counting threats that [`CoverageEvent`] does not distinguish.
struct Counted(Fences<All, 2>, BTreeMap<&'static str, u64>);

impl World for Counted {
    type State = State<2>;
    type Key = [u64; 4];
    type Step = Step;
    type Property = Property;

    fn first(&self) -> State<2> {
        self.0.first()
    }

    fn steps(&self, state: &State<2>, found: &mut Vec<Step>) {
        self.0.steps(state, found);
    }

    fn after(&mut self, state: &State<2>, step: Step) -> Successor<State<2>> {
        let after = self.0.after(state, step);
        let (mut old, mut new) = (*state, after.state);
        let [was, is] = [state, &after.state]
            .map(|state| self.0.status(state, Fences::<All, 2>::subject(step)));
        let threat = match step {
            Step::ReceivesGrant(..) if was.number != 0 => "late grant",
            Step::ReceivesGrant(..) if is.is_valid => "valid in one round",
            Step::Raises(a, m) if new.link(a, m).raise == Raise::NotOurs => "raise without lock",
            Step::Raises(a, m) if new.link(a, m).raise == Raise::Passed => "raise overtaken",
            Step::Spreads(_, m) if new.master(m).counter > old.master(m).counter => "spread",
            Step::ReceivesSpread(..) if is.durability > was.durability => "durability grew",
            Step::LosesData(_) if new.exposed.contains(&false) => "loss under a durable token",
            _ => return after,
        };
        *self.1.entry(threat).or_default() += 1;
        after
    }

    fn key(&mut self, state: &State<2>) -> [u64; 4] {
        self.0.key(state)
    }

    fn describe(&mut self, state: &State<2>, step: Step) -> String {
        self.0.describe(state, step)
    }
}

/// Searches the whole space, and checks that each threat arose in it.
fn assert_upheld(bounds: FenceBounds) {
    use CoverageEvent::{Compared, Denied, Late, Raised, Succeeded};
    let mut model = Counted(Fences::new(bounds), BTreeMap::new());
    let found = search(&mut model, &[], &mut |_| {});
    assert_eq!(found.broken, [], "{bounds:?}");
    for threat in [Compared, Denied, Raised, Succeeded]
        .into_iter()
        .chain((bounds.late > 0).then_some(Late))
    {
        assert!(
            found.counts.of(threat) >= 100,
            "{threat:?} under {bounds:?}"
        );
    }
    let threats: &[&str] = match bounds.losses {
        0 => &[
            "late grant",
            "valid in one round",
            "raise without lock",
            "raise overtaken",
            "spread",
        ],
        _ => &["durability grew", "loss under a durable token"],
    };
    for threat in threats {
        assert!(model.1.get(threat) >= Some(&100), "{threat}: {:?}", model.1);
    }
}

/// The first violation is of `property`, and `trace` is a shortest path to it.
fn assert_broken<R: Rules>(bounds: FenceBounds, property: Property, trace: &str) {
    let Found { broken, .. } = search(&mut Fences::<R, 2>::new(bounds), &[property], &mut |_| {});
    let steps = trace.lines().map(|step| step.trim().to_owned()).collect();
    assert_eq!(broken.first(), Some(&(property, steps)));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn fences_are_unique_growing_and_in_lock_order_from_even_counters() {
    assert_upheld(with_duplicates(EVEN, 1));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn fences_are_unique_growing_and_in_lock_order_from_diverged_counters() {
    assert_upheld(with_duplicates(DIVERGED, 1));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_number_of_durability_one_survives_one_wiped_master() {
    assert_upheld(with_losses(EVEN, 1, 1));
}

#[test]
#[ignore = "long: searches"]
fn fences_hold_within_wider_bounds() {
    assert_upheld(with_duplicates(EVEN, 2));
    assert_upheld(with_duplicates(DIVERGED, 2));
    assert_upheld(with_losses(DIVERGED, 1, 1));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn without_only_used_grants_a_lost_lock_overtakes_its_successor() {
    let trace = "a begins
        M1 grants a: 4
        a learns that M1 granted
        M2 grants a: 1
        a learns that M2 granted: fencing token 4, pending a quorum
        b begins
        M3 grants b: 2
        b learns that M3 granted
        the key of a on M2 expires
        M2 grants b: 2
        b learns that M2 granted: 2 is valid
        the key of b on M3 expires
        M3 grants a: 3
        a learns that M3 granted
        M3 accepts 4 from a
        a learns that M3 accepted: 4 is valid";
    assert_broken::<RaisesLate>(with_duplicates(DIVERGED, 0), Property::LockOrder, trace);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn without_the_counter_check_one_number_is_given_twice() {
    let trace = "a begins
        M1 grants a: 1
        a learns that M1 granted
        M2 grants a: 1
        b begins
        M3 grants b: 1
        b learns that M3 granted
        the key of a on M2 expires
        M2 grants b: 2
        b learns that M2 granted: fencing token 2, pending a quorum
        the key of b on M3 expires
        M3 grants a: 2
        a learns that M3 granted: fencing token 2, pending a quorum
        M1 accepts 2 from a
        a learns that M1 accepted: 2 is valid
        the key of a on M3 expires
        a late or duplicate SET of b reaches M3 and is granted: 3
        M3 accepts 2 from b
        b learns that M3 accepted: 2 is valid";
    assert_broken::<RaisesEqual>(with_duplicates(EVEN, 1), GROW, trace);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn without_the_lock_check_a_stale_client_fences_the_holder_off() {
    let trace = "a begins
        M1 grants a: 4
        a learns that M1 granted
        M2 grants a: 1
        a learns that M2 granted: fencing token 4, pending a quorum
        b begins
        M3 grants b: 2
        b learns that M3 granted
        the key of a on M2 expires
        M2 grants b: 2
        M2 accepts 4 from a
        a learns that M2 accepted: 4 is valid
        b learns that M2 granted: 2 is valid";
    assert_broken::<RaisesOthers>(with_duplicates(DIVERGED, 0), Property::LockOrder, trace);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_number_of_durability_zero_does_not_survive_one_wiped_master() {
    let trace = "a begins
        M1 grants a: 1
        a learns that M1 granted
        M2 grants a: 1
        a learns that M2 granted: 1 is valid
        b begins
        M3 grants b: 1
        b learns that M3 granted
        M1 loses its data
        M1 grants b: 1
        b learns that M1 granted: 1 is valid";
    assert_broken::<All>(with_losses(EVEN, 1, 0), GROW, trace);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_number_of_durability_zero_can_be_followed_by_a_smaller_one() {
    let trace = "a begins
        M1 grants a: 4
        a learns that M1 granted
        M3 grants a: 2
        a learns that M3 granted: fencing token 4, pending a quorum
        M3 accepts 4 from a
        a learns that M3 accepted: 4 is valid
        b begins
        M2 grants b: 1
        b learns that M2 granted
        M1 loses its data
        M1 grants b: 1
        b learns that M1 granted: 1 is valid";
    assert_broken::<All>(with_losses(DIVERGED, 1, 0), GROW, trace);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_number_of_durability_one_does_not_survive_two_wiped_masters() {
    let trace = "a begins
        M1 grants a: 1
        a learns that M1 granted
        M2 grants a: 1
        a learns that M2 granted: 1 is valid
        M3 grants a: 1
        a learns that M3 granted
        b begins
        M1 loses its data
        M1 grants b: 1
        b learns that M1 granted
        M2 loses its data
        M2 grants b: 1
        b learns that M2 granted: 1 is valid";
    assert_broken::<All>(with_losses(EVEN, 2, 1), GROW, trace);
}
