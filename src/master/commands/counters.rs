//! Commands for fencing counters (rule R23 in `VERIFICATION.md`).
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
//! 1. Without its floor a counter never expires. Floors are created by the migration to bounded
//!    storage, by the grants of a new deployment, and by restoration.
//! 2. A counter that expires is at most its floor. Floors never expire or decrease.
//! 3. Only the migration moves a permanent counter into its floor. So a name whose counter was
//!    raised by hand, or by a client without floors, neither moves other names nor loses that counter.
//!
//! Without a `floors` argument, a command writes permanent counters.

use super::parse;
use crate::master::{
    FLOOR_FLAG_KEY, FLOOR_PREFIX, Fault, FaultKind, Key, Keys, Script, counter_of, note_of,
};
use crate::quorum::{Fence, Token};
use redis::{Cmd, Value};
use std::ops::Range;
use std::sync::Arc;

/// The number of floors, which is part of the stored format. With fewer, concurrent attempts on
/// unrelated names would more often need a second round.
pub(crate) const FLOORS: u32 = 4_096;
/// How long a note lasts if it expires. Afterwards the name is restored again.
const NOTE_TTL_MS: u64 = 60_000;

/// Names the floors of one master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floors {
    /// In a Cluster, the hash tag that puts them in the slot of the locks.
    tag: Arc<[u8]>,
}

impl Floors {
    pub(crate) fn with_tag(tag: &[u8]) -> Self {
        Self { tag: tag.into() }
    }

    pub(crate) fn at(&self, index: u32) -> Vec<u8> {
        [format!("{FLOOR_PREFIX}{index}").as_bytes(), &self.tag].concat()
    }

    /// A lock key's floor, chosen by 32-bit FNV-1a.
    pub(crate) fn of(&self, key: &[u8]) -> Vec<u8> {
        let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        self.at(key.iter().fold(0x811c_9dc5, step) % FLOORS)
    }

    /// The key that lets grants create floors.
    pub(crate) fn flag(&self) -> Vec<u8> {
        [FLOOR_FLAG_KEY.as_bytes(), &self.tag].concat()
    }

    /// A key that never exists, and that a user with access to the floors may name.
    fn absent(&self) -> Vec<u8> {
        self.at(FLOORS)
    }
}

/// How a connection that may access floors counts in a fenced acquisition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Floored {
    pub(crate) floors: Floors,
    /// Every counter counts as at least this, which spares a new name the second round.
    pub(crate) base: Option<Fence>,
    pub(crate) creates_floors: bool,
}

/// Acquires `keys` with fencing tokens.
pub(crate) fn acquire_floored(keys: &Keys, token: &Token, ttl_ms: u64, floored: &Floored) -> Cmd {
    let locks = keys.iter().map(|key| &**key);
    let script = match keys {
        Keys::One(_) => Script::AcquireFloored,
        Keys::Set(_) => Script::AcquireAllFloored,
    };
    let storage = Vec::from_iter(storage_of(locks.clone(), Some(&floored.floors)));
    let mut cmd = script.eval(locks.chain(storage.iter().map(Vec::as_slice)));
    cmd.arg(token.as_str()).arg(ttl_ms);
    cmd.arg(floored.base.map_or(0, Fence::number));
    cmd.arg(u8::from(floored.creates_floors));
    cmd
}

/// Raises counters if `token` holds their locks. `values` names the keys by index.
pub(crate) fn raise(
    keys: &Keys,
    token: &Token,
    values: &[(usize, Fence)],
    floors: Option<&Floors>,
) -> Cmd {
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
pub(crate) fn spread(keys: &Keys, values: &[(usize, Fence)], floors: Option<&Floors>) -> Cmd {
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

/// Raises the counters of all `keys`, or their `floors`, and leaves a `note` for each.
pub(crate) fn restore(
    keys: &Keys,
    values: &[Option<Fence>],
    note: &[u8],
    floors: Option<&Floors>,
    note_expires: bool,
) -> Cmd {
    let locks = keys.iter().map(|key| &**key);
    let raised = move |key| floors.map_or_else(|| counter_of(key), |floors| floors.of(key));
    let script = Script::Restore.eval(locks.clone().map(raised).chain(locks.map(note_of)));
    let mut cmd = with_values(
        script,
        values.iter().map(|value| value.map_or(0, Fence::number)),
    );
    cmd.arg(note).arg(note_expires.then_some(NOTE_TTL_MS));
    cmd
}

/// Moves the permanent counters of `locks` into their floors. If `PTTL` is forbidden, those that
/// expire are moved too, which can only make an attempt in progress fail.
pub(crate) fn move_into_floors(locks: &[Key], floors: &Floors) -> Cmd {
    let storage = storage_of(locks.iter().map(|key| &**key), Some(floors));
    Script::Bound.eval(storage.chain([floors.absent()]))
}

/// Creates those of these floors that are missing.
pub(crate) fn create_floors(indexes: Range<u32>, floors: &Floors) -> Cmd {
    // The script takes a counter for each floor, and counts a missing one as zero.
    let counters = indexes.clone().map(|_| floors.absent());
    let created = indexes.map(|index| floors.at(index));
    Script::Bound.eval(counters.chain(created).chain([floors.absent()]))
}

fn with_values(mut cmd: Cmd, values: impl Iterator<Item = u64>) -> Cmd {
    for value in values {
        cmd.arg(value);
    }
    cmd
}

/// The counters of `locks`, then their `floors`.
pub(crate) fn storage_of<'a>(
    locks: impl Iterator<Item = &'a [u8]> + Clone,
    floors: Option<&Floors>,
) -> impl Iterator<Item = Vec<u8>> + Clone {
    let floor_of = move |lock| Some(floors?.of(lock));
    locks
        .clone()
        .map(counter_of)
        .chain(locks.filter_map(floor_of))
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
    use std::assert_matches;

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
        let floors = Floors::default();
        for (floors, raised) in [(None, counter_of(b"a")), (Some(&floors), floors.of(b"a"))] {
            let cmd = restore(&keys, &[Fence::new(7)], b"admission", floors, true);
            let first_key = cmd.args_iter().nth(3);
            assert_matches!(first_key, Some(redis::Arg::Simple(key)) if key == raised);
        }
    }
}
