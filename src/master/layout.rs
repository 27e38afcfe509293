//! The names of the keys and channels that clients share. `docs/compatibility.md` lists their contents.
//!
//! Invariant: no name ever changes, because clients of other releases use the same masters.
//!
//! A `key` argument is a lock's key, with its prefix. Lua scripts and advice about ACLs spell names out.

use super::Key;
pub use crate::quorum::MARKER_KEY;
use crate::quorum::RESERVED_PREFIX;

/// Records the cause of the latest quarantine.
pub(crate) const CAUSE_KEY: &str = "quorumlock:cause";
/// Rewritten before each `WAIT`; `group/confirm.rs` says why, and `group/links.rs` explains its value.
pub(crate) const CONFIRM_KEY: &str = "quorumlock:confirm";
/// Lists the holders of all locks, on a master that can evict; see `commands/ledger.rs`.
pub const LEDGER_KEY: &str = "quorumlock:ledger";
/// Records the replication ID under which a promoted server was admitted.
pub(crate) const LINEAGE_KEY: &str = "quorumlock:lineage";
pub(crate) const LINKS_KEY: &str = "quorumlock:links";
pub(crate) const REPAIR_KEY: &str = "quorumlock:repair";
/// Holds the hash of a loaded script, which identifies the process to users without `INFO`.
pub(crate) const SCRIPT_KEY: &str = "quorumlock:script";
/// The witness record that a repair writes, for all jobs.
pub(crate) const WITNESS_KEY: &str = "quorumlock:periods";

/// The records that all prefixes share, beside the marker.
pub const RECORD_KEYS: [&str; 4] = [LINEAGE_KEY, REPAIR_KEY, WITNESS_KEY, CAUSE_KEY];

pub(crate) const CHANNEL_PREFIX: &[u8] = b"quorumlock:free:";
pub(crate) const FLOOR_PREFIX: &str = "quorumlock:floor:";
/// Exists on a master whose floors are created as they are needed.
pub(crate) const FLOOR_FLAG_KEY: &str = "quorumlock:floor:all";
/// Matches counters, their notes, and floors.
pub(crate) const FENCING_PATTERN: &str = "quorumlock:f*";
pub(crate) const PERIOD_PATTERN: &str = "quorumlock:done:*";

/// The channel on which releases of `key` are published.
pub fn channel(key: &[u8]) -> Vec<u8> {
    [CHANNEL_PREFIX, key].concat()
}

/// The key of the lock's fencing counter.
pub fn counter_of(key: &[u8]) -> Vec<u8> {
    [b"quorumlock:fence:", key].concat()
}

/// The key that records a counter's restoration. It cannot collide with a counter, because no
/// lock key starts with the reserved prefix.
pub fn note_of(key: &[u8]) -> Vec<u8> {
    counter_of(&[RESERVED_PREFIX, key].concat())
}

/// The key under which one of the [`RECORD_KEYS`] is stored if it is about `prefix` alone.
pub(crate) fn prefixed_record_of(name: &str, prefix: &[u8]) -> Vec<u8> {
    note_of(&[prefix, name.as_bytes()].concat())
}

/// The key that says who holds `key`.
pub fn holder_record_of(key: &[u8]) -> Key {
    [b"quorumlock:holder:", key].concat().into()
}

/// The key that stores the start of the last recorded period of the job whose lock is `key`.
pub fn period_record_of(key: &[u8]) -> Key {
    [b"quorumlock:done:", key].concat().into()
}

/// The key that stores when `run` last started that job. The shipped ACLs allow it with the record.
pub(crate) fn last_start_of(key: &[u8]) -> Key {
    period_record_of(&[key, b"#last-start"].concat())
}

/// The lock whose data a repair copies from `stored`, if that is a counter or a period's record.
pub fn repaired_lock_of(stored: &[u8]) -> Option<&[u8]> {
    let of_counter = stored.strip_prefix(&*counter_of(&[]));
    let lock = of_counter.or_else(|| stored.strip_prefix(&*period_record_of(&[])))?;
    (!lock.starts_with(RESERVED_PREFIX)).then_some(lock)
}

/// The key of the queue for `key`.
pub fn queue_of(key: &[u8]) -> Key {
    [b"quorumlock:queue:", key].concat().into()
}

/// The name under which the waiters for a semaphore's permits queue. It is never locked.
pub(crate) fn slots_of(key: &[u8]) -> Key {
    [key, b"#slots"].concat().into()
}

/// The key that lists the writers waiting for `key`.
pub(crate) fn writers_of(key: &[u8]) -> Key {
    [key, b"#writers"].concat().into()
}
