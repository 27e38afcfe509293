//! A discrete-event simulation of masters, clients, a network and a protected resource.
//!
//! One loop pops the next event, advances true time and dispatches it. Events are ordered by time
//! and then by insertion. There are no threads or real clocks, so a run is fully deterministic.

mod annotations;
mod client;
#[cfg(test)]
mod counter_tests;
mod environment;
mod inject;
mod kinds;
#[cfg(test)]
mod lost_key_tests;
mod master;
mod message;
mod resource;
#[cfg(test)]
mod tests;

pub(crate) use self::annotations::{Annotations, CounterChange, Listing};
use self::client::Client;
pub(crate) use self::client::{AdmissionResult, Eligibility};
use self::environment::Environment;
use self::master::{Key, Master};
use self::message::{Call, Command, ConnectionId, Reply, Scheduled};
pub(crate) use self::resource::Resource;
use crate::history::{Effect, Event, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, LockModel, LockStrategy, Plan};
use crate::rules::{All, Rules};
use crate::time::Time;
use quorumlock::quorum::{Marker, MarkerState};

/// Simulates a plan.
///
/// # Panics
/// If the plan is invalid, for example if a TTL does not exceed its drift allowance or a client has
/// no masters.
pub(crate) fn run(plan: &Plan) -> History {
    let mut history = History::default();
    run_into(plan, &mut history);
    history
}

/// Like [`run`], but reuses the allocation of `history`.
///
/// The annotations are empty unless the plan's model asks for them.
pub(crate) fn run_into(plan: &Plan, history: &mut History) -> Annotations {
    match plan.model.without {
        Some(rule) => (rule.simulate)(plan, history),
        None => simulate::<All>(plan, history),
    }
}

/// [`simulate`], instantiated with a rule set.
pub(crate) type Simulator = fn(&Plan, &mut History) -> Annotations;

/// Like [`run_into`], under the rules `R`.
pub(crate) fn simulate<R: Rules>(plan: &Plan, history: &mut History) -> Annotations {
    let mut events = std::mem::take(&mut history.events);
    events.clear();
    let mut world = World::<R>::new(plan, events);
    world.run_to_end();
    // Events past the time limit were not executed.
    history.ended = world.env.now.min(plan.setting.ends);
    history.events = world.env.events;
    world.env.annotations.unwrap_or_default()
}

/// A random history with more events is stopped, because a search runs millions of them.
const MAX_EVENTS: usize = 20_000;
/// A scenario may have this many: enough for a plain client to retry throughout the longest TTL.
const MAX_SCENARIO_EVENTS: usize = 400_000;
/// Attempts are numbered by a `u16`.
const MAX_ATTEMPTS: u16 = 65_000;

/// Whether a run that has produced these events is stopped.
pub(crate) fn exceeds_event_limit(model: &LockModel, events: &[Event]) -> bool {
    let is_last_attempt = |event: &Event| matches!(event.what, EventKind::Tries(token) if token.attempt >= MAX_ATTEMPTS);
    match events.len() {
        0..=MAX_EVENTS => false,
        count if !model.is_scenario || count > MAX_SCENARIO_EVENTS => true,
        // This is checked after every step, and one step records fewer than 64 events.
        count => count > MAX_ATTEMPTS.into() && events.iter().rev().take(64).any(is_last_attempt),
    }
}

/// The whole state of a simulation.
struct World<'p, R: Rules> {
    plan: &'p Plan,
    env: Environment,
    masters: Vec<Master>,
    clients: Vec<Client<R>>,
    resource: Resource,
    /// The indices of the faults whose trigger event has not occurred yet.
    pending_faults: Vec<u8>,
    /// The number of events already checked against those triggers.
    events_checked: usize,
    /// The node of the replicated group that its third node follows.
    followed: Option<u8>,
}

impl<'p, R: Rules> World<'p, R> {
    fn new(plan: &'p Plan, events: Vec<Event>) -> Self {
        let fails_over = |master: u8| {
            let replaced = |fault: &crate::plan::Fault| matches!(fault.kind, FaultKind::Failover(of, _) if of == master);
            let is_replicated = plan
                .model
                .group
                .is_some_and(|group| group.nodes.contains(&master));
            is_replicated || plan.faults.iter().any(replaced)
        };
        let masters: Vec<Master> = (0..u8::try_from(plan.setting.masters).unwrap_or(u8::MAX))
            .map(|index| Master::new(index, &plan.setting, fails_over(index)))
            .collect();
        let clients = 0..u8::try_from(plan.clients.len()).unwrap_or(u8::MAX);
        let mut world = Self {
            plan,
            env: Environment::new(plan, events),
            clients: clients
                .clone()
                .map(|me| Client::new(me, plan, &masters))
                .collect(),
            masters,
            resource: Resource::for_plan(plan),
            pending_faults: Vec::new(),
            events_checked: 0,
            followed: plan.model.group.map(|group| group.nodes[0]),
        };
        if let Some(annotations) = &mut world.env.annotations
            && plan.clients.iter().any(|client| client.fenced)
        {
            annotations.initial_counters = world.masters.iter().map(Master::counter).collect();
        }

        world.schedule_faults();
        clients.for_each(|me| world.begin(me));
        world
    }

    /// Schedules a client's first timer and, if it starts late, its connections.
    fn begin(&mut self, me: u8) {
        self.env.at(Time::ZERO, Scheduled::Wake(me));
        let plan = &self.plan.clients[usize::from(me)];
        if !plan.connects.is_zero() {
            for slot in 0..u8::try_from(plan.list.len()).unwrap_or(0) {
                let at = Time::ZERO.plus(plan.connects).plus(self.env.delay());
                self.env.at(at, Scheduled::Connect(me, slot));
            }
        }
    }

    fn run_to_end(&mut self) {
        while self.step() {}
    }

    /// Handles the next entry of the queue. Returns false once the run is over.
    fn step(&mut self) -> bool {
        let Some(due) = self.env.next() else {
            return false;
        };
        if self.env.now >= self.plan.setting.ends
            || exceeds_event_limit(&self.env.model, &self.env.events)
        {
            return false;
        }

        if let Some(due) = self.postpone(due) {
            self.handle(due);
            self.trigger_faults();
        }
        true
    }

    /// Returns the event if it can be handled now. Reschedules it for a paused client or a stalled
    /// connection, and drops it for a dead client.
    fn postpone(&mut self, due: Scheduled) -> Option<Scheduled> {
        if let Scheduled::Request(connection, ..) = &due
            && let Some(until) = self.env.stuck_until(*connection)
        {
            self.env.at(until, due);
            return None;
        }
        let Some(client) = due.client() else {
            return Some(due);
        };
        let client = &self.clients[usize::from(client)];
        if !client.is_alive {
            return None;
        }
        let mut until = client.paused_until;
        if !due.is_for_watchdog() {
            until = until.max(client.blocked_until);
        }
        if self.env.now < until {
            self.env.at(until, due);
            return None;
        }
        Some(due)
    }

    fn handle(&mut self, due: Scheduled) {
        let env = &mut self.env;
        match due {
            Scheduled::Request(connection, process, call, command, sent) => {
                self.serve(connection, process, (call, sent), &command)
            }
            Scheduled::Answer(connection, call, reply, sent) => {
                if env.is_current(connection) {
                    env.note_request(sent);
                    let master = self.plan.clients[usize::from(connection.client)]
                        .list
                        .master(connection.slot.into());
                    env.record(EventKind::Heard(
                        environment::message(master, &call),
                        effect_of(&reply),
                    ));
                    self.clients[usize::from(connection.client)]
                        .handle_answer(env, connection, call, reply);
                }
            }
            Scheduled::MarkerRead(connection, process) => self.serve_marker(connection, process),
            Scheduled::MarkerSeen(connection, marker) => {
                if env.is_current(connection) {
                    let client = &mut self.clients[usize::from(connection.client)];
                    client.handle_marker_seen(env, connection.slot.into(), *marker);
                }
            }
            Scheduled::ReleaseNotice(connection, released) => {
                if env.is_current(connection) {
                    let client = &mut self.clients[usize::from(connection.client)];
                    client.handle_release_notice(env, connection.slot.into(), released);
                }
            }
            Scheduled::Broken(connection) => self.handle_broken(connection),
            Scheduled::Connect(client, slot) => self.connect(client, slot.into()),
            Scheduled::Wake(client) => self.clients[usize::from(client)].wake(env),
            Scheduled::Write(token) => self.clients[usize::from(token.client)].write(env, token),
            Scheduled::Resource {
                token,
                fence,
                job,
                charges,
            } => {
                let answer = self.resource.handle(token, fence, job, charges);
                env.record(if charges {
                    EventKind::Charged { token, job, answer }
                } else {
                    EventKind::Looked { token, job, answer }
                });
                let at = env.now.plus(env.delay());
                env.at(
                    at,
                    Scheduled::Result {
                        token,
                        answer,
                        charged: charges,
                    },
                );
            }
            Scheduled::Result {
                token,
                answer,
                charged,
            } => self.clients[usize::from(token.client)].handle_result(env, token, answer, charged),
            Scheduled::Fault(fault) => self.begin_fault(fault),
            Scheduled::FaultEnd(fault) => self.end_fault(fault),
        }
    }

    /// Executes a request, unless the master has crashed since it was sent.
    fn serve(
        &mut self,
        connection: ConnectionId,
        process: u16,
        (call, sent): (Call, usize),
        command: &Command,
    ) {
        let index = self.plan.clients[usize::from(connection.client)]
            .list
            .master(connection.slot.into());
        let is_confirmed = self.is_confirmed(index, command);
        let is_quorumlock =
            self.plan.clients[usize::from(connection.client)].recipe == LockStrategy::Quorumlock;
        let keeps_ledger = is_quorumlock && self.plan.can_evict(index);
        let master = &mut self.masters[usize::from(index)];
        // A quarantine starts only after a successful WAIT.
        let is_held_back = !is_confirmed && matches!(command, Command::Admit(_));
        if !master.is_up || master.process != process || is_held_back {
            return;
        }
        let before = master.memory.key;
        let listed_before = master.listing().map(|(holder, _)| holder);
        let marker_before = master.marker();
        let counter_before = master.counter();
        let now = self.env.now;
        let (reply, effect) = match self
            .env
            .kinds
            .as_mut()
            .and_then(|kinds| master.handle_kind(kinds, call.token, command, now))
        {
            Some(reply) => (reply.clone(), effect_of(&reply)),
            None => master.handle::<R>(call.token, command, keeps_ledger, now),
        };
        let (reply, effect) = match effect == Effect::Yes && !is_admitted(&call, marker_before) {
            true => (Reply::Unmarked, Effect::Unmarked),
            false => (reply, effect),
        };
        let is_unlisted = listed_before == Some(call.token) && master.listing().is_none();
        let after = master.memory.key;
        let slow_by = master.slow_by;
        self.env.note_request(sent);
        if is_confirmed {
            self.env
                .answer(connection, (call, sent), reply, (index, effect), slow_by);
        } else {
            // The write takes effect, but its WAIT blocks until the client times out.
            self.env
                .record(EventKind::Done(environment::message(index, &call), effect));
        }
        self.env
            .note_counter(index, counter_before, master.counter());
        if let (Command::Admit(request), Some(annotations)) = (command, &mut self.env.annotations)
            && request.remembered.has_lost_lock(request.sent)
            && master.marker() != marker_before
        {
            annotations.objections.insert(self.env.events.len() - 1);
        }
        if let Command::Listen = command {
            master
                .listeners
                .retain(|other| other.client != connection.client);
            master.listeners.push(connection);
        }
        if after != before {
            self.note_key(index, after);
        }
        self.note_listings();

        let released = match effect {
            Effect::Yes => Some(call.token),
            Effect::ToAnother(holder) => Some(holder),
            _ if is_unlisted => Some(call.token),
            _ => before
                .filter(|_| after.is_none())
                .map(|expired| expired.holder),
        };
        if let (RequestKind::Release, Some(released), true) = (call.kind, released, is_quorumlock) {
            self.publish(index, connection.client, released);
        }
    }

    /// Answers a holder's read of the marker, unless the master has crashed since it was sent.
    fn serve_marker(&mut self, connection: ConnectionId, process: u16) {
        let list = self.plan.clients[usize::from(connection.client)].list;
        let master = &self.masters[usize::from(list.master(connection.slot.into()))];
        if master.is_up && master.process == process {
            self.env
                .show_marker(connection, master.marker(), master.slow_by);
        }
    }

    /// Tells the other subscribers of a master that `releaser` has ended the hold `released`.
    fn publish(&mut self, master: u8, releaser: u8, released: TokenId) {
        for listener in &self.masters[usize::from(master)].listeners {
            if listener.client != releaser {
                self.env.publish(*listener, released);
            }
        }
    }

    /// Whether the request needs no replica's confirmation, or gets it.
    fn is_confirmed(&self, master: u8, command: &Command) -> bool {
        let group = self.env.model.group;
        group.is_none_or(|group| !group.nodes.contains(&master))
            || self.followed == Some(master)
            || matches!(
                command,
                Command::Delete { .. } | Command::DeleteByHash | Command::Listen
            )
    }

    /// Records the current key of the master at `index` in the history.
    fn note_key(&mut self, index: u8, key: Option<Key>) {
        let master = &self.masters[usize::from(index)];
        self.env.record(EventKind::Key {
            master: index,
            holder: key.map(|key| key.holder),
            until: key.map_or(self.env.now, |key| master.expires_at(key)),
        });
    }

    /// Brings the annotations up to date with the masters' ledgers.
    fn note_listings(&mut self) {
        if let Some(annotations) = &mut self.env.annotations {
            for (index, master) in (0..).zip(&self.masters) {
                annotations.note_listing(index, master.listing(), self.env.now);
            }
        }
    }

    fn handle_broken(&mut self, connection: ConnectionId) {
        if self.env.is_current(connection) {
            self.env
                .link(connection.client, connection.slot.into())
                .is_up = false;
            client::reconnect(&mut self.env, connection.client, connection.slot.into());
            let client = &mut self.clients[usize::from(connection.client)];
            client.handle_broken(&mut self.env, connection.slot.into());
        }
    }

    fn connect(&mut self, client: u8, slot: usize) {
        let master = self.plan.clients[usize::from(client)].list.master(slot);
        let master = &self.masters[usize::from(master)];
        if self.env.link(client, slot).is_up {
            return;
        }
        if master.is_up && self.env.is_reachable(client, slot, master.slow_by) {
            self.env.connect(client, slot, master.process);
            self.clients[usize::from(client)].handle_connected(&mut self.env, slot);
        } else {
            client::reconnect(&mut self.env, client, slot);
            self.clients[usize::from(client)].handle_unreachable(&mut self.env, slot);
        }
    }
}

/// Whether the check of the marker that follows a request succeeds, or the request has none.
fn is_admitted(call: &Call, marker: Option<Marker>) -> bool {
    call.admission.is_none_or(|since| {
        marker.is_some_and(|marker| marker.state == MarkerState::Member && marker.since == since)
    })
}

/// The result of a request as the client sees it.
fn effect_of(reply: &Reply) -> Effect {
    match reply {
        Reply::Granted(_)
        | Reply::Done
        | Reply::Counter(..)
        | Reply::Marker(_)
        | Reply::Listening
        | Reply::Found(_)
        | Reply::Raised(quorumlock::quorum::Raised::Raised) => Effect::Yes,
        Reply::Denied(_) | Reply::Foreign | Reply::Raised(_) => Effect::Foreign,
        Reply::Missing => Effect::Missing,
        Reply::Unmarked => Effect::Unmarked,
        Reply::Full => Effect::Full,
        Reply::NoScript => Effect::NoScript,
    }
}
