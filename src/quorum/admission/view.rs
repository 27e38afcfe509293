//! A client's view of one master's admission: plain data that the model checker can compare.

use super::{
    AdmissionConfig, Marker, MarkerError, MarkerState, Origin, Postponed, RestartPolicy,
    ServerFacts, Write,
};
use crate::quorum::Moment;
use std::time::Duration;

/// The result of one marker operation.
///
/// Reads and writes both return one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The server's identity, clock and uptime.
    pub server: ServerFacts,
    /// The marker after the operation.
    pub marker: MarkerStatus,
    /// It has only evicted its marker, so that a roll call is enough whatever the other masters are.
    pub allows_roll_call: bool,
    /// The age of its ledger, if it has an evicting policy.
    pub ledger_age: Option<Duration>,
    /// Whether that ledger's roll call ends only with another count of the holders.
    pub is_ledger_open: bool,
    /// Set if either roll call outlasts its fixed time.
    pub postponed: Option<Postponed>,
    /// When the reply arrived on the client's clock, which is after the server read its own.
    pub at: Moment,
}

/// A stored marker, as it bears on the running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerStatus {
    /// There is none, or that of an earlier process which was never admitted.
    Missing,
    /// The master was admitted, and has restarted or lost data since.
    Inherited,
    /// It has another maximum TTL than this client.
    OtherTtl(Marker),
    /// It is about the running process.
    Own(Marker),
}

impl MarkerStatus {
    pub(super) fn own(self) -> Option<Marker> {
        match self {
            Self::Own(marker) => Some(marker),
            Self::Missing | Self::Inherited | Self::OtherTtl(_) => None,
        }
    }
}

/// A master's admission state, as derived from its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Known {
    /// Not connected.
    Away,
    /// Connected, and not read since.
    Unread,
    /// Scripts or the marker are forbidden there, so it cannot be admitted.
    Unreadable,
    /// The marker is invalid or has another maximum TTL.
    BadMarker(InvalidMarker),
    /// No marker, or one from an earlier process that was never admitted.
    Missing,
    /// A *seen* marker, which can be admitted from this moment on; [`Moment::ZERO`] if already.
    Seen(Moment),
    /// A *fresh* marker, whose roll call ends at this moment; [`Moment::ZERO`] if it has ended.
    Fresh(Moment),
    /// A *member* marker of an earlier process: the master has restarted since its admission.
    Inherited,
    /// A *member* marker: the master may vote from this moment on; [`Moment::ZERO`] if already.
    Member(Moment),
}

/// Why a marker cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InvalidMarker {
    /// Written under another maximum TTL: the configurations of two clients differ.
    OtherTtl(Duration),
    /// The stored value is not a marker.
    Text,
}

impl From<MarkerError> for InvalidMarker {
    fn from(error: MarkerError) -> Self {
        match error {
            MarkerError::Text | MarkerError::State | MarkerError::RunId | MarkerError::Number => {
                Self::Text
            }
        }
    }
}

/// An in-flight marker request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Asked {
    /// What was sent.
    pub write: Write,
    /// Some master has connected since it was sent, so the reply may be stale.
    pub overtaken: bool,
}

/// The known state of one master, except for its `run_id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct View {
    /// The result of the last reading.
    pub known: Known,
    /// Whether that reading was taken after the last connect to any master.
    pub current: bool,
    /// The in-flight request.
    pub asked: Option<Asked>,
    /// Whether a roll call may admit it although other masters are members.
    pub allows_roll_call: bool,
    /// From when its ledger lists every holder; [`Moment::ZERO`] if it has no roll call for that.
    pub ledger_complete_at: Moment,
    /// Whether the holders must be counted at that moment.
    pub is_ledger_open: bool,
}

impl View {
    /// A master that is not connected.
    pub(super) const AWAY: Self = Self {
        known: Known::Away,
        current: false,
        asked: None,
        allows_roll_call: false,
        ledger_complete_at: Moment::ZERO,
        is_ledger_open: false,
    };

    /// Interprets a reading.
    pub(crate) fn of(reading: &Reading, config: &AdmissionConfig) -> Self {
        let complete_at = |age| reading.at.plus(config.roll_call).minus(age);
        let mut view = Self {
            known: Known::of(reading, config),
            ledger_complete_at: reading.ledger_age.map_or(Moment::ZERO, complete_at),
            is_ledger_open: reading.is_ledger_open,
            allows_roll_call: reading.allows_roll_call,
            ..Self::AWAY
        };

        let recount_at = reading.postponed.map_or(Moment::ZERO, |it| it.recount_at);
        if let Known::Fresh(due) = &mut view.known {
            *due = recount_at.max(*due);
        }
        if view.is_ledger_open {
            view.ledger_complete_at = recount_at.max(view.ledger_complete_at);
        }
        view
    }

    /// Whether the master's next write depends on the other masters. Its driver first tries to connect
    /// to all of them, or a new deployment would look like an old one with masters down.
    pub fn awaits_others(&self) -> bool {
        self.is_missing() || matches!(self.known, Known::Fresh(_))
    }

    /// Whether the master answered on its present connection.
    pub(super) fn has_answered(&self) -> bool {
        match self.known {
            Known::Away | Known::Unread | Known::Unreadable => false,
            Known::BadMarker(_)
            | Known::Missing
            | Known::Seen(_)
            | Known::Fresh(_)
            | Known::Inherited
            | Known::Member(_) => true,
        }
    }

    /// Whether the marker is missing or only *seen*.
    pub(super) fn is_missing(&self) -> bool {
        match self.known {
            Known::Missing | Known::Seen(_) => true,
            Known::Away
            | Known::Unread
            | Known::Unreadable
            | Known::BadMarker(_)
            | Known::Fresh(_)
            | Known::Inherited
            | Known::Member(_) => false,
        }
    }

    /// Whether it shows that the deployment is not new. An invalid marker counts, to be safe.
    pub(crate) fn shows_a_member(&self) -> bool {
        match self.known {
            Known::BadMarker(_) | Known::Inherited | Known::Member(_) => true,
            Known::Away
            | Known::Unread
            | Known::Unreadable
            | Known::Missing
            | Known::Seen(_)
            | Known::Fresh(_) => false,
        }
    }

    /// Whether the reading is missing or stale.
    pub(super) fn needs_read(&self) -> bool {
        match self.known {
            Known::Unread => true,
            Known::Away | Known::Unreadable => false,
            Known::BadMarker(_)
            | Known::Missing
            | Known::Seen(_)
            | Known::Fresh(_)
            | Known::Inherited
            | Known::Member(_) => !self.current,
        }
    }

    /// Whether it was a member in a reading from before the latest connect.
    pub(super) fn is_stale_member(&self) -> bool {
        matches!(self.known, Known::Member(_)) && !self.current
    }

    /// When the waiting period of its marker ends.
    pub(super) fn due(&self) -> Option<Moment> {
        match self.known {
            Known::Seen(due) | Known::Fresh(due) | Known::Member(due) => Some(due),
            Known::Away
            | Known::Unread
            | Known::Unreadable
            | Known::BadMarker(_)
            | Known::Missing
            | Known::Inherited => None,
        }
    }
}

impl Known {
    fn of(reading: &Reading, config: &AdmissionConfig) -> Self {
        let marker = match reading.marker {
            MarkerStatus::Missing => return Self::Missing,
            MarkerStatus::Inherited => return Self::Inherited,
            MarkerStatus::OtherTtl(marker) => {
                return Self::BadMarker(InvalidMarker::OtherTtl(marker.max_ttl));
            }
            MarkerStatus::Own(marker) => marker,
        };

        let after = |period| end_of(period, reading, &marker, config);
        match marker.state {
            MarkerState::Seen => Self::Seen(after(config.quarantine())),
            MarkerState::Fresh => Self::Fresh(after(config.roll_call_period())),

            // A roll call dates its marker back by one quarantine, which strict mode does not accept.
            MarkerState::Member if marker.origin() == Origin::RollCall => match config.policy {
                RestartPolicy::Strict => Self::Member(after(config.quarantine().saturating_mul(2))),
                _ => Self::Member(Moment::ZERO),
            },
            MarkerState::Member => Self::Member(after(config.quarantine())),
        }
    }
}

/// When the `period` that began at the marker's `since` ends, on the client's clock.
///
/// The client's clock may run faster, so drift is added to the remaining time. Later jumps of the
/// server's clock have no effect.
fn end_of(
    period: Duration,
    reading: &Reading,
    marker: &Marker,
    config: &AdmissionConfig,
) -> Moment {
    let left = reading.server.time.until(marker.since.plus(period));
    // The period may be longer than the time since 1970.
    if !marker.follows_a_loss() || left.is_zero() {
        Moment::ZERO
    } else {
        let span = left.saturating_add(config.drift.of(left));
        reading.at.plus(span)
    }
}
