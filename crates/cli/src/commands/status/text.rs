//! Formats lock status as text: per-master detail, or a table of many locks.

use std::collections::BTreeSet;
use std::time::Duration;

use quorumlock::quorum::{Certainty, Readers};
use quorumlock::{KeyState, MasterStatus, Membership, Status as LockStatus, Verdict};

use super::Snapshot;
use super::hold_time::HoldTime;
use super::obstacles::Obstacles;
use crate::client::direct::ScanEnd;
use crate::output::durations::show;
use crate::output::holder::readers;
use crate::output::sanitize::redact;
use crate::output::{dates, layout, names};

pub(super) const NOT_A_LOCK: &str = "not a lock: another type of value, or one that never expires";

/// Formats one resource in detail.
pub(super) fn details(snapshot: &Snapshot, max_ttl: Duration, obstacles: &Obstacles) -> String {
    let mut text = describe(&snapshot.resource, &snapshot.status, obstacles);
    for obstacle in obstacles.iter() {
        let state = snapshot.status.masters()[obstacle.master].state();
        if !matches!(state, KeyState::Failed(fault) if fault.kind() == obstacle.fault.kind()) {
            text.push_str(&format!("\n  {obstacle}"));
        }
    }
    for lock in &snapshot.unconfirmed {
        text.push_str(&format!(
            "\n  unconfirmed, on the primary of master {}: held by {}, {} left",
            lock.master + 1,
            holder_of(&lock.token),
            show(lock.ttl_left)
        ));
    }
    let permits = snapshot.status.permits().unwrap_or_default();
    for (slot, permit) in &permits {
        text.push_str(&format!("\n  slot {slot}: {}", verdict(permit, obstacles)));
        text.extend(permit.holder().map(|holder| format!(", {holder}")));
        text.extend(keys_of(permit).map(|keys| format!(", {keys}")));
    }
    if let Some(holder) = snapshot.status.holder().filter(|_| permits.is_empty()) {
        text.push_str(&format!("\n  holder: {holder}"));
    }
    if let Some(keys) = keys_of(&snapshot.status).filter(|_| permits.is_empty()) {
        text.push_str(&format!("\n  {keys}"));
    }
    if snapshot.status.holder().is_some()
        || permits.iter().any(|(_, permit)| permit.holder().is_some())
    {
        text.push_str(
            "\n  (a lock taken with `acquire` outlives its pid, and may still be in use)",
        );
    }
    text.push_str(&related_state(&snapshot.status));
    if let Some(fence) = snapshot.status.fence() {
        text.push_str(&format!("\n  last fencing token: {fence}"));
    }
    if let Some(hold_time) = snapshot.hold_time {
        text.push_str(&format!("\n  held for {}", held_for(hold_time)));
    } else if let Some(max_age) = max_age(&snapshot.status, max_ttl) {
        let ago = show(max_age);
        text.push_str(&format!("\n  acquired or extended less than {ago} ago"));
    }
    if snapshot.status.verdict() == Verdict::Free {
        text.extend(super::pattern_hint(&snapshot.resource).map(|hint| format!("\n  {hint}")));
    }
    text
}

/// Says whose keys the masters have, if it is unknown whether that process holds the lock.
fn keys_of(status: &LockStatus) -> Option<String> {
    if status.verdict() != Verdict::Unknown {
        return None;
    }

    let holders = status.masters().iter().filter_map(MasterStatus::holder);
    let holders = Vec::from_iter(BTreeSet::from_iter(holders.map(ToString::to_string)));
    (!holders.is_empty()).then(|| format!("keys of {}", holders.join(" and of ")))
}

/// The holder as a table cell, or else whose keys these are.
fn holder_cell(status: &LockStatus) -> Option<String> {
    let holder = status.holder().map(ToString::to_string);
    holder.or_else(|| keys_of(status))
}

/// Lines for the waiting writers, the waiters and the last period, and for what cannot be read.
fn related_state(status: &LockStatus) -> String {
    let mut text = String::new();
    if let Ok(writers @ 1..) = status.waiting_writers() {
        text.push_str(&format!(
            "\n  waiting writers: {writers}; new readers wait too"
        ));
    }
    if let Ok(waiters @ 1..) = status.waiters() {
        let clients = if waiters == 1 { "client" } else { "clients" };
        text.push_str(&format!("\n  waiters: {waiters} {clients} (a client counts once, however many of its tasks wait)"));
    }
    if let Ok(Some(start)) = status.last_period() {
        text.push_str(&format!(
            "\n  last recorded period: from {}",
            dates::show(start)
        ));
    }
    let unread = super::unreadable(status);
    if let Some((_, fault)) = unread
        .first()
        .filter(|_| status.answered() >= status.quorum())
    {
        let parts: Vec<&str> = unread.iter().map(|(part, _)| *part).collect();
        let (parts, fault) = (
            parts.join(", ").replace('_', " "),
            redact(&fault.to_string()),
        );
        text.push_str(&format!("\n  cannot read {parts}: {fault}"));
    }
    text
}

fn held_for(hold_time: HoldTime) -> String {
    let more = if hold_time.saw_begin {
        ""
    } else {
        " or longer"
    };
    format!("{}{more}", show(hold_time.held_for))
}

/// The hold time as a table cell.
fn hold_time_cell(hold_time: HoldTime) -> String {
    let more = if hold_time.saw_begin { "" } else { "> " };
    format!("{more}{}", show(hold_time.held_for))
}

/// How long ago a held lock was acquired or extended, at most.
fn max_age(status: &LockStatus, max_ttl: Duration) -> Option<Duration> {
    let Verdict::Held { token: holder, .. } = status.verdict() else {
        return None;
    };
    // On a single server, Python's `compat` takes locks of any TTL. It records no holder.
    if status.masters().len() == 1 && status.holder().is_none() {
        return None;
    }
    let left = status
        .masters()
        .iter()
        .filter_map(|master| match master.state() {
            KeyState::Held { token, ttl_left } if *token == holder => Some(*ttl_left),
            _ => None,
        });
    max_ttl.checked_sub(left.max()?)
}

/// A further line that says why a list may lack locks, and how to find them.
pub(super) fn scan_advice(end: ScanEnd) -> &'static str {
    match end {
        ScanEnd::Complete => "",
        ScanEnd::TooManyMatches => {
            "\nThe scan was incomplete: too many keys match. Name the resource, or give --matching a narrower pattern."
        }
        ScanEnd::TooManyKeys => {
            "\nThe scan was incomplete: a master has too many keys, whatever the pattern. Name the resource; \
             `redis-cli --scan --pattern PATTERN` searches all of a master's keys."
        }
    }
}

/// Formats one row per lock, followed by the restart status of masters without an obstacle.
pub(super) fn table(snapshots: &[Snapshot], certainty: Certainty, obstacles: &Obstacles) -> String {
    let heads = [
        "resource", "held on", "left", "for", "fence", "token", "holder",
    ];
    let named = snapshots
        .iter()
        .any(|snapshot| holder_cell(&snapshot.status).is_some());
    let watched = snapshots
        .iter()
        .any(|snapshot| snapshot.hold_time.is_some());
    let fenced = snapshots
        .iter()
        .any(|snapshot| snapshot.status.fence().is_some());
    let keep = |row: [String; 7]| -> Vec<String> {
        let wanted = [true, true, true, watched, fenced, true, named];
        row.into_iter()
            .zip(wanted)
            .filter_map(|(cell, wanted)| wanted.then_some(cell))
            .collect()
    };
    let rows = snapshots.iter().map(|snapshot| keep(row(snapshot)));
    let rows: Vec<Vec<String>> = [keep(heads.map(str::to_owned))]
        .into_iter()
        .chain(rows)
        .collect();
    let mut text = layout::columns(&rows, false);
    if certainty != Certainty::Certain {
        text.push_str(&format!(
            "\nThere may be more: {}.",
            super::doubt(certainty)
        ));
    }
    let masters = snapshots
        .first()
        .map_or(&[][..], |snapshot| snapshot.status.masters());
    for master in masters {
        let membership_note = membership_note(master.membership());
        if !membership_note.is_empty() && obstacles.of(master.index()).is_none() {
            let line = format!(
                "\nmaster {} ({}){}",
                master.index() + 1,
                master.address(),
                membership_note.replacen(';', ":", 1)
            );
            text.push_str(&line);
        }
    }
    text
}

fn row(snapshot: &Snapshot) -> [String; 7] {
    /// Longer names are truncated to avoid wrapping; `--json` has them in full.
    const NAME: usize = 36;
    const TOKEN: usize = 8;
    let count = snapshot.status.masters().len();
    let left = snapshot
        .status
        .masters()
        .iter()
        .filter_map(|master| match master.state() {
            KeyState::Held { ttl_left, .. } => Some(*ttl_left),
            _ => None,
        });
    let (held, token) = match snapshot.status.verdict() {
        Verdict::Held { token, masters } => (
            format!("{masters} of {count}"),
            cut(&names::show(&token), TOKEN),
        ),
        Verdict::Shared { tokens } => (readers(tokens.len()), String::new()),
        Verdict::Permits { slots } => (format!("{} permits", slots.len()), String::new()),
        Verdict::Split => ("split".to_owned(), String::new()),
        Verdict::Free => ("free".to_owned(), String::new()),
        Verdict::NotALock => ("no lock".to_owned(), String::new()),
        _ => match snapshot.unconfirmed.first() {
            Some(lock) => (
                "unconfirmed".to_owned(),
                cut(&holder_of(&lock.token), TOKEN),
            ),
            None => ("unknown".to_owned(), String::new()),
        },
    };
    let left = left.chain(snapshot.unconfirmed.iter().map(|lock| lock.ttl_left));
    [
        cut(&names::show(&snapshot.resource), NAME),
        held,
        left.max().map(show).unwrap_or_default(),
        snapshot.hold_time.map(hold_time_cell).unwrap_or_default(),
        snapshot
            .status
            .fence()
            .map(|fence| fence.to_string())
            .unwrap_or_default(),
        token,
        holder_cell(&snapshot.status).unwrap_or_default(),
    ]
}

fn cut(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    text.chars().take(most - 1).chain(['…']).collect()
}

fn holder_of(token: &[u8]) -> String {
    Readers::parse(token).map_or_else(|| names::show(token), |_| "readers".to_owned())
}

fn verdict(status: &LockStatus, obstacles: &Obstacles) -> String {
    let count = status.masters().len();
    match status.verdict() {
        Verdict::Free => match quarantine_note(status, obstacles) {
            Some(why) => format!("free, but {why}"),
            None => "free".to_owned(),
        },
        Verdict::Held { token, masters } => format!(
            "held by {} on {masters} of {count} {}",
            names::show(&token),
            if count == 1 { "master" } else { "masters" }
        ),
        Verdict::Shared { tokens } => format!("shared by {}", readers(tokens.len())),
        Verdict::NotALock => NOT_A_LOCK.to_owned(),
        Verdict::Split => "split: keys exist, but no client has a quorum".to_owned(),
        _ if status.answered() < status.quorum() => {
            "unknown: no quorum of masters answered".to_owned()
        }
        _ => match quarantine_note(status, obstacles) {
            Some(why) => format!("unknown, and {why}"),
            None => format!("unknown: {}", super::doubt(status.certainty())),
        },
    }
}

fn describe(resource: &[u8], status: &LockStatus, obstacles: &Obstacles) -> String {
    // The masters' lines show the key itself, which is a semaphore's slot 0.
    let permits = status.permits().unwrap_or_default();
    let is_unknown = |status: &LockStatus| status.verdict() == Verdict::Unknown;
    let (verdict, key) = match permits.len() {
        0 => (verdict(status, obstacles), ""),
        _ if is_unknown(status) || permits.iter().any(|it| is_unknown(it.1)) => {
            ("unknown how many permits are taken".to_owned(), "slot 0 ")
        }
        1 => ("1 permit taken".to_owned(), "slot 0 "),
        taken => (format!("{taken} permits taken"), "slot 0 "),
    };
    let width = status
        .masters()
        .iter()
        .map(|master| master.address().len())
        .max()
        .unwrap_or(0);
    let line = |master: &MasterStatus| {
        let state = match master.state() {
            KeyState::Free => "free".to_owned(),
            KeyState::Held { token, ttl_left } => {
                format!("held by {}, {} left", holder_of(token), show(*ttl_left))
            }
            KeyState::NotALock => NOT_A_LOCK.to_owned(),
            KeyState::Failed(fault) => format!("failed: {}", redact(&fault.to_string())),
            _ => "unknown".to_owned(),
        };
        let membership_note = match master.membership() {
            // That only says that this client has no verdict, whose cause the obstacle names.
            Membership::Undecided { left: None } if obstacles.of(master.index()).is_some() => {
                String::new()
            }
            membership => membership_note(membership),
        };
        format!(
            "\n  {}  {:width$}  {key}{state}{membership_note}",
            master.index() + 1,
            master.address()
        )
    };
    let masters: String = status.masters().iter().map(line).collect();
    format!("{}: {verdict}{masters}", names::show(resource))
}

/// Explains why a resource cannot be locked, if quarantine prevents a quorum.
fn quarantine_note(status: &LockStatus, obstacles: &Obstacles) -> Option<String> {
    let (mut quarantined, mut voting) = (Vec::new(), 0);
    for master in status.masters() {
        let obstacle = obstacles.of(master.index());
        match obstacle.map_or(master.membership(), |it| it.membership) {
            Membership::Quarantined { left } => quarantined.push(Some(left)),
            Membership::Undecided { left } => quarantined.push(left),
            Membership::Member | Membership::Unwatched => voting += 1,
            _ => {}
        }
    }
    // The index, in order of ending, of the quarantine whose end completes a quorum.
    let last_needed = status.quorum().checked_sub(voting + 1)?;
    // A new deployment: the first acquisition admits its masters.
    if voting == 0 && quarantined.iter().all(Option::is_none) {
        return None;
    }
    let count = quarantined.len();
    quarantined.sort_by_key(|left| left.unwrap_or(Duration::MAX));
    let how_long = match quarantined.get(last_needed)? {
        Some(left) => format!("for {}", show(*left)),
        None => {
            return Some(format!(
                "{count} masters are not admitted yet; `quorumlock doctor` shows when they can vote"
            ));
        }
    };
    let all = status.masters().len();
    Some(format!(
        "cannot be locked {how_long}: {count} of {all} masters are quarantined"
    ))
}

/// The suffix for a master that cannot vote or is unwatched; otherwise empty.
fn membership_note(membership: Membership) -> String {
    match membership {
        Membership::Quarantined { left } => {
            format!("; quarantined for another {}", show(left))
        }
        Membership::Undecided { left: Some(left) } => {
            format!("; not admitted for another {}", show(left))
        }
        Membership::Undecided { left: None } => "; not admitted yet".to_owned(),
        Membership::Unwatched => "; unwatched: restarts or failovers can go undetected".to_owned(),
        Membership::BadMarker => "; incompatible restart marker".to_owned(),
        _ => String::new(),
    }
}
