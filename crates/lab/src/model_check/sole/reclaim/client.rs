//! A client's admission, after `AdmissionDriver::apply` and `State::handle_snapshot`.

use super::super::time::{editor, moment};
use super::LIFETIME;
use super::server::Server;
use quorumlock::quorum::{
    Admission, Full, Known, Marker, MarkerState, Moment, Origin, Reclaim, Remembered, Replaced,
    Rules,
};
use std::hash::{Hash, Hasher};

/// The shipped machine, which no rule of reclaim affects. Its view and the latest reading determine it.
#[derive(Clone, Debug)]
pub(super) struct Machine(pub(super) Admission);

impl PartialEq for Machine {
    fn eq(&self, other: &Self) -> bool {
        self.0.view(0) == other.0.view(0)
    }
}

impl Eq for Machine {}

impl Hash for Machine {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.view(0).hash(state);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    pub(super) machine: Machine,
    pub(super) remembered: Remembered,
    pub(super) reclaim: Reclaim,
    /// The process of the remembered membership.
    pub(super) known_process: Option<u8>,
    /// The marker of its latest reading.
    pub(super) read: Option<Marker>,
}

impl Client {
    pub(super) fn new() -> Self {
        Self {
            machine: Machine(Admission::new(editor::<Full>(LIFETIME).config())),
            remembered: Remembered::default(),
            reclaim: Reclaim::default(),
            known_process: None,
            read: None,
        }
    }

    /// It has seen the deployment's first admission.
    pub(super) fn deployed<R: Rules>() -> Self {
        let mut client = Self::new();
        client.admit::<R>(&mut Server::deployed());
        client
    }

    pub(super) fn is_connected(&self) -> bool {
        self.machine.0.view(0).known != Known::Away
    }

    pub(super) fn admission(&self) -> Option<Marker> {
        self.machine.0.admitted(0, Moment::MAX)
    }

    pub(super) fn disconnect(&mut self) {
        self.machine.0.handle_disconnected(0);
        self.read = None;
    }

    pub(super) fn recheck(&mut self) {
        self.machine.0.handle_connected(0);
        self.read = None;
    }

    /// Connects if need be, and carries out the machine's next order, if it has one.
    pub(super) fn admit<R: Rules>(&mut self, server: &mut Server) -> Option<&'static str> {
        if !self.is_connected() {
            self.recheck();
        }
        let now = moment(server.now);
        let order = self.machine.0.poll(0, now)?;
        let editor = editor::<R>(LIFETIME);
        let mut seen = server.observe();
        seen.is_known_term = self.known_process == Some(server.process.id);

        let mut action = "reads";
        if let Some(marker) = editor.edit(0, order, &seen, &[self.remembered], now) {
            action = match (marker.state, marker.origin()) {
                (MarkerState::Member, Origin::Loss) => {
                    server.records.push((marker, Replaced::of(seen.marker)));
                    "quarantines"
                }
                (MarkerState::Member, _) => "commits",
                _ => "claims",
            };
            (server.marker, seen.marker) = (Some(marker), Some(marker));
        }

        editor.follow_admissions(&mut self.reclaim, &seen, &self.remembered, now);
        if editor.membership(&seen, &self.remembered, now).is_some() {
            self.known_process = Some(server.process.id);
        }
        let reading = editor.read(&seen, &mut self.remembered, now);
        self.machine.0.handle_answer(0, &reading);
        self.read = seen.marker;

        // The count would grow with each reading.
        self.remembered.unexamined_losses = self.remembered.unexamined_losses.min(1);
        Some(action)
    }
}
