//! Commands for fencing counters (rule R23 in `docs/verification.md`).
//! [`Stored`](crate::quorum::Stored) models their meaning.
//!
//! Each resource name has a counter. With bounded storage, counters expire, and each name hashes to
//! one of [`FLOORS`] permanent *floors*, which keeps the highest token of its names. A new token
//! exceeds both the counter and the floor.
//!
//! A master that may have lost its counters has them restored from the others. A *note* records that
//! for one name. It holds the master's *admission*, the `run_id` and timestamp of its restart marker,
//! so it is void after the next restart.
//!
//! Invariants:
//! 1. Without its floor a counter never expires. Only the migration to bounded storage creates
//!    floors, and restoration copies them.
//! 2. A counter that expires is at most its floor. Floors never expire or decrease.
//!
//! The `floors` arguments say whether the connection may access floors.

use super::parse;
use crate::master::{Fault, FaultKind, Key, Keys, Script, counter_of, floor_key, note_of};
use crate::quorum::{Fence, Token};
use redis::{Cmd, Value};
use std::ops::Range;

/// The number of floors, which is part of the stored format. With fewer, concurrent attempts on
/// unrelated names would more often need a second round.
pub(crate) const FLOORS: u32 = 4_096;
/// How long a restoration note lasts in bounded storage. Afterwards the name is restored again.
const NOTE_TTL_MS: u64 = 60_000;

/// Acquires `keys` with fencing tokens, on a connection that may access floors.
pub(crate) fn acquire_floored(keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
    let locks = keys.iter().map(|key| &**key);
    let script = match keys {
        Keys::One(_) => Script::AcquireFloored,
        Keys::Set(_) => Script::AcquireAllFloored,
    };
    let mut cmd = script.eval(
        locks
            .clone()
            .map(<[u8]>::to_vec)
            .chain(storage_of(locks, true)),
    );
    cmd.arg(token.as_str()).arg(ttl_ms);
    cmd
}

/// Raises counters if `token` holds their locks. `values` names the keys by index.
pub(crate) fn raise(keys: &Keys, token: &Token, values: &[(usize, Fence)], floors: bool) -> Cmd {
    let locks = values.iter().map(|(index, _)| &*keys.as_slice()[*index]);
    let mut cmd = Script::Raise.eval(
        locks
            .clone()
            .map(<[u8]>::to_vec)
            .chain(storage_of(locks, floors)),
    );
    cmd.arg(token.as_str());
    with_values(cmd, values.iter().map(|(_, value)| value.number()))
}

/// Raises counters regardless of the holder. `values` names the keys by index.
pub(crate) fn spread(keys: &Keys, values: &[(usize, Fence)], floors: bool) -> Cmd {
    let locks = values.iter().map(|(index, _)| &*keys.as_slice()[*index]);
    with_values(
        Script::Spread.eval(storage_of(locks, floors)),
        values.iter().map(|(_, value)| value.number()),
    )
}

/// Creates or raises keys that hold a number, such as floors.
pub(crate) fn raise_keys(keys: &[(Vec<u8>, u64)]) -> Cmd {
    with_values(
        Script::Spread.eval(keys.iter().map(|(key, _)| key)),
        keys.iter().map(|(_, value)| *value),
    )
}

/// Raises the counters of all `keys`, or their floors if storage is `bounded`, and notes that they
/// are restored for `admission`.
pub(crate) fn restore(
    keys: &Keys,
    values: &[Option<Fence>],
    admission: &str,
    bounded: bool,
) -> Cmd {
    let locks = keys.iter().map(|key| &**key);
    let raised = if bounded { floor_of } else { counter_of };
    let script = Script::Restore.eval(locks.clone().map(raised).chain(locks.map(note_of)));
    let mut cmd = with_values(
        script,
        values.iter().map(|value| value.map_or(0, Fence::number)),
    );
    cmd.arg(admission).arg(bounded.then_some(NOTE_TTL_MS));
    cmd
}

/// Moves the permanent counters of `locks` into their floors. If `PTTL` is forbidden, those that
/// expire are moved too, which can only make an attempt in progress fail.
pub(crate) fn move_into_floors(locks: &[Key]) -> Cmd {
    let storage = storage_of(locks.iter().map(|key| &**key), true);
    Script::Bound.eval(storage.chain([absent_key()]))
}

/// Creates those of these floors that are missing.
pub(crate) fn create_floors(indexes: Range<u32>) -> Cmd {
    // The script takes a counter for each floor, and counts a missing one as zero.
    let counters = indexes.clone().map(|_| absent_key());
    Script::Bound.eval(counters.chain(indexes.map(floor_key)).chain([absent_key()]))
}

/// A key that never exists, and that a user with access to the floors may name.
fn absent_key() -> Vec<u8> {
    floor_key(FLOORS)
}

fn with_values(mut cmd: Cmd, values: impl Iterator<Item = u64>) -> Cmd {
    for value in values {
        cmd.arg(value);
    }
    cmd
}

/// The counters of `locks`, then their floors.
pub(crate) fn storage_of<'a>(
    locks: impl Iterator<Item = &'a [u8]> + Clone,
    floors: bool,
) -> impl Iterator<Item = Vec<u8>> + Clone {
    locks
        .clone()
        .map(counter_of)
        .chain(locks.filter(move |_| floors).map(floor_of))
}

/// A lock key's floor, chosen by 32-bit FNV-1a.
pub(crate) fn floor_of(key: &[u8]) -> Vec<u8> {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    floor_key(key.iter().fold(0x811c_9dc5, step) % FLOORS)
}

/// Parses a counter or floor; `None` if it is missing.
pub(crate) fn parse_counter(reply: &Value) -> Result<Option<u64>, Fault> {
    let number = match reply {
        Value::Nil => return Ok(None),
        Value::ServerError(error) => {
            return Err(Fault::from_redis(error.clone().into()).of_counters());
        }
        _ => parse::text(reply).and_then(|text| text.parse().ok()),
    };
    let valid = number.filter(|number| *number <= Fence::LARGEST.number());
    valid
        .map(Some)
        .ok_or_else(|| Fault::new(FaultKind::BadCounter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_beyond_the_largest_token_is_a_fault() {
        let parse = |number: u64| parse_counter(&Value::BulkString(number.to_string().into()));
        let largest = Fence::LARGEST.number();
        assert_eq!(parse(largest).ok(), Some(Some(largest)));
        assert!(parse(largest + 1).is_err());
    }

    /// A counter that is restored there would never expire, and the floor would stay too low.
    #[test]
    fn bounded_storage_is_restored_in_the_floor() {
        let keys = Keys::One(b"a"[..].into());
        for (bounded, raised) in [(false, counter_of(b"a")), (true, floor_of(b"a"))] {
            let cmd = restore(&keys, &[Fence::new(7)], "admission", bounded);
            let first_key = cmd.args_iter().nth(3);
            assert!(matches!(first_key, Some(redis::Arg::Simple(key)) if key == raised));
        }
    }
}
