//! What was seen, for people: one lock with every master's part, or many as a table.

use std::time::Duration;

use quorumlock::{KeyState, MasterStatus, Membership, Status as Seen, Verdict};

use super::Sight;
use super::since::Since;
use crate::durations::show;
use crate::sanitize::redact;
use crate::{layout, names};

/// What a key may be instead.
pub(super) const NOT_A_LOCK: &str = "not a lock: another type of value, or one that never expires";

/// All that is known of one resource. No lock of a client of ours lives longer than `longest` without being extended.
pub(super) fn whole(sight: &Sight, longest: Duration) -> String {
    let mut text = describe(&sight.resource, &sight.seen);
    if let Some(fence) = sight.seen.fence() {
        text.push_str(&format!("\n  last fencing number: {fence}"));
    }
    if let Some(since) = sight.since {
        text.push_str(&format!("\n  held for {}", held_for(since)));
    } else if let Some(touched) = touched(&sight.seen, longest) {
        let ago = show(touched);
        text.push_str(&format!(
            "\n  acquired or extended less than {ago} ago; masters keep no more than that"
        ));
    }
    text
}

fn held_for(since: Since) -> String {
    let more = if since.saw_begin { "" } else { " or longer" };
    format!("{}{more}", show(since.held_for))
}

/// The same in a column.
fn at_least(since: Since) -> String {
    let more = if since.saw_begin { "" } else { "> " };
    format!("{more}{}", show(since.held_for))
}

/// How long ago a held lock was acquired or extended, at most.
fn touched(seen: &Seen, longest: Duration) -> Option<Duration> {
    let Verdict::Held { token: holder, .. } = seen.verdict() else {
        return None;
    };
    let left = seen
        .masters()
        .iter()
        .filter_map(|master| match master.state() {
            KeyState::Held { token, ttl_left } if *token == holder => Some(*ttl_left),
            _ => None,
        });
    longest.checked_sub(left.max()?)
}

/// Locks in lines, and which masters' votes do not count.
pub(super) fn table(sights: &[Sight], complete: bool) -> String {
    if sights.is_empty() {
        let text = if complete {
            "nothing that fits is locked"
        } else {
            "no lock was found, but not every key was looked at: name the resource, or a narrower pattern"
        };
        return text.to_owned();
    }
    let heads = ["resource", "held on", "left", "for", "fence", "token"];
    let watched = sights.iter().any(|sight| sight.since.is_some());
    let fenced = sights.iter().any(|sight| sight.seen.fence().is_some());
    let keep = |row: [String; 6]| -> Vec<String> {
        let wanted = [true, true, true, watched, fenced, true];
        row.into_iter()
            .zip(wanted)
            .filter_map(|(cell, wanted)| wanted.then_some(cell))
            .collect()
    };
    let rows = sights.iter().map(|sight| keep(row(sight)));
    let rows: Vec<Vec<String>> = [keep(heads.map(str::to_owned))]
        .into_iter()
        .chain(rows)
        .collect();
    let mut text = layout::columns(&rows, false);
    if !complete {
        text.push_str("\nThere may be more: not every key was looked at.");
    }
    let masters = sights.first().map_or(&[][..], |sight| sight.seen.masters());
    for master in masters {
        let votes = votes(master.membership());
        if !votes.is_empty() {
            let line = format!(
                "\nmaster {} ({}){}",
                master.index() + 1,
                master.address(),
                votes.replacen(';', ":", 1)
            );
            text.push_str(&line);
        }
    }
    text
}

fn row(sight: &Sight) -> [String; 6] {
    /// Longer names are cut, so that a line stays one; `--json` has them whole.
    const NAME: usize = 36;
    const TOKEN: usize = 8;
    let count = sight.seen.masters().len();
    let left = sight
        .seen
        .masters()
        .iter()
        .filter_map(|master| match master.state() {
            KeyState::Held { ttl_left, .. } => Some(*ttl_left),
            _ => None,
        });
    let (held, token) = match sight.seen.verdict() {
        Verdict::Held { token, masters } => (
            format!("{masters} of {count}"),
            cut(&names::show(&token), TOKEN),
        ),
        Verdict::Split => ("split".to_owned(), String::new()),
        Verdict::Free => ("free".to_owned(), String::new()),
        Verdict::NotALock => ("no lock".to_owned(), String::new()),
        _ => ("unknown".to_owned(), String::new()),
    };
    [
        cut(&names::show(&sight.resource), NAME),
        held,
        left.max().map(show).unwrap_or_default(),
        sight.since.map(at_least).unwrap_or_default(),
        sight
            .seen
            .fence()
            .map(|fence| fence.to_string())
            .unwrap_or_default(),
        token,
    ]
}

fn cut(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    text.chars().take(most - 1).chain(['…']).collect()
}

fn describe(resource: &[u8], seen: &Seen) -> String {
    let count = seen.masters().len();
    let verdict = match seen.verdict() {
        Verdict::Free => match barred(seen) {
            Some(why) => format!("free, but {why}"),
            None => "free".to_owned(),
        },
        Verdict::Held { token, masters } => format!(
            "held by {} on {masters} of {count} {}",
            names::show(&token),
            if count == 1 { "master" } else { "masters" }
        ),
        Verdict::NotALock => NOT_A_LOCK.to_owned(),
        Verdict::Split => "split: taken, but nobody has a quorum".to_owned(),
        _ => "unknown: no quorum of masters answered".to_owned(),
    };
    let width = seen
        .masters()
        .iter()
        .map(|master| master.address().len())
        .max()
        .unwrap_or(0);
    let line = |master: &MasterStatus| {
        let state = match master.state() {
            KeyState::Free => "free".to_owned(),
            KeyState::Held { token, ttl_left } => {
                format!("held by {}, {} left", names::show(token), show(*ttl_left))
            }
            KeyState::NotALock => NOT_A_LOCK.to_owned(),
            KeyState::Failed(fault) => format!("no answer: {}", redact(&fault.to_string())),
            _ => "unknown".to_owned(),
        };
        let votes = votes(master.membership());
        format!(
            "\n  {}  {:width$}  {state}{votes}",
            master.index() + 1,
            master.address()
        )
    };
    let masters: String = seen.masters().iter().map(line).collect();
    format!("{}: {verdict}{masters}", names::show(resource))
}

/// Why nobody can lock what is free, if so: too many masters may have forgotten locks.
fn barred(seen: &Seen) -> Option<String> {
    let (mut kept_out, mut voting) = (Vec::new(), 0);
    for master in seen.masters() {
        match master.membership() {
            Membership::Quarantined { left } => kept_out.push(Some(left)),
            Membership::Undecided { left } => kept_out.push(left),
            Membership::Member | Membership::Unwatched => voting += 1,
            _ => {}
        }
    }
    let missing = seen.quorum().checked_sub(voting + 1)?;
    // None of them voted before: they are new, and the first lock admits them.
    if voting == 0 && kept_out.iter().all(Option::is_none) {
        return None;
    }
    let count = kept_out.len();
    kept_out.sort_by_key(|left| left.unwrap_or(Duration::MAX));
    let how_long = match kept_out.get(missing)? {
        Some(left) => format!("for {}", show(*left)),
        None => "yet".to_owned(),
    };
    let all = seen.masters().len();
    Some(format!(
        "nobody can lock it {how_long}: {count} of {all} masters are kept out"
    ))
}

/// What is said of a master whose votes do not count.
fn votes(membership: Membership) -> String {
    match membership {
        Membership::Quarantined { left } => {
            format!("; kept out after a restart, for {} more", show(left))
        }
        Membership::Undecided { left: Some(left) } => {
            format!("; not admitted yet, for {} more", show(left))
        }
        Membership::Undecided { left: None } => "; not admitted yet".to_owned(),
        Membership::BadMarker => "; admitted under another configuration".to_owned(),
        _ => String::new(),
    }
}
