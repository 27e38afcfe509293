//! Model checks of a sole master with two clients: users without `INFO`, an evicted ledger, and the end
//! of an objection.
//!
//! The model runs the shipped `Admission`, `MarkerEditor` and `Remembered`, like that of three masters
//! in `admission`. With one master it needs no reduction of the states, so it can have the real markers
//! and their times. A lock lasts two ticks, and a roll call one.
//!
//! Its clients do not subscribe, so its roll calls end after their fixed time. [`presence`] has those
//! that wait for the holders.
//!
//! Each claim must hold under all rules, and fail when its rule is removed.
#![expect(clippy::print_stdout, reason = "state counts, for `--nocapture`")]

mod presence;
mod process;
mod reclaim;
mod time;
mod world;

use super::admission::without;
use super::engine::{self, Successor, World};
use quorumlock::quorum::{Full, MarkerState, Origin, Rules};
use time::server_time;
use world::{Fault, Key, Server, State, T};

without! {
    NoRecordedScript: RECORDED_SCRIPT;
    NoKnownScript: KNOWN_SCRIPT;
    NoLedgerRollCall: LEDGER_ROLL_CALL;
    EternalObjection: OBJECTION_EXPIRES;
    IgnoresPredecessor: AWAITS_PREDECESSOR;
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    has_info: [bool; 2],
    has_replica: bool,
    evicts: bool,
    /// Whether a holder finishes its checks within a tick. Otherwise it may be frozen.
    holders_run: bool,
    faults: &'static [Fault],
    max_faults: u8,
    ticks: u8,
    claim: Claim,
}

const DEFAULTS: Bounds = Bounds {
    has_info: [true; 2],
    has_replica: false,
    evicts: false,
    holders_run: false,
    faults: &[],
    max_faults: 1,
    ticks: 3,
    claim: Claim::OneHolder,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    OneHolder,
    /// No client that knew the previous process counts a new one while a lost lock can be valid.
    PredecessorIsAwaited,
    /// No quarantine begins once clients can see that every lost lock has expired.
    NoNeedlessQuarantine,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Admit(usize),
    Lock(usize),
    Check(usize),
    Strike(Fault),
    Tick,
}

struct Model<R: Rules> {
    bounds: Bounds,
    first: State<R>,
    /// A fault has hit a held lock.
    was_threatened: bool,
    /// The other client has got the lock after a fault.
    has_recovered: bool,
}

impl<R: Rules> World for Model<R> {
    type State = State<R>;
    type Key = Key;
    type Step = Step;
    type Property = Claim;

    fn first(&self) -> State<R> {
        self.first.clone()
    }

    fn steps(&self, state: &State<R>, found: &mut Vec<Step>) {
        let mut may_tick = state.now < self.first.now + self.bounds.ticks;
        for (c, client) in state.clients.iter().enumerate() {
            let before = found.len();
            found.extend(state.has_admission_step(c).then_some(Step::Admit(c)));
            found.extend(state.has_due_check(c).then_some(Step::Check(c)));

            let outlasts_tick = client.hold > Some(state.now + 1);
            may_tick &= found.len() == before || !(self.bounds.holders_run && outlasts_tick);
            found.extend((client.hold.is_none() && state.votes(c)).then_some(Step::Lock(c)));
        }

        if state.faults < self.bounds.max_faults {
            found.extend(self.bounds.faults.iter().copied().map(Step::Strike));
        }
        found.extend(may_tick.then_some(Step::Tick));
    }

    fn after(&mut self, state: &State<R>, step: Step) -> Successor<State<R>, Claim> {
        let mut after = Successor::from(state);
        match step {
            Step::Admit(c) => drop(after.state.admit(c)),
            Step::Lock(c) => {
                after.state.lock(c);
                self.has_recovered |= state.faults > 0 && after.state.clients[1].hold.is_some();
            }
            Step::Check(c) => after.state.check(c),
            Step::Strike(fault) => {
                self.was_threatened |= state.clients[0].hold.is_some();
                after.state.strike(fault);
            }
            Step::Tick => after.state.tick(),
        }
        after
    }

    fn visit(&mut self, state: &mut State<R>) -> Option<Claim> {
        let is_broken = match self.bounds.claim {
            Claim::OneHolder => state.clients.iter().all(|client| client.hold.is_some()),
            Claim::PredecessorIsAwaited => {
                (0..2).any(|c| state.now < state.clients[c].barred_until && state.votes(c))
            }
            Claim::NoNeedlessQuarantine => {
                let found = state.server.marker.zip(state.server.known_loss);
                found.is_some_and(|(marker, loss)| {
                    (marker.state, marker.origin()) == (MarkerState::Member, Origin::Loss)
                        && marker.since >= server_time(loss + T)
                })
            }
        };
        is_broken.then_some(self.bounds.claim)
    }

    fn key(&mut self, state: &State<R>) -> Key {
        state.key()
    }

    fn describe(&mut self, state: &State<R>, step: Step) -> String {
        match step {
            Step::Admit(c) => format!("{} sends {}", c + 1, state.clone().admit(c)),
            Step::Lock(c) => format!("{} asks for the lock", c + 1),
            Step::Check(c) => format!("{} checks", c + 1),
            Step::Strike(fault) => format!("{fault:?}"),
            Step::Tick => "a tick".to_owned(),
        }
    }
}

/// A shortest counterexample. Without one, the claim must have been threatened.
fn search<R: Rules>(bounds: Bounds) -> Option<String> {
    let mut server = Server::default();
    (server.process.has_replica, server.evicts) = (bounds.has_replica, bounds.evicts);
    let mut model = Model::<R> {
        bounds,
        first: State::deployed(server, bounds.has_info),
        was_threatened: false,
        has_recovered: false,
    };

    let mut found = engine::search(&mut model, &[bounds.claim], &mut |_| {});
    println!("{} states: {bounds:?}", found.states);
    let broken = found.broken.pop().map(|(_, trace)| trace.join(", "));
    assert!(broken.is_some() || model.was_threatened && model.has_recovered);
    broken
}

/// Asserts that the claim holds under all rules, and how it fails under `R`.
fn is_needed<R: Rules>(bounds: Bounds, counterexample: &str) {
    assert_eq!(search::<Full>(bounds), None);
    assert_eq!(search::<R>(bounds).as_deref(), Some(counterexample));
}

#[test]
fn without_info_the_recorded_script_exposes_a_restart() {
    let bounds = Bounds {
        has_info: [false; 2],
        faults: &[Fault::RestartFromSnapshot],
        ..DEFAULTS
    };
    is_needed::<NoRecordedScript>(
        bounds,
        "1 asks for the lock, RestartFromSnapshot, 2 sends look, 2 asks for the lock",
    );
}

#[test]
fn without_a_record_the_known_script_exposes_a_restart() {
    let bounds = Bounds {
        has_info: [false; 2],
        faults: &[Fault::RestartFromOlderSnapshot, Fault::RestartEmpty],
        claim: Claim::PredecessorIsAwaited,
        ..DEFAULTS
    };
    is_needed::<NoKnownScript>(bounds, "RestartFromOlderSnapshot, 1 sends look");
}

#[test]
fn users_with_and_without_info_exclude_each_other() {
    for has_info in [[false, false], [false, true]] {
        let bounds = Bounds {
            has_info,
            holders_run: true,
            faults: &[
                Fault::RestartFromSnapshot,
                Fault::RestartEmpty,
                Fault::Flush,
            ],
            ..DEFAULTS
        };
        assert_eq!(search::<Full>(bounds), None);
    }
}

#[test]
fn a_new_ledger_needs_a_roll_call() {
    let bounds = Bounds {
        evicts: true,
        holders_run: true,
        faults: &[Fault::Eviction],
        max_faults: 2,
        ..DEFAULTS
    };
    is_needed::<NoLedgerRollCall>(
        bounds,
        "1 asks for the lock, Eviction, 2 sends look, 2 asks for the lock",
    );
}

#[test]
fn a_frozen_holder_without_presence_misses_the_roll_call_of_a_ledger() {
    let bounds = Bounds {
        evicts: true,
        faults: &[Fault::Eviction],
        ..DEFAULTS
    };
    assert_eq!(
        search::<Full>(bounds).as_deref(),
        Some("1 asks for the lock, Eviction, 2 sends look, a tick, 2 asks for the lock")
    );
}

#[test]
fn an_objection_expires_with_the_locks_that_it_protects() {
    let bounds = Bounds {
        has_replica: true,
        faults: &[
            Fault::RestartFromSnapshot,
            Fault::RestartEmpty,
            Fault::Flush,
        ],
        claim: Claim::NoNeedlessQuarantine,
        ..DEFAULTS
    };
    is_needed::<EternalObjection>(
        bounds,
        "RestartFromSnapshot, 1 sends look, a tick, a tick, 1 sends quarantine",
    );
}

#[test]
fn an_objection_outlasts_the_locks_of_a_replaced_server() {
    let bounds = Bounds {
        faults: &[Fault::Replacement],
        claim: Claim::PredecessorIsAwaited,
        ..DEFAULTS
    };
    is_needed::<IgnoresPredecessor>(
        bounds,
        "Replacement, 1 sends look, 1 sends claim, a tick, 1 sends commit",
    );
}
