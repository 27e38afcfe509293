//! Checks for orphaned keys.
//!
//! A key must be deleted within a [grace period](crate::plan::Setting::soon) after its attempt or
//! hold ends. It may remain until its TTL if the client crashed, the master restarted or the
//! connection broke. A partition or pause only postpones the deadline. A fault counts only if it
//! was active between the first request for the key and that deadline.
//!
//! A lost hold ends when its holder sends the first delete, because the work must stop first.

use super::faults::{FaultLog, InjectedFault};
use super::{Claim, Findings};
use crate::history::{Event, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, Plan};
use crate::time::Time;

/// The orphaned-key check, with reusable buffers.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// Ended attempts and holds, with their end times.
    endings: Vec<(TokenId, Time, End)>,
    /// Each master's key: owner, index of the creating event, and expiry.
    keys: Vec<Option<(TokenId, usize, Time)>>,
    /// Past keys: owner, master, index of the creating event, and time of removal or expiry.
    past_keys: Vec<(TokenId, u8, usize, Time)>,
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
        self.collect(plan, history);
        // The sort is stable, so each attempt's first ending stays first.
        self.endings.sort_by_key(|(token, ..)| *token);
        for (token, master, index, removed) in &self.past_keys {
            let first = self.endings.partition_point(|(other, ..)| other < token);
            let ending = self.endings.get(first).filter(|(other, ..)| other == token);
            let Some((_, ended, end)) = ending else {
                // A running client may still delete its key.
                if *removed == Time::NEVER && (!is_cut_short || has_crashed(faults, token.client)) {
                    findings.mark_broken(Claim::NothingLeft, *index, None);
                } else if has_crashed(faults, token.client) {
                    findings.mark_tested(Claim::NothingLeft);
                }
                continue;
            };
            let grace = plan.setting.soon;
            let due = history.events[*index].at.max(*ended).plus(grace);
            if due.min(*removed) > history.ended {
                // The history ends before the outcome is known.
                continue;
            }
            let mut allowed = due;
            if *removed > due {
                let asked = first_asked(&history.events[..*index], *token, *master);
                let window = (asked.unwrap_or(history.events[*index].at), due);
                allowed = excused_until(plan, faults, (token.client, *master), window);
                if *removed <= allowed || is_cut_short && allowed > history.ended {
                    continue;
                }
            }
            // An ordinary release does not test the claim: the hard case is a key that the client
            // may not know about.
            if *end != End::Released {
                findings.mark_tested(Claim::NothingLeft);
            }
            if *removed > allowed {
                findings.mark_broken(Claim::NothingLeft, *index, None);
            }
        }
    }

    /// Finds the end of each attempt and the lifetime of each key.
    fn collect(&mut self, plan: &Plan, history: &History) {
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
                    let mut endings = self.endings.iter_mut().rev();
                    let lost = endings.find(|(token, ..)| *token == message.token);
                    if let Some((_, ended, end @ End::Lost)) = lost {
                        (*ended, *end) = (event.at, End::Deleted);
                    }
                }
                EventKind::Key {
                    master,
                    holder,
                    until,
                } => self.note_key(master, holder, until, index, event.at),
                _ => {}
            }
        }
        for (master, key) in (0_u8..).zip(std::mem::take(&mut self.keys)) {
            if let Some((token, index, until)) = key {
                self.past_keys.push((token, master, index, until));
            }
        }
    }

    fn note_key(
        &mut self,
        master: u8,
        holder: Option<TokenId>,
        until: Time,
        index: usize,
        now: Time,
    ) {
        let key = &mut self.keys[usize::from(master)];
        if let Some((token, since, expires)) = key.take() {
            if holder == Some(token) {
                *key = Some((token, since, until));
                return;
            }
            self.past_keys
                .push((token, master, since, expires.min(now)));
        }
        *key = holder.map(|holder| (holder, index, until));
    }
}

fn has_crashed(faults: &FaultLog, client: u8) -> bool {
    let mut faults = faults.since(Time::ZERO);
    faults.any(|fault| fault.kind == FaultKind::Crash(client))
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
fn excused_until(
    plan: &Plan,
    faults: &FaultLog,
    (client, master): (u8, u8),
    (asked, mut due): (Time, Time),
) -> Time {
    let grace = plan.setting.soon;
    for fault in faults.since(asked) {
        if fault.began > due {
            break;
        }
        match obstructs(plan, fault, client, master) {
            Some(Obstruction::Permanent) => return Time::NEVER,
            Some(Obstruction::Transient) => due = due.max(fault.ended.plus(grace)),
            None => {}
        }
    }
    due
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
