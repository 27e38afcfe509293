//! Checks for orphaned keys.
//!
//! A key must be deleted within a [grace period](crate::plan::Setting::soon) after its attempt or
//! hold ends. If the client crashed, the master restarted or the connection broke, it may instead
//! expire within one TTL. A partition or pause only postpones the deadline. A fault counts only if
//! it was active between the first request for the key and that deadline.
//!
//! A lost hold ends when its holder sends the first delete, because the work must stop first.

use super::faults::{FaultLog, InjectedFault};
use super::{Claim, Findings, Reason};
use crate::history::{Event, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, Plan};
use crate::time::Time;
use quorumlock::quorum::Drift;

/// The orphaned-key check, with reusable buffers.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// Whether a key that a clock step keeps beyond its TTL leaves the claim open, instead of breaking it.
    pub(super) tolerates_clock_steps: bool,
    /// Ended attempts and holds, with their end times.
    endings: Vec<(TokenId, Time, End)>,
    /// Each master's present key.
    keys: Vec<Option<Key>>,
    past_keys: Vec<Key>,
}

/// The life of one key.
#[derive(Clone, Copy, Debug)]
struct Key {
    token: TokenId,
    master: u8,
    /// The index of the creating event.
    created: usize,
    /// When it was last given a TTL.
    renewed: Time,
    /// When it is gone, which may be after the end of the history.
    removed: Time,
    removal: Removal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Expiry,
    Delete,
    Fault,
}

/// How an attempt or a hold ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Refused,
    Released,
    /// The work may still be running until the first delete.
    Lost,
    /// It was lost, and then deleted.
    Deleted,
    Crashed,
}

impl Orphans {
    /// Checks the lifetime of every key. `is_cut_short` means that a time or event limit stopped
    /// the run.
    pub(super) fn judge(
        &mut self,
        plan: &Plan,
        history: &History,
        faults: &FaultLog,
        is_cut_short: bool,
        findings: &mut Findings,
    ) {
        self.collect(plan, history, faults);

        // A simulation that no limit has stopped has no request left that could delete a key.
        let is_final = !is_cut_short && !plan.model.is_real;
        let is_known = |time: Time| is_final || time <= history.ended;

        for key in &self.past_keys {
            let Some((ended, end)) = self.ending(key.token, faults) else {
                // A running client may still delete its key.
                if key.removed == Time::NEVER && !is_cut_short {
                    findings.mark_broken(Claim::NothingLeft, key.created, None);
                }
                continue;
            };

            let deadline = deadline(plan, history, faults, key, (ended, end));
            if key.removed <= deadline {
                if is_known(key.removed) && key.is_a_test(ended, end) {
                    findings.mark_tested(Claim::NothingLeft);
                }
            } else if self.is_tolerated(key, faults) {
                findings.withdraw(&[Claim::NothingLeft], Reason::ClockStep);
            } else if is_known(deadline) || end == End::Crashed {
                findings.mark_broken(Claim::NothingLeft, key.created, None);
            } else if !is_cut_short {
                findings.withdraw(&[Claim::NothingLeft], Reason::KeysPending);
            }
        }
    }

    /// When and how the attempt or hold of `token` ended, if it has.
    fn ending(&self, token: TokenId, faults: &FaultLog) -> Option<(Time, End)> {
        let first = self.endings.partition_point(|(other, ..)| *other < token);
        match self.endings.get(first) {
            Some((other, ended, end)) if *other == token => Some((*ended, *end)),
            _ => {
                let mut faults = faults.since(Time::ZERO);
                let crash = faults.find(|fault| fault.kind == FaultKind::Crash(token.client))?;
                Some((crash.began, End::Crashed))
            }
        }
    }

    /// Whether the key is on a master whose clock was stepped back on purpose.
    fn is_tolerated(&self, key: &Key, faults: &FaultLog) -> bool {
        let steps_back = |fault: &InjectedFault| matches!(fault.kind, FaultKind::SetClock(of, ..0) if of == key.master);
        self.tolerates_clock_steps && faults.since(key.renewed).any(steps_back)
    }

    /// Finds the end of each attempt and the lifetime of each key.
    fn collect(&mut self, plan: &Plan, history: &History, faults: &FaultLog) {
        self.endings.clear();
        self.past_keys.clear();
        self.keys.clear();
        self.keys.resize(plan.setting.masters, None);

        for (index, event) in history.events.iter().enumerate() {
            match event.what {
                EventKind::Refused(token, _) => self.endings.push((token, event.at, End::Refused)),
                EventKind::Lost(token, _) => self.endings.push((token, event.at, End::Lost)),
                EventKind::Releases(token) => self.endings.push((token, event.at, End::Released)),
                EventKind::Sent(message) if message.kind == RequestKind::Release => {
                    self.note_delete(message.token, event.at);
                }
                // Without a connection, no delete was sent.
                EventKind::Released(token, _) => self.note_delete(token, event.at),
                EventKind::Key {
                    master,
                    holder,
                    until,
                } => {
                    let is_fault = faults.begins_at(event.at);
                    self.note_key(master, (holder, until), (index, event.at), is_fault);
                }
                _ => {}
            }
        }

        self.past_keys.extend(self.keys.drain(..).flatten());
        self.endings.retain(|(.., end)| *end != End::Lost);
        // The sort is stable, so each attempt's first ending stays first.
        self.endings.sort_by_key(|(token, ..)| *token);
    }

    fn note_delete(&mut self, token: TokenId, now: Time) {
        let ending = self.endings.iter_mut().rfind(|(other, ..)| *other == token);
        if let Some((_, ended, end @ End::Lost)) = ending {
            (*ended, *end) = (now, End::Deleted);
        }
    }

    fn note_key(
        &mut self,
        master: u8,
        (holder, until): (Option<TokenId>, Time),
        (index, now): (usize, Time),
        is_fault: bool,
    ) {
        let slot = &mut self.keys[usize::from(master)];
        if let Some(key) = slot.as_mut().filter(|key| holder == Some(key.token)) {
            key.removed = until;
            if !is_fault {
                key.renewed = now;
            }
            return;
        }

        if let Some(mut key) = slot.take() {
            if now < key.removed {
                key.removed = now;
                key.removal = match is_fault {
                    true => Removal::Fault,
                    false => Removal::Delete,
                };
            }
            self.past_keys.push(key);
        }

        *slot = holder.map(|token| Key {
            token,
            master,
            created: index,
            renewed: now,
            removed: until,
            removal: Removal::Expiry,
        });
    }
}

impl Key {
    /// Whether the way in which it went shows that the client leaves nothing.
    ///
    /// An ordinary release does not: the hard case is a key that the client may not know about.
    fn is_a_test(&self, ended: Time, end: End) -> bool {
        let expected = match end {
            End::Refused | End::Deleted => Removal::Delete,
            End::Crashed => Removal::Expiry,
            End::Released | End::Lost => return false,
        };
        self.removal == expected && self.removed > ended
    }
}

/// The time by which `key` must be gone.
fn deadline(
    plan: &Plan,
    history: &History,
    faults: &FaultLog,
    key: &Key,
    (ended, end): (Time, End),
) -> Time {
    let setting = &plan.setting;
    let created = history.events[key.created].at;
    let due = created.max(ended).plus(setting.soon);
    if key.removed <= due {
        return due;
    }

    let asked = first_asked(&history.events[..key.created], key.token, key.master);
    let window = (asked.unwrap_or(created), due);
    let postponed = excused_until(plan, faults, (key.token.client, key.master), window);

    postponed
        .filter(|_| end != End::Crashed)
        .unwrap_or_else(|| {
            let ttl = setting.ttl.max(setting.extension.unwrap_or_default());
            let lifetime = ttl + Drift::default().of(ttl);
            key.renewed.max(ended).plus(lifetime + setting.soon)
        })
}

/// When a client first asked this master for a key.
fn first_asked(events: &[Event], token: TokenId, master: u8) -> Option<Time> {
    let asks = |event: &&Event| match event.what {
        EventKind::Sent(message) => {
            (message.token, message.master) == (token, master)
                && matches!(message.kind, RequestKind::Set | RequestKind::Heal)
        }
        _ => false,
    };
    events.iter().find(asks).map(|event| event.at)
}

/// Extends a key's deletion deadline, `due`, for faults that were active since `asked`.
///
/// Returns `None` if one of them can have lost the delete.
fn excused_until(
    plan: &Plan,
    faults: &FaultLog,
    (client, master): (u8, u8),
    (asked, mut due): (Time, Time),
) -> Option<Time> {
    let grace = plan.setting.soon;
    for fault in faults.since(asked) {
        if fault.began > due {
            break;
        }
        match obstructs(plan, fault, client, master) {
            Some(Obstruction::Permanent) => return None,
            Some(Obstruction::Transient) => due = due.max(fault.ended.plus(grace)),
            None => {}
        }
    }
    Some(due)
}

/// How a fault obstructs a delete.
#[derive(Clone, Copy, Debug)]
enum Obstruction {
    /// The key is deleted when the fault is over.
    Transient,
    /// The delete may never be sent, or may overtake the SET.
    Permanent,
}

fn obstructs(plan: &Plan, fault: &InjectedFault, client: u8, master: u8) -> Option<Obstruction> {
    let is_permanent = match fault.kind {
        FaultKind::Strand(..) => plan.setting.late_sets && fault.affects_link(client, master),
        FaultKind::Crash(of) => of == client,
        FaultKind::Break(..) | FaultKind::Part { breaks: true, .. } => {
            fault.affects_link(client, master)
        }
        _ => fault.loses_data(master),
    };
    let is_transient = match fault.kind {
        FaultKind::Block(of, _) => of == client,
        FaultKind::Cut { .. } | FaultKind::Part { .. } => fault.affects_link(client, master),
        _ => fault.stops(client),
    };
    match (is_permanent, is_transient) {
        (true, _) => Some(Obstruction::Permanent),
        (false, true) => Some(Obstruction::Transient),
        (false, false) => None,
    }
}
