//! The state of the model of a sole master, and its transitions. `c` is a client's index.
//!
//! Times are ticks since the start, and markers are compared as they are. A script is named after the
//! process that has loaded it.

use super::process::Process;
use super::time::{self, TICK, moment};
use quorumlock::quorum::{
    Admission, Known, Marker, MarkerEditor, Observation, Remembered, Rules, RunId, Verdict, View,
};

/// The lifetime of a lock, in ticks.
pub(super) const T: u8 = 2;

fn editor<R: Rules>() -> MarkerEditor<R> {
    time::editor(T)
}

/// A loss of the lock's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A new process has the marker and the script's record.
    RestartFromSnapshot,
    /// A new process has the marker, from before any script was recorded.
    RestartFromOlderSnapshot,
    RestartEmpty,
    /// The address moves to an empty server that has been running for long.
    Replacement,
    Flush,
    /// The ledger goes too, but the marker stays.
    Eviction,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) process: Process,
    pub(super) evicts: bool,
    pub(super) marker: Option<Marker>,
    recorded_script: Option<u8>,
    /// When the lock's key expires.
    key: Option<u8>,
    ledger: Option<Ledger>,
    /// How many ledgers it has had.
    ledgers: u8,
    /// The latest time at which it can have lost data, once clients can see that.
    pub(super) known_loss: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Ledger {
    id: u8,
    created: u8,
    /// When the lock's entry expires.
    entry: Option<u8>,
}

impl Server {
    /// Creates the ledger if one is needed and missing.
    fn open_ledger(&mut self, now: u8) -> Option<Ledger> {
        if self.evicts && self.ledger.is_none() {
            self.ledgers += 1;
            self.ledger = Some(Ledger {
                id: self.ledgers,
                created: now,
                entry: None,
            });
        }
        self.ledger
    }
}

/// A client, but for its machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Client {
    has_info: bool,
    remembered: Remembered,
    known_script: Option<u8>,
    /// The `run_id` and the marker of its latest reading.
    read: Option<(RunId, Option<Marker>)>,
    /// The ledger whose age it has judged.
    ledger: Option<Ledger>,
    /// When its lock ends.
    pub(super) hold: Option<u8>,
    has_key: bool,
    listed_in: Option<u8>,
    /// Until when a lock can be valid that was granted by an earlier process which this client knew.
    pub(super) barred_until: u8,
}

pub(super) type Key = (Server, [Client; 2], [View; 2], u8, u8);

#[derive(Clone, Debug)]
pub(super) struct State<R: Rules> {
    pub(super) server: Server,
    pub(super) clients: [Client; 2],
    machines: [Admission<R>; 2],
    pub(super) now: u8,
    pub(super) faults: u8,
}

impl<R: Rules> State<R> {
    /// The first client has begun a deployment, and is connected. The second has not started yet.
    pub(super) fn deployed(server: Server, has_info: [bool; 2]) -> Self {
        let mut state = Self {
            server,
            clients: has_info.map(|has_info| Client {
                has_info,
                ..Client::default()
            }),
            machines: has_info.map(|_| Admission::new(editor::<R>().config())),
            now: 0,
            faults: 0,
        };

        while state.now < T {
            while state.has_admission_step(0) {
                state.admit(0);
            }
            state.tick();
        }
        assert!(state.votes(0), "the deployment is usable");
        state
    }

    pub(super) fn key(&self) -> Key {
        let views = [0, 1].map(|c| self.machines[c].view(0));
        (self.server, self.clients, views, self.now, self.faults)
    }

    pub(super) fn votes(&self, c: usize) -> bool {
        self.machines[c].verdict(0, moment(self.now)) == Verdict::Counts
    }

    fn is_connected(&self, c: usize) -> bool {
        self.machines[c].view(0).known != Known::Away
    }

    pub(super) fn has_admission_step(&self, c: usize) -> bool {
        let mut machine = self.machines[c].clone();
        !self.is_connected(c) || machine.poll(0, moment(self.now)).is_some()
    }

    fn reread(&mut self, c: usize) {
        self.machines[c].handle_connected(0);
        (self.clients[c].read, self.clients[c].ledger) = (None, None);
    }

    /// Connects if need be, and carries out the machine's next order. Returns its name.
    pub(super) fn admit(&mut self, c: usize) -> &'static str {
        if !self.is_connected(c) {
            self.reread(c);
        }
        let now = moment(self.now);
        let order = self.machines[c].poll(0, now).expect("an order");
        let mut seen = self.observe(c);
        let (server, client) = (&mut self.server, &mut self.clients[c]);

        let editor = editor::<R>();
        if let Some(marker) = editor.edit(0, order, &seen, &[client.remembered], now) {
            (seen.marker, seen.lineage_changed) = (Some(marker), false);
            server.known_loss.get_or_insert(self.now);
        }
        server.marker = seen.marker;
        if seen.identity.needs_record() && seen.live_marker().is_some() && !seen.lineage_changed {
            server.recorded_script = Some(server.process.id);
        }

        if editor.membership(&seen, &client.remembered, now).is_some() {
            client.known_script = server.recorded_script.filter(|_| !client.has_info);
        }
        let reading = editor.read(&seen, &mut client.remembered, now);
        client.remembered.unexamined_losses = client.remembered.unexamined_losses.min(1);
        client.read = Some((seen.server.run_id, seen.marker));
        self.machines[c].handle_answer(0, &reading);
        order.write.as_str()
    }

    /// Reads the marker, the scripts and the ledger.
    fn observe(&mut self, c: usize) -> Observation {
        let (server, client) = (&mut self.server, &mut self.clients[c]);
        let mut seen = (server.process).observation(server.marker, client.has_info, self.now);

        client.ledger = client.ledger.or_else(|| server.open_ledger(self.now));
        seen.ledger_age = (client.ledger).map(|it| TICK * u32::from(self.now - it.created));

        if seen.identity.needs_script(seen.marker) {
            let is_loaded = |script| script == server.process.id;
            seen.identity.has_recorded_script = server.recorded_script.map(is_loaded);
            seen.identity.lacks_known_script = client.known_script.map(is_loaded) == Some(false);
            seen = editor::<R>().identify(seen, client.remembered.membership);
        }
        if let Some(marker) = seen.completed_marker() {
            (seen.marker, seen.server.run_id) = (Some(marker), marker.run_id);
        }
        seen
    }

    fn finds_another_marker(&self, c: usize) -> bool {
        let read = self.clients[c].read;
        read.is_some_and(|(_, marker)| marker != self.server.marker)
    }

    /// Asks for the lock. A grant counts only if the marker and the ledger are those that were read.
    pub(super) fn lock(&mut self, c: usize) {
        let id = |ledger: Option<Ledger>| ledger.map(|it| it.id);
        let ledger = id(self.server.ledger);
        if self.finds_another_marker(c) || id(self.clients[c].ledger) != ledger {
            return self.reread(c);
        }

        let (server, client) = (&mut self.server, &mut self.clients[c]);
        client.remembered.handle_contact(moment(self.now));
        if server.key.is_some() || server.ledger.is_some_and(|it| it.entry.is_some()) {
            return;
        }

        let end = Some(self.now + T);
        (server.key, client.hold) = (end, end);
        (client.has_key, client.listed_in) = (true, ledger);
        if let Some(ledger) = &mut server.ledger {
            ledger.entry = end;
        }
    }

    /// Whether a holder's check would have any effect.
    pub(super) fn has_due_check(&self, c: usize) -> bool {
        let client = &self.clients[c];
        let is_unlisted =
            self.server.evicts && client.listed_in != self.server.ledger.map(|it| it.id);
        let must_examine = client.remembered.must_examine(self.finds_another_marker(c));
        client.hold.is_some() && self.is_connected(c) && (is_unlisted || must_examine)
    }

    /// A holder enters its lock in the ledger, and looks for its key if the marker has changed.
    pub(super) fn check(&mut self, c: usize) {
        let has_changed = self.finds_another_marker(c);
        let client = &mut self.clients[c];
        client.listed_in = self.server.open_ledger(self.now).map(|it| it.id);
        if let Some(ledger) = &mut self.server.ledger {
            ledger.entry = ledger.entry.max(client.hold);
        }

        if client.remembered.must_examine(has_changed) {
            let lost_until = client.hold.filter(|_| !client.has_key).map(moment);
            let losses = client.remembered.unexamined_losses;
            client.remembered.handle_examined(losses, lost_until);
            if has_changed || lost_until.is_some() {
                self.reread(c);
            }
        }
    }

    pub(super) fn strike(&mut self, fault: Fault) {
        self.faults += 1;
        self.clients.iter_mut().for_each(|it| it.has_key = false);
        let server = &mut self.server;
        (server.key, server.ledger) = (None, None);

        match fault {
            Fault::Eviction => return,
            Fault::RestartFromSnapshot => {}
            Fault::RestartFromOlderSnapshot => server.recorded_script = None,
            Fault::RestartEmpty | Fault::Replacement | Fault::Flush => {
                (server.marker, server.recorded_script) = (None, None);
            }
        }

        // A flush leaves the process and its connections, and no trace of its time.
        server.process.was_flushed = fault == Fault::Flush;
        server.known_loss = (!server.process.was_flushed).then_some(self.now);
        if server.process.was_flushed {
            return;
        }

        server.process.id += 1;
        server.process.started = if fault == Fault::Replacement {
            0
        } else {
            self.now
        };
        for (client, machine) in self.clients.iter_mut().zip(&mut self.machines) {
            machine.handle_disconnected(0);
            (client.read, client.ledger) = (None, None);
            if client.remembered.membership.is_some() {
                client.barred_until = self.now + T;
            }
        }
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let entry = self.server.ledger.as_mut().map(|it| &mut it.entry);
        let holds = self.clients.iter_mut().map(|client| &mut client.hold);
        for end in holds.chain(entry).chain([&mut self.server.key]) {
            end.take_if(|end| *end <= self.now);
        }
    }
}
