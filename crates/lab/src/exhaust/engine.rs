//! Breadth first through every state that can be reached: the first way to a break is a shortest one.
//!
//! It knows no locks: a [`World`] says what can happen, and judges it. Of each state it keeps a key of
//! a few words, and from which state it was reached: some 50 bytes in all, and twice that for a moment
//! when the list grows. The states themselves live only until their steps have been taken.

use super::report::{Counts, Happened, Promise};
use indexmap::IndexMap;
use indexmap::map::Entry;
use std::hash::Hash;

/// What is searched: a first state, the steps from each, and what to think of them.
pub(super) trait World {
    /// Everything on which the future depends.
    type State: Clone;
    /// A state as plain numbers, the same for all that differ only in names.
    type Key: Copy + Eq + Hash;
    /// Something that can happen.
    type Step: Copy;
    /// Names a property that can be violated.
    type Property: Copy + Eq;

    fn first(&self) -> Self::State;
    /// Adds everything that can happen next to the list.
    fn steps(&self, state: &Self::State, found: &mut Vec<Self::Step>);
    fn after(
        &mut self,
        state: &Self::State,
        step: Self::Step,
    ) -> After<Self::State, Self::Property>;
    /// Called once for each new state, to check costly invariants or deduplicate its parts.
    fn visit(&mut self, _state: &mut Self::State) -> Option<Self::Property> {
        None
    }
    fn key(&mut self, state: &Self::State) -> Self::Key;
    /// The step as a sentence, in the names of this state.
    fn told(&mut self, state: &Self::State, step: Self::Step) -> String;
}

/// What a step leads to.
#[derive(Clone, Copy, Debug)]
pub(super) struct After<S, P = Promise> {
    pub(super) state: S,
    /// What it brought about, for the count of what was tried.
    pub(super) happened: Happened,
    pub(super) broken: Option<P>,
}

impl<S: Clone, P> After<S, P> {
    /// Nothing has happened yet.
    pub(super) fn from(state: &S) -> Self {
        Self {
            state: state.clone(),
            happened: Happened::default(),
            broken: None,
        }
    }
}

/// What a search found.
#[derive(Debug)]
pub(super) struct Found<P = Promise> {
    pub(super) states: u64,
    /// The most steps that a state is away from the first one.
    pub(super) depth: u32,
    pub(super) counts: Counts,
    /// For each promise that was broken a shortest way there.
    pub(super) broken: Vec<(P, Vec<String>)>,
    /// Nothing is left to look at.
    pub(super) is_complete: bool,
}

/// How many states are found between two reports of the progress.
const REPORTED: u32 = 1 << 16;

/// Searches everything, or until all of these promises are broken, if there are any.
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
        for (place, state) in &level {
            search.look_at(*place, state, &mut next, progress);
            if !until.is_empty() && until.iter().all(|promise| search.has_broken(*promise)) {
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
    /// The states in the order in which they were found, each with the place of the one before it.
    known: IndexMap<W::Key, u32, foldhash::fast::FixedState>,
    found: Found<W::Property>,
    steps: Vec<W::Step>,
}

impl<W: World> Search<'_, W> {
    /// Takes every step from this state, and keeps the states that nobody had found.
    fn look_at(
        &mut self,
        place: u32,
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
            if let Some(promise) = after.broken.filter(|promise| !self.has_broken(*promise)) {
                let (mut way, last) = self.way_to(place);
                walk(self.world, last, &mut way, |_, after| {
                    after.broken == Some(promise)
                });
                self.found.broken.push((promise, way));
            }
            let fresh = number(self.known.len());
            if let Entry::Vacant(vacant) = self.known.entry(self.world.key(&after.state)) {
                vacant.insert(place);
                if let Some(promise) = self.world.visit(&mut after.state)
                    && !self.has_broken(promise)
                {
                    let (way, _) = self.way_to(fresh);
                    self.found.broken.push((promise, way));
                }
                next.push((fresh, after.state));
                if fresh.is_multiple_of(REPORTED) {
                    progress(fresh.into());
                }
            }
        }
        self.found.states = self.known.len() as u64;
        self.steps = steps;
    }

    fn has_broken(&self, promise: W::Property) -> bool {
        self.found.broken.iter().any(|(other, _)| *other == promise)
    }

    /// Describes a shortest path to this state, and returns the state.
    ///
    /// Keys do not say who is called what: the way is walked once more, with names that stay.
    fn way_to(&mut self, end: u32) -> (Vec<String>, W::State) {
        let mut keys = Vec::new();
        let mut place = end;
        while let Some((key, before)) = self.known.get_index(place as usize)
            && place != 0
        {
            keys.push(*key);
            place = *before;
        }
        let mut way = Vec::with_capacity(keys.len() + 1);
        let mut state = self.world.first();
        for key in keys.into_iter().rev() {
            let leads_there = |world: &mut W, after: &After<_, _>| world.key(&after.state) == key;
            state = walk(self.world, state, &mut way, leads_there);
        }
        (way, state)
    }
}

/// Takes the first step that leads where it should, and tells it.
fn walk<W: World>(
    world: &mut W,
    state: W::State,
    way: &mut Vec<String>,
    leads_there: impl Fn(&mut W, &After<W::State, W::Property>) -> bool,
) -> W::State {
    let mut steps = Vec::new();
    world.steps(&state, &mut steps);
    for step in steps {
        let after = world.after(&state, step);
        if leads_there(world, &after) {
            way.push(world.told(&state, step));
            return after.state;
        }
    }
    unreachable!("a state that was reached by no step")
}

fn number(place: usize) -> u32 {
    u32::try_from(place).unwrap_or_else(|_| unreachable!("no memory has room for 2^32 states"))
}
