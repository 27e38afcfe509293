//! Breadth-first search of all reachable states, so counterexamples are as short as possible.
//!
//! The engine knows nothing about locks; a [`World`] supplies transitions and properties. For each
//! state it keeps only a compact key and the parent's index: about 50 bytes, briefly twice that
//! while the table grows. Full states are dropped once they have been expanded.

use super::report::{Counts, Coverage, Property};
use indexmap::IndexMap;
use indexmap::map::Entry;
use std::hash::Hash;

/// A model: its initial state, transitions and properties.
pub(super) trait World {
    /// Everything that can affect later transitions.
    type State: Clone;
    /// A compact encoding that is equal for symmetric states.
    type Key: Copy + Eq + Hash;
    /// A transition of the model.
    type Step: Copy;
    /// Names a property that can be violated.
    type Property: Copy + Eq;

    /// The initial state.
    fn first(&self) -> Self::State;
    /// Appends the enabled transitions to `found`.
    fn steps(&self, state: &Self::State, found: &mut Vec<Self::Step>);
    /// Takes a transition.
    fn after(
        &mut self,
        state: &Self::State,
        step: Self::Step,
    ) -> Successor<Self::State, Self::Property>;
    /// Called once for each new state, to check costly invariants or deduplicate its parts.
    fn visit(&mut self, _state: &mut Self::State) -> Option<Self::Property> {
        None
    }
    fn key(&mut self, state: &Self::State) -> Self::Key;
    /// One line of a counterexample.
    fn describe(&mut self, state: &Self::State, step: Self::Step) -> String;
}

/// The result of a transition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Successor<S, P = Property> {
    pub(super) state: S,
    /// The coverage events that it triggered.
    pub(super) happened: Coverage,
    pub(super) broken: Option<P>,
}

impl<S: Clone, P> Successor<S, P> {
    pub(super) fn from(state: &S) -> Self {
        Self {
            state: state.clone(),
            happened: Coverage::default(),
            broken: None,
        }
    }
}

/// The result of a search.
#[derive(Debug)]
pub(super) struct Found<P = Property> {
    pub(super) states: u64,
    /// The largest distance, in steps, from the initial state.
    pub(super) depth: u32,
    pub(super) counts: Counts,
    /// A shortest counterexample for each violated property.
    pub(super) broken: Vec<(P, Vec<String>)>,
    /// Whether every reachable state was explored.
    pub(super) is_complete: bool,
}

/// The number of new states between progress reports.
const PROGRESS_INTERVAL: u32 = 1 << 16;

/// Explores every state. If `until` is not empty, stops once all its properties are violated.
pub(super) fn search<W: World>(
    world: &mut W,
    until: &[W::Property],
    progress: &mut dyn FnMut(u64),
) -> Found<W::Property> {
    let mut search = Search {
        known: IndexMap::default(),
        found: Found {
            states: 0,
            depth: 0,
            counts: Counts::default(),
            broken: Vec::new(),
            is_complete: false,
        },
        steps: Vec::new(),
        world,
    };
    let first = search.world.first();
    search.known.insert(search.world.key(&first), 0);
    let mut level = vec![(0, first)];
    while !level.is_empty() {
        let mut next = Vec::new();
        for (index, state) in &level {
            search.expand(*index, state, &mut next, progress);
            if !until.is_empty() && until.iter().all(|property| search.has_broken(*property)) {
                return search.found;
            }
        }
        search.found.depth += u32::from(!next.is_empty());
        level = next;
    }
    search.found.is_complete = true;
    search.found
}

struct Search<'a, W: World> {
    world: &'a mut W,
    /// States in discovery order, each with its parent's index.
    known: IndexMap<W::Key, u32, foldhash::fast::FixedState>,
    found: Found<W::Property>,
    steps: Vec<W::Step>,
}

impl<W: World> Search<'_, W> {
    /// Takes every transition from `state` and adds the new states to `next`.
    fn expand(
        &mut self,
        index: u32,
        state: &W::State,
        next: &mut Vec<(u32, W::State)>,
        progress: &mut dyn FnMut(u64),
    ) {
        let mut steps = std::mem::take(&mut self.steps);
        steps.clear();
        self.world.steps(state, &mut steps);
        for step in &steps {
            let mut after = self.world.after(state, *step);
            self.found.counts.note(after.happened);
            if let Some(property) = after.broken.filter(|property| !self.has_broken(*property)) {
                let (mut path, last) = self.path_to(index);
                walk(self.world, last, &mut path, |_, after| {
                    after.broken == Some(property)
                });
                self.found.broken.push((property, path));
            }
            let new_index = number(self.known.len());
            if let Entry::Vacant(vacant) = self.known.entry(self.world.key(&after.state)) {
                vacant.insert(index);
                if let Some(property) = self.world.visit(&mut after.state)
                    && !self.has_broken(property)
                {
                    let (path, _) = self.path_to(new_index);
                    self.found.broken.push((property, path));
                }
                next.push((new_index, after.state));
                if new_index.is_multiple_of(PROGRESS_INTERVAL) {
                    progress(new_index.into());
                }
            }
        }
        self.found.states = self.known.len() as u64;
        self.steps = steps;
    }

    fn has_broken(&self, property: W::Property) -> bool {
        self.found
            .broken
            .iter()
            .any(|(other, _)| *other == property)
    }

    /// Describes a shortest path to state `end`, and returns that state.
    ///
    /// Keys erase the identities of masters and clients, so the path is replayed to name them
    /// consistently.
    fn path_to(&mut self, end: u32) -> (Vec<String>, W::State) {
        let mut keys = Vec::new();
        let mut index = end;
        while let Some((key, before)) = self.known.get_index(index as usize)
            && index != 0
        {
            keys.push(*key);
            index = *before;
        }
        let mut path = Vec::with_capacity(keys.len() + 1);
        let mut state = self.world.first();
        for key in keys.into_iter().rev() {
            let is_target = |world: &mut W, after: &Successor<_, _>| world.key(&after.state) == key;
            state = walk(self.world, state, &mut path, is_target);
        }
        (path, state)
    }
}

/// Takes the first transition that satisfies the predicate, and appends its description.
fn walk<W: World>(
    world: &mut W,
    state: W::State,
    path: &mut Vec<String>,
    is_target: impl Fn(&mut W, &Successor<W::State, W::Property>) -> bool,
) -> W::State {
    let mut steps = Vec::new();
    world.steps(&state, &mut steps);
    for step in steps {
        let after = world.after(&state, step);
        if is_target(world, &after) {
            path.push(world.describe(&state, step));
            return after.state;
        }
    }
    unreachable!("every recorded state is reachable from its parent")
}

fn number(index: usize) -> u32 {
    u32::try_from(index).unwrap_or_else(|_| unreachable!("2^32 states do not fit in memory"))
}
