//! `quorumlock status` without a name: all advisory locks of the database.

use quorumlock::__private::{ListedLock, Listing, list_locks};
use quorumlock::postgres::Locks;
use serde_json::{Map, Value, json};

use super::{describe_holders, sessions_to_json};
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

pub(super) async fn all(locks: &Locks) -> Result<Answer, Failure> {
    let Listing { locks, quarantine } = list_locks(locks).await?;
    let is_complete = quarantine.is_zero();

    let mut lines = Vec::from_iter(locks.iter().map(describe));
    if !is_complete {
        let found = if locks.is_empty() {
            "no lock"
        } else {
            "no other lock"
        };
        lines.push(format!(
            "unknown: {found} was found, but the server is quarantined after a restart: \
             a holder may work on for another {quarantine:.1?}"
        ));
    } else if locks.is_empty() {
        lines.push("no locks".to_owned());
    }

    let resources = Value::from_iter(locks.iter().map(to_json));
    Ok(Answer {
        text: lines.join("\n"),
        json: Some(json!({"resources": resources, "complete": is_complete})),
        ..Answer::only(if is_complete {
            Exit::Done
        } else {
            Exit::Unavailable
        })
    })
}

fn describe(lock: &ListedLock) -> String {
    let name = match &lock.name {
        Some(name) => names::show(name),
        None => format!("advisory key {}", lock.key),
    };
    let waiters = match lock.waiters {
        0 => String::new(),
        1 => "; 1 session waits".to_owned(),
        count => format!("; {count} sessions wait"),
    };
    format!("{name}: {}{waiters}", describe_holders(&lock.holders))
}

/// `{resource, key, verdict, sessions, waiters}`.
fn to_json(lock: &ListedLock) -> Value {
    let mut json = Map::new();
    match &lock.name {
        Some(name) => names::put(&mut json, "resource", name),
        None => drop(json.insert("resource".to_owned(), Value::Null)),
    }

    for (field, value) in [
        // As a string, since jq and JavaScript would round a number of 64 bits.
        ("key", json!(lock.key.to_string())),
        ("verdict", json!("held")),
        ("sessions", sessions_to_json(&lock.holders)),
        ("waiters", json!(lock.waiters)),
    ] {
        json.insert(field.to_owned(), value);
    }
    Value::Object(json)
}
