//! The environment that all participants share: true time, event queue, network and history.
//!
//! As in TCP, each direction of a connection preserves order, and blocked messages arrive once the
//! fault ends.
//!
//! A connection is addressed by a client and a `slot`, an index into that client's list of masters.

use super::annotations::Annotations;
use super::kinds::Kinds;
use super::message::{Call, Command, ConnectionId, Reply, Scheduled};
use crate::history::{Effect, Event, EventKind, Message, TokenId};
use crate::plan::{LockModel, MAX_MASTERS, Plan, Setting};
use crate::rng::SeededRng;
use crate::time::{Time, nanos};
use quorumlock::quorum::Marker;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Up to this length, a sorted vector is the faster event queue.
const SHORT_QUEUE: usize = 256;

/// One connection between a client and a master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    /// Whether the client considers the connection open.
    pub(crate) is_up: bool,
    /// Incremented on each reconnect.
    pub(crate) epoch: u16,
    /// The generation of the master process at the other end.
    pub(crate) process: u16,
    /// The earliest arrival time in each direction, which enforces order and network faults.
    requests_from: Time,
    answers_from: Time,
    /// In-flight requests of this epoch are held until this time.
    stranded: (u16, Time),
}

/// True time, the event queue, the network and the history.
pub(crate) struct Environment {
    pub(crate) now: Time,
    pub(crate) draws: SeededRng,
    pub(crate) events: Vec<Event>,
    /// Kept only for a narrative, since a search has no use for them.
    pub(crate) annotations: Option<Annotations>,
    /// The event queue, latest first. Most new events are due soon and so are inserted near the
    /// end.
    due: Vec<(Time, Scheduled)>,
    /// Takes new events once `due` is long, as when a cut holds thousands of messages, and until it
    /// is empty again. Its events are therefore all newer than those of `due`.
    backlog: BTreeMap<Time, VecDeque<Scheduled>>,
    least_delay: Duration,
    most_delay: Duration,
    /// The number of possible delays, in steps of a microsecond.
    delays: u64,
    links: Vec<Connection>,
    /// How much longer each client's next write to the resource takes.
    pub(crate) slow_writes: Vec<Duration>,
    pub(crate) model: LockModel,
    /// Set unless the lock is an ordinary exclusive one.
    pub(crate) kinds: Option<Kinds>,
}

impl Environment {
    pub(crate) fn new(plan: &Plan, events: Vec<Event>) -> Self {
        let model = plan.model;
        let link = Connection {
            is_up: true,
            epoch: 0,
            process: 0,
            requests_from: Time::ZERO,
            answers_from: Time::ZERO,
            stranded: (0, Time::ZERO),
        };
        let Setting {
            least_delay,
            most_delay,
            ..
        } = plan.setting;
        let mut links = vec![link; plan.clients.len() * MAX_MASTERS];
        for (client, links) in plan.clients.iter().zip(links.chunks_mut(MAX_MASTERS)) {
            links
                .iter_mut()
                .for_each(|link| link.is_up = client.connects.is_zero());
        }
        Self {
            now: Time::ZERO,
            draws: SeededRng::new(plan.seed),
            events,
            annotations: model.is_annotated.then(Annotations::default),
            due: Vec::with_capacity(64),
            backlog: BTreeMap::new(),
            least_delay,
            most_delay,
            delays: nanos(most_delay.saturating_sub(least_delay)) / 1_000 + 1,
            links,
            model,
            kinds: (!model.is_ordinary()).then(|| Kinds::new(model)),
            slow_writes: vec![Duration::ZERO; plan.clients.len()],
        }
    }

    pub(crate) fn record(&mut self, what: EventKind) {
        self.events.push(Event { at: self.now, what });
    }

    /// Notes that the next event belongs to the request that was sent in the event `sent`.
    pub(crate) fn note_request(&mut self, sent: usize) {
        if let Some(annotations) = &mut self.annotations {
            annotations.requests.insert(self.events.len(), sent);
        }
    }

    /// Notes what the last event did to a master's fencing counter.
    pub(crate) fn note_counter(&mut self, master: u8, from: u64, to: u64) {
        if let Some(annotations) = &mut self.annotations
            && !annotations.initial_counters.is_empty()
        {
            annotations.note_counter(self.events.len() - 1, master, from, to);
        }
    }

    /// Schedules an event at a true time, or now if that has passed.
    pub(crate) fn at(&mut self, at: Time, due: Scheduled) {
        let at = at.max(self.now);
        if self.due.len() >= SHORT_QUEUE || !self.backlog.is_empty() {
            return self.backlog.entry(at).or_default().push_back(due);
        }
        // Events with equal times are popped in insertion order.
        let later = self.due.iter().rposition(|(other, _)| *other > at);
        self.due
            .insert(later.map_or(0, |index| index + 1), (at, due));
    }

    /// Records a holder's last check, and schedules its write after `gap`.
    pub(crate) fn write_after_check(&mut self, token: TokenId, gap: Duration) {
        self.record(EventKind::Checks(token));

        if gap.is_zero() {
            // The write comes next, so that not even a fault of this instant separates the two.
            self.due.push((self.now, Scheduled::Write(token)));
        } else {
            self.at(self.now.plus(gap), Scheduled::Write(token));
        }
    }

    /// Pops the next event and advances true time to it.
    pub(crate) fn next(&mut self) -> Option<Scheduled> {
        if let Some(mut first) = self.backlog.first_entry()
            && self.due.last().is_none_or(|(at, _)| first.key() < at)
        {
            self.now = *first.key();
            let due = first.get_mut().pop_front();
            if first.get().is_empty() {
                first.remove();
            }
            return due;
        }
        let (at, due) = self.due.pop()?;
        self.now = at;
        Some(due)
    }

    pub(crate) fn link(&mut self, client: u8, slot: usize) -> &mut Connection {
        &mut self.links[usize::from(client) * MAX_MASTERS + slot]
    }

    /// Sends a request; `false` if the client knows that there is no connection.
    pub(crate) fn send(
        &mut self,
        client: u8,
        slot: usize,
        master: u8,
        call: Call,
        command: Command,
    ) -> bool {
        if !self.link(client, slot).is_up {
            return false;
        }
        let sent = self.events.len();
        self.record(EventKind::Sent(message(master, &call)));
        let arrives = self.now.plus(self.delay());
        let link = self.link(client, slot);
        link.requests_from = link.requests_from.max(arrives);
        let connection = connection_id(client, slot, link.epoch);
        let (at, process) = (link.requests_from, link.process);
        self.at(
            at,
            Scheduled::Request(connection, process, call, command, sent),
        );
        true
    }

    /// Sends a holder's routine read of a marker. It has no events, since one for each second of a
    /// hold would bury a trace. It draws no delay either, and so changes nothing unless it finds something.
    pub(crate) fn read_marker(&mut self, client: u8, slot: usize) {
        let link = *self.link(client, slot);
        if link.is_up {
            let at = self.now.plus(self.least_delay).max(link.requests_from);
            let connection = connection_id(client, slot, link.epoch);
            self.at(at, Scheduled::MarkerRead(connection, link.process));
        }
    }

    /// Schedules the reply to [`read_marker`](Self::read_marker).
    pub(crate) fn show_marker(
        &mut self,
        connection: ConnectionId,
        marker: Option<Marker>,
        slow_by: Duration,
    ) {
        let earliest = self
            .link(connection.client, connection.slot.into())
            .answers_from;
        let at = self.now.plus(self.least_delay + slow_by).max(earliest);
        self.at(at, Scheduled::MarkerSeen(connection, Box::new(marker)));
    }

    /// Records a request's execution and schedules its reply, with `slow_by` extra latency.
    pub(crate) fn answer(
        &mut self,
        connection: ConnectionId,
        (call, sent): (Call, usize),
        reply: Reply,
        (master, effect): (u8, Effect),
        slow_by: Duration,
    ) {
        self.record(EventKind::Done(message(master, &call), effect));
        let at = self.answers_at(connection, slow_by);
        self.at(at, Scheduled::Answer(connection, call, reply, sent));
    }

    pub(crate) fn publish(&mut self, connection: ConnectionId, released: TokenId) {
        let at = self.answers_at(connection, Duration::ZERO);
        self.at(at, Scheduled::ReleaseNotice(connection, released));
    }

    fn answers_at(&mut self, connection: ConnectionId, slow_by: Duration) -> Time {
        let arrives = self.now.plus(self.delay() + slow_by);
        let link = self.link(connection.client, connection.slot.into());
        link.answers_from = link.answers_from.max(arrives);
        link.answers_from
    }

    /// Blocks requests (`ways.0`), replies (`ways.1`) or both until `until`.
    pub(crate) fn cut(&mut self, client: u8, slot: usize, ways: (bool, bool), until: Time) {
        let link = self.link(client, slot);
        if ways.0 {
            link.requests_from = link.requests_from.max(until);
        }
        if ways.1 {
            link.answers_from = link.answers_from.max(until);
        }
    }

    /// Breaks a connection. The client notices after a delay; in-flight messages may still arrive.
    pub(crate) fn sever(&mut self, client: u8, slot: usize) {
        let at = self.now.plus(self.delay());
        let at = at.max(self.link(client, slot).answers_from);
        self.break_off(client, slot, at);
    }

    /// Breaks a connection, holding in-flight requests until `until` and losing their replies.
    pub(crate) fn strand(&mut self, client: u8, slot: usize, until: Time) {
        let at = self.now.plus(self.delay());
        let link = self.link(client, slot);
        link.stranded = (link.epoch, until);
        self.break_off(client, slot, at);
    }

    /// Schedules the client's detection of a disconnect.
    fn break_off(&mut self, client: u8, slot: usize, at: Time) {
        let link = self.link(client, slot);
        if link.is_up {
            let connection = connection_id(client, slot, link.epoch);
            self.at(at, Scheduled::Broken(connection));
        }
    }

    /// Whether this is still the client's open connection.
    pub(crate) fn is_current(&mut self, connection: ConnectionId) -> bool {
        let link = self.link(connection.client, connection.slot.into());
        link.is_up && link.epoch == connection.epoch
    }

    /// The time until which this connection's requests are held, if they are.
    pub(crate) fn stuck_until(&mut self, connection: ConnectionId) -> Option<Time> {
        let (epoch, until) = self
            .link(connection.client, connection.slot.into())
            .stranded;
        (epoch == connection.epoch && self.now < until).then_some(until)
    }

    /// Opens a connection to the given generation of a master.
    pub(crate) fn connect(&mut self, client: u8, slot: usize, process: u16) {
        let link = self.link(client, slot);
        link.is_up = true;
        link.epoch += 1;
        link.process = process;
    }

    /// Whether neither direction is blocked for longer than the normal latency.
    pub(crate) fn is_reachable(&mut self, client: u8, slot: usize, slow_by: Duration) -> bool {
        let soon = self.now.plus(self.most_delay + slow_by);
        let link = self.link(client, slot);
        link.requests_from <= soon && link.answers_from <= soon
    }

    pub(crate) fn delay(&mut self) -> Duration {
        self.least_delay + Duration::from_micros(self.draws.below(self.delays))
    }

    /// When something that a client now sends to the resource arrives.
    pub(crate) fn resource_arrives(&mut self, client: u8, is_write: bool) -> Time {
        let arrives = self.now.plus(self.delay());
        if !is_write {
            return arrives;
        }
        let more = std::mem::take(&mut self.slow_writes[usize::from(client)]);
        arrives.plus(more)
    }
}

fn connection_id(client: u8, slot: usize, epoch: u16) -> ConnectionId {
    ConnectionId {
        client,
        slot: u8::try_from(slot).unwrap_or(u8::MAX),
        epoch,
    }
}

pub(crate) fn message(master: u8, call: &Call) -> Message {
    Message {
        token: call.token,
        master,
        kind: call.kind,
    }
}
