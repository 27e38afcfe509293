//! Commands that read or delete a key regardless of its holder, and their replies.

use super::ledger;
use super::parse::into_result;
use crate::master::{Fault, FaultKind, Holder, Key, Script, ask, holder_record_of};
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

/// As [`read`] for each of `keys`, and then reads their entries in the `ledger`.
pub(crate) fn read_locks(keys: &[Key], ledger: Option<&[u8]>, out: &mut Vec<Cmd>) {
    out.extend(keys.iter().flat_map(|key| read(key)));
    out.extend(
        ledger
            .into_iter()
            .flat_map(|ledger| ledger::read_entries(keys, ledger)),
    );
}

/// Reduces the replies to [`read_locks`] to those of [`read`], as if no key had been evicted.
pub(crate) fn with_evicted(count: usize, mut replies: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut values = Vec::from_iter(replies.by_ref().take(2 * count));
    let (pairs, _) = values.as_chunks_mut::<2>();
    for (pair, listed) in pairs.iter_mut().zip(ledger::parse_entries(replies)) {
        match listed {
            _ if pair[0] != Value::Nil && pair[1] != Value::Int(-2) => {}
            Ok(None) => {}
            Ok(Some((value, left))) => {
                pair[0] = Value::BulkString(value);
                pair[1] = Value::Int(i64::try_from(left.as_millis()).unwrap_or(i64::MAX));
            }
            Err(error) => pair[0] = error,
        }
    }
    values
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

/// Parses the reply to [`Script::Existing`]: the indexes of the keys that exist.
pub(crate) fn parse_existing(reply: Option<Value>) -> Result<Vec<usize>, Fault> {
    let index = |value| match value {
        Value::Int(one_based @ 1..) => usize::try_from(one_based - 1).ok(),
        _ => None,
    };
    let values = into_result(reply)?.into_sequence().ok();
    let indexes = values.and_then(|values| values.into_iter().map(index).collect());
    indexes.ok_or_else(|| unexpected("EVAL"))
}

/// Reads the lock under `key`, and deletes nothing. Data of any size stays on the server.
pub(crate) fn find_own(key: &[u8]) -> Cmd {
    Script::Force.eval([key].iter())
}

/// Deletes one of our locks, and then its holder record and its entries in `ledger`. An ACL may forbid
/// those two. The script judges the value again, since it may have changed.
///
/// Other users may keep a ledger even if this one does not, but only one that `is_kept` is read.
pub(crate) fn remove(key: &Key, ledger: &[u8], is_kept: bool) -> Vec<Cmd> {
    let record = holder_record_of(key);
    let mut delete = find_own(key);
    delete.arg("delete");

    let mut commands = vec![ask(&[b"GET", &record]), delete];
    if is_kept {
        commands.extend(ledger::read_entries(std::slice::from_ref(key), ledger));
    }
    commands.extend([ask(&[b"DEL", &record]), ledger::unlist_all(key, ledger)]);
    commands
}

/// One of our locks, as a forced release found it.
#[derive(Debug)]
pub struct Removed {
    /// A token, or a list of readers.
    pub value: Vec<u8>,
    /// The time until it would have expired.
    pub ttl_left: Duration,
    /// The holder, if a record named this value.
    pub holder: Option<Holder>,
}

/// Parses the reply to [`find_own`]. Anything but one of our locks is [`FaultKind::WrongType`].
pub(crate) fn parse_own(reply: Option<Value>) -> Result<Option<Removed>, Fault> {
    match into_result(reply)? {
        Value::Nil => Ok(None),
        Value::Int(0) => Err(Fault::with_detail(
            FaultKind::WrongType,
            "it is not in quorumlock's format, or never expires",
        )),
        Value::Array(items) => match &items[..] {
            [Value::BulkString(value), Value::Int(millis)] => Ok(Some(Removed {
                value: value.clone(),
                ttl_left: Duration::from_millis(millis.unsigned_abs()),
                holder: None,
            })),
            _ => Err(unexpected("EVAL")),
        },
        _ => Err(unexpected("EVAL")),
    }
}

/// Parses the replies to [`remove`]: the lock that was deleted, if there was one.
pub(crate) fn parse_removal(
    mut replies: impl DoubleEndedIterator<Item = Value>,
) -> Result<Option<Removed>, Fault> {
    let record = replies.next();
    let deleted = parse_own(replies.next())?;
    let was_unlisted = replies.next_back() == Some(Value::Int(1));
    let _record_deleted = replies.next_back();

    // Its key may have been evicted.
    let listed = ledger::parse_entries(replies).next().and_then(Result::ok);
    let evicted = listed.flatten().filter(|_| was_unlisted);
    let mut removed = deleted.or(evicted.map(|(value, ttl_left)| Removed {
        value,
        ttl_left,
        holder: None,
    }));
    if let (Some(lock), Some(Value::BulkString(record))) = (&mut removed, record) {
        lock.holder = Holder::parse(&record, &lock.value);
    }
    Ok(removed)
}

fn unexpected(command: &str) -> Fault {
    Fault::with_detail(
        FaultKind::Protocol,
        format!("unexpected reply to {command}"),
    )
}
