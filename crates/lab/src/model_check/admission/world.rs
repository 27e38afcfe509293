//! The state of the admission model: three masters and two clients that want one resource.
//!
//! Clients run the library's `Admission` machine, which reads and writes a marker key on each
//! master to decide whether it may vote. `c` is a client's index, and `m` a master's.
//!
//! Connecting, reading, sending a write, applying it, each SET and a holder's check of one master
//! are separate steps that interleave freely. A crash replaces a client with a new one. Not modelled:
//! releases (clients crash instead), extensions (quarantine does not block them) and clock steps.
//!
//! The library's `Remembered` and `MarkerEditor` decide when a holder looks for its keys, and who
//! objects to a roll call.
//!
//! Invariants:
//! 1. The current time is always [`NOW`] and [`CLIENT_NOW`]. A tick shifts timestamps back instead,
//!    so states that differ only in absolute time are equal.
//! 2. Anything older than T, the maximum TTL, is discarded. That makes different markers equal, so
//!    [`Client::outdated`] stands for the comparison of their texts.

use super::version::{Holders, Settings, Version};
use quorumlock::quorum::{
    Admission, Known, Marker, MarkerState, Members, Moment, Observation, Order, Remembered, Rules,
    RunId, ServerFacts, ServerTime, Write,
};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(super) const MASTERS: usize = 3;
pub(super) const CLIENTS: usize = 2;
/// The current time on the servers' clocks; [`CLIENT_NOW`] is that on the clients' clocks.
pub(super) const NOW: ServerTime = ServerTime::from_millis(1_000_000);
pub(super) const CLIENT_NOW: Moment = Moment::ZERO;
/// Two ticks just exceed T plus the drift allowance of 2 ms.
pub(super) const TICK: Duration = Duration::from_millis(1_002);
pub(super) const MAX_TTL: Duration = Duration::from_millis(2_000);
/// The maximum TTL in ticks.
pub(super) const T: u8 = 2;

// Indices into the budgets in `State::left`.
pub(super) const RESTARTS: usize = 0;
pub(super) const CRASHES: usize = 1;
pub(super) const TICKS: usize = 2;

/// The run ID of the current process, or the one shared by all earlier processes.
pub(super) fn run_id(present: bool) -> RunId {
    let text = if present { "present" } else { "before" };
    text.parse().expect("a run_id")
}

/// The data that a master has after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restart {
    /// None.
    Empty,
    /// All of it.
    Whole,
    /// The marker, but not the lock.
    WithoutLock,
    /// A snapshot from before its admission.
    Earlier,
    /// None, but with a long uptime: an empty replica was promoted.
    Promoted,
    /// None, in the same process. Its connections stay open.
    Flushed,
    /// The lock but not the marker, in the same process. Its connections stay open.
    Evicted,
    /// The marker but not the lock, in the same process: it was demoted and promoted again.
    FailedBack,
    /// None, but with a long uptime: its address moved to an unused server.
    Replaced,
}

impl Restart {
    pub(super) fn loses_lock(self) -> bool {
        !matches!(self, Self::Whole | Self::Evicted)
    }

    fn keeps_connections(self) -> bool {
        matches!(self, Self::Flushed | Self::Evicted)
    }
}

/// How long a master's process has been running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Started {
    Ago(u8),
    Promoted,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Server {
    pub(super) marker: Option<Marker>,
    /// The age of the lock's key, whichever client owns it.
    pub(super) lock: Option<u8>,
    pub(super) started: Started,
    /// Its statistics show a flush or an eviction.
    pub(super) flushed: bool,
    /// Its replication ID has not been recorded since its latest promotion.
    pub(super) lineage_changed: bool,
    /// Ticks since it lost data, if fewer than T.
    pub(super) forgot: Option<u8>,
    /// How long ago it restarted while it could vote, if that is less than T.
    pub(super) barred: Option<u8>,
}

impl Server {
    pub(super) fn is_member(&self) -> bool {
        self.marker.is_some_and(|m| m.state == MarkerState::Member)
    }

    /// Whether the marker is absent or treated as absent.
    pub(super) fn is_missing(&self) -> bool {
        self.marker.is_none_or(|m| match m.state {
            MarkerState::Seen => true,
            MarkerState::Fresh => m.run_id != run_id(true),
            MarkerState::Member => false,
        })
    }

    fn restart(&mut self, how: Restart) {
        let kept = self.marker.map(of_earlier_process);
        self.marker = match how {
            Restart::Empty
            | Restart::Promoted
            | Restart::Flushed
            | Restart::Evicted
            | Restart::Replaced => None,
            Restart::FailedBack => self.marker,
            Restart::Whole | Restart::WithoutLock => kept,
            Restart::Earlier => kept.filter(|_| self.is_member()).map(|marker| Marker {
                state: MarkerState::Fresh,
                by_roll_call: false,
                ..marker
            }),
        };

        self.started = match how {
            Restart::Promoted | Restart::FailedBack => Started::Promoted,
            Restart::Flushed | Restart::Evicted => self.started,
            Restart::Replaced => Started::Ago(T),
            Restart::Empty | Restart::Whole | Restart::WithoutLock | Restart::Earlier => {
                Started::Ago(0)
            }
        };
        self.flushed = how.keeps_connections();
        self.lineage_changed = self.started == Started::Promoted;

        if how.loses_lock() {
            self.lock = None;
            self.forgot = Some(0);
        }
    }

    fn observation(&self) -> Observation {
        let mut seen = Observation::new(self.facts(), self.marker);
        seen.never_deleted = !self.flushed;
        seen.lineage_changed = self.lineage_changed;
        seen.has_expiring_keys = self.lock.is_some();
        seen.replicated = self.started == Started::Promoted;
        seen
    }

    fn facts(&self) -> ServerFacts {
        let (age, promoted) = match self.started {
            Started::Ago(age) => (age, false),
            Started::Promoted => (T, true),
        };
        ServerFacts {
            run_id: run_id(true),
            time: NOW,
            uptime: TICK * u32::from(age),
            promoted,
        }
    }
}

/// One attempt to lock the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    /// Ticks since the first SET.
    pub(super) age: u8,
    /// In-flight SETs.
    pub(super) pending: Members,
    pub(super) granted: Members,
    /// The granting masters that have lost its key. The client learns this only by a check.
    pub(super) lost: Members,
}

#[derive(Clone, Debug)]
pub(super) struct Client<R: Rules> {
    /// Shared, because there are far more model states than distinct machine states.
    pub(super) machine: Rc<Admission<R>>,
    /// In-flight writes.
    pub(super) sent: [Option<Write>; MASTERS],
    pub(super) attempt: Option<Attempt>,
    pub(super) version: Version,
    settings: Settings,
    pub(super) remembered: [Remembered; MASTERS],
    /// The masters whose latest reading showed a lock.
    pub(super) keys_seen: Members,
    /// The masters whose marker has changed since the client read it.
    pub(super) outdated: Members,
}

impl<R: Rules> Client<R> {
    /// Replaces the client with a new process.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.version, self.settings);
    }

    fn new(version: Version, settings: Settings) -> Self {
        Self {
            version,
            settings,
            outdated: Members::NONE,
            remembered: Default::default(),
            keys_seen: Members::NONE,
            machine: Rc::new(version.machine(settings)),
            sent: [None; MASTERS],
            attempt: None,
        }
    }

    /// The request that applies `write` to the current process.
    fn order(&self, write: Write) -> Order {
        Order::new(
            write,
            Some(run_id(true)),
            &self.version.editor::<R>(self.settings).config(),
        )
    }

    pub(super) fn holds(&self) -> bool {
        self.attempt
            .is_some_and(|attempt| attempt.granted.len() >= 2)
    }

    /// Whether it takes admission steps. An attempt suspends them until it has a quorum.
    pub(super) fn is_active(&self) -> bool {
        self.attempt.is_none() || self.holds() && self.checks_holds()
    }

    fn checks_holds(&self) -> bool {
        self.settings.holders != Holders::Silent && self.version != Version::Unchecked
    }

    /// Whether a check of this master would have any effect.
    pub(super) fn has_due_check(&self, m: usize) -> bool {
        let is_connected = self.machine.view(m).known != Known::Away;
        let must_examine = self.remembered[m].must_examine(self.finds_another_marker(m));
        self.holds() && is_connected && must_examine
    }

    /// Whether a comparison with its latest reading fails.
    pub(super) fn finds_another_marker(&self, m: usize) -> bool {
        let has_reading = !matches!(self.machine.view(m).known, Known::Away | Known::Unread);
        has_reading && self.outdated.contains(m)
    }

    fn handle_reading(&mut self, m: usize, seen: &Observation) {
        let editor = self.version.editor::<R>(self.settings);
        let remembered = &mut self.remembered[m];
        let before = *remembered;
        let reading = editor.read(seen, remembered, CLIENT_NOW);
        remembered.membership = remembered.membership.map(normalized);

        // The editor cannot tell all markers apart here (invariant 2).
        let is_replaced = before.membership.is_some() && self.outdated.contains(m);
        remembered.unexamined_losses += u64::from(is_replaced);
        if let Some(attempt) = &mut self.attempt
            && remembered.unexamined_losses > before.unexamined_losses
        {
            // Its SET would be compared with the earlier marker.
            attempt.pending.remove(m);
        }

        self.outdated.remove(m);
        Rc::make_mut(&mut self.machine).handle_answer(m, &reading);
    }

    fn handle_restart(&mut self, m: usize, how: Restart) {
        self.outdated.insert(m);
        if let Some(attempt) = &mut self.attempt
            && attempt.granted.contains(m)
            && how.loses_lock()
        {
            attempt.lost.insert(m);
        }
        if how.keeps_connections() {
            return;
        }

        Rc::make_mut(&mut self.machine).handle_disconnected(m);
        self.sent[m] = None;
        self.keys_seen.remove(m);
        if let Some(attempt) = &mut self.attempt {
            attempt.pending.remove(m);
        }
        if how != Restart::FailedBack {
            let membership = &mut self.remembered[m].membership;
            *membership = membership.map(of_earlier_process);
        }
    }

    /// Clears [`outdated`](Self::outdated) where no later step depends on it.
    fn forget_unused_changes(&mut self) {
        let is_used = |m: &usize| match self.attempt {
            _ if self.version == Version::Unchecked => false,
            Some(attempt) => {
                attempt.pending.contains(*m) || self.remembered[*m].membership.is_some()
            }
            None => matches!(self.machine.view(*m).known, Known::Member(_)),
        };
        self.outdated = self.outdated.iter().filter(is_used).collect();
    }
}

/// A transition of the model.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Connect(usize, usize),
    Read(usize, usize),
    Send(usize, usize, Write),
    Apply(usize, usize, Write),
    Set(usize, usize),
    Check(usize, usize),
    Crash(usize),
    Restart(usize, Restart),
    RestartAll(Restart),
    Tick,
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = |c: usize| ["1", "2"][c];
        let master = |m: usize| ["A", "B", "C"][m];
        match *self {
            Self::Connect(c, m) => write!(f, "{} connects to {}", client(c), master(m)),
            Self::Read(c, m) => write!(f, "{} reads {}", client(c), master(m)),
            Self::Send(c, m, w) => write!(f, "{} sends {} to {}", client(c), w.as_str(), master(m)),
            Self::Apply(c, m, w) => {
                write!(
                    f,
                    "{}'s {} takes effect on {}",
                    client(c),
                    w.as_str(),
                    master(m)
                )
            }
            Self::Set(c, m) => write!(f, "{}'s SET reaches {}", client(c), master(m)),
            Self::Check(c, m) => write!(f, "{} checks {}", client(c), master(m)),
            Self::Crash(c) => write!(f, "{} crashes", client(c)),
            Self::Restart(m, how) => write!(f, "{} restarts: {how:?}", master(m)),
            Self::RestartAll(how) => write!(f, "all restart: {how:?}"),
            Self::Tick => f.write_str("a tick"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct State<R: Rules> {
    pub(super) servers: [Server; MASTERS],
    pub(super) clients: [Client<R>; CLIENTS],
    /// The remaining budgets of restarts, crashes and ticks.
    pub(super) left: [u8; 3],
    /// Whether a master has been [replaced](Restart::Replaced).
    pub(super) replaced: bool,
}

impl<R: Rules> State<R> {
    /// Empty masters that have just started, and disconnected clients.
    pub(super) fn new(versions: [Version; CLIENTS], settings: Settings, left: [u8; 3]) -> Self {
        let server = Server {
            marker: None,
            lock: None,
            started: Started::Ago(0),
            flushed: false,
            lineage_changed: false,
            forgot: None,
            barred: None,
        };
        Self {
            servers: [server; MASTERS],
            clients: versions.map(|version| Client::new(version, settings)),
            left,
            replaced: false,
        }
    }

    pub(super) fn connect(&mut self, c: usize, m: usize) {
        Rc::make_mut(&mut self.clients[c].machine).handle_connected(m);
    }

    /// The client's next request to this master.
    pub(super) fn next_request(&self, c: usize, m: usize) -> Option<Order> {
        Admission::clone(&self.clients[c].machine).poll(m, CLIENT_NOW)
    }

    /// Reads the marker. A read changes nothing, so request and reply are one step.
    pub(super) fn read(&mut self, c: usize, m: usize) {
        let machine = Rc::make_mut(&mut self.clients[c].machine);
        let order = machine.poll(m, CLIENT_NOW).expect("a pending read");
        self.answer(c, m, &order);
    }

    pub(super) fn send(&mut self, c: usize, m: usize) {
        let client = &mut self.clients[c];
        let order = Rc::make_mut(&mut client.machine).poll(m, CLIENT_NOW);
        let order = order.expect("a write");
        assert_eq!(order, client.order(order.write));
        client.sent[m] = Some(order.write);
    }

    /// Applies the in-flight write. Returns whether it was a claim on an already claimed master.
    pub(super) fn apply(&mut self, c: usize, m: usize) -> bool {
        let write = self.clients[c].sent[m].take();
        let order = self.clients[c].order(write.expect("an in-flight write"));
        let raced = order.write == Write::Claim && !self.servers[m].is_missing();
        self.answer(c, m, &order);
        raced
    }

    fn answer(&mut self, c: usize, m: usize, order: &Order) {
        let mut seen = self.observe(c, m);
        let client = &self.clients[c];
        let editor = client.version.editor::<R>(client.settings);
        if let Some(marker) = editor.edit(m, *order, &seen, &client.remembered, CLIENT_NOW) {
            (seen.marker, seen.lineage_changed) = (Some(normalized(marker)), false);
            let server = &mut self.servers[m];
            (server.marker, server.lineage_changed) = (seen.marker, false);
            for client in &mut self.clients {
                client.outdated.insert(m);
            }
        }
        self.clients[c].handle_reading(m, &seen);
    }

    /// What the master reports, together with what the client knows.
    fn observe(&mut self, c: usize, m: usize) -> Observation {
        let client = &mut self.clients[c];
        let mut seen = self.servers[m].observation();
        client.keys_seen.remove(m);

        // Other masters' keys matter only after a `Replaced` restart, which makes the uptime
        // misleading. Ignoring them otherwise keeps the state space small.
        if self.replaced {
            let other = |other| {
                let mut other_seen = seen;
                other_seen.has_expiring_keys = client.keys_seen.contains(other);
                other_seen
            };
            let editor = client.version.editor::<R>(client.settings);
            seen = editor.corroborate(seen, (0..MASTERS).map(other));
            if seen.has_expiring_keys {
                client.keys_seen.insert(m);
            }
        }
        seen
    }

    /// A holder compares the master's marker, and looks for its keys on all masters that it is
    /// connected to. It reads the master again if any of them is gone.
    pub(super) fn check(&mut self, c: usize, m: usize) {
        let client = &mut self.clients[c];
        let has_changed = client.finds_another_marker(m);
        let attempt = client.attempt.expect("a holder");
        let is_connected = |other| client.machine.view(other).known != Known::Away;
        let is_lost = attempt.lost.iter().any(is_connected);

        // The client is replaced when its lock ends.
        let remembered = &mut client.remembered[m];
        remembered.handle_examined(remembered.unexamined_losses, is_lost.then_some(Moment::MAX));
        if has_changed || is_lost {
            self.connect(c, m);
        }
    }

    /// Whether this client can have a SET take effect on this master.
    pub(super) fn may_set(&self, c: usize, m: usize) -> bool {
        let client = &self.clients[c];
        match client.attempt {
            Some(attempt) => attempt.pending.contains(m),
            None => client.machine.votes(CLIENT_NOW).contains(m),
        }
    }

    /// Applies a SET and returns whether it was denied. Its grant counts only if the marker is
    /// unchanged.
    pub(super) fn set(&mut self, c: usize, m: usize) -> bool {
        let client = &mut self.clients[c];
        if client.outdated.contains(m) {
            if let Some(attempt) = &mut client.attempt {
                attempt.pending.remove(m);
            }
            if client.attempt.is_none() || client.checks_holds() {
                self.connect(c, m);
            }
            return false;
        }

        let votes = client.machine.votes(CLIENT_NOW);
        if !client.checks_holds() {
            // It takes no further admission steps, so it needs no state for them.
            client.machine = Rc::new(client.version.machine(client.settings));
            client.remembered = Default::default();
            client.keys_seen = Members::NONE;
            client.sent = [None; MASTERS];
        }

        let attempt = client.attempt.get_or_insert(Attempt {
            age: 0,
            pending: votes,
            granted: Members::NONE,
            lost: Members::NONE,
        });
        attempt.pending.remove(m);
        let lock = &mut self.servers[m].lock;
        if lock.is_some() {
            return true;
        }
        *lock = Some(0);
        attempt.granted.insert(m);
        false
    }

    /// Drops what cannot matter. That includes clients that can no longer reach a quorum, whose SETs
    /// could only block others.
    pub(super) fn reduce(&mut self) {
        for client in &mut self.clients {
            let is_over = |a: Attempt| a.granted.len() + a.pending.len() < 2;
            if client.attempt.is_some_and(is_over) {
                client.reset();
            }
            client.forget_unused_changes();

            // Looking for its keys can tell it nothing if it knows of the loss, or none is possible.
            let may_be_lost = |it: Attempt| !it.lost.is_empty() || self.left[RESTARTS] > 0;
            for remembered in &mut client.remembered {
                let is_open =
                    client.attempt.is_some_and(may_be_lost) && remembered.lost_until.is_none();
                remembered.unexamined_losses = remembered.unexamined_losses.min(is_open.into());
            }
        }
    }

    pub(super) fn crash(&mut self, c: usize) {
        self.clients[c].reset();
        self.left[CRASHES] -= 1;
    }

    /// Restarts these masters at once, which counts as one restart.
    pub(super) fn restart(&mut self, masters: Range<usize>, how: Restart) {
        let in_use = self.servers.iter().filter(|s| s.is_member()).count() >= 2;
        for m in masters {
            let server = &mut self.servers[m];
            if in_use && server.is_member() || server.barred.is_some() {
                server.barred = Some(0);
            }
            server.restart(how);

            for client in &mut self.clients {
                client.handle_restart(m, how);
            }
        }

        self.replaced |= how == Restart::Replaced;
        self.left[RESTARTS] -= 1;
    }

    pub(super) fn tick(&mut self) {
        let older = |age: &mut Option<u8>| *age = age.map(|age| age + 1).filter(|age| *age < T);
        for server in &mut self.servers {
            older(&mut server.lock);
            older(&mut server.forgot);
            older(&mut server.barred);
            if let Started::Ago(age) = &mut server.started {
                *age = T.min(*age + 1);
            }
            server.marker = server.marker.map(aged);
        }

        for client in &mut self.clients {
            client.machine = Rc::new(client.machine.rebased(TICK));
            for remembered in &mut client.remembered {
                remembered.membership = remembered.membership.map(aged);
            }
            if let Some(attempt) = &mut client.attempt {
                attempt.age += 1;
                if attempt.age == T {
                    client.reset();
                }
            }
        }
        self.left[TICKS] -= 1;
    }
}

fn of_earlier_process(marker: Marker) -> Marker {
    Marker {
        run_id: run_id(false),
        ..marker
    }
}

/// The marker one tick later.
fn aged(mut marker: Marker) -> Marker {
    if marker.since != ServerTime::ZERO {
        marker.since = marker.since.minus(TICK).max(ServerTime::LONG_AGO);
    }
    normalized(marker)
}

/// Merges the timestamps that have the same effect: all that are older than T, and those of all roll
/// calls, which count as recent.
fn normalized(mut marker: Marker) -> Marker {
    let expired = ServerTime::LONG_AGO..=NOW.minus(TICK * u32::from(T));
    if marker.by_roll_call {
        marker.since = NOW.minus(MAX_TTL);
    } else if expired.contains(&marker.since) {
        marker.since = ServerTime::LONG_AGO;
    }
    marker
}
