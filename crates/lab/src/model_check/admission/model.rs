//! The transitions of the admission model, and their bounds.
//!
//! T is the maximum TTL. A *member* is a master whose marker key says that it was admitted. `c` is
//! a client's index, and `m` a master's.

use super::super::engine::{self, Successor, World};
use super::pack::{Key, key};
use super::version::{Holders, Settings, Version};
use super::world::{
    Action, CLIENT_NOW, CLIENTS, CRASHES, Client, MASTERS, RESTARTS, Restart, Server, State, T,
    TICKS,
};
use quorumlock::quorum::{Admission, Known, Members, Rules, Verdict, View, Write};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) settings: Settings,
    pub(super) clients: [Version; CLIENTS],
    /// Actions that lead to the initial state.
    pub(super) start: &'static [Action],
    /// The budgets of restarts, client crashes and ticks; [`UNLIMITED`] for any number.
    pub(super) left: [u8; 3],
    /// What can happen to one master.
    pub(super) restarts: &'static [Restart],
    /// What can happen to all masters at once.
    pub(super) restarts_of_all: &'static [Restart],
    /// Whether other actions can happen between sending a write and applying it.
    pub(super) late_writes: bool,
    /// Whether a connect, or a failed check, and the next reading are two steps.
    pub(super) split_connect: bool,
    /// Whether clients lock the resource.
    pub(super) locks: bool,
    /// Only masters with a lower index are reachable.
    pub(super) reachable: usize,
    pub(super) premise: Premise,
}

/// An unlimited budget.
pub(super) const UNLIMITED: u8 = u8::MAX;

/// The assumed limit on data loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Premise {
    /// No limit.
    Anything,
    /// No two masters lose data within T.
    OneWithinT,
    /// Like `OneWithinT`, but once a member exists, non-members count as having lost data.
    OneWithinTOrNoMember,
    /// Like `OneWithinT`. Clients also reach all masters before they write a marker, and no master
    /// loses data during an undecided attempt.
    LocksAreVisible,
}

/// Coverage flags, which show that a property did not hold vacuously.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// A SET was denied while the other client held the lock.
    pub(super) contended: bool,
    /// A master lost a holder's key.
    pub(super) forgot_while_held: bool,
    /// A quarantine ended.
    pub(super) came_back: bool,
    /// A client claimed a master for a new deployment after another had marked it.
    pub(super) claim_raced: bool,
    /// A holder had lost all its keys.
    pub(super) forgot_all_while_held: bool,
    /// A client that had found its key gone ended a roll call with a quarantine.
    pub(super) objected: bool,
    /// It did so after the roll call had admitted the master.
    pub(super) objected_late: bool,
    /// A grant did not count, because the marker had changed.
    pub(super) grant_refused: bool,
    /// A master that had lost data granted the lock after a roll call.
    pub(super) granted_after_roll_call: bool,
}

/// The result of a search.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) states: u64,
    /// A shortest counterexample, if there is one.
    pub(super) broken: Option<Vec<String>>,
    pub(super) coverage: Coverage,
}

type Machines<R> = BTreeMap<(Version, [View; MASTERS]), Rc<Admission<R>>>;
pub(super) type Invariant<R> = fn(&State<R>, &Bounds) -> bool;

/// Checks the invariant in every state within the bounds, up to its first violation.
pub(super) fn search<R: Rules>(bounds: &Bounds, invariant: Invariant<R>) -> Found {
    let mut model = Model {
        bounds: *bounds,
        invariant,
        coverage: Coverage::default(),
        machines: BTreeMap::new(),
    };
    let mut found = engine::search(&mut model, &[()], &mut |_| {});
    Found {
        states: found.states,
        broken: found.broken.pop().map(|((), trace)| trace),
        coverage: model.coverage,
    }
}

struct Model<R: Rules> {
    bounds: Bounds,
    invariant: Invariant<R>,
    coverage: Coverage,
    machines: Machines<R>,
}

impl<R: Rules> World for Model<R> {
    type State = State<R>;
    type Key = Key;
    type Step = Action;
    type Property = ();

    fn first(&self) -> State<R> {
        started(&self.bounds)
    }

    fn steps(&self, state: &State<R>, found: &mut Vec<Action>) {
        actions(state, &self.bounds, found);
    }

    fn after(&mut self, state: &State<R>, step: Action) -> Successor<State<R>, ()> {
        let mut after = Successor::from(state);
        perform(&mut after.state, step, &self.bounds, &mut self.coverage);
        // A step that contradicts the premise leads nowhere.
        if is_assumed(&after.state, self.bounds.premise) {
            after
        } else {
            Successor::from(state)
        }
    }

    fn visit(&mut self, state: &mut State<R>) -> Option<()> {
        let holds = (self.invariant)(state, &self.bounds);
        share(state, &mut self.machines);
        (!holds).then_some(())
    }

    fn key(&mut self, state: &State<R>) -> Key {
        key(state, self.bounds.reachable)
    }

    fn describe(&mut self, _: &State<R>, step: Action) -> String {
        format!("{step:?}")
    }
}

/// Interns equal state machines, because the search frontier dominates memory use.
fn share<R: Rules>(world: &mut State<R>, machines: &mut Machines<R>) {
    for client in &mut world.clients {
        let views = [0, 1, 2].map(|m| client.machine.view(m));
        let shared = machines.entry((client.version, views));
        client.machine = Rc::clone(shared.or_insert_with(|| Rc::clone(&client.machine)));
    }
}

fn started<R: Rules>(bounds: &Bounds) -> State<R> {
    let mut world = State::new(bounds.clients, bounds.settings, [UNLIMITED; 3]);
    for action in bounds.start {
        perform(&mut world, *action, bounds, &mut Coverage::default());
    }
    world.left = bounds.left;
    world
}

fn actions<R: Rules>(world: &State<R>, bounds: &Bounds, found: &mut Vec<Action>) {
    let mut may_tick = world.left[TICKS] > 0;
    for (c, client) in world.clients.iter().enumerate() {
        for m in 0..bounds.reachable {
            let before = found.len();
            if client.is_active() {
                admission_steps(world, c, m, bounds, found);
            }
            may_tick &= found.len() == before || !is_prompt(client, bounds);

            if bounds.locks && world.may_set(c, m) {
                found.push(Action::Set(c, m));
            }
        }

        let is_new = (0..MASTERS).all(|m| is_disconnected(client, m));
        if world.left[CRASHES] > 0 && !(is_new && client.attempt.is_none()) {
            found.push(Action::Crash(c));
        }
    }

    if world.left[RESTARTS] > 0 {
        for m in 0..MASTERS {
            let may_forget = may_forget(world, m, bounds.premise);
            let kinds = bounds.restarts.iter().copied();
            let kinds = kinds.filter(|how| may_forget || *how == Restart::Whole);
            found.extend(kinds.map(|how| Action::Restart(m, how)));
        }
        let of_all = bounds.restarts_of_all.iter().copied();
        found.extend(of_all.map(Action::RestartAll));
    }
    if may_tick {
        found.push(Action::Tick);
    }
}

fn admission_steps<R: Rules>(
    world: &State<R>,
    c: usize,
    m: usize,
    bounds: &Bounds,
    found: &mut Vec<Action>,
) {
    let client = &world.clients[c];
    if is_disconnected(client, m) {
        found.push(Action::Connect(c, m));
    }
    if client.has_due_check(m) {
        found.push(Action::Check(c, m));
    }

    if let Some(write) = client.sent[m] {
        found.push(Action::Apply(c, m, write));
    } else if let Some(order) = world.next_request(c, m) {
        let waits = bounds.premise == Premise::LocksAreVisible
            && (0..MASTERS).any(|other| is_disconnected(client, other));
        found.extend(match order.write {
            Write::Look => Some(Action::Read(c, m)),
            write => (!waits).then_some(Action::Send(c, m, write)),
        });
    }
}

/// Whether the client must finish its admission steps before the next tick.
fn is_prompt<R: Rules>(client: &Client<R>, bounds: &Bounds) -> bool {
    let outlasts_tick = client.attempt.is_some_and(|attempt| attempt.age + 1 < T);
    bounds.settings.holders == Holders::Running && outlasts_tick
}

fn perform<R: Rules>(
    world: &mut State<R>,
    action: Action,
    bounds: &Bounds,
    coverage: &mut Coverage,
) {
    match action {
        Action::Connect(c, m) => world.connect(c, m),
        Action::Read(c, m) => world.read(c, m),
        Action::Send(c, m, write) => {
            world.send(c, m);
            let sent = world.clients[c].sent[m];
            assert_eq!(sent, Some(write), "the client sent an unexpected write");
            if !bounds.late_writes {
                apply(world, c, m, coverage);
            }
        }
        Action::Apply(c, m, _) => apply(world, c, m, coverage),
        Action::Set(c, m) => set(world, c, m, coverage),
        Action::Check(c, m) => world.check(c, m),
        Action::Crash(c) => world.crash(c),
        Action::Restart(m, how) => world.restart(m..m + 1, how),
        Action::RestartAll(how) => world.restart(0..MASTERS, how),
        Action::Tick => {
            let before = quarantined(world);
            world.tick();
            coverage.came_back |= (0..CLIENTS).any(|c| {
                let votes = world.clients[c].machine.votes(CLIENT_NOW);
                before[c].iter().any(|m| votes.contains(m))
            });
        }
    }

    if let Action::Connect(c, m) | Action::Set(c, m) | Action::Check(c, m) = action
        && world.clients[c].machine.view(m).known == Known::Unread
        && !bounds.split_connect
    {
        world.read(c, m);
    }
    world.reduce();

    let holders = world.clients.iter().filter(|client| client.holds());
    for hold in holders.filter_map(|client| client.attempt) {
        coverage.forgot_while_held |= !hold.lost.is_empty();
        coverage.forgot_all_while_held |= hold.lost == hold.granted;
    }

    for (left, full) in world.left.iter_mut().zip(bounds.left) {
        if full == UNLIMITED {
            *left = UNLIMITED;
        }
    }
}

fn apply<R: Rules>(world: &mut State<R>, c: usize, m: usize, coverage: &mut Coverage) {
    let knows_of_loss = world.clients[c].remembered[m].has_lost_lock(CLIENT_NOW);
    let before = world.servers[m];
    coverage.claim_raced |= world.apply(c, m);

    let is_open = |server: &Server| server.marker.is_some_and(|it| it.is_open_to_objection());
    if knows_of_loss && is_open(&before) && !is_open(&world.servers[m]) {
        coverage.objected |= !before.is_missing();
        coverage.objected_late |= before.is_member();
    }
}

fn set<R: Rules>(world: &mut State<R>, c: usize, m: usize, coverage: &mut Coverage) {
    let other_holds = world.clients[1 - c].holds();
    let is_refused = world.clients[c].outdated.contains(m);
    let is_denied = world.set(c, m);

    let server = &world.servers[m];
    let was_emptied = server.forgot.is_some() && server.marker.is_some_and(|it| it.by_roll_call);
    coverage.contended |= is_denied && other_holds;
    coverage.grant_refused |= is_refused;
    coverage.granted_after_roll_call |= was_emptied && !is_refused && !is_denied;
}

fn is_disconnected<R: Rules>(client: &Client<R>, m: usize) -> bool {
    client.machine.view(m).known == Known::Away
}

/// The masters whose quarantine each client waits for.
fn quarantined<R: Rules>(world: &State<R>) -> [Members; CLIENTS] {
    let waits = |c: usize, m: &usize| {
        let verdict = world.clients[c].machine.verdict(*m, CLIENT_NOW);
        matches!(verdict, Verdict::QuarantinedUntil(_))
    };
    [0, 1].map(|c| (0..MASTERS).filter(|m| waits(c, m)).collect())
}

/// Whether the state satisfies the premise.
fn is_assumed<R: Rules>(world: &State<R>, premise: Premise) -> bool {
    let forgot = world.servers.iter().filter(|s| s.forgot.is_some());
    premise == Premise::Anything || forgot.count() <= 1
}

/// Whether the premise allows master `m` to lose its data now.
fn may_forget<R: Rules>(world: &State<R>, m: usize, premise: Premise) -> bool {
    if premise == Premise::LocksAreVisible {
        return world
            .clients
            .iter()
            .all(|client| client.attempt.is_none() || client.holds());
    }
    let admitted = world.servers.iter().any(Server::is_member);
    let mut others = (0..MASTERS).filter(|other| *other != m);
    premise != Premise::OneWithinTOrNoMember
        || !admitted
        || others.all(|other| world.servers[other].is_member())
}
