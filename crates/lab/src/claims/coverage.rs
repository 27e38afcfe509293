//! Determines which claims a history tested, through contention, a stale holder or a fault.
//!
//! This module reports no violations. A client contends from its first attempt until it acquires
//! the lock or exits, even if no request reaches a master: being excluded before it can send one
//! also tests mutual exclusion.

use super::faults::{FaultLog, InjectedFault};
use super::{Claim, Findings};
use crate::history::{Answer, Effect, EventKind, History, RequestKind, TokenId};
use crate::plan::{FaultKind, LockStrategy, Plan, Trigger};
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
    /// For each client, whether it was refused the lock or has lost it.
    had_setback: Vec<bool>,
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
    /// The holder has yet to write: it has not written, found the job done, released or crashed.
    owes_write: bool,
    has_accessed: bool,
    is_fenced: bool,
}

impl Coverage {
    /// Marks every claim that something threatened in this history.
    pub(super) fn find(
        &mut self,
        plan: &Plan,
        history: &History,
        faults: &FaultLog,
        findings: &mut Findings,
    ) {
        self.reset(plan);
        for event in &history.events {
            let now = event.at;
            match event.what {
                EventKind::Tries(token) => {
                    self.wants[usize::from(token.client)] = true;
                    self.contend(findings, now);
                }
                EventKind::Refused(token, outcome) => {
                    self.had_setback[usize::from(token.client)] = true;
                    if outcome == AcquireOutcome::TooSlow {
                        findings.mark_tested(Claim::Alive);
                    }
                }
                EventKind::Holds {
                    token,
                    until,
                    fence,
                } => {
                    self.begin_hold(findings, token, until, fence > 0);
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
                EventKind::Looked { token, job, answer } => {
                    self.note_read(findings, token, job, answer);
                }
                EventKind::Charged { token, job, .. } => {
                    self.note_job(findings, token, job);
                    self.note_access(findings, token, true);
                }
                EventKind::Finished(client) => {
                    self.wants[usize::from(client)] = false;
                    if self.had_setback[usize::from(client)] || was_hit(plan, faults, client, now) {
                        findings.mark_tested(Claim::Progress);
                    }
                }
                EventKind::GivesUp(client) => self.wants[usize::from(client)] = false,
                EventKind::FaultBegins(fault) => {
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

    fn reset(&mut self, plan: &Plan) {
        self.holds.clear();
        self.accesses.clear();
        self.wants.clear();
        self.wants.resize(plan.clients.len(), false);
        self.had_setback.clear();
        self.had_setback.resize(plan.clients.len(), false);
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
        findings: &mut Findings,
        token: TokenId,
        until: Time,
        is_fenced: bool,
    ) {
        self.wants[usize::from(token.client)] = false;
        if is_fenced && self.holds.iter().any(|hold| hold.is_fenced) {
            findings.mark_tested(Claim::FencesGrow);
        }

        self.holds.push(Hold {
            token,
            until,
            is_claimed: true,
            owes_write: !findings.model.is_reader(token.client),
            has_accessed: false,
            is_fenced,
        });
    }

    fn end_hold(&mut self, token: TokenId, is_released: bool) {
        self.had_setback[usize::from(token.client)] |= !is_released;
        if let Some(hold) = self.hold(token) {
            hold.is_claimed = false;
            hold.owes_write &= !is_released;
        }
    }

    fn note_crash(&mut self, client: u8) {
        self.wants[usize::from(client)] = false;
        let own = self.holds.iter_mut();
        for hold in own.filter(|hold| hold.token.client == client) {
            (hold.is_claimed, hold.owes_write) = (false, false);
        }
    }

    fn note_read(&mut self, findings: &mut Findings, token: TokenId, job: u8, answer: Answer) {
        self.note_job(findings, token, job);

        // A periodic job reads from the masters, not from the resource.
        if findings.model.period.is_none() {
            self.note_access(findings, token, false);
        }
        if let (Answer::Again, Some(hold)) = (answer, self.hold(token)) {
            hold.owes_write = false;
        }
    }

    /// Marks the order of writes as tested if one holder's access overtakes an older one's write.
    fn note_access(&mut self, findings: &mut Findings, token: TokenId, is_write: bool) {
        let Some(index) = self.holds.iter().position(|hold| hold.token == token) else {
            return;
        };

        let (older, newer) = (&self.holds[..index], &self.holds[index + 1..]);
        let overtakes = |hold: &Hold| hold.owes_write && hold.token.client != token.client;
        if older.iter().any(overtakes) || is_write && newer.iter().any(|hold| hold.has_accessed) {
            findings.mark_tested(Claim::InOrder);
        }

        self.holds[index].has_accessed = true;
        self.holds[index].owes_write &= !is_write;
    }

    /// Marks [`Claim::Once`] as tested by a second attempt at the same job.
    fn note_job(&mut self, findings: &mut Findings, token: TokenId, job: u8) {
        if findings.model.is_reader(token.client) || self.accesses.contains(&(job, token)) {
            return;
        }

        if self.accesses.iter().any(|(other, _)| *other == job) {
            findings.mark_tested(Claim::Once);
        }
        self.accesses.push((job, token));
    }
}

/// Whether a fault stopped a client, or took a master from it, between its start and `finished`.
fn was_hit(plan: &Plan, faults: &FaultLog, client: u8, finished: Time) -> bool {
    let own = &plan.clients[usize::from(client)];
    let used = match own.recipe {
        LockStrategy::None => return false,
        LockStrategy::ByHand { .. } if !plan.model.is_plain(client) => 1,
        LockStrategy::ByHand { .. } | LockStrategy::Quorumlock => own.list.len(),
    };

    let hits = |fault: &InjectedFault| {
        let mut masters = own.list.iter().take(used);
        fault.stops(client) || masters.any(|master| fault.prevents_set(client, master))
    };
    let mut during = faults.obstructing_since(Time::ZERO.plus(own.starts));
    during.any(|fault| fault.began <= finished && hits(fault))
}
