//! The simulator's network messages and scheduled events.

use super::kinds::{Found, Query};
use crate::history::{RequestKind, TokenId};
use quorumlock::quorum::{
    AdmissionConfig, Fence, Marker, Moment, Observation, Order, Raised, Remembered, ServerTime,
};
use std::time::Duration;

/// Routes a reply back to the operation that sent the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) token: TokenId,
    pub(crate) kind: RequestKind,
    /// The sequence number of an extension or query, used to ignore stale replies.
    pub(crate) round: u16,
    /// The time in the marker by which the client admitted the master, if the reply counts only
    /// while that marker is there.
    pub(crate) admission: Option<ServerTime>,
}

impl Call {
    pub(crate) fn new(token: TokenId, kind: RequestKind) -> Self {
        Self {
            token,
            kind,
            round: 0,
            admission: None,
        }
    }
}

/// A command for a master.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    /// `SET NX`, with `PX` if there is a TTL. `counts` also increments the fencing counter.
    Set {
        ttl: Option<Duration>,
        counts: bool,
    },
    /// `PEXPIRE`, without checking the owner.
    Expire(Duration),
    /// Sets a new TTL. `compares` requires the owner token to match, as it does for `Delete`.
    Extend {
        ttl: Duration,
        compares: bool,
        /// Never shorten the expiry.
        lengthens: bool,
    },
    Delete {
        compares: bool,
    },
    /// A compare-and-delete through EVALSHA.
    DeleteByHash,
    /// Raises the fencing counter to this value if the attempt holds the key.
    Raise(Fence),
    /// Raises the fencing counter to this value, whoever holds the key.
    Spread(Fence),
    /// Reads the fencing counter.
    Count,
    /// Reads or writes the admission marker, by which clients detect a restart.
    Admit(Box<MarkerRequest>),
    /// Reads whether the attempt has the key.
    Inspect,
    /// Subscribes to release notifications.
    Listen,
    Query(Query),
}

/// An operation on a marker. The library reads and then compares and sets; here that is one step.
#[derive(Clone, Debug)]
pub(crate) struct MarkerRequest {
    pub(crate) order: Order,
    pub(crate) config: AdmissionConfig,
    /// What the client knew of this master when it `sent` the request.
    pub(crate) remembered: Remembered,
    pub(crate) sent: Moment,
}

/// A master's reply.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Granted(Option<Fence>),
    /// Denied, with the current owner and its remaining TTL if known.
    Denied(Option<(TokenId, Duration)>),
    /// An extension, delete or `PEXPIRE` succeeded, or the key is the attempt's.
    Done,
    /// There is no key.
    Missing,
    /// The key belongs to another attempt.
    Foreign,
    Raised(Raised),
    /// The fencing counter and the master's clock.
    Counter(Option<Fence>, ServerTime),
    Marker(Box<Observation>),
    Listening,
    Found(Box<Found>),
    /// A grant or a counter that does not count, because the master's marker has changed.
    Unmarked,
    /// Out of memory.
    Full,
    /// The script is not cached, so nothing was executed.
    NoScript,
}

/// Identifies a connection by its client and an index into that client's master list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionId {
    pub(crate) client: u8,
    pub(crate) slot: u8,
    /// The connection's generation. Replies on older generations are dropped.
    pub(crate) epoch: u16,
}

/// An entry in the event queue.
#[derive(Debug)]
pub(crate) enum Scheduled {
    /// A request reaches a master, if the process that it was sent to (the `u16`) still runs.
    /// The last field is the index of the event in which it was sent, here and in its answer.
    Request(ConnectionId, u16, Call, Command, usize),
    Answer(ConnectionId, Call, Reply, usize),
    /// A holder's routine read of the marker reaches a master, if that process still runs.
    MarkerRead(ConnectionId, u16),
    /// Its reply reaches the holder.
    MarkerSeen(ConnectionId, Box<Option<Marker>>),
    /// A release notification reaches a client.
    ReleaseNotice(ConnectionId, TokenId),
    /// A client notices that its connection is gone.
    Broken(ConnectionId),
    /// A client tries to connect to the master at this index of its list.
    Connect(u8, u8),
    /// A client's timer fires.
    Wake(u8),
    /// The application writes, after its lock check.
    Write(TokenId),
    /// A request reaches the resource: a write if `charges` is set, otherwise a read.
    Resource {
        token: TokenId,
        fence: Option<Fence>,
        job: u8,
        charges: bool,
    },
    /// The resource's answer reaches the client.
    Result {
        token: TokenId,
        answer: crate::history::Answer,
        charged: bool,
    },
    /// The fault with this index in the plan starts.
    Fault(u8),
    /// The fault with this index ends.
    FaultEnd(u8),
}

impl Scheduled {
    /// Whether the event is delivered even while the application is blocked.
    pub(crate) fn is_for_watchdog(&self) -> bool {
        match self {
            Self::Answer(_, call, ..) => {
                matches!(
                    call.kind,
                    RequestKind::Extend
                        | RequestKind::Heal
                        | RequestKind::Admit
                        | RequestKind::Inspect
                )
            }
            Self::Wake(_) | Self::Broken(_) | Self::Connect(..) | Self::MarkerSeen(..) => true,
            _ => false,
        }
    }

    /// The client that must be running to handle the event, if any.
    pub(crate) fn client(&self) -> Option<u8> {
        match self {
            Self::Answer(connection, ..)
            | Self::MarkerSeen(connection, _)
            | Self::ReleaseNotice(connection, _)
            | Self::Broken(connection) => Some(connection.client),
            Self::Connect(client, _) | Self::Wake(client) => Some(*client),
            Self::Write(token) | Self::Result { token, .. } => Some(token.client),
            Self::Request(..)
            | Self::MarkerRead(..)
            | Self::Resource { .. }
            | Self::Fault(_)
            | Self::FaultEnd(_) => None,
        }
    }
}
