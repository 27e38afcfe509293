//! The question whether a server may grant external locks, and its answer.

use crate::master::Fault;
use crate::quorum::{AdmissionConfig, Judgement, Marker, Moment, Process};
use crate::sys::clock;
use std::time::Duration;

/// What the caller has seen through its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sighting {
    pub(crate) process: Option<Process>,
    pub(crate) marker: Option<Marker>,
}

/// The result of [`Redlock::clearance`](crate::Redlock::clearance).
#[derive(Clone, Debug)]
pub struct Clearance {
    pub(in crate::engine) sighting: Sighting,
    pub(in crate::engine) began: Moment,
    pub(in crate::engine) judgement: Option<Judgement>,
    /// The end of the wait that strict mode adds while no handle can judge the server.
    pub(in crate::engine) not_before: Moment,
    pub(in crate::engine) is_misdirected: bool,
    pub(in crate::engine) is_watched: bool,
    pub(in crate::engine) is_waived: bool,
    pub(in crate::engine) lacks_lineage: bool,
    pub(in crate::engine) fault: Option<Fault>,
    pub(in crate::engine) other_max_ttl: Option<Duration>,
}

impl Clearance {
    /// Starts with the earlier judgement.
    pub(in crate::engine) fn new(
        sighting: Sighting,
        earlier: Option<&Self>,
        began: Moment,
    ) -> Self {
        Self {
            sighting,
            began,
            judgement: earlier.and_then(|earlier| earlier.judgement),
            not_before: Moment::ZERO,
            is_misdirected: false,
            is_watched: sighting.process.is_some(),
            is_waived: false,
            lacks_lineage: false,
            fault: None,
            other_max_ttl: None,
        }
    }

    /// Judges by the sighting alone, since `fault` has prevented an admission.
    pub(in crate::engine) fn handle_fault(
        &mut self,
        fault: Fault,
        earlier: Option<&Self>,
        config: &AdmissionConfig,
        waives: bool,
    ) {
        let is_repeated = earlier
            .is_some_and(|earlier| earlier.fault.is_some() && earlier.sighting == self.sighting);
        if let Some(process) = self.sighting.process {
            self.judgement = Some(Judgement::without_admission(
                process,
                self.sighting.marker,
                self.judgement,
                waives || is_repeated,
                config,
                clock::now(),
            ));
        }
        self.fault = Some(fault);
    }

    /// The time until grants count; `None` if the server hides what would show a restart.
    pub fn quarantine(&self) -> Option<Duration> {
        let from = self.judgement.filter(|_| self.is_watched)?.from;
        Some(clock::now().until(from.max(self.not_before)))
    }

    /// Whether the handle has found another process than the caller, which is a fault, or another
    /// marker, as in another database. Either may also have changed in between.
    pub fn is_misdirected(&self) -> bool {
        self.is_misdirected
    }

    /// Whether a flush or an eviction was disregarded.
    pub fn is_waived(&self) -> bool {
        self.is_waived
    }

    /// Whether the server may have been promoted, and the ACL forbids the record that would show its
    /// next failover. It must then grant nothing.
    pub fn lacks_lineage(&self) -> bool {
        self.lacks_lineage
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
