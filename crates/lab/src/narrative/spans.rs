//! Extracts intervals from a history: holds, stored keys and active faults.

use crate::history::{EventKind, History, TokenId};
use crate::plan::{FaultKind, Plan};
use crate::time::Time;

/// An interval in which a client relied on its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldInterval {
    /// The attempt that acquired it.
    pub token: TokenId,
    /// The start of the interval.
    pub from: Time,
    /// The end of the interval, in true time.
    pub until: Time,
    /// The fencing token, or zero without fencing.
    pub fence: u64,
    /// When the client learned that the hold had ended, if it did.
    pub noticed: Option<Time>,
}

/// An interval in which a master stored a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyInterval {
    /// The master.
    pub master: u8,
    /// The key's owner.
    pub holder: TokenId,
    /// The start of the interval.
    pub from: Time,
    /// The end of the interval.
    pub until: Time,
    /// Whether the key expired, as opposed to being removed.
    pub expired: bool,
}

/// An interval in which a fault was active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultInterval {
    /// Its index in the plan's faults.
    pub fault: u8,
    /// When it was injected.
    pub from: Time,
    /// When it ended; equal to `from` for an instantaneous fault.
    pub until: Time,
}

pub(super) fn beliefs(plan: &Plan, history: &History) -> Vec<HoldInterval> {
    let mut beliefs: Vec<HoldInterval> = Vec::new();
    for event in &history.events {
        let at = event.at;
        match event.what {
            EventKind::Holds {
                token,
                until,
                fence,
            } => beliefs.push(begin(token, at, until, fence)),
            EventKind::Extended(token, until) => {
                match beliefs
                    .iter_mut()
                    .rev()
                    .find(|belief| belief.token == token)
                {
                    Some(belief) if belief.noticed.is_none() && at < belief.until => {
                        belief.until = until;
                    }
                    Some(belief) => {
                        let fence = belief.fence;
                        belief.noticed.get_or_insert(at);
                        beliefs.push(begin(token, at, until, fence));
                    }
                    None => {}
                }
            }
            EventKind::Lost(token, _) | EventKind::LetsGo(token) => {
                end(&mut beliefs, at, |other| other == token);
            }
            EventKind::Struck(fault) => {
                let strike = plan
                    .faults
                    .get(usize::from(fault))
                    .map(|fault| fault.strike);
                if let Some(FaultKind::Crash(client)) = strike {
                    end(&mut beliefs, at, |token| token.client == client);
                }
            }
            _ => {}
        }
    }
    for belief in &mut beliefs {
        belief.until = belief.until.min(history.ended.max(belief.from));
    }
    beliefs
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

fn end(beliefs: &mut [HoldInterval], at: Time, whose: impl Fn(TokenId) -> bool) {
    let open = |belief: &&mut HoldInterval| belief.noticed.is_none() && whose(belief.token);
    for belief in beliefs.iter_mut().filter(open) {
        belief.until = belief.until.min(at);
        belief.noticed = Some(at);
    }
}

pub(super) fn keys(plan: &Plan, history: &History) -> Vec<KeyInterval> {
    let mut open: Vec<Option<KeyInterval>> = vec![None; plan.setting.masters];
    let mut kept = Vec::new();
    for event in &history.events {
        let EventKind::Key {
            master,
            holder,
            until,
        } = event.what
        else {
            continue;
        };
        let Some(index) = open.get_mut(usize::from(master)) else {
            continue;
        };
        match (index.as_mut(), holder) {
            (Some(key), Some(holder)) if key.holder == holder && event.at <= key.until => {
                key.until = until;
                continue;
            }
            _ => kept.extend(index.take().map(|key| close(key, event.at))),
        }
        *index = holder.map(|holder| KeyInterval {
            master,
            holder,
            from: event.at,
            until,
            expired: false,
        });
    }
    let left = open.into_iter().flatten();
    kept.extend(left.map(|key| close(key, history.ended)));
    kept.sort_by_key(|key| (key.from, key.master));
    kept
}

fn close(key: KeyInterval, at: Time) -> KeyInterval {
    KeyInterval {
        expired: key.until <= at,
        until: key.until.min(at),
        ..key
    }
}

pub(super) fn troubles(plan: &Plan, history: &History) -> Vec<FaultInterval> {
    let mut troubles: Vec<FaultInterval> = Vec::new();
    for event in &history.events {
        match event.what {
            EventKind::Struck(fault) => {
                let strike = plan
                    .faults
                    .get(usize::from(fault))
                    .map(|fault| fault.strike);
                let at_once = matches!(
                    strike,
                    Some(FaultKind::Failover(..) | FaultKind::SetClock(..) | FaultKind::Break(..))
                        | None
                );
                troubles.push(FaultInterval {
                    fault,
                    from: event.at,
                    until: if at_once { event.at } else { history.ended },
                });
            }
            EventKind::Mended(fault) => {
                let struck = troubles.iter_mut().rev();
                if let Some(trouble) = struck.into_iter().find(|trouble| trouble.fault == fault) {
                    trouble.until = event.at;
                }
            }
            _ => {}
        }
    }
    troubles
}

/// The faults that are active at `at`.
pub(super) fn lasting(
    troubles: &[FaultInterval],
    at: Time,
) -> impl Iterator<Item = &FaultInterval> {
    troubles
        .iter()
        .filter(move |trouble| trouble.from <= at && at < trouble.until)
}
