//! Reports what a forced release has deleted.
//!
//! Invariant: a value that may have been data is never shortened or masked, since the output may be
//! its only copy. For the same reason its text is written as it is formatted: quoting can quadruple a
//! value, and running out of memory would lose it.

use std::cmp::Reverse;
use std::fmt::{self, Write};

use quorumlock::__private::{Expiry, Removed};
use quorumlock::quorum::Readers;
use quorumlock::{Answer, MasterAnswer};
use serde_json::{Map, Value, json};

use crate::output::holder::is_own_token;
use crate::output::sanitize::{escape_controls, is_terminal_control};
use crate::output::{durations, holder, names};

const MAY_BE_DATA: &str = "The key held a value that is not in quorumlock's format. It may have been \
    application data, or another library's lock. To restore it, put the command in a file, and give \
    that to redis-cli as standard input, with the same database and, in a group, on the primary:";

fn may_be_data(removed: &Removed) -> bool {
    let has_our_format = is_own_token(&removed.value) || Readers::parse(&removed.value).is_some();
    let is_lock = has_our_format && removed.expiry != Expiry::Never;
    !is_lock && removed.holder.is_none()
}

/// Whether any master had a value that may have been data.
pub(crate) fn has_data(answers: &[MasterAnswer]) -> bool {
    answers.iter().filter_map(Removed::of).any(may_be_data)
}

/// Each of our locks that was deleted, starting with the one that the most masters had.
pub(crate) fn locks(answers: &[MasterAnswer]) -> Vec<&Removed> {
    let deleted = answers.iter().filter(|master| is_deleted(master));
    let keys = deleted
        .filter_map(Removed::of)
        .filter(|key| !may_be_data(key));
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

pub(crate) fn is_deleted(master: &MasterAnswer) -> bool {
    matches!(master.answer(), Answer::Granted)
}

/// Describes a lock's holder by its record, or else by the value of its key.
pub(crate) fn holder_of(lock: &Removed) -> String {
    match (&lock.holder, Readers::parse(&lock.value)) {
        (Some(holder), _) => holder.to_string(),
        (None, Some(list)) => holder::readers(list.tokens().len()),
        (None, None) => {
            // A session's ID can look just like our token, and restoring it takes its expiry too.
            let left = match lock.expiry {
                Expiry::After(left) => format!(", {} left", durations::show(left)),
                Expiry::Never | Expiry::Unknown => String::new(),
            };
            format!(
                "an unnamed holder, token {}{left}",
                names::show(&lock.value)
            )
        }
    }
}

/// Says how to restore each value that may have been data. Its text has no terminal controls.
#[derive(Clone)]
pub(crate) struct Undo {
    key: Vec<u8>,
    answers: Vec<MasterAnswer>,
}

/// Returns `None` if no value may have been data.
pub(crate) fn undo(key: &[u8], answers: &[MasterAnswer]) -> Option<Undo> {
    has_data(answers).then(|| Undo {
        key: key.to_vec(),
        answers: answers.to_vec(),
    })
}

impl fmt::Display for Undo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MAY_BE_DATA)?;

        for master in &self.answers {
            let Some(removed) = Removed::of(master).filter(|removed| may_be_data(removed)) else {
                continue;
            };

            let doubt = if is_deleted(master) {
                ""
            } else {
                ", delete unconfirmed"
            };
            let (expiry, option) = match removed.expiry {
                // `SET` refuses an expiry of zero.
                Expiry::After(left) => (
                    format!("{} left", durations::show(left)),
                    format!(" PX {}", left.as_millis().max(1)),
                ),
                Expiry::Never => ("no expiry".to_owned(), String::new()),
                Expiry::Unknown => ("expiry unknown".to_owned(), String::new()),
            };

            // `NX` spares a lock or newer data that has taken the key since.
            write!(
                f,
                "\n  master {} ({}), {expiry}{doubt}: SET {} {} NX{option}",
                master.index() + 1,
                escape_controls(master.address()),
                Quoted(&self.key),
                Quoted(&removed.value)
            )?;
        }
        Ok(())
    }
}

/// An argument for redis-cli's input. A shell that gets it by mistake expands nothing in it.
struct Quoted<'a>(&'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needs_escape = |c| matches!(c, '\'' | '\\') || is_terminal_control(c);
        if let Ok(text) = str::from_utf8(self.0)
            && !text.contains(needs_escape)
        {
            return write!(f, "'{text}'");
        }

        f.write_char('"')?;
        for &byte in self.0 {
            match byte {
                b'"' | b'\\' => write!(f, "\\{}", char::from(byte))?,
                b' '..=b'~' if !b"$`!".contains(&byte) => f.write_char(char::from(byte))?,
                _ => write!(f, "\\x{byte:02x}")?,
            }
        }
        f.write_char('"')
    }
}

/// `{value, ttl_ms, may_be_data}`. `ttl_ms` is null without an expiry, and missing if that is unknown.
pub(crate) fn to_json(removed: &Removed) -> Value {
    let mut json = Map::new();
    names::put(&mut json, "value", &removed.value);
    let ttl = match removed.expiry {
        Expiry::After(left) => Some(json!(left.as_millis())),
        Expiry::Never => Some(Value::Null),
        Expiry::Unknown => None,
    };
    json.extend(ttl.map(|ttl| ("ttl_ms".to_owned(), ttl)));
    json.insert("may_be_data".to_owned(), json!(may_be_data(removed)));
    Value::Object(json)
}
