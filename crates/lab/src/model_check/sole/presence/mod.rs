//! Model checks of presence on a sole master: a roll call waits for the holders, who put their keys back.
//!
//! The model runs the shipped `Admission`, `MarkerEditor`, `Remembered`, `Presence` and `Attendance`.
//! A step is at most one of the engine's round trips, and the tasks of all clients interleave freely.
//! A holder and a rival share one lock. A third client has another, so that its objection can shield the
//! holder.
//!
//! # Time
//! A roll call lasts one tick, and a lock two or three. A *running* client takes every step that is due
//! before the next tick. One that *may freeze* has no deadline, which covers any delay, and a stall of
//! the server if it applies to all. Time begins with the first fault, when a lock has its whole lifetime.
//!
//! Two equal *fresh* markers need two clients that read the same millisecond. A search allows that
//! unless its bounds say otherwise.
//!
//! # Reductions
//! A search for two holders stops where none can arise any more: once the holder is done, or is
//! protected by its key, its ledger entry or a quarantine while no fault is left that deletes keys. The
//! other models check that those are respected.
//!
//! # Not covered
//! - Several masters, several locks in one handle, adoption, fencing, and users without `INFO`.
//! - Extensions other than the leader's, and what a release reports.
//! - The queue of a socket: a change of `Presence` takes effect at once, and none is rejected.
//! - A check that goes on across a reconnect. Here a reset ends it.
//! - The periods of traces, which never lapse here.

mod admission;
mod check;
mod client;
mod server;
mod tests;
mod world;

use crate::model_check::engine::{self, Successor, World};
use client::{Client, Overlap, Profile};
use foldhash::fast::FixedState;
use indexmap::IndexSet;
use quorumlock::quorum::Rules;
use server::Server;
use std::hash::Hash;
use std::rc::Rc;
use world::{Action, Fault, State};

const MAX_CLIENTS: usize = 3;
/// The indices of the two clients that share a lock.
const HOLDER: usize = 0;
const RIVAL: usize = 1;

#[derive(Clone, Copy, Debug)]
struct Bounds<'a> {
    /// The holder, the rival, and perhaps a third with the second lock.
    clients: &'a [Profile],
    has_replica: bool,
    evicts: bool,
    may_detach: bool,
    /// Each strikes at most once.
    faults: &'a [Fault],
    /// Whether they strike only in this order.
    is_ordered: bool,
    /// Whether two clients never read the same millisecond for their claims.
    has_distinct_claims: bool,
    /// Whether the holder has a lock from the start.
    is_held: bool,
    /// How many more it may take, one after the other.
    grants: u8,
    /// The lifetime of a lock, in ticks.
    lifetime: u8,
    /// How many ticks follow the first fault.
    ticks: u8,
    claim: Claim,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    OneHolder,
    /// A holder that has had a rival does not get its key back, and so learns of its loss.
    NoHiddenRival,
    NoQuarantine,
    /// No holder is told that it has lost its lock.
    NoLostLock,
    /// From every state, the rival gets the lock within a quarantine once all clients run.
    Recovers,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Act(usize, Action),
    /// The fault with this index.
    Strike(usize),
    Tick,
}

/// The numbers of the server's state and each client's, the faults that have struck, and the grants left.
type Key = (u32, [u32; MAX_CLIENTS], u8, u8);

/// A state with its key, so that only the parts that a step has changed are hashed.
#[derive(Clone)]
struct Keyed<R: Rules>(State<R>, Key);

struct Model<'a, R: Rules> {
    bounds: Bounds<'a>,
    first: Keyed<R>,
    servers: IndexSet<Server, FixedState>,
    clients: IndexSet<Rc<Client<R>>, FixedState>,
    /// The last state that has threatened the claim.
    threat: Option<State<R>>,
}

impl<'a, R: Rules + Eq + Hash> Model<'a, R> {
    fn new(bounds: Bounds<'a>) -> Self {
        let first = State::deployed(&bounds);
        let mut model = Self {
            bounds,
            first: Keyed(first.clone(), Key::default()),
            servers: IndexSet::default(),
            clients: IndexSet::default(),
            threat: None,
        };
        model.first = model.keyed(first, None);
        model
    }

    fn keyed(&mut self, mut state: State<R>, parent: Option<&Keyed<R>>) -> Keyed<R> {
        let number = |index: usize| u32::try_from(index).expect("fewer parts than states");
        let mut numbers = parent.map_or_default(|Keyed(_, key)| key.1);

        for (c, client) in state.clients.iter_mut().enumerate() {
            if parent.is_none_or(|Keyed(parent, _)| !Rc::ptr_eq(&parent.clients[c], client)) {
                let (index, _) = self.clients.insert_full(Rc::clone(client));
                (*client, numbers[c]) = (Rc::clone(&self.clients[index]), number(index));
            }
        }

        let server = number(self.servers.insert_full(state.server).0);
        let key = (server, numbers, state.struck, state.grants_left);
        Keyed(state, key)
    }

    fn is_threatened(&self, state: &State<R>) -> bool {
        let (holder, server) = (&state.clients[HOLDER], &state.server);
        let has_all_faults = state.struck.count_ones() as usize == self.bounds.faults.len();
        let is_exposed = holder.relies_on_lock() && !server.has_key(holder.token);
        let is_tempted = holder.overlap == Overlap::Happened && server.roll_call().is_some();
        has_all_faults && is_exposed && (self.bounds.claim != Claim::NoHiddenRival || is_tempted)
    }

    /// Whether the holder can have no rival any more, so that no later state can break the claim.
    fn is_over(&self, state: &State<R>) -> bool {
        let (holder, rival) = (&state.clients[HOLDER], &state.clients[RIVAL]);
        let has_no_lock = holder.valid_until().is_none();

        let mut faults = self.bounds.faults.iter().enumerate();
        let may_lose_keys = faults.any(|(index, it)| state.is_left(index) && it.deletes_keys());
        let is_protected = !may_lose_keys
            && !rival.may_hold()
            && holder.overlap == Overlap::None
            && (holder.valid_until()).is_some_and(|end| state.server.protects(holder.token, end));

        match self.bounds.claim {
            Claim::NoQuarantine | Claim::NoLostLock | Claim::Recovers => false,
            Claim::OneHolder | Claim::NoHiddenRival => match state.grants_left {
                0 => has_no_lock || is_protected,
                _ => has_no_lock && rival.may_hold(),
            },
        }
    }

    fn is_broken(&self, state: &State<R>) -> bool {
        let mut clients = state.clients.iter();
        match self.bounds.claim {
            Claim::OneHolder => [HOLDER, RIVAL]
                .iter()
                .all(|c| state.clients[*c].relies_on_lock()),
            Claim::NoHiddenRival => clients.any(|client| client.overlap == Overlap::Hidden),
            Claim::NoQuarantine => state.server.quarantine().is_some(),
            Claim::NoLostLock => clients.any(|client| client.hold().is_some_and(|it| it.is_lost)),
            Claim::Recovers => {
                state.struck != 0 && !state.clone().grants_within(RIVAL, self.bounds.lifetime)
            }
        }
    }
}

impl<R: Rules + Eq + Hash> World for Model<'_, R> {
    type State = Keyed<R>;
    type Key = Key;
    type Step = Step;
    type Property = Claim;

    fn first(&self) -> Keyed<R> {
        self.first.clone()
    }

    fn steps(&self, Keyed(state, _): &Keyed<R>, found: &mut Vec<Step>) {
        if self.is_over(state) {
            return;
        }

        let end = self.first.0.server.now + self.bounds.ticks;
        let mut may_tick = state.struck != 0 && state.server.now < end;

        for (c, client) in state.clients.iter().enumerate() {
            for action in Action::ALL {
                let is_allowed = self.bounds.may_detach || action != Action::Detach;
                if is_allowed && state.is_enabled(c, action) {
                    found.push(Step::Act(c, action));
                    may_tick = may_tick && (client.profile.may_freeze || !state.is_due(c, action));
                }
            }
        }

        // Of two equal faults, the first strikes first.
        let faults = self.bounds.faults;
        let is_next = |index: &usize| {
            let is_in_line = |other: &usize| {
                state.is_left(*other)
                    && (self.bounds.is_ordered || faults[*other] == faults[*index])
            };
            (0..faults.len()).find(is_in_line) == Some(*index)
        };
        found.extend((0..faults.len()).filter(is_next).map(Step::Strike));
        found.extend(may_tick.then_some(Step::Tick));
    }

    fn after(&mut self, parent: &Keyed<R>, step: Step) -> Successor<Keyed<R>, Claim> {
        let mut state = parent.0.clone();
        match step {
            Step::Act(c, action) => drop(state.act(c, action)),
            Step::Strike(index) => {
                state.struck |= 1 << index;
                state.strike(self.bounds.faults[index]);
            }
            Step::Tick => state.tick(),
        }

        Successor::from(&self.keyed(state, Some(parent)))
    }

    fn visit(&mut self, Keyed(state, _): &mut Keyed<R>) -> Option<Claim> {
        if self.is_threatened(state) {
            self.threat = Some(state.clone());
        }
        self.is_broken(state).then_some(self.bounds.claim)
    }

    fn key(&mut self, Keyed(_, key): &Keyed<R>) -> Key {
        *key
    }

    fn describe(&mut self, Keyed(state, _): &Keyed<R>, step: Step) -> String {
        match step {
            Step::Act(c, action) => format!("{} {}", c + 1, state.clone().act(c, action)),
            Step::Strike(index) => format!("{:?}", self.bounds.faults[index]),
            Step::Tick => "a tick".to_owned(),
        }
    }
}

/// A shortest counterexample. Without one, the claim must have been threatened, and the rival must
/// get the lock after that.
fn search<R: Rules + Eq + Hash>(bounds: Bounds<'_>) -> Option<String> {
    let mut model = Model::<R>::new(bounds);
    let mut found = engine::search(&mut model, &[bounds.claim], &mut |_| {});
    println!("{} states: {bounds:?}", found.states);

    let broken = found.broken.pop().map(|(_, trace)| trace.join(", "));
    let recovers = |threat: State<R>| threat.grants_within(RIVAL, bounds.lifetime);
    assert!(broken.is_some() || model.threat.is_some_and(recovers));
    broken
}
