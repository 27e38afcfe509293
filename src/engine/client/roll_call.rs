//! Times the roll calls that keep the handle from a quorum, and holds attempts back meanwhile.
//!
//! `quorum/wait/budget.rs` decides for how long, and how that moves their deadlines. They wait apart
//! from the gate, where they would hold up extensions.

use super::{Link, Links, Voter};
use crate::engine::shared::{Acquire, Settings};
use crate::master::Erased;
use crate::quorum::{Full, Moment, RollCallClock, RollCallPhase, Verdict};
use std::collections::BTreeMap;

pub(super) struct RollCalls {
    pub(super) timer: RollCallClock,
    /// By the moment until which each is held at most, and then by order of arrival.
    held: BTreeMap<(Moment, u64), Acquire>,
    arrived: u64,
    is_closed: bool,
}

impl RollCalls {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            timer: settings.roll_call_clock(),
            held: BTreeMap::new(),
            arrived: 0,
            is_closed: false,
        }
    }

    /// Brings the clock up to date with the masters. Returns whether it has changed.
    pub(super) fn update(&mut self, links: &Links, settings: &Settings, now: Moment) -> bool {
        let is_running = match self.timer.phase() {
            RollCallPhase::Running => !links.is_past_roll_call(now),
            RollCallPhase::Idle | RollCallPhase::Expected => has_begun(links, now),
        };
        let phase = if is_running {
            RollCallPhase::Running
        } else if is_expected(links, settings, now) {
            RollCallPhase::Expected
        } else {
            RollCallPhase::Idle
        };
        self.timer.handle_phase(phase, now)
    }

    /// Keeps the attempt if it must wait. Otherwise returns it, with its current deadline.
    pub(super) fn hold(&mut self, mut acquire: Acquire, now: Moment) -> Option<Acquire> {
        match acquire.request.budget.held_until(&self.timer, now) {
            Some(until) if !self.is_closed => {
                self.arrived += 1;
                self.held.insert((until, self.arrived), acquire);
                None
            }
            _ => {
                acquire.request.update_deadline(&self.timer);
                Some(acquire)
            }
        }
    }

    /// The next attempt to pass to [`hold`](Self::hold) again.
    pub(super) fn poll(&mut self, now: Moment) -> Option<Acquire> {
        let first = self.held.first_entry()?;
        let (until, _) = *first.key();
        let is_over = self.is_closed || self.timer.phase() == RollCallPhase::Idle;
        (is_over || until <= now).then(|| first.remove())
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        let first = self.held.keys().next();
        first.map_or(Moment::MAX, |(until, _)| *until)
    }

    /// Holds no attempt back any more.
    pub(super) fn handle_close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn clear(&mut self) {
        self.held.clear();
    }
}

/// Whether a roll call is in the way of a quorum, and is not just remembered.
///
/// Admission reads a master again only once it can complete a quorum. So a roll call whose end has
/// passed since its reading may have been over for long. One that was already overdue in its reading
/// has no end: it was abandoned, and this handle must finish it.
fn has_begun(links: &Links, now: Moment) -> bool {
    let is_current = |voter: &Voter| match voter.verdict {
        Verdict::Undecided { until: Some(end) } if end <= now => false,
        _ => voter.is_in_roll_call || voter.awaits_ledger,
    };
    links.is_in_roll_call() && links.iter().any(|link| is_current(links.voter(link.index)))
}

/// Whether a check has revealed a loss that may call for a roll call, and admission has yet to decide.
fn is_expected(links: &Links, settings: &Settings, now: Moment) -> bool {
    if links.is_ready(now) {
        return false;
    }

    let lacks_ledger = |link: &Link| {
        (link.doubts.ledger || link.erased == Some(Erased::Ledger))
            && links.is_being_admitted(link.index)
    };
    if links.iter().any(lacks_ledger) {
        return true;
    }

    // A roll call for the markers needs answers that a silent master will not give.
    let unmarked = links.matching(|link| link.erased == Some(Erased::Marker));
    let may_be_unmarked = links.matching(|link| {
        unmarked.contains(link.index) || link.is_responsive() && link.suspicion().is_none()
    });
    let rules_it_out = |link: &Link| links.voter(link.index).rules_out_roll_call;
    !unmarked.is_empty()
        && may_be_unmarked.len() >= settings.admission.enough_for_fresh::<Full>()
        && !settings.watchful
        && !links.iter().any(rules_it_out)
}
