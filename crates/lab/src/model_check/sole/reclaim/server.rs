//! A server, and the ways in which its address comes to lack data.

use super::super::process::Process;
use super::super::time::server_time;
use super::{LIFETIME, START};
use quorumlock::quorum::{Marker, MarkerState, Observation, Replaced, ServerTime};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Loss {
    RestartEmpty,
    Restart(Snapshot),
    Flush,
    /// A replica takes over, too young for its uptime to give it away. The old primary still serves.
    Promotion(Snapshot),
    /// The address moves to an empty server that has run for long. The old one still serves.
    Move,
    /// The same with a server that has only just started.
    MoveToNew,
}

/// What a new process has of its predecessor's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Snapshot {
    /// The deployment's first marker, and no key.
    Oldest,
    /// The latest marker, and no key.
    Stale,
    Complete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Holder,
    Rival,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) now: u8,
    /// Each loss also takes a millisecond, so that markers differ.
    pub(super) losses: u8,
    pub(super) process: Process,
    is_promoted: bool,
    pub(super) marker: Option<Marker>,
    /// The lock's key, and when it expires.
    pub(super) key: Option<(Owner, u8)>,
    /// What each quarantine has replaced. These are scripts, so they survive only a flush.
    pub(super) records: Vec<(Marker, Replaced)>,
}

fn first_marker() -> Marker {
    Marker {
        state: MarkerState::Member,
        run_id: "0".parse().expect("a run_id"),
        since: ServerTime::ZERO,
        max_ttl: Duration::from_secs(LIFETIME.into()),
        by_roll_call: false,
    }
}

impl Server {
    /// It has just granted the holder's lock.
    pub(super) fn deployed() -> Self {
        Self {
            now: START,
            marker: Some(first_marker()),
            key: Some((Owner::Holder, START + LIFETIME)),
            ..Self::default()
        }
    }

    pub(super) fn observe(&self) -> Observation {
        let mut seen = self.process.observation(self.marker, true, self.now);
        seen.server.time = server_time(self.now).plus(Duration::from_millis(self.losses.into()));
        seen.server.promoted = self.is_promoted;
        seen.replicated = self.is_promoted;
        seen
    }

    pub(super) fn has_key_of(&self, owner: Owner) -> bool {
        self.key.is_some_and(|(stored, _)| stored == owner)
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        self.key.take_if(|(_, until)| *until <= self.now);
    }

    /// What is behind the address after `loss`.
    pub(super) fn after(&self, loss: Loss) -> Self {
        let mut next = Self {
            now: self.now,
            process: Process {
                id: self.process.id + 1,
                started: self.now,
                ..Process::default()
            },
            is_promoted: matches!(loss, Loss::Promotion(_)),
            ..Self::default()
        };

        match loss {
            Loss::RestartEmpty | Loss::MoveToNew => {}
            Loss::Move => next.process.started = 0,
            Loss::Flush => {
                next = self.clone();
                (next.marker, next.key, next.process.was_flushed) = (None, None, true);
            }
            Loss::Restart(snapshot) | Loss::Promotion(snapshot) => {
                (next.marker, next.key) = match snapshot {
                    Snapshot::Oldest => (Some(first_marker()), None),
                    Snapshot::Stale => (self.marker, None),
                    Snapshot::Complete => (self.marker, self.key),
                };
            }
        }
        next.losses = self.losses + 1;
        next
    }
}
