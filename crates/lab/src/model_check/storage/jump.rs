//! A model of the jump to the clock, for one name on three masters, any of which may lose its data.
//!
//! Two attempts, the restoration of the name and the repair of a master interleave, each with one
//! step for each master. The clock advances at each loss, by more than all tokens since the last.
//! The quarantine is assumed, so no attempt spans a loss; a restoration or repair can.

use super::super::engine::{Successor, World, search};
use quorumlock::quorum::{CounterReading, Fence, Restoration, RestoreStep};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    NoJump,
    /// A repair records `complete`, although the name may have survived nowhere.
    NoFloor,
    /// A later repair or restoration ignores the floor of its sources.
    FloorNotCopied,
    /// What was read before a master's loss is written after it.
    SpansLoss,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Master {
    counter: u8,
    /// The floor in its repair record; `None` if it is not repaired.
    floor: Option<u8>,
    is_noted: bool,
}

/// A restoration or repair: what it has read, and the masters that it may still write to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Recovery {
    read: [Option<Master>; 3],
    clock: u8,
    targets: [bool; 3],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Attempt {
    /// The counter that it has moved each master to; zero if it has no grant there.
    counters: [u8; 3],
    token: u8,
    /// The highest token that was issued before it began.
    after: u8,
    is_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    masters: [Master; 3],
    attempts: [Attempt; 2],
    recovery: Option<Recovery>,
    issued: u8,
    clock: u8,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Request(usize),
    Lose,
    Read,
    Restore,
    Repair,
}

/// How far the clock advances in a quarantine.
const QUARANTINE: u8 = 8;

struct Model {
    flaw: Flaw,
    losses: u8,
    attempts: usize,
}

impl Model {
    /// A grant or a raise. Returns whether it completes a token that is too low.
    fn request(state: &mut State, index: usize, to: usize) -> Option<bool> {
        let (master, own) = (&mut state.masters[to], &mut state.attempts[index]);
        let grants = own.counters.iter().filter(|counter| **counter > 0).count();
        if own.is_over || master.floor.is_none() && !master.is_noted {
            return None;
        }
        match own.counters[to] {
            0 if grants < 2 => {
                own.after = if grants == 0 { state.issued } else { own.after };
                master.counter += 1;
                own.token = own
                    .token
                    .max(master.counter)
                    .max(master.floor.unwrap_or(0) + 1);
            }
            1.. if grants == 2 && master.counter < own.token => master.counter = own.token,
            _ => return None,
        }
        own.counters[to] = master.counter;
        if own
            .counters
            .iter()
            .filter(|counter| **counter == own.token)
            .count()
            < 2
        {
            return Some(false);
        }
        let is_low = own.token <= own.after || own.token == state.issued;
        state.issued = state.issued.max(own.token);
        *own = Attempt {
            is_over: true,
            ..Attempt::default()
        };
        Some(is_low)
    }

    fn recover(&self, state: &mut State, to: usize, is_repair: bool) -> Option<()> {
        let recovery = state.recovery.take().filter(|it| it.targets[to])?;
        let (mut restoration, mut floor) = (Restoration::new(3), 0);
        for (index, read) in (0..3).filter_map(|index| Some((index, recovery.read[index]?))) {
            let reading = match read.floor.is_some() || read.is_noted && !is_repair {
                true => CounterReading::Whole,
                false => CounterReading::Forgot,
            };
            restoration.handle_reading(index, reading(Fence::new(read.counter.into())));
            floor = floor.max(
                read.floor
                    .filter(|_| self.flaw != Flaw::FloorNotCopied)
                    .unwrap_or(0),
            );
        }
        let highest = match restoration.step() {
            RestoreStep::Wait => return None,
            RestoreStep::Raise(highest) => highest,
            RestoreStep::MayRepeat(highest) => {
                floor = floor.max(if self.flaw == Flaw::NoJump {
                    0
                } else {
                    recovery.clock
                });
                highest
            }
        };
        let master = &mut state.masters[to];
        master.counter = master
            .counter
            .max(u8::try_from(highest.map_or(0, Fence::number)).ok()?);
        if is_repair {
            master.floor = Some(if self.flaw == Flaw::NoFloor { 0 } else { floor });
        } else {
            (master.counter, master.is_noted) = (master.counter.max(floor), true);
        }
        Some(())
    }

    fn perform(&self, state: &mut State, (action, to): (Action, usize)) -> Option<bool> {
        match action {
            Action::Request(index) => return Self::request(state, index, to),
            Action::Lose => {
                let is_idle = state.attempts.iter().all(|attempt| attempt.token == 0);
                (is_idle && state.clock < self.losses * QUARANTINE).then_some(())?;
                (state.masters[to], state.clock) = (Master::default(), state.clock + QUARANTINE);
                if let Some(recovery) = &mut state.recovery {
                    recovery.targets[to] &= self.flaw == Flaw::SpansLoss;
                }
            }
            Action::Read => {
                let targets = state
                    .masters
                    .map(|master| master.floor.is_none() || self.flaw == Flaw::SpansLoss);
                let new = Recovery {
                    clock: state.clock,
                    targets,
                    ..Recovery::default()
                };
                let recovery = state.recovery.get_or_insert(new);
                (recovery.targets.contains(&true) && recovery.read[to].is_none()).then_some(())?;
                recovery.read[to] = Some(state.masters[to]);
            }
            Action::Restore => self.recover(state, to, false)?,
            Action::Repair => self.recover(state, to, true)?,
        }
        Some(false)
    }

    fn holds(mut self) -> bool {
        let found = search(&mut self, &[()], &mut |_| {});
        println!(
            "{:?}: {} states, {:?}",
            self.flaw, found.states, found.broken
        );
        found.broken.is_empty()
    }
}

impl World for Model {
    type State = State;
    type Key = State;
    type Step = (Action, usize);
    type Property = ();

    fn first(&self) -> State {
        State {
            masters: [2, 2, 0].map(|counter| Master {
                counter,
                floor: Some(0),
                is_noted: false,
            }),
            attempts: [0, 1].map(|index| Attempt {
                is_over: index >= self.attempts,
                ..Attempt::default()
            }),
            recovery: None,
            issued: 2,
            clock: 0,
        }
    }

    fn steps(&self, state: &State, found: &mut Vec<Self::Step>) {
        use Action::{Lose, Read, Repair, Request, Restore};
        if state.attempts.iter().any(|attempt| !attempt.is_over) {
            let actions = (0..2).map(Request).chain([Lose, Read, Restore, Repair]);
            let steps = actions.flat_map(|action| [0, 1, 2].map(|master| (action, master)));
            found.extend(steps.filter(|step| self.perform(&mut { *state }, *step).is_some()));
        }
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

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn tokens_grow_after_any_losses_only_with_every_rule() {
    let model = |flaw| Model {
        flaw,
        losses: 2,
        attempts: 2,
    };
    assert!(
        Model {
            losses: 3,
            attempts: 1,
            ..model(Flaw::None)
        }
        .holds()
    );
    assert!(model(Flaw::None).holds());
    for flaw in [
        Flaw::NoJump,
        Flaw::NoFloor,
        Flaw::FloorNotCopied,
        Flaw::SpansLoss,
    ] {
        assert!(!model(flaw).holds(), "{flaw:?}");
    }
}
