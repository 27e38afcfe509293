//! Liveness checks: every client finishes, and a new deployment needs no quarantine.

use super::{Claim, Findings};
use crate::history::{EventKind, History};
use crate::plan::{FaultKind, LockStrategy, Plan};
use crate::time::Time;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;

/// Tracks finished clients and the time of the last progress.
#[derive(Debug, Default)]
pub(super) struct Progress {
    ended: Vec<bool>,
    has_given_up: bool,
    /// The last progress or the end of the last fault, whichever is later.
    since: Time,
    /// The longest time allowed without progress.
    max_stall: Duration,
}

impl Progress {
    /// Resets the state for a new history.
    pub(super) fn begin(&mut self, plan: &Plan) {
        self.ended.clear();
        self.ended.resize(plan.clients.len(), false);
        self.has_given_up = false;
        let clients = || plan.clients.iter();
        let begin = clients().map(|client| client.connects.max(client.starts));
        self.since = Time::ZERO.plus(begin.max().unwrap_or_default());
        // Allow for the longest job, the expiry of a crashed holder's key, and restart quarantine.
        let work = clients().map(|client| client.work + client.more_work + client.gap);
        let setting = &plan.setting;
        self.max_stall = work.max().unwrap_or_default() + setting.ttl * 2 + setting.max_ttl;
    }

    /// Records progress, such as an acquisition, a write or a release. `at` is the index of the
    /// event.
    pub(super) fn note_step(&mut self, findings: &mut Findings, at: usize, now: Time) {
        if now > self.since.plus(self.max_stall) {
            findings.mark_broken(Claim::Progress, at, None);
        }
        self.since = self.since.max(now);
    }

    /// Records a fault. No progress is required until `excused`.
    pub(super) fn note_fault(&mut self, kind: FaultKind, excused: Time) {
        if let FaultKind::DelayWrites(_, by) = kind {
            self.max_stall += by;
        }
        self.since = self.since.max(excused);
    }

    /// Records that a client finished or crashed.
    pub(super) fn note_end(&mut self, client: u8) {
        self.ended[usize::from(client)] = true;
    }

    /// Records that a client stopped trying. That is no stall, but nothing shows that it could finish.
    pub(super) fn note_giving_up(&mut self, client: u8) {
        self.note_end(client);
        self.has_given_up = true;
    }

    pub(super) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// Requires that every client has ended, unless a limit cut the run short before progress was
    /// overdue.
    pub(super) fn judge(&self, history: &History, is_cut_short: bool, findings: &mut Findings) {
        if is_cut_short && history.ended <= self.since.plus(self.max_stall) {
            return;
        }
        // Without events, the run ended before any client started.
        if self.ended.contains(&false)
            && let Some(last) = history.events.len().checked_sub(1)
        {
            findings.mark_broken(Claim::Progress, last, None);
        }
    }
}

/// Checks that, without faults, the first acquisition takes at most half the maximum TTL.
pub(super) fn judge_first_use(
    findings: &mut Findings,
    plan: &Plan,
    history: &History,
    is_cut_short: bool,
) {
    let first = |wanted: fn(&EventKind) -> bool| {
        let event = history.events.iter().position(|event| wanted(&event.what));
        event.map(|at| (at, history.events[at].at))
    };
    let Some((_, first_attempt)) = first(|what| matches!(what, EventKind::Tries(_))) else {
        return;
    };
    let deadline = first_attempt.plus(plan.setting.max_ttl / 2);
    let first_fault = first(|what| matches!(what, EventKind::FaultBegins(_)));
    let held = first(|what| matches!(what, EventKind::Holds { .. }));
    if first_fault.is_some_and(|(_, began)| began < deadline) {
        return;
    }

    match held {
        Some((at, held)) if held > deadline => findings.mark_broken(Claim::AtOnce, at, None),
        // Only a client that looks for restarts can mistake a new master for one.
        Some((at, _)) => {
            if let EventKind::Holds { token, .. } = history.events[at].what
                && plan.clients[usize::from(token.client)].recipe == LockStrategy::Quorumlock
                && plan.setting.restarts != RestartPolicy::Off
            {
                findings.mark_tested(Claim::AtOnce);
            }
        }
        None if is_cut_short && history.ended <= deadline => {}
        None => findings.mark_broken(Claim::AtOnce, history.events.len().saturating_sub(1), None),
    }
}
