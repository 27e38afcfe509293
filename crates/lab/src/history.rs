//! The events of one run, in true time. Simulated and real runs produce the same format.

use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, Loss, ReleaseOutcome};
use std::fmt;

/// Identifies an attempt. It stands in for the random owner token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId {
    /// The client, counted from zero.
    pub client: u8,
    /// Its attempt, counted from one.
    pub attempt: u16,
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", name(self.client), self.attempt)
    }
}

/// A client's name: `a`, `b` and so on.
pub fn name(client: u8) -> char {
    char::from(b'a' + client % 26)
}

/// A timestamped event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// When, in true time.
    pub at: Time,
    /// The kind of event and its details.
    pub what: EventKind,
}

impl Event {
    /// The client that admits an emptied master by a roll call in this event, if any.
    pub(crate) fn misled_client(&self) -> Option<u8> {
        match self.what {
            EventKind::Done(message, Effect::Missing) if message.kind == RequestKind::Admit => {
                Some(message.token.client)
            }
            _ => None,
        }
    }
}

/// The kinds of event. Masters are indexed from zero, in deployment order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A client begins an attempt.
    Tries(TokenId),
    /// A client sends a master a request.
    Sent(Message),
    /// A master executes a request.
    Done(Message, Effect),
    /// A client receives a master's reply.
    Heard(Message, Effect),
    /// The owner or expiry of a master's key changed.
    Key {
        /// The master.
        master: u8,
        /// The owner, or `None` if the key is gone.
        holder: Option<TokenId>,
        /// When the key expires, unless the master's clock is changed.
        until: Time,
    },
    /// An attempt ended without a lock.
    Refused(TokenId, AcquireOutcome),
    /// A client's attempt was granted; its caller does not know yet.
    Wins(TokenId),
    /// A client acquired the lock, and considers it held until it expires or is lost.
    Holds {
        /// Its attempt.
        token: TokenId,
        /// The end of the validity, unless the client's clock is changed.
        until: Time,
        /// The fencing token, or zero if the lock is not fenced.
        fence: u64,
    },
    /// The end of a validity moved.
    Extended(TokenId, Time),
    /// A client detected the loss of its lock.
    Lost(TokenId, Loss),
    /// A client starts to release, and no longer considers the lock held.
    Releases(TokenId),
    /// The outcome of a release.
    Released(TokenId, ReleaseOutcome),
    /// The application checked its lock before writing, and found it held.
    Checks(TokenId),
    /// The resource was asked whether a job is done.
    ///
    /// A periodic job asks the masters instead. `Stale` then means that they cannot tell, and
    /// `Again` after the attempt's own write means that they have recorded the period.
    Looked {
        /// The reader's attempt.
        token: TokenId,
        /// The job's ID.
        job: u8,
        /// The resource's reply.
        answer: Answer,
    },
    /// The resource received a job's write, which charges an account.
    Charged {
        /// The writer's attempt.
        token: TokenId,
        /// The job's ID.
        job: u8,
        /// The resource's reply.
        answer: Answer,
    },
    /// A client has done all its jobs.
    Finished(u8),
    /// A client that makes only one attempt abandons its remaining jobs.
    GivesUp(u8),
    /// The fault with this index in the plan starts.
    FaultBegins(u8),
    /// The fault with this index ends.
    FaultEnds(u8),
}

/// A request from an attempt to a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// The attempt that it belongs to.
    pub token: TokenId,
    /// The master.
    pub master: u8,
    /// The kind of request.
    pub kind: RequestKind,
}

/// The kinds of request to a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Set the key if it is missing.
    Set,
    /// Recreate the key of a held lock on a master that lacks it.
    Heal,
    /// Extend the expiry if the owner token matches.
    Extend,
    /// Release: delete the key if the owner token matches.
    Release,
    /// Roll back a failed attempt, with the same compare-and-delete.
    Undo,
    /// Raise the fencing counter if the owner token matches.
    Raise,
    /// Raise the fencing counter in the background.
    Spread,
    /// Read the fencing counter. Queries about a semaphore's permits or a periodic job's record
    /// have this kind too.
    Count,
    /// Read or write the admission marker, the key by which clients detect a restarted master.
    Admit,
    /// Read the key of a held lock, after a master's marker has changed.
    Inspect,
    /// Subscribe to release notifications.
    Listen,
    /// Set the key's TTL without checking its owner.
    Expire,
}

/// The result of a request on a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request succeeded.
    Yes,
    /// The request was denied because of another attempt's key or counter value.
    Foreign,
    /// There was no key. For [`RequestKind::Admit`]: the master had lost its marker, and the client
    /// admitted it after a roll call.
    Missing,
    /// The request extended or deleted the key of this other attempt.
    ToAnother(TokenId),
    /// The request succeeded, but does not count: the master no longer has the marker by which the
    /// client admitted it.
    Unmarked,
    /// An OOM error.
    Full,
    /// A NOSCRIPT error.
    NoScript,
}

/// The protected resource's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The read or write was accepted.
    Accepted,
    /// The job had been done already.
    Again,
    /// Rejected, because the resource has seen a newer holder.
    Stale,
}

/// The record of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// All events, in order.
    pub events: Vec<Event>,
    /// When it ended.
    pub(crate) ended: Time,
}

impl History {
    /// A hash of the events that is the same on every platform.
    pub fn fingerprint(&self) -> u64 {
        let mut hash = Fingerprint(0xcbf2_9ce4_8422_2325);
        for event in &self.events {
            // Writing to the hasher cannot fail.
            fmt::write(&mut hash, format_args!("{event:?}\n")).unwrap_or_default();
        }
        hash.0
    }
}

/// FNV-1a, chosen for being short and platform-independent.
struct Fingerprint(u64);

impl fmt::Write for Fingerprint {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        Ok(())
    }
}
