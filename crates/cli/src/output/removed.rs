//! Reports the locks that a forced release has deleted.

use std::cmp::Reverse;

use quorumlock::__private::Removed;
use quorumlock::MasterAnswer;
use quorumlock::quorum::Readers;
use serde_json::{Value, json};

use crate::output::{durations, holder, names};

/// Each lock that was deleted, starting with the one that the most masters had.
pub(crate) fn locks(answers: &[MasterAnswer]) -> Vec<&Removed> {
    let keys = answers.iter().filter_map(Removed::of);
    let copies = |key: &Removed| {
        keys.clone()
            .filter(|other| owner(other) == owner(key))
            .count()
    };

    // Of a lock's copies, keep one that has the holder's record.
    let mut locks = Vec::from_iter(keys.clone());
    locks.sort_by_key(|key| (Reverse(copies(key)), owner(key), key.holder.is_none()));
    locks.dedup_by_key(|key| owner(key));
    locks
}

/// A lock's token, or `None` for readers, whose list differs from master to master.
fn owner(lock: &Removed) -> Option<&[u8]> {
    Readers::parse(&lock.value).is_none().then_some(&lock.value)
}

/// Describes a lock's holder by its record, or else by the value of its key.
pub(crate) fn holder_of(lock: &Removed) -> String {
    match (&lock.holder, Readers::parse(&lock.value)) {
        (Some(holder), _) => holder.to_string(),
        (None, Some(list)) => holder::readers(list.tokens().len()),
        (None, None) => format!(
            "an unnamed holder, token {}, {} left",
            names::show(&lock.value),
            durations::show(lock.ttl_left)
        ),
    }
}

/// `{value, ttl_ms, may_be_data}`. The last is always false, since only locks are deleted.
pub(crate) fn to_json(lock: &Removed) -> Value {
    json!({
        "value": String::from_utf8_lossy(&lock.value),
        "ttl_ms": lock.ttl_left.as_millis(),
        "may_be_data": false,
    })
}
