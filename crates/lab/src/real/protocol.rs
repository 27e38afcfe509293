//! The control protocol between clients and the coordinator: JSON lines on a socket.
//!
//! A client takes its timestamps after acquiring and before releasing, so holds that overlap in the
//! history really overlapped. At each [`Step`] it waits for a reply, which the coordinator can
//! withhold as a breakpoint.
//!
//! The account is the resource that the lock protects; the coordinator hosts it.

use super::clock::Timestamp;
use quorumlock::quorum::{Loss, ReleaseOutcome};
use serde::{Deserialize, Serialize};

/// A timestamped client message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Line {
    pub(super) at: Timestamp,
    pub(super) said: ClientMessage,
}

/// A message from a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClientMessage {
    /// The client reached a step and awaits a reply.
    At(Step),
    /// The client acquired the lock and awaits a reply.
    Holds {
        token: String,
        /// The end of the validity; `None` for a naive lock.
        until: Option<Timestamp>,
        /// The fencing token, or zero if the lock is not fenced.
        fence: u64,
    },
    /// The lock with this owner token was extended.
    Extended { token: String, until: Timestamp },
    /// The lock with this token is lost.
    Lost { token: String, why: LossReason },
    /// The outcome of a release.
    Released(ReleaseResult),
    /// All jobs are done.
    Finished,
}

/// A point at which a client waits for the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// Connected and about to acquire.
    Wants,
    /// Naive lock only: the key was just set.
    Granted,
    /// The lock was acquired.
    Holds,
    /// Asking the account whether this job is done.
    Looks(u8),
    /// Working.
    Works,
    /// Past the last lock check before the write.
    Checks,
    /// Charging the account for this job. The write is in flight until the coordinator replies.
    Charges(u8),
    /// About to release.
    Releases,
}

/// A reply from the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Continue.
    GoOn,
    /// A `FaultKind::Block` has started: block all application threads until the next reply.
    Failed,
    /// Extend the lock, then wait at the same step again.
    Extend,
    /// The account accepted the read or charge.
    Accepted,
    /// The account reports that the job is already done.
    Again,
    /// The account has seen a newer holder.
    Stale,
    /// Do this job next.
    Do(u8),
}

/// Why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LossReason {
    Expired,
    NotOurs { missing: usize, foreign: usize },
    Otherwise,
}

/// The outcome of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ReleaseResult {
    WasOurs,
    NoLongerOurs,
    Unconfirmed,
}

impl ClientMessage {
    /// The step at which this client waits now, if it does.
    pub(super) fn step(&self) -> Option<Step> {
        match self {
            Self::At(step) => Some(*step),
            Self::Holds { .. } => Some(Step::Holds),
            Self::Extended { .. } | Self::Lost { .. } | Self::Released(_) | Self::Finished => None,
        }
    }
}

impl Step {
    /// Whether it is the same step, whatever the job.
    pub(super) fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Looks(_), Self::Looks(_)) | (Self::Charges(_), Self::Charges(_)) => true,
            _ => self == other,
        }
    }
}

impl From<Loss> for LossReason {
    fn from(loss: Loss) -> Self {
        match loss {
            Loss::Expired => Self::Expired,
            Loss::NotOurs { missing, foreign } => Self::NotOurs { missing, foreign },
            _ => Self::Otherwise,
        }
    }
}

impl From<LossReason> for Loss {
    fn from(why: LossReason) -> Self {
        match why {
            LossReason::Expired => Self::Expired,
            LossReason::NotOurs { missing, foreign } => Self::NotOurs { missing, foreign },
            // These clients neither fork nor exceed a maximum hold time.
            LossReason::Otherwise => Self::WatchdogDied,
        }
    }
}

impl From<ReleaseResult> for ReleaseOutcome {
    fn from(how: ReleaseResult) -> Self {
        match how {
            ReleaseResult::WasOurs => Self::WasOurs,
            ReleaseResult::NoLongerOurs => Self::NoLongerOurs,
            ReleaseResult::Unconfirmed => Self::Unconfirmed,
        }
    }
}
