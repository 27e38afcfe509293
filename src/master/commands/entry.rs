//! Commands that read or delete a key regardless of its holder, and their replies.

use super::parse::into_result;
use crate::master::{Fault, FaultKind, Holder, ask, holder_record_of};
use crate::quorum::wait::waiter::Found;
use crate::quorum::{Readers, holder_of};
use redis::{Cmd, Value};
use std::time::Duration;

/// What one master stores under a resource's key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum KeyState {
    /// Nothing.
    Free,
    /// A lock.
    Held {
        /// The stored owner token.
        token: Vec<u8>,
        /// The time until it expires on this master.
        ttl_left: Duration,
    },
    /// A value of another type, or one that never expires.
    NotALock,
    /// The master gave no usable answer.
    Failed(Fault),
}

/// A key's value and remaining TTL, or `None` if it does not exist.
pub(crate) type Entry = Result<Option<(Vec<u8>, Option<Duration>)>, Fault>;

impl KeyState {
    pub(crate) fn of(entry: Entry) -> Self {
        match entry {
            Ok(None) => Self::Free,
            Ok(Some((token, Some(ttl_left)))) => Self::Held { token, ttl_left },
            Err(fault) if fault.kind() != FaultKind::WrongType => Self::Failed(fault),
            Ok(Some((_, None))) | Err(_) => Self::NotALock,
        }
    }

    /// The list of readers or waiting writers, if the key holds one.
    pub(crate) fn readers(&self) -> Option<Readers<&str>> {
        match self {
            Self::Held { token, .. } => Readers::parse(token),
            Self::Free | Self::NotALock | Self::Failed(_) => None,
        }
    }

    /// The unexpired entries of that list.
    pub(crate) fn live_readers(&self) -> Option<Readers<&str>> {
        let (mut readers, Self::Held { ttl_left, .. }) = (self.readers()?, self) else {
            return None;
        };
        // The key expires with its last reader, so that expiry minus the TTL is the master's time.
        readers.expire(readers.expiry()?.minus(*ttl_left));
        Some(readers)
    }

    /// What a waiter needs to know of it.
    pub(crate) fn found(&self) -> Found {
        match self {
            Self::Free => Found::Free,
            Self::Held { token, ttl_left } => Found::Lock(holder_of(token), *ttl_left),
            Self::NotALock => Found::NotALock,
            Self::Failed(fault) if fault.kind() == FaultKind::Timeout => Found::Unread,
            Self::Failed(_) => Found::Failed,
        }
    }
}

pub(crate) fn read(key: &[u8]) -> [Cmd; 2] {
    [ask(&[b"GET", key]), ask(&[b"PTTL", key])]
}

/// Consumes the replies to [`read`].
pub(crate) fn parse(replies: &mut impl Iterator<Item = Value>) -> Entry {
    let value = replies.next();
    let ttl = replies.next();
    let value = match into_result(value)? {
        Value::Nil => return Ok(None),
        Value::BulkString(bytes) => bytes,
        Value::SimpleString(text) => text.into_bytes(),
        Value::Okay => b"OK".to_vec(),
        _ => return Err(unexpected("GET")),
    };
    match into_result(ttl)? {
        // The key expired between the two commands.
        Value::Int(-2) => Ok(None),
        Value::Int(millis) => Ok(Some((
            value,
            u64::try_from(millis).ok().map(Duration::from_millis),
        ))),
        _ => Err(unexpected("PTTL")),
    }
}

/// Parses the reply to [`Script::Existing`](crate::master::Script::Existing): the indexes of the keys that exist.
pub(crate) fn parse_existing(reply: Option<Value>) -> Result<Vec<usize>, Fault> {
    let index = |value| match value {
        Value::Int(one_based @ 1..) => usize::try_from(one_based - 1).ok(),
        _ => None,
    };
    let values = into_result(reply)?.into_sequence().ok();
    let indexes = values.and_then(|values| values.into_iter().map(index).collect());
    indexes.ok_or_else(|| unexpected("EVAL"))
}

/// Deletes a lock and its holder record. It reads both first, since the lock may have changed hands.
pub(crate) fn remove(key: &[u8]) -> [Cmd; 5] {
    let record = holder_record_of(key);
    [
        ask(&[b"GET", &record]),
        ask(&[b"GET", key]),
        ask(&[b"PTTL", key]),
        ask(&[b"DEL", key]),
        ask(&[b"DEL", &record]),
    ]
}

/// What a key held when a forced release last read it.
#[derive(Debug)]
pub struct Removed {
    /// A lock's token, or any other string.
    pub value: Vec<u8>,
    /// When it would have expired.
    pub expiry: Expiry,
    /// The holder, if a record named this value.
    pub holder: Option<Holder>,
}

/// The expiry of a [`Removed`] value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// It had this much time left.
    After(Duration),
    /// It had none.
    Never,
    /// The master did not reveal it.
    Unknown,
}

/// Parses the replies to [`remove`]: whether the key was deleted, and what it held.
pub(crate) fn parse_removal(
    mut replies: impl Iterator<Item = Value>,
) -> Result<(bool, Option<Removed>), Fault> {
    let mut text = || match replies.next() {
        Some(Value::BulkString(bytes)) => Some(bytes),
        _ => None,
    };
    let record = text();
    let value = text();
    let expiry = match replies.next() {
        Some(Value::Int(-1)) => Expiry::Never,
        Some(Value::Int(millis @ 0..)) => {
            Expiry::After(Duration::from_millis(millis.unsigned_abs()))
        }
        _ => Expiry::Unknown,
    };

    let removed = value.map(|value| Removed {
        holder: record.and_then(|record| Holder::parse(&record, &value)),
        value,
        expiry,
    });
    match into_result(replies.next())? {
        Value::Int(deleted) => Ok((deleted != 0, removed)),
        _ => Err(unexpected("DEL")),
    }
}

fn unexpected(command: &str) -> Fault {
    Fault::with_detail(
        FaultKind::Protocol,
        format!("unexpected reply to {command}"),
    )
}
