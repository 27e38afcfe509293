//! Queries on injected faults: whom they affect and when.
//!
//! A fault's duration excludes recovery, such as reconnecting.

use crate::plan::FaultKind;
use crate::time::Time;

/// A history's faults, in injection order.
#[derive(Debug, Default)]
pub(super) struct FaultLog(Vec<InjectedFault>);

/// A fault, and how long it lasted.
#[derive(Clone, Copy, Debug)]
pub(super) struct InjectedFault {
    pub(super) kind: FaultKind,
    pub(super) began: Time,
    pub(super) ended: Time,
}

impl FaultLog {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn add(&mut self, kind: FaultKind, began: Time) {
        let ended = match kind {
            // A crash is permanent. This also covers a real process that runs briefly after the
            // kill.
            FaultKind::Crash(_) => Time::NEVER,
            _ => began.plus(kind.lasts()),
        };
        self.0.push(InjectedFault { kind, began, ended });
    }

    /// The faults that ended at or after `from`, or never.
    pub(super) fn since(&self, from: Time) -> impl Iterator<Item = &InjectedFault> {
        self.0.iter().filter(move |fault| fault.ended >= from)
    }

    /// Whether a fault begins in this very instant.
    pub(super) fn begins_at(&self, time: Time) -> bool {
        self.0.iter().any(|fault| fault.began == time)
    }

    /// The faults that obstructed a client at or after `from`.
    pub(super) fn obstructing_since(&self, from: Time) -> impl Iterator<Item = &InjectedFault> {
        self.0
            .iter()
            .filter(move |fault| fault.obstructs_until() >= from)
    }
}

impl InjectedFault {
    /// When the fault stopped obstructing clients. Stranded requests do not affect a new
    /// connection.
    pub(super) fn obstructs_until(&self) -> Time {
        match self.kind {
            FaultKind::Strand(..) => self.began,
            _ => self.ended,
        }
    }

    /// Whether the fault paused this client's process.
    pub(super) fn stops(&self, client: u8) -> bool {
        match self.kind {
            FaultKind::Pause(of, _) | FaultKind::Suspend(of, _) | FaultKind::Freeze(of, _) => {
                of == client
            }
            _ => false,
        }
    }

    /// Whether the fault affected the link between this client and master.
    pub(super) fn affects_link(&self, client: u8, master: u8) -> bool {
        match self.kind {
            FaultKind::Cut {
                client: of,
                master: at,
                ..
            }
            | FaultKind::Break(of, at)
            | FaultKind::Strand(of, at, _) => (of, at) == (client, master),
            FaultKind::Part {
                clients, masters, ..
            } => clients >> client & 1 != masters >> master & 1,
            _ => false,
        }
    }

    /// Whether this client could not use, or rely on, this master.
    pub(super) fn makes_unusable(&self, client: u8, master: u8) -> bool {
        match self.kind {
            // Keys expire early.
            FaultKind::SetClock(of, by_ms) => of == master && by_ms > 0,
            FaultKind::Flush(of) | FaultKind::Evict(of) => of == master,
            _ => self.affects_link(client, master) || self.loses_data(master),
        }
    }

    /// Whether the fault prevented this client from creating a key on this master.
    pub(super) fn prevents_set(&self, client: u8, master: u8) -> bool {
        matches!(self.kind, FaultKind::Full(of, _) if of == master)
            || self.makes_unusable(client, master)
    }

    /// Whether this master may have lost data, along with its connections.
    pub(super) fn loses_data(&self, master: u8) -> bool {
        match self.kind {
            FaultKind::Restart(of, _) | FaultKind::Failover(of, _) => of == master,
            _ => false,
        }
    }
}
