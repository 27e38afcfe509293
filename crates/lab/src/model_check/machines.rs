//! Interns the states of the library's machines and memoizes their transitions.
//!
//! A search visits a machine's few thousand states millions of times, so the real machine runs only
//! once per pair of state and input. States are compared by their `Debug` output.

use super::symmetry::{PERMUTATIONS, Permutation};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::marker::PhantomData;

/// A client's state machines and their driver, under the rules `R`.
pub(super) trait Machine<R>: Clone + Debug {
    type Input: Input;
    /// The requests and events that one input causes.
    type Output: Copy;
    /// The observable state.
    type Status: Copy;

    fn feed(&mut self, input: Self::Input) -> Self::Output;
    fn status(&self) -> Self::Status;
}

/// An event for a client.
pub(super) trait Input: Copy {
    /// The number of distinct inputs.
    const COUNT: usize;
    /// A unique index below `COUNT`.
    fn code(self) -> usize;
    /// The input with the masters permuted.
    fn permuted(self, permutation: Permutation) -> Self;
}

/// The index of an interned state.
pub(super) type StateId = u16;

/// All states of a machine that were reached.
pub(super) struct Machines<M: Machine<R>, R> {
    all: Vec<Entry<M, M::Status, M::Input>>,
    known: BTreeMap<String, StateId>,
    /// Memoized transitions, indexed by state and input.
    steps: Vec<Option<(StateId, M::Output)>>,
    rules: PhantomData<fn() -> R>,
}

struct Entry<M, F, I> {
    machine: M,
    status: F,
    /// The state and the input from which it was first reached; none for the first one.
    origin: Option<(StateId, I)>,
    /// This state under each permutation of the masters, computed lazily.
    permuted: [Option<StateId>; PERMUTATIONS.len()],
}

impl<M: Machine<R>, R> Machines<M, R> {
    /// Interns `first` as state zero. It must be symmetric in the masters.
    pub(super) fn new(first: M) -> Self {
        let mut machines = Self {
            all: Vec::new(),
            known: BTreeMap::new(),
            steps: Vec::new(),
            rules: PhantomData,
        };
        machines.intern(first, None);
        machines
    }

    /// Returns the next state and the output for `input`.
    pub(super) fn feed(&mut self, id: StateId, input: M::Input) -> (StateId, M::Output) {
        let step = usize::from(id) * M::Input::COUNT + input.code();
        if let Some(known) = self.steps[step] {
            return known;
        }
        let mut machine = self.all[usize::from(id)].machine.clone();
        let output = machine.feed(input);
        let after = self.intern(machine, Some((id, input)));
        self.steps[step] = Some((after, output));
        (after, output)
    }

    /// The state with the masters permuted.
    pub(super) fn permuted(&mut self, id: StateId, permutation: Permutation) -> StateId {
        let entry = &self.all[usize::from(id)];
        if let Some(known) = entry.permuted[permutation] {
            return known;
        }
        let permuted = match entry.origin {
            None => id,
            Some((before, input)) => {
                let before = self.permuted(before, permutation);
                self.feed(before, input.permuted(permutation)).0
            }
        };
        self.all[usize::from(id)].permuted[permutation] = Some(permuted);
        permuted
    }

    pub(super) fn status(&self, id: StateId) -> &M::Status {
        &self.all[usize::from(id)].status
    }

    fn intern(&mut self, machine: M, origin: Option<(StateId, M::Input)>) -> StateId {
        let Ok(next) = StateId::try_from(self.all.len()) else {
            unreachable!("too many machine states for a u16 index");
        };
        let id = *self.known.entry(format!("{machine:?}")).or_insert(next);
        if id == next {
            self.all.push(Entry {
                status: machine.status(),
                machine,
                origin,
                permuted: [None; PERMUTATIONS.len()],
            });
            let steps = self.all.len() * M::Input::COUNT;
            self.steps.resize(steps, None);
        }
        id
    }
}
