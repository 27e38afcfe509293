//! Model checks of bounded fencing storage, its migration, and the repair of a whole master.
//!
//! Two attempts on one name each use any two of three masters. Grants, raises, expiry, a
//! neighbour's grant, and the steps of migration and repair interleave freely. Tokens must differ,
//! and exceed those issued before the attempt began. The lock key is left out, which only adds
//! behaviours; the quarantine is assumed, so no attempt spans a data loss.
//!
//! In bounded storage (`docs/counters.md`) a counter expires, and a permanent *floor* remembers the
//! highest token of several resources. A *neighbour* is another resource with the same floor. A
//! *repair* copies counters and floors to a master that lost its data.
#![expect(clippy::print_stdout, reason = "state counts, for `--nocapture`")]

mod counter;
mod jump;
#[cfg(feature = "real")]
mod scripts;

use super::engine::{Successor, World, search};
use counter::Counter;
use quorumlock::quorum::{CopyStage, RepairStep};

/// A deviation from the protocol, which must lead to a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    GrantIgnoresCounter,
    RaiseSkipsFloor,
    /// A raise treats an expired counter as zero, instead of reading the floor.
    ExpiredIsZero,
    MigrationSkipsFloor,
    /// A repair copies the floors before the counters.
    FloorsFirst,
    TooFewSources,
    UnrepairedSource,
    /// A repair resumes where it was after another data loss.
    ProgressSurvivesLoss,
}

#[derive(Clone, Copy, Debug)]
struct Model {
    flaw: Flaw,
    migrates: bool,
    /// Whether the first attempt is by a client of the first release, which ignores floors.
    has_old_client: bool,
    losses: u8,
    /// The number of grants for neighbours; `losses` is that of data losses.
    neighbours: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Attempt {
    #[default]
    Unstarted,
    /// `after` is the highest token that was issued before it began.
    Granted {
        master: u8,
        token: u8,
        after: u8,
    },
    Raising {
        master: u8,
        token: u8,
        after: u8,
    },
    Issued(u8),
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    counters: [Counter; 3],
    /// For a master that needs repair, how far each source has been copied.
    repairs: [Option<[CopyStage; 3]>; 3],
    attempts: [Attempt; 2],
    losses: u8,
    neighbours: u8,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// The next request of this attempt, which is a background raise once it has its token.
    Request(usize),
    Neighbour,
    Expire,
    CreateFloor,
    /// Migrates the counter to bounded storage.
    Bound,
    LoseData,
    Repair,
}

/// The token that the first two masters store initially.
const ISSUED: u8 = 2;

impl Model {
    /// Executes the next request of attempt `index` on master `to`. Returns whether that violates a
    /// property, or `None` if the attempt sends this master nothing now.
    fn request(&self, state: &mut State, index: usize, to: u8) -> Option<bool> {
        let issued = match state.attempts[1 - index] {
            Attempt::Issued(token) => token,
            _ => ISSUED,
        };
        let counter = &mut state.counters[usize::from(to)];
        let hidden = counter.floor.take_if(|_| self.has_old_client && index == 0);
        let mut violated = false;
        let mut issue = |token, after| {
            violated = token <= after || token == issued;
            Attempt::Issued(token)
        };
        state.attempts[index] = match state.attempts[index] {
            Attempt::Unstarted => Attempt::Granted {
                master: to,
                token: counter.grant(self.flaw),
                after: issued,
            },
            Attempt::Granted {
                master,
                token,
                after,
            } if master != to => match counter.grant(self.flaw) {
                second if second == token => issue(token, after),
                second => Attempt::Raising {
                    master: if second < token { to } else { master },
                    token: token.max(second),
                    after,
                },
            },
            Attempt::Raising {
                master,
                token,
                after,
            } if master == to => match counter.raise(token, self.flaw) {
                true => issue(token, after),
                false => Attempt::Refused,
            },
            Attempt::Issued(token) => {
                counter.spread(token);
                Attempt::Issued(token)
            }
            _ => return None,
        };
        counter.floor = counter.floor.or(hidden);
        Some(violated)
    }

    fn repair(&self, state: &mut State, target: usize) -> Option<()> {
        let mut stages = state.repairs[target]?;
        let usable = |source: usize| {
            source != target
                && (state.repairs[source].is_none() || self.flaw == Flaw::UnrepairedSource)
        };
        let sources = [0, 1, 2].map(|source| usable(source).then_some(stages[source]));
        let needed = RepairStep::sources_needed(3) - usize::from(self.flaw == Flaw::TooFewSources);
        state.repairs[target] = match RepairStep::next(&sources, needed) {
            RepairStep::Blocked => return None,
            RepairStep::Complete => None,
            RepairStep::Copy(source, stage) => {
                let (from, to) = (state.counters[source], &mut state.counters[target]);
                if (stage == CopyStage::Floors) != (self.flaw == Flaw::FloorsFirst) {
                    to.floor = to.floor.max(from.floor);
                } else if let Some(value) = from.value.filter(|_| !from.expires) {
                    to.spread(value);
                }
                stages[source] = stage.next(0);
                Some(stages)
            }
        };
        Some(())
    }

    /// Returns whether the step violates a property, or `None` if it is not enabled.
    fn perform(&self, state: &mut State, (action, to): (Action, u8)) -> Option<bool> {
        let master = usize::from(to);
        let counter = &mut state.counters[master];
        let is_open = |attempt: &Attempt| {
            matches!(attempt, Attempt::Granted { .. } | Attempt::Raising { .. })
        };
        match action {
            Action::Request(index) if state.repairs[master].is_none() => {
                return self.request(state, index, to);
            }
            Action::Neighbour => {
                state.neighbours = state.neighbours.checked_sub(1)?;
                counter.floor = Some(counter.floor? + 1);
            }
            Action::Expire if counter.expires => (counter.value, counter.expires) = (None, false),
            Action::CreateFloor if self.migrates => counter.floor = counter.floor.or(Some(0)),
            Action::Bound if self.migrates => counter.bound(self.flaw),
            Action::LoseData if !state.attempts.iter().any(is_open) => {
                state.losses = state.losses.checked_sub(1)?;
                *counter = Counter::default();
                let kept =
                    state.repairs[master].filter(|_| self.flaw == Flaw::ProgressSurvivesLoss);
                state.repairs[master] = kept.or(Some([CopyStage::START; 3]));
            }
            Action::Repair => self.repair(state, master)?,
            _ => return None,
        }
        Some(false)
    }

    fn counterexample(mut self) -> Option<Vec<String>> {
        let mut found = search(&mut self, &[()], &mut |_| {});
        println!("{self:?}: {} states, {:?}", found.states, found.broken);
        found.broken.pop().map(|((), trace)| trace)
    }
}

impl World for Model {
    type State = State;
    type Key = State;
    type Step = (Action, u8);
    type Property = ();

    fn first(&self) -> State {
        State {
            counters: [Some(ISSUED), Some(ISSUED), None].map(|value| Counter {
                value,
                ..Counter::default()
            }),
            repairs: [None; 3],
            attempts: Default::default(),
            losses: self.losses,
            neighbours: self.neighbours,
        }
    }

    fn steps(&self, state: &State, found: &mut Vec<Self::Step>) {
        use Action::{Bound, CreateFloor, Expire, LoseData, Neighbour, Repair, Request};
        if state
            .attempts
            .iter()
            .all(|attempt| matches!(attempt, Attempt::Issued(_) | Attempt::Refused))
        {
            return;
        }
        let actions =
            (0..2)
                .map(Request)
                .chain([Neighbour, Expire, CreateFloor, Bound, LoseData, Repair]);
        let steps = actions.flat_map(|action| [0, 1, 2].map(|master| (action, master)));
        found.extend(steps.filter(|step| self.perform(&mut { *state }, *step).is_some()));
    }

    fn after(&mut self, state: &State, step: Self::Step) -> Successor<State, ()> {
        let mut after = Successor::from(state);
        after.broken = (self.perform(&mut after.state, step) == Some(true)).then_some(());
        after
    }

    fn key(&mut self, state: &State) -> State {
        *state
    }

    fn describe(&mut self, _: &State, step: Self::Step) -> String {
        format!("{step:?}")
    }
}

const MIGRATION: Model = Model {
    flaw: Flaw::None,
    migrates: true,
    has_old_client: false,
    losses: 0,
    neighbours: 1,
};

/// Asserts that `model` is safe, and that each of the flaws breaks it.
fn needs(model: Model, flaws: &[Flaw]) {
    assert_eq!(model.counterexample(), None);
    for &flaw in flaws {
        assert!(
            Model { flaw, ..model }.counterexample().is_some(),
            "{flaw:?}"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn tokens_grow_at_every_point_of_the_migration() {
    needs(
        MIGRATION,
        &[
            Flaw::GrantIgnoresCounter,
            Flaw::RaiseSkipsFloor,
            Flaw::ExpiredIsZero,
            Flaw::MigrationSkipsFloor,
        ],
    );
}

#[test]
fn tokens_grow_across_repairs_beside_a_released_client() {
    let model = Model {
        migrates: false,
        has_old_client: true,
        losses: 3,
        ..MIGRATION
    };
    needs(
        model,
        &[
            Flaw::TooFewSources,
            Flaw::UnrepairedSource,
            Flaw::ProgressSurvivesLoss,
        ],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_repair_can_overlap_the_migration() {
    needs(
        Model {
            losses: 1,
            neighbours: 0,
            ..MIGRATION
        },
        &[Flaw::FloorsFirst],
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_released_client_is_unsafe_after_the_migration() {
    assert!(
        Model {
            has_old_client: true,
            ..MIGRATION
        }
        .counterexample()
        .is_some()
    );
}
