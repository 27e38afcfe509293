//! Determines which claims a history tested, through contention, a stale holder or a fault.
//!
//! This module reports no violations. A client contends from its first attempt until it acquires
//! the lock or exits, even if no request reaches a master: being excluded before it can send one
//! also tests mutual exclusion.

use super::{Claim, Findings};
use crate::history::{Answer, Effect, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, Plan, Trigger};
use crate::time::Time;
use quorumlock::quorum::AcquireOutcome;

/// Whether every planned fault was injected, ignoring probabilistic ones.
pub(super) fn all_faults_injected(plan: &Plan, history: &History) -> bool {
    let mut faults = (0_u8..).zip(&plan.faults);
    faults.all(|(index, fault)| {
        let mut events = history.events.iter();
        matches!(fault.when, Trigger::Chance(_))
            || events.any(|event| event.what == EventKind::FaultBegins(index))
    })
}

/// The coverage check, with reusable buffers.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    holds: Vec<Hold>,
    /// For each client, whether it is waiting for the lock.
    wants: Vec<bool>,
    /// The unique (job, attempt) pairs that accessed the resource.
    accesses: Vec<(u8, TokenId)>,
}

/// One hold. Holds are stored in acquisition order.
#[derive(Clone, Copy, Debug)]
struct Hold {
    token: TokenId,
    until: Time,
    /// The holder has not released or lost it. It may still have expired.
    is_claimed: bool,
    /// The holder released it or crashed, so no further write can follow.
    is_over: bool,
    is_fenced: bool,
}

impl Coverage {
    /// Marks every claim that something threatened in this history.
    pub(super) fn find(&mut self, plan: &Plan, history: &History, findings: &mut Findings) {
        self.holds.clear();
        self.accesses.clear();
        self.wants.clear();
        self.wants.resize(plan.clients.len(), false);
        for event in &history.events {
            let now = event.at;
            match event.what {
                EventKind::Tries(token) => {
                    self.wants[usize::from(token.client)] = true;
                    self.contend(findings, now);
                }
                EventKind::Refused(_, outcome) => {
                    findings.mark_tested(Claim::Progress);
                    if outcome == AcquireOutcome::TooSlow {
                        findings.mark_tested(Claim::Alive);
                    }
                }
                EventKind::Holds {
                    token,
                    until,
                    fence,
                } => {
                    self.begin_hold(plan, findings, (token, now, until), fence > 0);
                    self.contend(findings, now);
                }
                EventKind::Extended(token, until) => {
                    if let Some(hold) = self.hold(token) {
                        (hold.until, hold.is_claimed) = (until, true);
                    }
                    self.contend(findings, now);
                }
                EventKind::Lost(token, _) => self.end_hold(token, false),
                EventKind::Releases(token) => self.end_hold(token, true),
                EventKind::Done(message, Effect::Foreign)
                    if matches!(
                        message.kind,
                        RequestKind::Extend | RequestKind::Release | RequestKind::Undo
                    ) =>
                {
                    findings.mark_tested(Claim::OwnKeysOnly);
                }
                EventKind::Looked { token, job, answer }
                | EventKind::Charged { token, job, answer } => {
                    self.note_request(findings, token, job, answer);
                }
                EventKind::Finished(client) | EventKind::GivesUp(client) => {
                    self.wants[usize::from(client)] = false;
                }
                EventKind::FaultBegins(fault) => {
                    findings.mark_tested(Claim::Progress);
                    if let FaultKind::Crash(client) = plan.faults[usize::from(fault)].kind {
                        self.note_crash(client);
                    }
                }
                EventKind::Sent(_)
                | EventKind::Done(..)
                | EventKind::Heard(..)
                | EventKind::Key { .. }
                | EventKind::Wins(_)
                | EventKind::Released(..)
                | EventKind::Checks(_)
                | EventKind::FaultEnds(_) => {}
            }
        }
    }

    fn hold(&mut self, token: TokenId) -> Option<&mut Hold> {
        self.holds.iter_mut().rev().find(|hold| hold.token == token)
    }

    /// Marks mutual exclusion as tested if a client waits while the holders leave no room for it.
    fn contend(&self, findings: &mut Findings, now: Time) {
        let held = self
            .holds
            .iter()
            .filter(|hold| hold.is_claimed && now < hold.until);
        let holders = held.map(|hold| hold.token.client);
        let is_excluded = |(client, wants): (u8, &bool)| {
            *wants
                && findings
                    .model
                    .conflicts(client, holders.clone().filter(|holder| *holder != client))
        };
        if (0..).zip(&self.wants).any(is_excluded) {
            findings.mark_tested(Claim::OneHolder);
        }
    }

    fn begin_hold(
        &mut self,
        plan: &Plan,
        findings: &mut Findings,
        (token, now, until): (TokenId, Time, Time),
        is_fenced: bool,
    ) {
        self.wants[usize::from(token.client)] = false;
        // Acquiring consumed more than half the TTL.
        if until.since(now) < plan.setting.ttl / 2 {
            findings.mark_tested(Claim::Alive);
        }
        let others = || {
            self.holds
                .iter()
                .filter(|hold| hold.token.client != token.client)
        };
        if others().any(|hold| !hold.is_over && !findings.model.is_reader(hold.token.client)) {
            findings.mark_tested(Claim::InOrder);
        }
        if is_fenced && self.holds.iter().any(|hold| hold.is_fenced) {
            findings.mark_tested(Claim::FencesGrow);
        }
        self.holds.push(Hold {
            token,
            until,
            is_claimed: true,
            is_over: false,
            is_fenced,
        });
    }

    fn end_hold(&mut self, token: TokenId, is_over: bool) {
        if let Some(hold) = self.hold(token) {
            hold.is_claimed = false;
            hold.is_over |= is_over;
        }
    }

    fn note_crash(&mut self, client: u8) {
        self.wants[usize::from(client)] = false;
        let own = self.holds.iter_mut();
        for hold in own.filter(|hold| hold.token.client == client) {
            (hold.is_claimed, hold.is_over) = (false, true);
        }
    }

    /// Marks the claims tested by a stale holder's access or by a second attempt at the same job.
    fn note_request(&mut self, findings: &mut Findings, token: TokenId, job: u8, answer: Answer) {
        if findings.model.is_reader(token.client) {
            return;
        }
        let index = self.holds.iter().position(|hold| hold.token == token);
        let is_late = index.is_some_and(|index| index + 1 < self.holds.len());
        if is_late || answer == Answer::Stale && findings.model.period.is_none() {
            findings.mark_tested(Claim::InOrder);
        }
        if !self.accesses.contains(&(job, token)) {
            if self.accesses.iter().any(|(other, _)| *other == job) {
                findings.mark_tested(Claim::Once);
            }
            self.accesses.push((job, token));
        }
    }
}
