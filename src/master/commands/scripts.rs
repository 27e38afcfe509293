//! The Lua scripts in `lua/`, and their calling conventions.
//!
//! Scripts are sent as text with every call, so that none depends on the server's script cache.
//! Short ones are sent as written, and documented only here. Those marked `compact` have comments,
//! which `compact.rs` removes at compile time. Only `Unlist` and `Bypass` do not declare every key they
//! touch. `counters.rs` explains the counters, floors and notes of fencing, `merge.rs` how calls of
//! one script share a command, and `ledger.rs` how a lock's script is wrapped on a master that can evict.

#[cfg(feature = "testing")]
use super::ledger::Action;
use redis::Cmd;
#[cfg(feature = "testing")]
use std::sync::LazyLock;

/// The text that is sent for a file in `lua/`.
macro_rules! text_of {
    ($file:literal) => {
        include_str!(concat!("lua/", $file, ".lua"))
    };
    ($file:literal compact) => {{
        use $crate::master::commands::compact::Compact;
        const SOURCE: &str = text_of!($file);
        const COMPACT: &Compact<{ SOURCE.len() }> = &Compact::new(SOURCE);
        const { COMPACT.as_str() }
    }};
}
pub(super) use text_of;

macro_rules! scripts {
    ($($(#[$doc:meta])* $name:ident = $file:literal $($form:ident)?,)*) => {
        /// One of the scripts that the client sends.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Script {
            $($(#[$doc])* $name,)*
        }

        impl Script {
            /// In the order of their discriminants.
            pub(super) const ALL: &[Self] = &[$(Self::$name),*];

            pub(crate) fn text(self) -> &'static str {
                match self {
                    $(Self::$name => text_of!($file $($form)?),)*
                }
            }
        }
    };
}

scripts! {
    /// KEYS: lock. ARGV: token, TTL. The plain `SET`, for `ledger.rs` to wrap.
    Acquire = "acquire",
    /// KEYS: locks. ARGV: token, TTL. Returns 0, or the one-based index of a conflicting key.
    /// Redis does not roll scripts back, so it deletes what it has set when a SET fails.
    AcquireAll = "acquire_all",
    /// KEYS: lock, counter. ARGV: token, TTL, and optionally the value of a missing counter. Returns the
    /// new counter, or nil. If INCR fails, the key stays until the client rolls it back.
    AcquireFenced = "acquire_fenced",
    /// KEYS: locks, then counters. ARGV: the same. Returns the new counters, or the one-based
    /// index of a conflicting key.
    AcquireAllFenced = "acquire_all_fenced",
    /// As `AcquireFenced`, with the floor as a third key. ARGV after the TTL: a number that the
    /// token must exceed, and 1 to create a missing floor. A permanent counter leaves its floor alone, and is
    /// then returned negated. It needs no INCR, so that an ACL can forbid the two scripts that ignore floors.
    AcquireFloored = "acquire_floored",
    /// The same for `AcquireAllFenced`. KEYS: locks, counters, then floors.
    AcquireAllFloored = "acquire_all_floored",
    /// As `AcquireAll`, but a key that already holds the token is extended.
    RecreateAll = "recreate_all",
    /// KEYS: lock. ARGV: token, TTL. Returns 1 if extended, 0 if foreign, -1 if missing.
    Extend = "extend",
    /// As `Extend`, for all keys or none. A foreign key outweighs a missing one.
    ExtendAll = "extend_all",
    /// KEYS: lock. ARGV: token. Returns 1 if deleted, otherwise 0.
    Delete = "delete",
    /// As `Delete`, then publishes the token and adds the number of subscribers, unless that fails.
    Release = "release",
    /// KEYS: locks. ARGV: token, and any second value to publish. Deletes the keys that hold the
    /// token, even if another key fails. Returns 1 if all did, otherwise 0.
    DeleteAll = "delete_all",
    /// KEYS: lock. ARGV: any value to delete it. Returns its value and remaining TTL, or nil. Returns 0,
    /// and deletes nothing, unless the key expires and holds a generated token or a list of readers.
    Force = "force",
    /// KEYS: queue. ARGV: id, channel prefix, lease, maximum length, and the time waited unless the
    /// caller leaves; then optionally how many waiters may share the lock. Notifies a new first in line.
    /// Returns 1 if a waiter is ahead of the caller or, if it leaves, if one remains. Otherwise 0.
    Queue = "queue" compact,
    /// KEYS: locks, then holder records. ARGV: token, and optionally the rest of a new record. Gives
    /// the token's record the expiry of its lock, or deletes it. Publishes creations and deletions.
    /// Returns the rest of a record that it has extended, if none was given; otherwise 1.
    Holder = "holder",
    /// Changes a list of [`Readers`](crate::quorum::Readers). KEYS: the list, and optionally another
    /// whose existence denies the request. ARGV: token, TTL, `join`, `extend` or `leave`, the size limit,
    /// and optionally the key to publish for when the list becomes empty or ceases to be full. A join
    /// returns minus the number of readers, or nil; the others reply as `Extend` and `Delete`.
    Readers = "readers" compact,
    /// KEYS: record. ARGV: the period's start, how far that may be ahead of the server's clock, the
    /// lowest record that means this period, and any fourth value to record it. Returns 1 if it was
    /// recorded before, 0 if not, -1 if it is too far ahead.
    Period = "period",
    /// KEYS: any. Returns the one-based indexes of those that exist. Unlike EXISTS, PTTL is in every ACL for locks.
    Existing = "existing",
    /// KEYS: locks, counters, then optionally floors. ARGV: token, then values. Returns 1 if all
    /// counters were raised, 0 if a lock is not ours, -1 if a counter is not below its value.
    Raise = "raise",
    /// KEYS: counters, then optionally floors. ARGV: values. Raises each that is lower. Returns 1 if
    /// all were, otherwise -1.
    Spread = "spread",
    /// KEYS: counters or floors, then notes. ARGV: values, then the text of each note. With a TTL
    /// for the notes after that, the first keys are created even for zero.
    Restore = "restore",
    /// KEYS: counters, then floors, then a key that does not exist. Raises each floor, which it creates,
    /// to its counter if that is valid, and deletes the counter if it is permanent. A PEXPIRE of the
    /// last key comes first: a server that is out of memory still accepts it, and lets a script that
    /// has written finish. It runs no DEL, which on a server without a marker would suggest a flush.
    Bound = "bound",
    /// ARGV: a key. Returns 0 if the ACL is known to forbid setting it, without an ACL log entry.
    MaySet = "may_set",
    /// As `MaySet`, but the ACL must allow `CLIENT LIST` too.
    MayList = "may_list",
    /// As `MaySet`, for `SCAN`.
    MayScan = "may_scan",
    /// ARGV: a channel. Returns 1 if the ACL may allow a count of `restart/roll.rs`, 2 if it may allow all
    /// of its commands, and otherwise 0. It causes no ACL log entry.
    MayAttend = "may_attend",
    /// KEYS: any, since some proxies and services need one. Returns the server's time.
    Time = "time",
    /// ARGV: nothing, or the expected value of the first key, new values, and optionally the expected
    /// value of the last key. Returns 1 if they were set, followed by the value of each key. A missing
    /// key reads as empty. If the first value stays, as when a link is recorded, it writes on a full
    /// server too, as `Touch` does.
    Swap = "swap",
    /// KEYS: one key. Writes its value again, or `1` if it has none. As in `Bound`, PEXPIRE comes
    /// first for a server that is out of memory. The SET removes that expiry. Its failure is ignored,
    /// since a user who never extends may lack the permission.
    Touch = "touch",
    /// KEYS: lock. Returns 0 after a write that changes nothing, whether or not the key exists. A
    /// replica refuses it. It names the lock because an ACL may allow no other key.
    Preflight = "preflight",
    /// Returns 1, so that it counts as a successful extension when `ledger.rs` wraps it.
    Relist = "relist",
    /// KEYS: ledger. ARGV: any value to renew one that was bypassed. Returns its ID, its age in
    /// milliseconds, and 1 if another call is worth making.
    Tend = "tend" compact,
    /// ARGV: ledger. Marks it as bypassed, unless it is missing or the ACL is known to forbid that.
    Bypass = "bypass" compact,
    /// KEYS: locks. ARGV: token, ledger. Removes the token's entries, unless the ACL is known to forbid
    /// that. Returns 0 if the server has refused to read the ledger, otherwise 1.
    Unlist = "unlist" compact,
    /// Extends an external lock by its deadline in the ledger.
    Heartbeat = "heartbeat" compact,
}

/// How a script was sent.
#[cfg(feature = "testing")]
#[derive(Clone, Copy)]
pub(crate) struct Form {
    pub(crate) is_batch: bool,
    /// What it does in the ledger, if it keeps one.
    pub(crate) action: Option<Action>,
}

impl Script {
    /// Identifies a script by its text, for the in-memory master.
    #[cfg(feature = "testing")]
    pub(crate) fn of(text: &[u8]) -> Option<(Self, Form)> {
        static TEXTS: LazyLock<Vec<(String, Script, Form)>> = LazyLock::new(|| {
            let mut texts = Vec::new();
            for script in Script::ALL.iter().copied() {
                let wrapped = Action::ALL.map(|it| (super::ledger::wrap(script, it), Some(it)));
                for (text, action) in [(script.text(), None)].into_iter().chain(wrapped) {
                    let form = |is_batch| Form { is_batch, action };
                    texts.push((text.to_owned(), script, form(false)));
                    texts.push((super::merge::wrap(text), script, form(true)));
                }
            }
            texts
        });

        let (_, script, form) = TEXTS.iter().find(|(known, ..)| known.as_bytes() == text)?;
        Some((*script, *form))
    }

    /// Starts an EVAL of this script. The caller appends the arguments.
    pub(crate) fn eval<K: AsRef<[u8]>>(self, keys: impl Iterator<Item = K> + Clone) -> Cmd {
        let count = keys.clone().count();
        let mut cmd = Cmd::with_capacity(3 * count + 4, self.text().len() + 96 * count);
        cmd.arg("EVAL").arg(self.text()).arg(count);
        for key in keys {
            cmd.arg(key.as_ref());
        }
        cmd
    }
}
