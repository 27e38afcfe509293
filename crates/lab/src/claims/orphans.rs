//! Checks for orphaned keys.
//!
//! A key must be deleted [soon](crate::plan::Setting::soon) after its attempt or hold ends. It may
//! remain until its TTL if the client crashed, the master restarted or the connection broke. A
//! partition or pause only postpones the deadline. A fault counts only if it was active between the
//! first request for the key and that deadline.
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
    over: Vec<(TokenId, Time, End)>,
    /// Each master's key: owner, index of the creating event, and expiry.
    keys: Vec<Option<(TokenId, usize, Time)>>,
    /// Past keys: owner, master, index of the creating event, and time of removal or expiry.
    gone: Vec<(TokenId, u8, usize, Time)>,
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
    pub(super) fn judge(
        &mut self,
        plan: &Plan,
        history: &History,
        faults: &FaultLog,
        is_stopped: bool,
        findings: &mut Findings,
    ) {
        self.collect(plan, history);
        for (token, master, at, gone) in &self.gone {
            let over = self.over.iter().find(|(other, ..)| other == token);
            let Some((_, over, end)) = over else {
                // A running client may still delete its key.
                if *gone == Time::NEVER && (!is_stopped || has_crashed(faults, token.client)) {
                    findings.break_at(Claim::NothingLeft, *at, None);
                } else if has_crashed(faults, token.client) {
                    findings.test(Claim::NothingLeft);
                }
                continue;
            };
            let soon = plan.setting.soon;
            let due = history.events[*at].at.max(*over).plus(soon);
            if due.min(*gone) > history.ended {
                // The history ends before the outcome is known.
                continue;
            }
            let mut allowed = due;
            if *gone > due {
                let asked = first_asked(&history.events[..*at], *token, *master);
                let window = (asked.unwrap_or(history.events[*at].at), due);
                allowed = excused_until(plan, faults, (token.client, *master), window);
                if *gone <= allowed || is_stopped && allowed > history.ended {
                    continue;
                }
            }
            // An ordinary release is no test: the hard case is a key that the client may not know
            // about.
            if *end != End::Released {
                findings.test(Claim::NothingLeft);
            }
            if *gone > allowed {
                findings.break_at(Claim::NothingLeft, *at, None);
            }
        }
    }

    /// Finds the end of each attempt and the lifetime of each key.
    fn collect(&mut self, plan: &Plan, history: &History) {
        self.over.clear();
        self.gone.clear();
        self.keys.clear();
        self.keys.resize(plan.setting.masters, None);
        for (at, event) in history.events.iter().enumerate() {
            match event.what {
                EventKind::Refused(token, _) => self.over.push((token, event.at, End::Refused)),
                EventKind::Lost(token, _) => self.over.push((token, event.at, End::Lost)),
                EventKind::LetsGo(token) => self.over.push((token, event.at, End::Released)),
                EventKind::Sent(message) if message.kind == RequestKind::Release => {
                    let mut over = self.over.iter_mut().rev();
                    let lost = over.find(|(token, ..)| *token == message.token);
                    if let Some((_, over, end @ End::Lost)) = lost {
                        (*over, *end) = (event.at, End::Deleted);
                    }
                }
                EventKind::Key {
                    master,
                    holder,
                    until,
                } => self.note_key(master, holder, until, at, event.at),
                _ => {}
            }
        }
        for (master, key) in (0_u8..).zip(std::mem::take(&mut self.keys)) {
            if let Some((token, at, until)) = key {
                self.gone.push((token, master, at, until));
            }
        }
    }

    fn note_key(&mut self, master: u8, holder: Option<TokenId>, until: Time, at: usize, now: Time) {
        let place = &mut self.keys[usize::from(master)];
        if let Some((token, since, expires)) = place.take() {
            if holder == Some(token) {
                *place = Some((token, since, until));
                return;
            }
            self.gone.push((token, master, since, expires.min(now)));
        }
        *place = holder.map(|holder| (holder, at, until));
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
    let soon = plan.setting.soon;
    for fault in faults.since(asked) {
        if fault.began > due {
            break;
        }
        match obstructs(plan, fault, client, master) {
            Some(Obstruction::Permanent) => return Time::NEVER,
            Some(Obstruction::Transient) => due = due.max(fault.ended.plus(soon)),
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
