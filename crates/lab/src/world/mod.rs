//! A discrete-event simulation of masters, clients, a network and a protected resource.
//!
//! One loop pops the next event, advances true time and dispatches it. Events are ordered by time
//! and then by insertion. There are no threads or real clocks, so a run is fully deterministic.

mod client;
mod master;
mod message;
mod outside;
mod resource;
mod strike;

use self::client::Client;
use self::master::{Key, Master};
use self::message::{Ask, Call, Due, Line};
use self::outside::Outside;
pub(crate) use self::resource::Resource;
use crate::history::{Deed, History, Kind, What};
use crate::plan::{Plan, Recipe, Strike};
use crate::rules::Rules;
use crate::time::Time;

/// Simulates a plan under the rules `R`.
///
/// # Panics
/// If the plan is invalid, for example if a TTL does not exceed its drift allowance or a client has
/// no masters.
pub fn run<R: Rules>(plan: &Plan) -> History {
    let mut history = History::default();
    run_into::<R>(plan, &mut history);
    history
}

/// Like [`run`], but reuses the allocation of `history`.
///
/// # Panics
/// As [`run`].
pub fn run_into<R: Rules>(plan: &Plan, history: &mut History) {
    let mut events = std::mem::take(&mut history.events);
    events.clear();
    let mut world = World::<R>::new(plan, events);
    world.go();
    // Events past the time limit were not executed.
    history.ended = world.out.now.min(plan.setting.ends);
    history.events = world.out.events;
}

/// A run with more events is considered livelocked and is stopped.
const MOST_EVENTS: usize = 20_000;

struct World<'p, R: Rules> {
    plan: &'p Plan,
    out: Outside,
    masters: Vec<Master>,
    clients: Vec<Client<R>>,
    resource: Resource,
    /// The indices of the faults whose trigger event has not occurred yet.
    expected: Vec<u8>,
    /// The number of events already checked against those triggers.
    looked_at: usize,
}

impl<'p, R: Rules> World<'p, R> {
    fn new(plan: &'p Plan, events: Vec<crate::history::Event>) -> Self {
        let fails_over = |master: u8| {
            let replaced = |fault: &crate::plan::Fault| matches!(fault.strike, Strike::Failover(of, _) if of == master);
            plan.faults.iter().any(replaced)
        };
        let masters: Vec<Master> = (0..u8::try_from(plan.setting.masters).unwrap_or(u8::MAX))
            .map(|index| Master::new(index, &plan.setting, fails_over(index)))
            .collect();
        let clients = 0..u8::try_from(plan.clients.len()).unwrap_or(u8::MAX);
        let mut world = Self {
            plan,
            out: Outside::new(plan, events),
            clients: clients
                .clone()
                .map(|me| Client::new(me, plan, &masters))
                .collect(),
            masters,
            resource: Resource::new(plan.setting.resource),
            expected: Vec::new(),
            looked_at: 0,
        };
        world.expect_faults();
        clients.for_each(|me| world.begin(me));
        world
    }

    /// Schedules a client's first timer and, if it starts late, its connections.
    fn begin(&mut self, me: u8) {
        self.out.at(Time::ZERO, Due::Wake(me));
        let plan = &self.plan.clients[usize::from(me)];
        if !plan.connects.is_zero() {
            for place in 0..u8::try_from(plan.list.len()).unwrap_or(0) {
                let at = Time::ZERO.plus(plan.connects).plus(self.out.delay());
                self.out.at(at, Due::Connect(me, place));
            }
        }
    }

    fn go(&mut self) {
        while let Some(due) = self.out.next() {
            if self.out.now >= self.plan.setting.ends || self.out.events.len() > MOST_EVENTS {
                break;
            }
            if let Some(due) = self.postpone(due) {
                self.handle(due);
                self.notice_events();
            }
        }
    }

    /// Returns the event if it can be handled now. Reschedules it for a paused client or a stalled
    /// connection, and drops it for a dead client.
    fn postpone(&mut self, due: Due) -> Option<Due> {
        if let Due::Request(line, ..) = &due
            && let Some(until) = self.out.stuck_until(*line)
        {
            self.out.at(until, due);
            return None;
        }
        let Some(client) = due.client() else {
            return Some(due);
        };
        let client = &self.clients[usize::from(client)];
        if !client.is_alive {
            return None;
        }
        let mut until = client.held_up_until;
        if !due.is_for_watchdog() {
            until = until.max(client.blocked_until);
        }
        if self.out.now < until {
            self.out.at(until, due);
            return None;
        }
        Some(due)
    }

    fn handle(&mut self, due: Due) {
        let out = &mut self.out;
        match due {
            Due::Request(line, process, call, ask) => self.serve(line, process, call, &ask),
            Due::Answer(line, call, reply) => {
                if out.is_heard(line) {
                    let master = self.plan.clients[usize::from(line.client)]
                        .list
                        .master(line.place.into());
                    out.record(What::Heard(outside::message(master, &call), deed(&reply)));
                    self.clients[usize::from(line.client)].handle_answer(out, line, call, reply);
                }
            }
            Due::Told(line, released) => {
                if out.is_heard(line) {
                    let client = &mut self.clients[usize::from(line.client)];
                    client.handle_told(out, line.place.into(), released);
                }
            }
            Due::Broken(line) => self.handle_broken(line),
            Due::Connect(client, place) => self.connect(client, place.into()),
            Due::Wake(client) => self.clients[usize::from(client)].wake(out),
            Due::Write(token) => self.clients[usize::from(token.client)].write(out, token),
            Due::Resource {
                token,
                fence,
                job,
                charges,
            } => {
                let answer = self.resource.handle(token, fence, job, charges);
                out.record(if charges {
                    What::Charged { token, job, answer }
                } else {
                    What::Looked { token, job, answer }
                });
                let at = out.now.plus(out.delay());
                out.at(
                    at,
                    Due::Result {
                        token,
                        answer,
                        charged: charges,
                    },
                );
            }
            Due::Result {
                token,
                answer,
                charged,
            } => self.clients[usize::from(token.client)].handle_result(out, token, answer, charged),
            Due::Strike(fault) => self.strike(fault),
            Due::Mend(fault) => self.mend(fault),
        }
    }

    /// Executes a request, unless the master has crashed since it was sent.
    fn serve(&mut self, line: Line, process: u16, call: Call, ask: &Ask) {
        let index = self.plan.clients[usize::from(line.client)]
            .list
            .master(line.place.into());
        let master = &mut self.masters[usize::from(index)];
        if !master.is_up || master.process != process {
            return;
        }
        let before = master.memory.key;
        let (reply, deed) = master.handle::<R>(call.token, ask, self.out.now);
        let after = master.memory.key;
        let slow_by = master.slow_by;
        self.out.answer(line, call, reply, (index, deed), slow_by);
        if let Ask::Listen = ask {
            master.listeners.retain(|other| other.client != line.client);
            master.listeners.push(line);
        }
        if after != before {
            self.note_key(index, after);
        }
        let tells = self.plan.clients[usize::from(line.client)].recipe == Recipe::Quorumlock;
        if let (Kind::Release, None, Some(released), true) = (call.kind, after, before, tells) {
            let master = &self.masters[usize::from(index)];
            for listener in &master.listeners {
                if listener.client != line.client {
                    self.out.tell(*listener, released.holder);
                }
            }
        }
    }

    fn note_key(&mut self, index: u8, key: Option<Key>) {
        let master = &self.masters[usize::from(index)];
        self.out.record(What::Key {
            master: index,
            holder: key.map(|key| key.holder),
            until: key.map_or(self.out.now, |key| master.expires_at(key)),
        });
    }

    fn handle_broken(&mut self, line: Line) {
        if self.out.is_heard(line) {
            self.out.link(line.client, line.place.into()).is_up = false;
            client::reconnect(&mut self.out, line.client, line.place.into());
            let client = &mut self.clients[usize::from(line.client)];
            client.handle_broken(&mut self.out, line.place.into());
        }
    }

    fn connect(&mut self, client: u8, place: usize) {
        let master = self.plan.clients[usize::from(client)].list.master(place);
        let master = &self.masters[usize::from(master)];
        if self.out.link(client, place).is_up {
            return;
        }
        if master.is_up && self.out.is_reachable(client, place, master.slow_by) {
            self.out.connect(client, place, master.process);
            self.clients[usize::from(client)].handle_connected(&mut self.out, place);
        } else {
            client::reconnect(&mut self.out, client, place);
            self.clients[usize::from(client)].handle_unreachable(&mut self.out, place);
        }
    }
}

/// The result of a request as the client sees it.
fn deed(reply: &message::Reply) -> Deed {
    use message::Reply;
    match reply {
        Reply::Granted(_)
        | Reply::Done
        | Reply::Counter(_)
        | Reply::Marker(_)
        | Reply::Listening
        | Reply::Raised(quorumlock::quorum::Raised::Raised) => Deed::Yes,
        Reply::Denied(_) | Reply::Foreign | Reply::Raised(_) => Deed::Foreign,
        Reply::Missing => Deed::Missing,
        Reply::Full => Deed::Full,
        Reply::NoScript => Deed::NoScript,
    }
}
