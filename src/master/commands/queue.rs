//! The queue in which handles wait for one lock on one master.
//!
//! It is a string of `ID:ARRIVED:RENEWED` entries in the master's milliseconds. A waiter states how
//! long it has waited, so it regains its place after a stall or on another master. Only the first
//! in line is never overtaken, since it has been told that it is its turn.
//!
//! Readers and semaphore holders can share the lock, so one that leaves the queue may wake several
//! of them. The script recognizes them by their IDs, which are one digit longer than the others.
//!
//! Invariant: the script is never given the lock's key, so it cannot affect mutual exclusion.

use crate::master::{Key, Script, channel, queue_of};
use redis::Cmd;
use std::iter::once;
use std::time::Duration;

/// How long an entry lasts without renewal.
const LEASE_MS: u64 = 2_000;
/// A live waiter notices expired entries within this time, so dead ones cost less than 3 s in all.
pub(crate) const RENEW_EVERY: Duration = Duration::from_millis(900);
/// Bounds the script's run time. Later arrivals enter at a renewal, once there is room.
const MAX_ENTRIES: usize = 128;

/// A pseudo-key, on whose release [`channel`] waiter `id` is told that it is the first in line.
pub(crate) fn turn_of(key: &[u8], id: &str) -> Key {
    [key, b"#turn:", id.as_bytes()].concat().into()
}

/// The ids of the waiters in a stored queue.
pub(crate) fn waiters_in(queue: &[u8]) -> impl Iterator<Item = &str> {
    let entries = str::from_utf8(queue).unwrap_or_default().split(' ');
    entries.filter_map(|entry| Some(entry.split_once(':')?.0))
}

/// The message that wakes a waiter behind the first in line, because both can hold the lock.
pub(crate) const ROOM: &[u8] = b"room";

/// What a waiter does to its entry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Adds or renews the entry of a waiter that has already waited for this time.
    Stay(Duration),
    /// Removes it, and wakes up to this many waiters from the front if they too can share the lock.
    /// A new first in line is always woken.
    Leave(usize),
}

/// A handle's ID in a queue, with one more digit if its kind of lock has several holders.
pub(crate) fn entry_id(handle: &str, several_holders: bool) -> String {
    format!("{handle}{}", if several_holders { "0" } else { "" })
}

/// The call of `queue.lua` that applies `change`. It returns 1 if a waiter is ahead of `id`, or 0.
pub(crate) fn update(key: &[u8], id: &str, change: Change) -> Cmd {
    let mut cmd = Script::Queue.eval(once(queue_of(key).to_vec()));
    cmd.arg(id).arg(channel(&turn_of(key, "")));
    cmd.arg(LEASE_MS).arg(MAX_ENTRIES);
    match change {
        Change::Stay(waited) => cmd.arg(waited.as_millis().to_string()),
        Change::Leave(0 | 1) => &mut cmd,
        Change::Leave(room) => cmd.arg("").arg(room.min(MAX_ENTRIES)),
    };
    cmd
}
