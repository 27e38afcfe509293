//! What the network records for the checks of presence: the clients' sockets, and each roll call.

use super::faults::{ROLL, steps};
use super::group::TAG;
use super::plan::{FOREVER, Millis, Step};
use super::time::now;
use crate::master::commands::ledger::{ENDED, SINCE};
use crate::master::{LEDGER_KEY, Memory};
use crate::quorum::{Marker, MarkerState, ServerTime};

#[derive(Default)]
pub(super) struct Log {
    pub(super) sockets: Vec<SocketLife>,
    /// In the order of their beginnings.
    pub(super) roll_calls: Vec<RollCall>,
}

/// One connection, as its server sees it.
#[derive(Debug)]
pub(super) struct SocketLife {
    pub(super) client: usize,
    pub(super) server: usize,
    pub(super) opened: Millis,
    /// When its first attempt, extension or subscription for roll calls arrived.
    pub(super) used_from: Millis,
    pub(super) closed: Millis,
}

/// The time in which one server had a *fresh* marker without being declared new, or a new ledger.
#[derive(Clone, Copy, Debug)]
pub(super) struct RollCall {
    pub(super) server: usize,
    pub(super) subject: Subject,
    pub(super) from: Millis,
    pub(super) until: Millis,
    /// The client that has admitted the server; `None` if it ended in another way.
    pub(super) committer: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Subject {
    Marker,
    /// The ledger with this ID.
    Ledger(u64),
}

pub(super) fn is_roll_call(marker: Marker) -> bool {
    marker.state == MarkerState::Fresh && marker.since != ServerTime::ZERO
}

impl Log {
    /// Returns the new socket's index.
    pub(super) fn handle_open(&mut self, client: usize, server: usize) -> usize {
        self.sockets.push(SocketLife {
            client,
            server,
            opened: now(),
            used_from: FOREVER,
            closed: FOREVER,
        });
        self.sockets.len() - 1
    }

    pub(super) fn handle_request(&mut self, socket: usize, bytes: &[u8], arrival: Millis) {
        let socket = &mut self.sockets[socket];
        if socket.used_from != FOREVER {
            return;
        }

        let text = String::from_utf8_lossy(bytes);
        let mut words = text.split("\r\n");
        let subscribes = words.any(|word| word.starts_with(ROLL) && !word.ends_with(":probe"))
            && text.contains("\nSUBSCRIBE\r");
        let locks = |step: &Step| matches!(step, Step::Acquire | Step::Extend);
        if subscribes || steps(bytes).iter().any(locks) {
            socket.used_from = arrival;
        }
    }

    /// `server` has replied to `client` with another marker in its store than before.
    pub(super) fn handle_marker(&mut self, server: usize, client: usize, marker: Option<Marker>) {
        if let Some(running) = self.running(server, |subject| subject == Subject::Marker) {
            running.until = now();
            running.committer = marker.filter(|it| it.by_roll_call).map(|_| client);
        }
        if marker.is_some_and(is_roll_call) {
            self.begin(server, Subject::Marker);
        }
    }

    /// Follows the roll calls of a ledger, when `server` replies to `client`.
    pub(super) fn note_ledger(&mut self, index: usize, server: &Memory, client: usize) {
        let field = |name: &str| {
            // In a Cluster, its key has the hash tag.
            let read =
                |tag| server.listed(format!("{LEDGER_KEY}{tag}").as_bytes(), name.as_bytes());
            let id = ["", TAG].into_iter().find_map(read)?;
            id.parse().ok().map(Subject::Ledger)
        };
        let (current, ended) = (field(SINCE), field(ENDED));

        if let Some(running) = self.running(index, |subject| subject != Subject::Marker) {
            if ended == Some(running.subject) {
                (running.until, running.committer) = (now(), Some(client));
            } else if current != Some(running.subject) {
                running.until = now();
            }
        }

        let is_known = |subject| {
            let mut known = self.roll_calls.iter().rev();
            known.any(|it| (it.server, it.subject) == (index, subject))
        };
        if let Some(subject) = current.filter(|subject| !is_known(*subject)) {
            self.begin(index, subject);
        }
    }

    fn begin(&mut self, server: usize, subject: Subject) {
        self.roll_calls.push(RollCall {
            server,
            subject,
            from: now(),
            until: FOREVER,
            committer: None,
        });
    }

    fn running(&mut self, server: usize, is_wanted: fn(Subject) -> bool) -> Option<&mut RollCall> {
        let mut all = self.roll_calls.iter_mut();
        all.rfind(|it| it.server == server && is_wanted(it.subject) && it.until == FOREVER)
    }
}

impl RollCall {
    /// When it must have ended for its clients. Nobody records the end of a ledger's after a `quarantine`.
    pub(super) fn end(&self, quarantine: Millis) -> Millis {
        match self.subject {
            Subject::Marker => self.until,
            Subject::Ledger(_) => self.until.min(self.from + quarantine),
        }
    }
}
