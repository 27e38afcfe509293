//! The operations on a marker: each computes a new one from the stored one and the server's clock.
//!
//! Invariants:
//! 1. A write for another process changes nothing.
//! 2. A *member* marker of the running process stays one; only a `since` in the future is reset to
//!    now.

use super::{AdmissionConfig, Marker, MarkerState, MarkerStatus, Origin, Rules, RunId, ServerTime};
use std::time::Duration;

/// A server's identity, clock and uptime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerFacts {
    /// The running process.
    pub run_id: RunId,
    /// Its clock.
    pub time: ServerTime,
    /// A lower bound on the uptime.
    ///
    /// Servers subtract whole seconds and can report one too many, so one is deducted.
    pub uptime: Duration,
    /// Whether it was a replica before (`second_repl_offset` is not −1).
    ///
    /// If so, it may have lost data more recently than its uptime suggests.
    pub promoted: bool,
}

impl ServerFacts {
    /// The time since which this process has certainly lost no data.
    pub(super) fn intact_since<R: Rules>(&self) -> ServerTime {
        if self.promoted && R::PROMOTED_IS_YOUNG {
            self.time
        } else {
            self.time.minus(self.uptime)
        }
    }
}

/// An operation on a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Write {
    /// Only reads the marker.
    Look,
    /// Begins a roll call: missing or *seen* becomes *fresh*.
    Claim,
    /// A quorum is ready: *fresh* becomes *member* if its roll call is over, with no quarantine.
    Commit,
    /// Starts a quarantine: a missing or inherited marker becomes *member* as of now.
    Quarantine,
    /// The history is unknown: missing becomes *seen*, which becomes *member* after the quarantine
    /// period.
    Seen,
    /// An operator vouches that a master that is no member has never had any data.
    DeclareNew,
    /// An operator vouches that no lock was lost: the master becomes a *member* and votes at once.
    ///
    /// Its fencing counters are trusted only if they were before.
    AdmitByHand,
}

impl Write {
    /// The operation's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Look => "look",
            Self::Claim => "claim",
            Self::Commit => "commit",
            Self::Quarantine => "quarantine",
            Self::Seen => "seen",
            Self::DeclareNew => "declare",
            Self::AdmitByHand => "admit",
        }
    }
}

/// One operation on a marker, with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// The operation.
    pub write: Write,
    /// The process that must be running; `None` for reads and manual admissions.
    pub run_id: Option<RunId>,
    /// The maximum TTL.
    pub max_ttl: Duration,
    /// The quarantine period: the maximum TTL plus drift.
    pub quarantine: Duration,
    /// The length of a roll call.
    pub roll_call: Duration,
}

impl Order {
    /// Creates a request with the deployment's settings.
    pub fn new(write: Write, run_id: Option<RunId>, config: &AdmissionConfig) -> Self {
        Self {
            write,
            run_id,
            max_ttl: config.max_ttl,
            quarantine: config.quarantine(),
            roll_call: config.roll_call_period(),
        }
    }

    /// The marker that results on this server. `None` stands for one that the order does not concern.
    pub(super) fn apply<R: Rules>(
        &self,
        current: MarkerStatus,
        server: &ServerFacts,
    ) -> Option<Marker> {
        if self.run_id.is_some_and(|meant| meant != server.run_id) {
            return None;
        }

        let marker = match current {
            _ if self.write == Write::AdmitByHand => self.admit_by_hand(current, server),
            // The clients' settings conflict. The marker stays, so that its reading reports that.
            MarkerStatus::OtherTtl(_) => return None,
            MarkerStatus::Missing => self.create::<R>(server)?,
            MarkerStatus::Inherited if self.write == Write::Quarantine => {
                self.marker(MarkerState::Member, server, server.time)
            }
            MarkerStatus::Inherited => return None,

            // A time in the future is clamped. Otherwise, setting the clock back would lengthen the
            // quarantine by that amount.
            MarkerStatus::Own(mut own) => {
                own.since = own.since.min(server.time);
                self.change::<R>(own, server).unwrap_or(own)
            }
        };
        Some(marker)
    }

    /// A marker that lets the server vote at once. A member that already does keeps its time.
    fn admit_by_hand(&self, current: MarkerStatus, server: &ServerFacts) -> Marker {
        let votes = |marker: Marker| {
            (marker.state, marker.run_id) == (MarkerState::Member, server.run_id)
                && (marker.origin() == Origin::New || self.is_past(marker.since, server.time))
        };
        let since = match current {
            MarkerStatus::Own(marker) | MarkerStatus::OtherTtl(marker) if votes(marker) => {
                marker.since
            }
            // Old enough to vote at once, yet distinct from an admission before a flush.
            MarkerStatus::Missing
            | MarkerStatus::Inherited
            | MarkerStatus::OtherTtl(_)
            | MarkerStatus::Own(_) => server.time.minus(self.quarantine).max(ServerTime::LONG_AGO),
        };
        self.marker(MarkerState::Member, server, since)
    }

    /// The first marker of a master.
    fn create<R: Rules>(&self, server: &ServerFacts) -> Option<Marker> {
        let (state, since) = match self.write {
            Write::Claim if R::COMMIT_PHASE => {
                (MarkerState::Fresh, server.time.max(ServerTime::LONG_AGO))
            }
            Write::Claim | Write::DeclareNew => (MarkerState::Member, ServerTime::ZERO),
            Write::Quarantine => (MarkerState::Member, server.time),
            Write::Seen => (MarkerState::Seen, server.intact_since::<R>()),
            Write::Look | Write::Commit | Write::AdmitByHand => return None,
        };
        Some(self.marker(state, server, since))
    }

    /// The marker that follows one of the running process.
    fn change<R: Rules>(&self, own: Marker, server: &ServerFacts) -> Option<Marker> {
        let make = |state, since| Some(self.marker(state, server, since));
        let is_past = self.is_past(own.since, server.time);

        match (self.write, own.state) {
            (Write::Claim, MarkerState::Seen)
            | (Write::DeclareNew, MarkerState::Seen | MarkerState::Fresh) => {
                self.create::<R>(server)
            }
            (Write::Commit, MarkerState::Fresh) => self.commit::<R>(own, server),

            // The process has lost nothing since it was seen, so that time counts as served.
            (Write::Quarantine, MarkerState::Seen) => make(MarkerState::Member, own.since),
            (Write::Seen, MarkerState::Seen) if is_past => make(MarkerState::Member, own.since),

            // Only the model checker reaches this arm, by disabling the rule.
            (Write::Claim, MarkerState::Member) if !R::CLAIM_SPARES_QUARANTINE && !is_past => {
                make(MarkerState::Fresh, server.time)
            }

            (
                Write::Look
                | Write::Claim
                | Write::Commit
                | Write::Quarantine
                | Write::Seen
                | Write::DeclareNew
                | Write::AdmitByHand,
                MarkerState::Seen | MarkerState::Fresh | MarkerState::Member,
            ) => None,
        }
    }

    /// The marker that follows `claim`, or `None` while its roll call lasts.
    fn commit<R: Rules>(&self, claim: Marker, server: &ServerFacts) -> Option<Marker> {
        if claim.origin() == Origin::New {
            return Some(self.marker(MarkerState::Member, server, ServerTime::ZERO));
        }
        if server.time < claim.since.plus(self.roll_call) {
            return None;
        }

        // The marker is dated back like a manual admission, so that it votes at once. Its counters
        // and periods count only from the possible loss, which rules out the two sentinel values.
        let lost_at = claim.since.min(server.intact_since::<R>());
        let earliest = ServerTime::LONG_AGO.plus(Duration::from_millis(1));
        let since = lost_at.minus(self.quarantine).max(earliest);
        Some(Marker {
            by_roll_call: true,
            ..self.marker(MarkerState::Member, server, since)
        })
    }

    fn is_past(&self, since: ServerTime, now: ServerTime) -> bool {
        now >= since.plus(self.quarantine)
    }

    fn marker(&self, state: MarkerState, server: &ServerFacts, since: ServerTime) -> Marker {
        Marker {
            state,
            run_id: server.run_id,
            since,
            max_ttl: self.max_ttl,
            by_roll_call: false,
        }
    }
}
