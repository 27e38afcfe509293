//! A relay's fault rules and shared state.
//!
//! Connection IDs count up from 1, so "up to this ID" selects the connections that existed when a
//! rule was set.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::answers::Answers;
use super::protocol::Protocol;
use crate::lock;
use crate::log::RequestLog;

/// What happens to the bytes of one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Rule {
    /// Forward immediately.
    #[default]
    Pass,
    /// Add latency. Order is preserved, and delays do not accumulate.
    Delay(Duration),
    /// Buffer until the rule changes.
    Hold,
    /// Discard. The connection never delivers anything in this direction again.
    Drop,
}

/// How a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Close {
    /// Gracefully, with FIN.
    #[default]
    Finish,
    /// By RST; the other side may lose what it has not read yet.
    Reset,
}

/// A relay's connection counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connections {
    /// Those that the client has not closed and that were not cut.
    pub open: usize,
    /// All that were ever accepted.
    pub total: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rules {
    pub(super) requests: Rule,
    pub(super) answers: Rule,
    /// The listening port must be closed.
    pub(super) refuse: bool,
    /// How long requests stay unread, before the log and the other rules see them.
    pub(super) lag: Duration,
    /// Connections up to this ID must close.
    pub(super) cut_through: u64,
    pub(super) cut_how: Close,
    /// Connections up to this ID are closed on the client's side, and their requests are held.
    pub(super) stranded_through: u64,
    /// The relay is shutting down.
    pub(super) end: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Requests,
    Answers,
}

impl Rules {
    pub(super) fn of(&self, direction: Direction) -> Rule {
        match direction {
            Direction::Requests => self.requests,
            Direction::Answers => self.answers,
        }
    }

    /// Whether this direction of the connection is currently held.
    pub(super) fn is_held(&self, id: u64, direction: Direction) -> bool {
        self.of(direction) == Rule::Hold
            || (direction == Direction::Requests && id <= self.stranded_through)
    }
}

#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    pub(super) total: u64,
    pub(super) open: usize,
    /// Connections with a socket on either side. A departed client can have requests in flight.
    pub(super) live: BTreeSet<u64>,
}

/// What the thread of the relay and its handle share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) target: Mutex<SocketAddr>,
    pub(super) protocol: Option<Arc<dyn Protocol>>,
    pub(super) log: Mutex<RequestLog>,
    pub(super) answers: Mutex<Answers>,
    pub(super) connections: Mutex<ConnectionTable>,
    /// How many more bytes of replies may pass before a connection is closed.
    pub(super) answer_budget: Mutex<Option<usize>>,
    pub(super) listening: Mutex<bool>,
}

impl Shared {
    pub(super) fn new(target: SocketAddr, protocol: Option<Arc<dyn Protocol>>) -> Self {
        Self {
            target: Mutex::new(target),
            protocol,
            log: Mutex::new(RequestLog::start()),
            answers: Mutex::default(),
            connections: Mutex::default(),
            answer_budget: Mutex::default(),
            listening: Mutex::new(true),
        }
    }

    /// Registers a new connection and returns its ID.
    pub(super) fn opened(&self) -> u64 {
        let mut known = lock(&self.connections);
        known.total += 1;
        known.open += 1;
        let id = known.total;
        known.live.insert(id);
        id
    }
}
