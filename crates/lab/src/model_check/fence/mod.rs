//! The fencing model: arbitrarily overlapping attempts, with no assumption about clocks.
//!
//! Every SET, raise, background raise and reply can arrive at any time or never, and any key can
//! expire at any time. Masters follow [`Stored`]; attempts run the library's state machine. There
//! are two clients, so at most two attempts are in progress or hold a token at once. A refused
//! client retries while attempts remain.
//!
//! A *raise* is the second round of an attempt, which lifts a master's counter to the fencing
//! token. A background raise is called a *spread*. `state.rs` explains *placements*.

mod attempt;
mod properties;
mod state;
#[cfg(test)]
mod tests;
mod trace;

use self::attempt::{Attempt, Input, Status};
use self::state::{InFlight, Master, Raise, Set, State};
use super::engine::{Successor, World};
use super::machines::Machines;
use super::report::{CoverageEvent, Property};
use super::spec::FenceBounds;
use super::symmetry::{MASTER_IDS, MASTERS, PERMUTATIONS, has, reordered};
use crate::rules::Rules;
use quorumlock::quorum::{Fence, Raised, Stored};

/// The model of `N` attempts under the rules `R`.
pub(super) struct Fences<R: Rules, const N: usize> {
    machines: Machines<Attempt<R::Fencing>, R>,
    bounds: FenceBounds,
    /// All permutations of the attempts, for symmetry reduction.
    orders: Vec<[usize; N]>,
}

/// A transition. Where there are two fields, they index an attempt and a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// An attempt sends its SET to all masters.
    Begins(u8),
    /// A master executes a SET.
    Sets(u8, u8),
    /// A late or duplicate SET arrives; its reply is not read.
    SetsLate(u8, u8),
    /// The attempt receives a grant.
    ReceivesGrant(u8, u8),
    /// A master executes a second-round raise.
    Raises(u8, u8),
    ReceivesRaise(u8, u8),
    /// A master executes a background raise.
    Spreads(u8, u8),
    ReceivesSpread(u8, u8),
    /// A master's key expires or is deleted.
    Ends(u8),
    /// A master loses all its data.
    LosesData(u8),
}

impl<R: Rules, const N: usize> Fences<R, N> {
    pub(super) fn new(bounds: FenceBounds) -> Self {
        // The permutations of three elements that fix every index from N on.
        let is_fixed =
            |permutation: &&[u8; 3]| (N..3).all(|place| usize::from(permutation[place]) == place);
        let order = |permutation: &[u8; 3]| std::array::from_fn(|place| permutation[place].into());
        Self {
            machines: Machines::new(Attempt::new()),
            bounds,
            orders: PERMUTATIONS.iter().filter(is_fixed).map(order).collect(),
        }
    }

    fn status(&self, state: &State<N>, attempt: u8) -> &Status {
        self.machines.status(state.attempts[usize::from(attempt)])
    }

    fn attempts() -> impl Iterator<Item = u8> {
        (0..u8::MAX).take(N)
    }

    /// Counts the attempts that satisfy the predicate.
    fn count(&self, state: &State<N>, is: fn(&Status) -> bool) -> usize {
        Self::attempts()
            .filter(|attempt| is(self.status(state, *attempt)))
            .count()
    }

    fn steps_between(&self, state: &State<N>, attempt: u8, master: u8, found: &mut Vec<Step>) {
        let at = &state.masters[usize::from(master)];
        let link = &at.links[usize::from(attempt)];
        match link.set {
            Set::None | Set::Done | Set::Denied => {}
            Set::Sent => found.push(Step::Sets(attempt, master)),
            Set::Granted => found.push(Step::ReceivesGrant(attempt, master)),
        }
        let was_carried_out = matches!(link.set, Set::Granted | Set::Done | Set::Denied);
        if was_carried_out && state.late > 0 && at.holder.is_none() {
            found.push(Step::SetsLate(attempt, master));
        }
        match link.raise {
            Raise::None => {}
            Raise::Sent => found.push(Step::Raises(attempt, master)),
            Raise::Raised | Raise::NotOurs | Raise::Passed => {
                found.push(Step::ReceivesRaise(attempt, master))
            }
        }
        match link.spread {
            Raise::None => {}
            Raise::Sent => found.push(Step::Spreads(attempt, master)),
            Raise::Raised | Raise::NotOurs | Raise::Passed => {
                found.push(Step::ReceivesSpread(attempt, master))
            }
        }
    }

    /// Whether the attempt has a valid token with the durability that the bounds require.
    fn is_durable(&self, state: &State<N>, attempt: u8) -> bool {
        let status = self.status(state, attempt);
        status.is_valid && status.durability >= self.bounds.durability.map_or(0, usize::from)
    }

    /// Whether the attempt has failed, or was denied by a quorum without knowing it.
    fn has_failed(&self, state: &State<N>, attempt: u8) -> bool {
        let denied = |at: &&Master<N>| at.links[usize::from(attempt)].set == Set::Denied;
        self.status(state, attempt).is_over
            || state.masters.iter().filter(denied).count() > MASTERS / 2
    }

    /// Feeds an input to an attempt and sends the resulting requests.
    fn feed(&mut self, after: &mut Successor<State<N>>, attempt: u8, input: Input) {
        let was_valid = self.status(&after.state, attempt).is_valid;
        let id = &mut after.state.attempts[usize::from(attempt)];
        let output;
        (*id, output) = self.machines.feed(*id, input);
        for master in MASTER_IDS {
            let link = after.state.link(attempt, master);
            if has(output.raises, master) {
                link.raise = Raise::Sent;
            }
            if has(output.spreads, master) {
                link.spread = Raise::Sent;
            }
        }
        self.normalize(&mut after.state, attempt);
        let status = *self.status(&after.state, attempt);
        if status.is_valid && !was_valid {
            let is_second = matches!(input, Input::Raised(_));
            after.happened.note_if(is_second, CoverageEvent::Raised);
            self.judge(after, attempt);
        }
    }

    /// Drops placements that no token can rely on and replies that will not be read.
    fn normalize(&self, state: &mut State<N>, attempt: u8) {
        let status = *self.status(state, attempt);
        for master in MASTER_IDS {
            let link = state.link(attempt, master);
            if status.is_over {
                (link.granted, link.latest, link.relies) = (None, 0, 0);
                if link.set == Set::Granted {
                    link.set = Set::Done;
                }
                if link.raise != Raise::Sent {
                    link.raise = Raise::None;
                }
            } else if status.number != 0 {
                if link.raise != Raise::Sent {
                    link.latest = 0;
                }
                if !has(status.used, master) {
                    link.relies = 0;
                }
            }
            state.master(master).renumber_placements();
        }
    }

    /// Executes a fenced SET. Returns the new counter, or `None` if it is denied.
    fn place(state: &mut State<N>, attempt: u8, master: u8) -> Option<Fence> {
        let at = state.master(master);
        let mut stored = at.stored();
        let counters = Stored::grant(&mut stored, &attempt)?;
        at.store(stored);
        at.links[usize::from(attempt)].latest = at.placements() + 1;
        counters.first().copied()
    }

    fn set(&mut self, after: &mut Successor<State<N>>, attempt: u8, master: u8) {
        let granted = Self::place(&mut after.state, attempt, master);
        let link = after.state.link(attempt, master);
        if granted.is_some() {
            (link.set, link.granted, link.relies) = (Set::Granted, granted, link.latest);
            self.normalize(&mut after.state, attempt);
        } else if self.bounds.delayed_refusals {
            link.set = Set::Denied;
            after.happened.note(CoverageEvent::Denied);
        } else {
            link.set = Set::Done;
            after.happened.note(CoverageEvent::Denied);
            self.feed(after, attempt, Input::Denied(master));
        }
    }

    fn raise(&mut self, after: &mut Successor<State<N>>, attempt: u8, master: u8) {
        let number = self.number(&after.state, attempt);
        let at = after.state.master(master);
        let mut stored = at.stored();
        let answer = Stored::raise::<R::Fencing>(&mut stored, &attempt, &number);
        at.store(stored);
        let link = &mut at.links[usize::from(attempt)];
        link.raise = Raise::None;
        after
            .happened
            .note_if(answer != Raised::Raised, CoverageEvent::Refused);
        match answer {
            Raised::Raised => {
                (link.raise, link.relies) = (Raise::Raised, link.latest);
                self.normalize(&mut after.state, attempt);
            }
            Raised::NotOurs | Raised::Passed if self.bounds.delayed_refusals => {
                link.raise = if answer == Raised::Passed {
                    Raise::Passed
                } else {
                    Raise::NotOurs
                };
                self.normalize(&mut after.state, attempt);
            }
            Raised::NotOurs => self.feed(after, attempt, Input::NotOurs(master)),
            Raised::Passed => self.feed(after, attempt, Input::Passed(master)),
        }
    }

    /// The attempt's fencing token, as the argument of a raise for its only resource.
    fn number(&self, state: &State<N>, attempt: u8) -> Vec<(usize, Fence)> {
        let number = Fence::new(self.status(state, attempt).number.into());
        number.map(|number| (0, number)).into_iter().collect()
    }
}

impl<R: Rules, const N: usize> World for Fences<R, N> {
    type State = State<N>;
    type Key = [u64; 4];
    type Step = Step;
    type Property = Property;

    fn first(&self) -> State<N> {
        let master = |counter: u8| Master {
            holder: None,
            counter: Fence::new(counter.into()),
            links: [InFlight::default(); N],
        };
        State {
            masters: self.bounds.counters.map(master),
            attempts: [0; N],
            earlier: [0; N],
            exposed: [false; N],
            late: self.bounds.late,
            losses: self.bounds.losses,
        }
    }

    fn steps(&self, state: &State<N>, found: &mut Vec<Step>) {
        let over = Self::attempts()
            .filter(|attempt| self.has_failed(state, *attempt))
            .count();
        let decided = over + self.count(state, |status| status.is_valid);
        if decided == N || N - over < 2 {
            // Every property compares two tokens, so none can be violated from here.
            return;
        }
        let busy = self.count(state, |status| status.has_begun && !status.is_over);
        for attempt in Self::attempts() {
            if self.status(state, attempt).has_begun {
                MASTER_IDS
                    .into_iter()
                    .for_each(|m| self.steps_between(state, attempt, m, found));
            } else if busy < 2 {
                found.push(Step::Begins(attempt));
            }
        }
        for master in MASTER_IDS {
            if state.masters[usize::from(master)].holder.is_some() {
                found.push(Step::Ends(master));
            }
            if state.losses > 0 {
                found.push(Step::LosesData(master));
            }
        }
    }

    fn after(&mut self, state: &State<N>, step: Step) -> Successor<State<N>> {
        let mut after = Successor::from(state);
        match step {
            Step::Begins(attempt) => {
                let valid = Self::attempts().filter(|other| self.is_durable(state, *other));
                after.state.earlier[usize::from(attempt)] = valid.fold(0, |all, a| all | 1 << a);
                for master in MASTER_IDS {
                    after.state.link(attempt, master).set = Set::Sent;
                }
                self.feed(&mut after, attempt, Input::Begins);
            }
            Step::Sets(attempt, master) => self.set(&mut after, attempt, master),
            Step::SetsLate(attempt, master) => {
                after.happened.note(CoverageEvent::Late);
                after.state.late -= 1;
                Self::place(&mut after.state, attempt, master);
                self.normalize(&mut after.state, attempt);
            }
            Step::ReceivesGrant(attempt, master) => {
                let link = after.state.link(attempt, master);
                let counter = link.granted.take().map_or(0, attempt::narrow);
                link.set = Set::Done;
                self.feed(&mut after, attempt, Input::Granted(master, counter));
            }
            Step::Raises(attempt, master) => self.raise(&mut after, attempt, master),
            Step::ReceivesRaise(attempt, master) => {
                let reply = match std::mem::take(&mut after.state.link(attempt, master).raise) {
                    Raise::NotOurs => Input::NotOurs,
                    Raise::Passed => Input::Passed,
                    _ => Input::Raised,
                };
                self.feed(&mut after, attempt, reply(master));
            }
            Step::Spreads(attempt, master) => {
                let number = self.number(state, attempt);
                let at = after.state.master(master);
                let mut stored = at.stored();
                let reply = Stored::spread(&mut stored, &number);
                at.store(stored);
                at.links[usize::from(attempt)].spread = match reply {
                    // The reply affects nothing but the durability.
                    _ if self.bounds.durability.is_none() => Raise::None,
                    Raised::Raised => Raise::Raised,
                    Raised::NotOurs | Raised::Passed => Raise::Passed,
                };
            }
            Step::ReceivesSpread(attempt, master) => {
                let reply = std::mem::take(&mut after.state.link(attempt, master).spread);
                self.feed(
                    &mut after,
                    attempt,
                    Input::Spread(master, reply == Raise::Raised),
                );
            }
            Step::Ends(master) => after.state.master(master).holder = None,
            Step::LosesData(master) => {
                after.state.losses -= 1;
                for (attempt, exposed) in Self::attempts().zip(&mut after.state.exposed) {
                    *exposed |=
                        self.bounds.durability.is_some() && !self.is_durable(state, attempt);
                }
                let at = after.state.master(master);
                (at.holder, at.counter) = (None, None);
            }
        }
        after
    }

    /// The smallest packing over all permutations of masters and attempts.
    fn key(&mut self, state: &State<N>) -> [u64; 4] {
        let mut least = [u64::MAX; 4];
        for order in &self.orders {
            let packed = state.masters.map(|master| master.packed(order));
            for permutation in 0..PERMUTATIONS.len() {
                let masters: [u64; MASTERS] = reordered(&packed, permutation);
                if !masters.is_sorted() || masters[..] > least[..MASTERS] {
                    continue;
                }
                // The budgets, then 20 bits per attempt: 16 for its machine, 3 for `earlier` and 1
                // for `exposed`.
                let mut rest = u64::from(state.late << 2 | state.losses);
                for attempt in order {
                    let earlier = state.earlier[*attempt];
                    let earlier = order
                        .iter()
                        .rev()
                        .fold(0, |all, other| all << 1 | u64::from(earlier >> other & 1));
                    let id = self
                        .machines
                        .permuted(state.attempts[*attempt], permutation);
                    rest = rest << 19 | u64::from(id) << 3 | earlier;
                    rest = rest << 1 | u64::from(state.exposed[*attempt]);
                }
                let [first, second, third] = masters;
                least = least.min([first, second, third, rest]);
            }
        }
        least
    }

    fn describe(&mut self, state: &State<N>, step: Step) -> String {
        self.describe_step(state, step)
    }
}
