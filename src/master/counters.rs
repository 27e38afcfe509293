//! Commands for fencing counters (R23). [`Stored`](crate::quorum::Stored) models their meaning.
//!
//! A counter never expires, and the client never deletes one.

use super::{Keys, Script};
use crate::quorum::{Fence, RESERVED_PREFIX, Token};
use redis::Cmd;

/// Raises counters if `token` holds their locks. `values` names the keys by index.
pub(crate) fn raise(keys: &Keys, token: &Token, values: &[(usize, Fence)]) -> Cmd {
    let locks = values.iter().map(|(index, _)| &*keys.as_slice()[*index]);
    let mut cmd = Script::Raise.eval(
        locks
            .clone()
            .map(<[u8]>::to_vec)
            .chain(locks.map(counter_of)),
    );
    cmd.arg(token.as_str());
    for (_, value) in values {
        cmd.arg(value.number());
    }
    cmd
}

/// Raises counters regardless of the holder. `values` names the keys by index.
pub(crate) fn spread(keys: &Keys, values: &[(usize, Fence)]) -> Cmd {
    let counters = values
        .iter()
        .map(|(index, _)| counter_of(&keys.as_slice()[*index]));
    let mut cmd = Script::Spread.eval(counters);
    for (_, value) in values {
        cmd.arg(value.number());
    }
    cmd
}

/// Raises the counters of all `keys`, and notes that they are restored for `admission`.
pub(crate) fn restore(keys: &Keys, values: &[Option<Fence>], admission: &str) -> Cmd {
    let locks = keys.iter().map(|key| &**key);
    let mut cmd = Script::Restore.eval(locks.clone().map(counter_of).chain(locks.map(note_of)));
    for value in values {
        cmd.arg(value.map_or(0, Fence::number));
    }
    cmd.arg(admission);
    cmd
}

pub(crate) fn counter_of(key: &[u8]) -> Vec<u8> {
    [RESERVED_PREFIX, b"fence:", key].concat()
}

/// The key that records a counter's restoration. It cannot collide with a counter, because no
/// lock key starts with the reserved prefix.
pub(crate) fn note_of(key: &[u8]) -> Vec<u8> {
    counter_of(&[RESERVED_PREFIX, key].concat())
}
