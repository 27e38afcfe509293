//! The operations on a marker: each computes a new one from the stored one and the server's clock.
//!
//! Invariants:
//! 1. A write for another process changes nothing.
//! 2. A *member* marker of the running process stays one; only a `since` in the future is reset to
//!    now.

use super::{AdmissionConfig, Full, Marker, MarkerState, Rules, RunId, ServerTime};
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

/// A marker, interpreted relative to the running process.
#[derive(Clone, Copy)]
enum Own {
    /// No marker, or one from an earlier process that was never admitted.
    Missing,
    Seen(Marker),
    Fresh(Marker),
    Member(Marker),
    /// A process before this one was admitted.
    Inherited,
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

    /// The marker that results on this server.
    pub fn result(&self, current: Option<Marker>, server: &ServerFacts) -> Option<Marker> {
        self.result_under::<Full>(current, server)
    }

    /// As [`result`](Self::result) under other rules, for the model checker.
    pub fn result_under<R: Rules>(
        &self,
        current: Option<Marker>,
        server: &ServerFacts,
    ) -> Option<Marker> {
        if self.run_id.is_some_and(|meant| meant != server.run_id) {
            return current;
        }

        if self.write == Write::AdmitByHand {
            return Some(self.admit_by_hand(current, server));
        }

        // The clients' settings conflict. The marker stays, so that its reading reports that.
        if current.is_some_and(|marker| marker.max_ttl != self.max_ttl) {
            return current;
        }

        // A time in the future is clamped. Otherwise, setting the clock back would lengthen the
        // quarantine by that amount.
        let current = current.map(|marker| Marker {
            since: marker.since.min(server.time),
            ..marker
        });
        self.change::<R>(current, server).or(current)
    }

    /// A marker that lets the server vote at once. A member that already does keeps its time.
    fn admit_by_hand(&self, current: Option<Marker>, server: &ServerFacts) -> Marker {
        let since = match own(current, server) {
            Own::Member(marker)
                if marker.since == ServerTime::ZERO || self.is_past(marker.since, server.time) =>
            {
                marker.since
            }
            Own::Missing | Own::Seen(_) | Own::Fresh(_) | Own::Member(_) | Own::Inherited => {
                // Old enough to vote at once, yet distinct from an admission before a flush.
                let past = server.time.minus(self.quarantine);
                past.max(ServerTime::LONG_AGO)
            }
        };
        self.marker(MarkerState::Member, server, since)
    }

    /// The marker that is written, or `None` to leave what is there.
    fn change<R: Rules>(&self, current: Option<Marker>, server: &ServerFacts) -> Option<Marker> {
        let now = server.time;
        let make = |state, since| Some(self.marker(state, server, since));

        match (self.write, own(current, server)) {
            (Write::Claim, Own::Missing | Own::Seen(_)) if R::COMMIT_PHASE => {
                make(MarkerState::Fresh, now.max(ServerTime::LONG_AGO))
            }

            // This arm and the next are for the model checker, which disables a rule to reach each.
            (Write::Claim, Own::Missing | Own::Seen(_)) => {
                make(MarkerState::Member, ServerTime::ZERO)
            }
            (Write::Claim, Own::Member(marker))
                if !R::CLAIM_SPARES_QUARANTINE && !self.is_past(marker.since, now) =>
            {
                make(MarkerState::Fresh, now)
            }

            (Write::Commit, Own::Fresh(claim)) => self.commit::<R>(claim, server),
            (Write::DeclareNew, Own::Missing | Own::Seen(_) | Own::Fresh(_)) => {
                make(MarkerState::Member, ServerTime::ZERO)
            }
            (Write::Quarantine, Own::Missing | Own::Inherited) => make(MarkerState::Member, now),

            // The process has lost nothing since it was seen, so that time counts as served.
            (Write::Quarantine, Own::Seen(marker)) => make(MarkerState::Member, marker.since),

            (Write::Seen, Own::Missing) => make(MarkerState::Seen, server.intact_since::<R>()),
            (Write::Seen, Own::Seen(marker)) if self.is_past(marker.since, now) => {
                make(MarkerState::Member, marker.since)
            }

            (
                Write::Look
                | Write::Claim
                | Write::Commit
                | Write::Quarantine
                | Write::Seen
                | Write::DeclareNew
                | Write::AdmitByHand,
                Own::Missing | Own::Seen(_) | Own::Fresh(_) | Own::Member(_) | Own::Inherited,
            ) => None,
        }
    }

    /// The marker that follows `claim`, or `None` while its roll call lasts.
    fn commit<R: Rules>(&self, claim: Marker, server: &ServerFacts) -> Option<Marker> {
        if claim.since == ServerTime::ZERO {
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

fn own(current: Option<Marker>, server: &ServerFacts) -> Own {
    let Some(marker) = current else {
        return Own::Missing;
    };
    match (marker.state, marker.run_id == server.run_id) {
        (MarkerState::Seen | MarkerState::Fresh, false) => Own::Missing,
        (MarkerState::Member, false) => Own::Inherited,
        (MarkerState::Seen, true) => Own::Seen(marker),
        (MarkerState::Fresh, true) => Own::Fresh(marker),
        (MarkerState::Member, true) => Own::Member(marker),
    }
}
