//! The public types in which the engine reports its state.

use crate::master::Fault;
use crate::quorum::{Moment, Verdict};
use std::fmt;
use std::time::{Duration, SystemTime};

/// How many attempts a handle has made, and how they ended.
///
/// The remainder were denied by a quorum, or failed because masters were down or too slow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// All finished attempts.
    pub made: u64,
    /// Attempts that acquired the lock.
    pub granted: u64,
    /// Attempts that were denied by the one master that was probed first.
    pub refused_by_one: u64,
    /// Attempts that some masters granted, but not a quorum.
    pub split: u64,
    /// Waits that were still blocked by a lock of this same handle after one TTL.
    ///
    /// A task may be waiting for itself; an [owner](crate::Redlock::owner) makes locks reentrant.
    pub behind_own: u64,
}

/// Whether restart protection lets a master vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Membership {
    /// Its grants count.
    Member,
    /// Its grants count, but restarts or failovers can go unnoticed: the check is turned off, or the
    /// server hides its process.
    Unwatched,
    /// It may have lost locks, as in a restart or failover, so its grants do not count yet.
    Quarantined {
        /// The time until they do.
        left: Duration,
    },
    /// It is not admitted yet.
    Undecided {
        /// The time until that can be decided without other masters, if known.
        left: Option<Duration>,
    },
    /// Its restart marker is invalid or has another maximum TTL; its faults say which.
    BadMarker,
    /// It is not connected, did not answer, or forbids its restart marker.
    Unknown,
}

impl Membership {
    pub(crate) fn of(verdict: Verdict, now: Moment) -> Self {
        match verdict {
            Verdict::Counts => Self::Member,
            Verdict::Unwatched => Self::Unwatched,
            Verdict::QuarantinedUntil(end) if end <= now => Self::Member,
            Verdict::QuarantinedUntil(end) => Self::Quarantined {
                left: now.until(end),
            },
            Verdict::Undecided { until } => Self::Undecided {
                left: until.map(|end| now.until(end)),
            },
            Verdict::Away => Self::Unknown,
            Verdict::BadMarker(_) => Self::BadMarker,
        }
    }
}

/// How a client that connects now would treat one master; see
/// [`Redlock::diagnose`](crate::Redlock::diagnose).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Diagnosis {
    /// Whether it would vote.
    pub membership: Membership,
    /// Why it would not vote, or would be unwatched.
    pub fault: Option<Fault>,
    /// The maximum TTL in its marker; `None` without a valid one.
    pub max_ttl: Option<Duration>,
    /// Whether a client has admitted this server before.
    pub was_admitted: bool,
    /// Whether it has a replica or was one, and so may be subject to failovers.
    pub replicated: bool,
    /// Whether it may have lost fencing counters, and has not been repaired since.
    pub needs_repair: bool,
    /// Whether it was repaired for this handle's prefix, but not for any others that use it.
    pub repaired_in_part: bool,
    /// Whether its fencing storage is bounded; `None` if this user cannot access the floors.
    pub bounded: Option<bool>,
    /// Whether it may evict keys, and this user keeps a ledger of the locks there, so that an
    /// evicted one gets no second holder.
    pub keeps_ledger: bool,
    /// For a group with several replicas, whether this user can list and record its replication
    /// links. If not, clients can only count its full synchronizations.
    pub records_links: Option<bool>,
    /// If it may have lost records of periodic jobs: it has all of the periods that start after this.
    pub periods_from: Option<SystemTime>,
}

impl Default for Diagnosis {
    /// A master of which nothing is known.
    fn default() -> Self {
        Self {
            membership: Membership::Unknown,
            fault: None,
            max_ttl: None,
            was_admitted: false,
            replicated: false,
            needs_repair: false,
            repaired_in_part: false,
            bounded: None,
            keeps_ledger: false,
            records_links: None,
            periods_from: None,
        }
    }
}

/// Whether one master notifies this handle's waiters of releases.
///
/// Without notifications, waiters still make progress by polling.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WakeUps {
    /// No task is waiting, so nothing is subscribed.
    Idle,
    /// The pub/sub connection is being opened.
    Connecting,
    /// Releases are notified at once.
    On,
    /// Subscribing failed for this reason, and will be retried.
    Off(Fault),
    /// The handle was built without wake-ups.
    Disabled,
}

impl fmt::Display for WakeUps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Idle => f.write_str("idle: no waiters"),
            Self::Connecting => f.write_str("connecting"),
            Self::On => f.write_str("on"),
            Self::Off(fault) => write!(f, "off: {fault}"),
            Self::Disabled => f.write_str("disabled"),
        }
    }
}

/// The cleanup that [`close`](crate::Redlock::close) could not finish in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingCleanup {
    pub(in crate::engine) deletes: usize,
    pub(in crate::engine) raises: usize,
    pub(in crate::engine) repairing: bool,
}

impl PendingCleanup {
    /// The unconfirmed releases of a PostgreSQL handle.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_releases(deletes: usize) -> Self {
        Self {
            deletes,
            ..Self::default()
        }
    }

    /// Whether all cleanup finished.
    pub fn is_empty(&self) -> bool {
        self.deletes == 0 && self.raises == 0
    }

    /// The unacknowledged deletes, counted per master. Each may leave a key until its TTL ends.
    ///
    /// Unanswered SETs of a lock that was [handed over](crate::Guard::into_parts) count as well.
    pub fn deletes(&self) -> usize {
        self.deletes
    }

    /// The fencing counters that were not raised, counted per master.
    ///
    /// The fencing tokens are still valid, but survive the data loss of fewer masters.
    pub fn raises(&self) -> usize {
        self.raises
    }

    /// Whether a master's [repair](crate::Redlock::repair_masters) was still running.
    ///
    /// Another client continues it, so it does not affect [`is_empty`](Self::is_empty).
    pub fn is_repairing(&self) -> bool {
        self.repairing
    }
}
