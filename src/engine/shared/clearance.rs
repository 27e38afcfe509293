//! The question whether a server may grant external locks, and its answer.

use crate::master::Fault;
use crate::quorum::{Judgement, Marker, Moment, Process};
use crate::sys::clock;
use std::time::Duration;

/// What the caller has seen through its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sighting {
    pub(crate) process: Option<Process>,
    pub(crate) marker: Option<Marker>,
}

/// The result of [`Redlock::clearance`](crate::Redlock::clearance).
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Clearance {
    pub(in crate::engine) sighting: Sighting,
    pub(in crate::engine) began: Moment,
    pub(in crate::engine) judgement: Option<Judgement>,
    pub(in crate::engine) is_watched: bool,
    pub(in crate::engine) is_waived: bool,
    pub(in crate::engine) fault: Option<Fault>,
    pub(in crate::engine) other_max_ttl: Option<Duration>,
}

impl Clearance {
    /// The time until grants count; `None` if the server hides what would show a restart.
    pub fn quarantine(&self) -> Option<Duration> {
        Some(clock::now().until(self.judgement.filter(|_| self.is_watched)?.from))
    }

    /// Whether a flush or an eviction was disregarded.
    pub fn is_waived(&self) -> bool {
        self.is_waived
    }

    /// Why the handle could not judge the server by its marker.
    pub fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    /// The maximum TTL that a handle needs for that, if this one has another.
    pub fn other_max_ttl(&self) -> Option<Duration> {
        self.other_max_ttl
    }
}
