//! Reports what a forced release has deleted.
//!
//! Invariant: a value that may have been data is never shortened or masked, since the output may be
//! its only copy.

use std::cmp::Reverse;

use quorumlock::__private::{Expiry, Removed};
use quorumlock::quorum::Readers;
use quorumlock::{Answer, MasterAnswer};
use serde_json::{Map, Value, json};

use crate::direct::is_own_token;
use crate::sanitize::is_terminal_control;
use crate::{durations, holder, names};

const MAY_BE_DATA: &str = "The key held a value that is not in quorumlock's format. It may have been \
    application data, or another library's lock. To restore it, put the command in a file, and give \
    that to redis-cli as standard input, with the same database and, in a group, on the primary:";

fn may_be_data(removed: &Removed) -> bool {
    let has_our_format = is_own_token(&removed.value) || Readers::parse(&removed.value).is_some();
    let is_lock = has_our_format && removed.expiry != Expiry::Never;
    !is_lock && removed.holder.is_none()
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

/// Says how to restore each value that may have been data, if there is one.
pub(crate) fn undo(key: &[u8], answers: &[MasterAnswer]) -> Option<String> {
    let line = |master: &MasterAnswer| {
        let removed = Removed::of(master).filter(|removed| may_be_data(removed))?;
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
        Some(format!(
            "\n  master {} ({}), {expiry}{doubt}: SET {} {} NX{option}",
            master.index() + 1,
            master.address(),
            quote(key),
            quote(&removed.value)
        ))
    };
    let lines: String = answers.iter().filter_map(line).collect();
    (!lines.is_empty()).then(|| format!("{MAY_BE_DATA}{lines}"))
}

/// Quotes an argument for redis-cli's input. A shell that gets it by mistake expands nothing in it.
fn quote(bytes: &[u8]) -> String {
    let needs_escape = |c| matches!(c, '\'' | '\\') || is_terminal_control(c);
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(needs_escape)
    {
        return format!("'{text}'");
    }

    let escape = |&byte: &u8| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' if !b"$`!".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("\"{}\"", String::from_iter(bytes.iter().map(escape)))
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
