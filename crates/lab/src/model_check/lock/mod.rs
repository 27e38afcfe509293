//! The transitions of the lock model, with two clients and three masters.
//!
//! `client.rs` drives the library's state machines, and `masters.rs` executes requests.

mod client;
mod events;
mod masters;
mod state;
mod trace;

use self::client::Client;
use self::events::{Input, StageName, Status};
use self::state::{Budget, Extension, Key, MASTER_BITS, Master, Order, Set, State};
use super::engine::{Successor, World};
use super::machines::Machines;
use super::report::{CoverageEvent, Property};
use super::spec::LockBounds;
use super::symmetry::{self, ALL, MASTER_IDS, MASTERS, PERMUTATIONS, Permutation, only, reordered};
use crate::rules::Rules;

/// The lock model under the rules `R`.
pub(super) struct Locks<R: Rules> {
    machines: Machines<Client, R>,
    bounds: LockBounds,
}

/// A transition. Where both occur, the first field indexes a client and the last a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A client starts an attempt by sending SET to these masters.
    Begins(u8, symmetry::Set),
    /// A master executes a SET.
    Sets(u8, u8),
    /// The client receives a grant.
    ReceivesGrant(u8, u8),
    GivesUp(u8),
    /// The client's next validity ends, whether or not it notices.
    Ends(u8),
    Extends(u8),
    /// A master executes an extension.
    ExtendsAt(u8, u8),
    ReceivesExtension(u8, u8),
    /// A missing key is recreated on a master.
    Recreates(u8, u8),
    /// The client is notified that its lock is about to expire.
    LossNotified(u8),
    Releases(u8),
    /// A late or duplicate SET arrives. The middle field is the attempt.
    SetsLate(u8, u8, u8),
    /// A late or duplicate delete arrives.
    DeletesLate(u8, u8, u8),
    Expires(u8),
    Restarts(u8),
    /// A master's quarantine ends.
    Returns(u8),
}

impl<R: Rules> Locks<R> {
    pub(super) fn new(bounds: LockBounds) -> Self {
        let counts = [bounds.extensions, bounds.restarts, bounds.late];
        assert!(
            bounds.attempts <= 2 && counts.iter().all(|count| *count <= 3),
            "bounds exceed the packed state: {bounds:?}"
        );
        Self {
            machines: Machines::new(Client::new()),
            bounds,
        }
    }

    fn status(&self, state: &State, client: u8) -> &Status {
        self.machines.status(state.clients[usize::from(client)])
    }

    fn steps_of(&self, state: &State, client: u8, found: &mut Vec<Step>) {
        let status = self.status(state, client);
        match status.stage {
            StageName::Idle if status.attempts < self.bounds.attempts => {
                let voting = MASTER_IDS
                    .into_iter()
                    .filter(|m| !state.masters[usize::from(*m)].is_quarantined);
                let voting = voting.fold(0, |all, master| all | only(master));
                // An unreachable master acts like a slow one, so only the set of all is tried.
                // Without the quorum rule, every non-empty bit set from 1 to `ALL` is.
                let reached = if R::CONFIGURED_QUORUM { ALL } else { 1 };
                let reached = (reached..=ALL).map(|some| some & voting);
                found.extend(
                    reached
                        .filter(|to| *to != 0)
                        .map(|to| Step::Begins(client, to)),
                );
            }
            StageName::Idle => {}
            StageName::Trying => found.push(Step::GivesUp(client)),
            StageName::Holding => {
                found.push(Step::Releases(client));
                // Without an extension in flight, this is equivalent to a release.
                if status.believes && status.has_extended {
                    found.push(Step::LossNotified(client));
                }
            }
        }
        if status.ended < status.begun {
            found.push(Step::Ends(client));
        }
        if status.may_extend && state.left.extensions > 0 {
            found.push(Step::Extends(client));
        }
        for master in MASTER_IDS {
            self.steps_between(state, client, master, found);
        }
    }

    fn steps_between(&self, state: &State, client: u8, master: u8, found: &mut Vec<Step>) {
        let (at, status) = (
            &state.masters[usize::from(master)],
            self.status(state, client),
        );
        let link = &at.links[usize::from(client)];
        match link.set {
            Set::None => {}
            Set::Sent => found.push(Step::Sets(client, master)),
            Set::Granted => found.push(Step::ReceivesGrant(client, master)),
        }
        match link.extension {
            Extension::None => {}
            Extension::Sent => found.push(Step::ExtendsAt(client, master)),
            Extension::Extended | Extension::Missing | Extension::Foreign => {
                found.push(Step::ReceivesExtension(client, master));
            }
        }
        if link.recreate {
            found.push(Step::Recreates(client, master));
        }
        for attempt in (0..status.attempts).filter(|attempt| link.sent & 1 << attempt != 0) {
            let is_current = status.is_busy() && attempt == status.attempt();
            if at.key == Key::NONE && !(is_current && link.set == Set::Sent) {
                found.push(Step::SetsLate(client, attempt, master));
            } else if at.key != Key::NONE && !is_current {
                found.push(Step::DeletesLate(client, attempt, master));
            }
        }
    }
}

impl<R: Rules> Locks<R> {
    /// Packs the state into one integer, given the already packed masters.
    fn joined(
        &mut self,
        state: &State,
        masters: [u32; MASTERS],
        order: Order,
        permutation: Permutation,
    ) -> u128 {
        let mut all = u128::from(state.left.packed());
        for master in masters {
            all = all << MASTER_BITS | u128::from(master);
        }
        for client in order {
            let id = self.machines.permuted(state.clients[client], permutation);
            // Each client has 16 bits for its machine and 2 for the quarantine.
            all = all << 18 | u128::from(id) << 2 | u128::from(state.quarantine_until[client]);
        }
        all
    }
}

impl<R: Rules> World for Locks<R> {
    type State = State;
    type Key = u128;
    type Step = Step;
    type Property = Property;

    fn first(&self) -> State {
        State {
            masters: [Master::default(); MASTERS],
            clients: [0, 0],
            quarantine_until: [0, 0],
            left: Budget {
                extensions: self.bounds.extensions,
                restarts: self.bounds.restarts,
                late: self.bounds.late,
            },
        }
    }

    fn steps(&self, state: &State, found: &mut Vec<Step>) {
        self.steps_of(state, 0, found);
        self.steps_of(state, 1, found);
        for master in MASTER_IDS {
            let at = &state.masters[usize::from(master)];
            let may_expire = at.key.protected_until == 0 || !self.bounds.keys_outlive_validity;
            if at.key != Key::NONE && may_expire {
                found.push(Step::Expires(master));
            }
            if state.left.restarts > 0 {
                found.push(Step::Restarts(master));
            }
            if at.is_quarantined && state.quarantine_until == [0, 0] {
                found.push(Step::Returns(master));
            }
        }
    }

    fn after(&mut self, state: &State, step: Step) -> Successor<State> {
        let mut after = Successor::from(state);
        match step {
            Step::Begins(client, to) => self.feed(&mut after, client, Input::Begins(to)),
            Step::Sets(client, master) => self.set(&mut after, client, master),
            Step::ReceivesGrant(client, master) => {
                after.state.link(client, master).set = Set::None;
                self.feed(&mut after, client, Input::Granted(master));
            }
            Step::GivesUp(client) => self.feed(&mut after, client, Input::GivesUp),
            Step::Ends(client) => self.feed(&mut after, client, Input::Ends),
            Step::Extends(client) => {
                after.state.left.extensions -= 1;
                self.feed(&mut after, client, Input::Extends);
            }
            Step::ExtendsAt(client, master) => self.extend(&mut after, client, master),
            Step::ReceivesExtension(client, master) => {
                let link = after.state.link(client, master);
                if let Some(answer) = std::mem::take(&mut link.extension).answer(master) {
                    self.feed(&mut after, client, answer);
                }
            }
            Step::Recreates(client, master) => self.recreate(&mut after, client, master),
            Step::LossNotified(client) => self.feed(&mut after, client, Input::LossNotified),
            Step::Releases(client) => self.feed(&mut after, client, Input::Releases),
            Step::SetsLate(client, attempt, master) => {
                self.set_late(&mut after, client, attempt, master);
            }
            Step::DeletesLate(client, attempt, master) => {
                self.delete_late(&mut after, client, attempt, master);
            }
            Step::Expires(master) => {
                after.happened.note(CoverageEvent::Expired);
                after.state.master(master).key = Key::NONE;
            }
            Step::Restarts(master) => self.restart(&mut after, master),
            Step::Returns(master) => {
                after.happened.note(CoverageEvent::Returned);
                after.state.master(master).is_quarantined = false;
            }
        }
        after
    }

    /// The smallest packing over all permutations of masters and clients.
    fn key(&mut self, state: &State) -> u128 {
        let mut least = u128::MAX;
        for order in [[0, 1], [1, 0]] {
            let packed = state.masters.map(|master| master.packed(order));
            for permutation in 0..PERMUTATIONS.len() {
                let masters = reordered(&packed, permutation);
                if !masters.is_sorted() {
                    continue;
                }
                least = least.min(self.joined(state, masters, order, permutation));
            }
        }
        least
    }

    fn describe(&mut self, state: &State, step: Step) -> String {
        self.describe_step(state, step)
    }
}

#[cfg(test)]
mod tests {
    use super::super::engine::search;
    use super::*;
    use crate::rules::All;
    use std::collections::BTreeSet;

    /// The model without symmetry reduction.
    struct Unreduced {
        world: Locks<All>,
        reduced_keys: BTreeSet<u128>,
    }

    impl World for Unreduced {
        type State = State;
        type Key = u128;
        type Step = Step;
        type Property = Property;

        fn first(&self) -> State {
            self.world.first()
        }

        fn steps(&self, state: &State, found: &mut Vec<Step>) {
            self.world.steps(state, found);
        }

        fn after(&mut self, state: &State, step: Step) -> Successor<State> {
            self.world.after(state, step)
        }

        fn key(&mut self, state: &State) -> u128 {
            self.reduced_keys.insert(self.world.key(state));
            let masters = state.masters.map(|master| master.packed([0, 1]));
            self.world.joined(state, masters, [0, 1], 0)
        }

        fn describe(&mut self, state: &State, step: Step) -> String {
            self.world.describe(state, step)
        }
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn symmetry_reduction_loses_no_state() {
        assert_reduction_is_complete(0);
    }

    #[test]
    #[ignore = "long: searches"]
    fn symmetry_reduction_loses_no_state_within_wider_bounds() {
        assert_reduction_is_complete(1);
    }

    /// If the reduction merged two asymmetric states, the successors of one would be missing.
    fn assert_reduction_is_complete(more: u8) {
        let bounds = LockBounds {
            attempts: 1,
            extensions: more,
            restarts: 1,
            late: more,
            keys_outlive_validity: true,
        };
        let found = search(&mut Locks::<All>::new(bounds), &[], &mut |_| {});
        let mut unreduced = Unreduced {
            world: Locks::new(bounds),
            reduced_keys: BTreeSet::new(),
        };
        let found_unreduced = search(&mut unreduced, &[], &mut |_| {});
        assert_eq!(unreduced.reduced_keys.len() as u64, found.states);
        assert!(
            found_unreduced.states > 8 * found.states,
            "{}",
            found_unreduced.states
        );
        assert_eq!(found_unreduced.depth, found.depth);
    }
}
