//! The state of the admission model: three masters and two clients that want one resource.
//!
//! Clients run the library's `Admission` machine, which reads and writes a marker key on each
//! master to decide whether it may vote. `c` is a client's index, and `m` a master's.
//!
//! Connecting, reading, sending a write, applying it and each SET are separate steps that
//! interleave freely. A crash replaces a client with a new one. Not modelled: releases (clients
//! crash instead), extensions (quarantine does not block them) and clock steps.
//!
//! Invariants:
//! 1. The current time is always [`NOW`] and [`CLIENT_NOW`]. A tick shifts timestamps back instead,
//!    so states that differ only in absolute time are equal.
//! 2. Anything older than T, the maximum TTL, is discarded.

use super::version::Version;
use quorumlock::quorum::{
    Admission, AdmissionConfig, Drift, Marker, MarkerState, Members, Moment, Observation, Order,
    Reading, RestartPolicy, Rules, RunId, ServerFacts, ServerTime, Write,
};
use std::fmt;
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

pub(super) fn admission_config(policy: RestartPolicy) -> AdmissionConfig {
    AdmissionConfig {
        masters: MASTERS,
        max_ttl: MAX_TTL,
        drift: Drift::from_ppm(0),
        policy,
        roll_call: quorumlock::quorum::ROLL_CALL,
    }
}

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
    /// None, in the same process.
    Flushed,
    /// The marker but not the lock, in the same process: it was demoted and promoted again.
    FailedBack,
    /// None, but with a long uptime: its address moved to an unused server.
    Replaced,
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
}

#[derive(Clone, Debug)]
pub(super) struct Client<R: Rules> {
    /// Shared, because there are far more model states than distinct machine states.
    pub(super) machine: Rc<Admission<R>>,
    /// In-flight writes.
    pub(super) sent: [Option<Write>; MASTERS],
    pub(super) attempt: Option<Attempt>,
    pub(super) version: Version,
    policy: RestartPolicy,
    /// The latest *member* marker that the client has seen on each master.
    pub(super) witnessed: [Option<Marker>; MASTERS],
    /// The masters whose latest reading showed a lock.
    pub(super) keys_seen: Members,
}

impl<R: Rules> Client<R> {
    /// Replaces the client with a new process.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.version, self.policy);
    }

    fn new(version: Version, policy: RestartPolicy) -> Self {
        Self {
            version,
            policy,
            witnessed: [None; MASTERS],
            keys_seen: Members::NONE,
            machine: Rc::new(version.machine(policy)),
            sent: [None; MASTERS],
            attempt: None,
        }
    }

    /// The request that applies `write` to the current process.
    fn order(&self, write: Write) -> Order {
        Order::new(
            write,
            Some(run_id(true)),
            &self.version.editor::<R>(self.policy).config(),
        )
    }

    pub(super) fn holds(&self) -> bool {
        self.attempt
            .is_some_and(|attempt| attempt.granted.len() >= 2)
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
    Crash(usize),
    Restart(usize, Restart),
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
            Self::Crash(c) => write!(f, "{} crashes", client(c)),
            Self::Restart(m, how) => write!(f, "{} restarts: {how:?}", master(m)),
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
    pub(super) fn new(versions: [Version; CLIENTS], policy: RestartPolicy, left: [u8; 3]) -> Self {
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
            clients: versions.map(|version| Client::new(version, policy)),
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
        let server = &mut self.servers[m];
        let client = &mut self.clients[c];
        let mut seen = Observation::new(server.facts(), server.marker);
        (seen.never_deleted, seen.lineage_changed) = (!server.flushed, server.lineage_changed);
        seen.has_expiring_keys = server.lock.is_some();
        client.keys_seen.remove(m);
        // Other masters' keys matter only after a `Replaced` restart, which makes the uptime
        // misleading. Ignoring them otherwise keeps the state space small.
        if self.replaced && client.version != Version::FirstRelease {
            let other = |other| {
                let mut other_seen = seen;
                other_seen.has_expiring_keys = client.keys_seen.contains(other);
                other_seen
            };
            let editor = client.version.editor::<R>(client.policy);
            seen = editor.corroborate(seen, (0..MASTERS).map(other));
            if seen.has_expiring_keys {
                client.keys_seen.insert(m);
            }
        }
        let marker =
            client
                .version
                .apply::<R>(client.policy, m, *order, &mut seen, &mut client.witnessed);
        (server.marker, server.lineage_changed) = (seen.marker, seen.lineage_changed);
        let reading = Reading {
            server: server.facts(),
            marker,
            at: CLIENT_NOW,
        };
        Rc::make_mut(&mut self.clients[c].machine).handle_answer(m, &reading);
    }

    /// Whether this client can have a SET take effect on this master.
    pub(super) fn may_set(&self, c: usize, m: usize) -> bool {
        let client = &self.clients[c];
        match client.attempt {
            Some(attempt) => attempt.pending.contains(m),
            None => client.machine.votes(CLIENT_NOW).contains(m),
        }
    }

    /// Applies a SET and returns whether it was denied.
    pub(super) fn set(&mut self, c: usize, m: usize) -> bool {
        let client = &mut self.clients[c];
        let attempt = client.attempt.get_or_insert_with(|| Attempt {
            age: 0,
            pending: client.machine.votes(CLIENT_NOW),
            granted: Members::NONE,
        });
        // Once a client starts locking, it takes no further admission steps.
        client.machine = Rc::new(client.version.machine(client.policy));
        client.witnessed = [None; MASTERS];
        client.keys_seen = Members::NONE;
        client.sent = [None; MASTERS];
        attempt.pending.remove(m);
        let lock = &mut self.servers[m].lock;
        if lock.is_some() {
            return true;
        }
        *lock = Some(0);
        attempt.granted.insert(m);
        false
    }

    /// Replaces clients that can no longer reach a quorum; their SETs could only block others.
    pub(super) fn give_up(&mut self) {
        for client in &mut self.clients {
            let is_over = |a: Attempt| a.granted.len() + a.pending.len() < 2;
            if client.attempt.is_some_and(is_over) {
                client.reset();
            }
        }
    }

    pub(super) fn crash(&mut self, c: usize) {
        self.clients[c].reset();
        self.left[CRASHES] -= 1;
    }

    pub(super) fn restart(&mut self, m: usize, how: Restart) {
        let in_use = self.servers.iter().filter(|s| s.is_member()).count() >= 2;
        let server = &mut self.servers[m];
        if in_use && server.is_member() || server.barred.is_some() {
            server.barred = Some(0);
        }
        let before = |state, marker: Marker| Marker {
            state,
            run_id: run_id(false),
            ..marker
        };
        let kept = server.marker.map(|marker| before(marker.state, marker));
        server.marker = match how {
            Restart::Empty | Restart::Promoted | Restart::Flushed | Restart::Replaced => None,
            Restart::FailedBack => server.marker,
            Restart::Whole | Restart::WithoutLock => kept,
            Restart::Earlier => kept
                .filter(|marker| marker.state == MarkerState::Member)
                .map(|marker| before(MarkerState::Fresh, marker)),
        };
        server.started = match how {
            Restart::Promoted | Restart::FailedBack => Started::Promoted,
            Restart::Flushed => server.started,
            Restart::Replaced => Started::Ago(T),
            Restart::Empty | Restart::Whole | Restart::WithoutLock | Restart::Earlier => {
                Started::Ago(0)
            }
        };
        self.replaced |= how == Restart::Replaced;
        server.flushed = how == Restart::Flushed;
        server.lineage_changed = server.started == Started::Promoted;
        if how != Restart::Whole {
            server.lock = None;
            server.forgot = Some(0);
        }
        for client in &mut self.clients {
            Rc::make_mut(&mut client.machine).handle_disconnected(m);
            if !matches!(how, Restart::Flushed | Restart::FailedBack) {
                client.witnessed[m] =
                    client.witnessed[m].map(|marker| before(marker.state, marker));
            }
            client.sent[m] = None;
            client.keys_seen.remove(m);
            if let Some(attempt) = &mut client.attempt {
                attempt.pending.remove(m);
            }
        }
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
            if let Some(marker) = &mut server.marker
                && marker.since != ServerTime::ZERO
            {
                marker.since = since_long_ago(marker.since.minus(TICK));
            }
        }
        for client in &mut self.clients {
            client.machine = Rc::new(client.machine.rebased(TICK));
            client.attempt = client.attempt.and_then(|attempt| {
                let age = attempt.age + 1;
                (age < T).then_some(Attempt { age, ..attempt })
            });
        }
        self.left[TICKS] -= 1;
    }
}

/// Normalizes timestamps older than T, which all have the same effect.
fn since_long_ago(since: ServerTime) -> ServerTime {
    if since <= NOW.minus(TICK * u32::from(T)) {
        ServerTime::LONG_AGO
    } else {
        since
    }
}
