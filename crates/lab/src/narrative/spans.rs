//! Extracts intervals from a history: holds, stored keys and active faults.

use crate::history::{EventKind, History, TokenId};
use crate::plan::{FaultKind, Plan};
use crate::time::Time;
use std::collections::BTreeMap;

/// An interval in which a client relied on its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HoldInterval {
    /// The attempt that acquired it.
    pub(crate) token: TokenId,
    /// The start of the interval.
    pub(crate) from: Time,
    /// The end of the interval, in true time.
    pub(crate) until: Time,
    /// The fencing token, or zero without fencing.
    pub(crate) fence: u64,
    /// When the client learned that the hold had ended, if it did.
    pub(crate) noticed: Option<Time>,
}

/// An interval in which a master stored a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyInterval {
    /// The master.
    pub(crate) master: u8,
    /// The key's owner.
    pub(crate) holder: TokenId,
    /// The start of the interval.
    pub(crate) from: Time,
    /// The end of the interval.
    pub(crate) until: Time,
    /// Whether the key expired, as opposed to being removed.
    pub(crate) expired: bool,
}

/// An interval in which a fault was active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FaultInterval {
    /// Its index in the plan's faults.
    pub(crate) fault: u8,
    /// When it was injected.
    pub(crate) from: Time,
    /// When it ended; equal to `from` for an instantaneous fault.
    pub(crate) until: Time,
}

/// The indices of the events that decide an attempt, and that end its hold.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Milestones {
    /// The client wins, or gives the attempt up.
    pub(super) decided: Option<usize>,
    /// The holder releases the lock, detects its loss, or crashes.
    pub(super) ended: Option<usize>,
}

pub(super) fn milestones(plan: &Plan, history: &History) -> BTreeMap<TokenId, Milestones> {
    let mut all: BTreeMap<TokenId, Milestones> = BTreeMap::new();
    for (index, event) in history.events.iter().enumerate() {
        match event.what {
            EventKind::Wins(token)
            | EventKind::Refused(token, _)
            | EventKind::Holds { token, .. } => {
                all.entry(token).or_default().decided.get_or_insert(index);
            }
            EventKind::Releases(token) | EventKind::Lost(token, _) => {
                all.entry(token).or_default().ended.get_or_insert(index);
            }
            // A client that resumes a lost lock holds it again.
            EventKind::Extended(token, _) => all.entry(token).or_default().ended = None,
            EventKind::FaultBegins(fault) => {
                let kind = plan.faults.get(usize::from(fault)).map(|one| one.kind);
                for (token, milestones) in &mut all {
                    if kind == Some(FaultKind::Crash(token.client)) {
                        milestones.ended.get_or_insert(index);
                    }
                }
            }
            _ => {}
        }
    }
    all
}

pub(super) fn hold_intervals(plan: &Plan, history: &History) -> Vec<HoldInterval> {
    let mut hold_intervals: Vec<HoldInterval> = Vec::new();
    for event in &history.events {
        let at = event.at;
        match event.what {
            EventKind::Holds {
                token,
                until,
                fence,
            } => hold_intervals.push(begin(token, at, until, fence)),
            EventKind::Extended(token, until) => {
                match hold_intervals
                    .iter_mut()
                    .rev()
                    .find(|hold| hold.token == token)
                {
                    Some(hold) if hold.noticed.is_none() && at < hold.until => {
                        hold.until = until;
                    }
                    Some(hold) => {
                        let fence = hold.fence;
                        hold.noticed.get_or_insert(at);
                        hold_intervals.push(begin(token, at, until, fence));
                    }
                    None => {}
                }
            }
            EventKind::Lost(token, _) | EventKind::Releases(token) => {
                end(&mut hold_intervals, at, |other| other == token);
            }
            EventKind::FaultBegins(fault) => {
                let kind = plan.faults.get(usize::from(fault)).map(|fault| fault.kind);
                if let Some(FaultKind::Crash(client)) = kind {
                    end(&mut hold_intervals, at, |token| token.client == client);
                }
            }
            _ => {}
        }
    }
    for hold in &mut hold_intervals {
        hold.until = hold.until.min(history.ended.max(hold.from));
    }
    hold_intervals
}

/// The fencing token of an attempt's hold, if it has one and the account checks it.
pub(crate) fn checked_fence(plan: &Plan, holds: &[HoldInterval], token: TokenId) -> Option<u64> {
    if !plan.setting.resource.fence {
        return None;
    }
    let hold = holds.iter().find(|hold| hold.token == token)?;
    (hold.fence != 0).then_some(hold.fence)
}

fn begin(token: TokenId, from: Time, until: Time, fence: u64) -> HoldInterval {
    HoldInterval {
        token,
        from,
        until: until.max(from),
        fence,
        noticed: None,
    }
}

fn end(hold_intervals: &mut [HoldInterval], at: Time, whose: impl Fn(TokenId) -> bool) {
    let open = |hold: &&mut HoldInterval| hold.noticed.is_none() && whose(hold.token);
    for hold in hold_intervals.iter_mut().filter(open) {
        hold.until = hold.until.min(at);
        hold.noticed = Some(at);
    }
}

pub(super) fn keys(plan: &Plan, history: &History) -> Vec<KeyInterval> {
    let mut open: Vec<Option<KeyInterval>> = vec![None; plan.setting.masters];
    let mut intervals = Vec::new();
    for event in &history.events {
        let EventKind::Key {
            master,
            holder,
            until,
        } = event.what
        else {
            continue;
        };
        let Some(current) = open.get_mut(usize::from(master)) else {
            continue;
        };
        match (current.as_mut(), holder) {
            (Some(key), Some(holder)) if key.holder == holder && event.at <= key.until => {
                key.until = until;
                continue;
            }
            _ => intervals.extend(current.take().map(|key| close(key, event.at))),
        }
        *current = holder.map(|holder| KeyInterval {
            master,
            holder,
            from: event.at,
            until,
            expired: false,
        });
    }
    let left = open.into_iter().flatten();
    intervals.extend(left.map(|key| close(key, history.ended)));
    intervals.sort_by_key(|key| (key.from, key.master));
    intervals
}

fn close(key: KeyInterval, at: Time) -> KeyInterval {
    KeyInterval {
        expired: key.until <= at,
        until: key.until.min(at),
        ..key
    }
}

pub(super) fn fault_intervals(plan: &Plan, history: &History) -> Vec<FaultInterval> {
    let mut fault_intervals: Vec<FaultInterval> = Vec::new();
    for event in &history.events {
        match event.what {
            EventKind::FaultBegins(fault) => {
                let kind = plan.faults.get(usize::from(fault)).map(|fault| fault.kind);
                let is_instant = matches!(
                    kind,
                    Some(
                        FaultKind::Failover(..)
                            | FaultKind::ReplicaReturns(_)
                            | FaultKind::Flush(_)
                            | FaultKind::Evict(_)
                            | FaultKind::SetClock(..)
                            | FaultKind::Break(..)
                    ) | None
                );
                fault_intervals.push(FaultInterval {
                    fault,
                    from: event.at,
                    until: if is_instant { event.at } else { history.ended },
                });
            }
            EventKind::FaultEnds(fault) => {
                let newest_first = fault_intervals.iter_mut().rev();
                if let Some(interval) = newest_first
                    .into_iter()
                    .find(|interval| interval.fault == fault)
                {
                    interval.until = event.at;
                }
            }
            _ => {}
        }
    }
    fault_intervals
}

/// The faults that are active at `at`.
pub(super) fn lasting(
    fault_intervals: &[FaultInterval],
    at: Time,
) -> impl Iterator<Item = &FaultInterval> {
    fault_intervals
        .iter()
        .filter(move |interval| interval.from <= at && at < interval.until)
}
