//! `quorumlock status` of a PostgreSQL server: which sessions hold a lock there, and its last period.

mod list;

use std::time::{Duration, SystemTime};

use quorumlock::postgres::{Holder, Key, Locks};
use quorumlock::{Answer as Reply, Error, Fault, FaultKind};
use serde_json::{Map, Value, json};

use crate::args::Status;
use crate::client::backend::{ONLY_ONE, server};
use crate::client::settings;
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::render::{self, Answer};
use crate::output::sanitize::redact;
use crate::output::{dates, names};
use crate::sys::exit::Exit;

/// The pid of a prepared transaction.
const NO_PROCESS: i32 = 0;

/// The start of the last recorded period. An error here does not affect the verdict or the exit status.
type LastPeriod = Result<Option<SystemTime>, Error>;

pub(crate) async fn holders(
    url: &str,
    settings: &Settings,
    args: &Status,
) -> Result<Answer, Failure> {
    if args.matching.is_some() || args.watch.is_some() {
        return Err(Failure::bad_input(
            "--matching and --watch are not supported with PostgreSQL; `quorumlock status` without a name lists all locks",
        ));
    }
    if settings.masters()?.len() > 1 {
        return Err(Failure::bad_input(ONLY_ONE));
    }

    let locks = server(url, settings)?.connect().await?;
    let answer = match args.resources().next() {
        Some(_) => named(&locks, args).await,
        None => list::all(&locks).await,
    };

    // The server would log a TLS connection that just ends with the process.
    let _remaining = locks.close(Duration::ZERO).await;
    answer
}

async fn named(locks: &Locks, args: &Status) -> Result<Answer, Failure> {
    let (mut texts, mut values) = (Vec::new(), Vec::new());
    let mut exit = Exit::Done;
    for name in args.resources() {
        let resource = settings::resource(name)?;
        let (verdict, text, found) = match locks.holders(Key::from(&*resource)).await {
            Ok(found) if found.is_empty() => ("free", "free".to_owned(), found),
            Ok(found) => ("held", describe_holders(&found), found),
            Err(error) => match fault_of(&error) {
                Some(fault) if fault.kind() == FaultKind::Quarantined => {
                    exit = Exit::Unavailable;
                    ("unknown", format!("unknown: {fault}"), Vec::new())
                }
                _ => return Err(error.into()),
            },
        };

        if verdict == "free" {
            warn_of_advisory_key(locks, &resource).await;
        }

        let last_period = locks.last_period(Key::from(&*resource)).await;
        let name = names::show(&resource);
        texts.push(format!("{name}: {text}{}", describe_period(&last_period)));
        values.push(to_json(&resource, verdict, &found, &last_period));
    }

    Ok(Answer {
        text: texts.join("\n"),
        json: Some(json!({"resources": values})),
        ..Answer::only(exit)
    })
}

/// An operator may have taken the name from a message about an advisory key, which is another lock.
async fn warn_of_advisory_key(locks: &Locks, name: &[u8]) {
    let Some(key) = str::from_utf8(name).ok().and_then(advisory_key) else {
        return;
    };
    let holders = locks.holders(&key).await.unwrap_or_default();
    if !holders.is_empty() {
        render::warn(&format!(
            "{} was read as a name; the advisory key {key} is another lock, and is {}",
            names::show(name),
            describe_holders(&holders)
        ));
    }
}

/// Parses `7`, `7, 42` or `(7, 42)`.
fn advisory_key(text: &str) -> Option<Key> {
    let Some((first, second)) = text.trim_matches(['(', ')']).split_once(',') else {
        return text.parse::<i64>().ok().map(Key::from);
    };
    let pair: (i32, i32) = (first.parse().ok()?, second.trim().parse().ok()?);
    Some(pair.into())
}

fn fault_of(error: &Error) -> Option<&Fault> {
    match error.masters().first()?.answer() {
        Reply::Failed(fault) => Some(fault),
        _ => None,
    }
}

fn describe_holders(found: &[Holder]) -> String {
    let session = |holder: &Holder| {
        if holder.pid() == NO_PROCESS {
            return "a prepared transaction".to_owned();
        }
        let name = names::show(holder.application_name().as_bytes());
        let origin = holder
            .client_address()
            .map(|address| format!(" from {address}"));
        format!(
            "session {} ({name}){}",
            holder.pid(),
            origin.unwrap_or_default()
        )
    };
    let sessions: Vec<String> = found.iter().map(session).collect();
    format!("held by {}", sessions.join(", "))
}

/// A further line, unless nothing is recorded.
fn describe_period(last_period: &LastPeriod) -> String {
    match last_period {
        Ok(None) => String::new(),
        Ok(Some(start)) => format!("\n  last recorded period: from {}", dates::show(*start)),
        Err(error) => {
            let cause = fault_of(error).map_or_else(|| error.to_string(), Fault::to_string);
            format!("\n  cannot read last period: {}", redact(&cause))
        }
    }
}

fn to_json(resource: &[u8], verdict: &str, found: &[Holder], last_period: &LastPeriod) -> Value {
    let mut json = Map::new();
    names::put(&mut json, "resource", resource);
    json.insert("verdict".to_owned(), json!(verdict));
    json.insert("sessions".to_owned(), sessions_to_json(found));

    let start = last_period.as_ref().ok().copied().flatten();
    let unreadable = last_period.is_err().then_some("last_period");
    json.insert("last_period".to_owned(), json!(start.map(dates::period)));
    json.insert("unreadable".to_owned(), json!(unreadable.as_slice()));
    Value::Object(json)
}

fn sessions_to_json(holders: &[Holder]) -> Value {
    let session = |holder: &Holder| {
        json!({
            "pid": (holder.pid() != NO_PROCESS).then_some(holder.pid()),
            "application_name": holder.application_name(),
            "client_address": holder.client_address().map(|address| address.to_string()),
        })
    };
    holders.iter().map(session).collect()
}
