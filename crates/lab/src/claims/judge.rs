//! Checks a history for violations.
//!
//! A hold lasts from acquisition until the earliest of: the end of validity on the client's clock,
//! a detected loss, a release or a crash. The interval is half-open, because a guard reports "not
//! held" at its deadline, so adjacent holds do not overlap. Simultaneous events count in recorded
//! order.
//!
//! Throughout, `at` is the index of an event and `now` is its true time.

use super::faults::{FaultLog, InjectedFault};
use super::progress::{Progress, judge_first_use};
use super::{Claim, Findings, Reason, coverage, limits, orphans, periods};
use crate::history::{Answer, Effect, EventKind, History, TokenId};
use crate::plan::{FaultKind, MAX_MASTERS, Plan};
use crate::simulator::exceeds_event_limit;
use crate::time::Time;
use quorumlock::quorum::quorum_of;
use std::time::Duration;

/// Checks histories against the claims, reusing its buffers between them.
#[derive(Debug, Default)]
pub(crate) struct Judge {
    /// See [`tolerating_repeats`](Self::tolerating_repeats).
    tolerates_repeats: bool,
    /// A lower event limit than the simulator's.
    max_events: Option<usize>,
    holds: Vec<Hold>,
    /// The jobs that are done, each with the index of its first accepted write.
    jobs: Vec<(u8, usize)>,
    /// The highest fencing token issued before this history.
    first_fence: u64,
    /// For each client, the highest fencing token issued before its attempt began.
    fences_before: Vec<u64>,
    /// Whether a watchdog extended a lock past its initial validity or after a master lost data.
    outlived: bool,
    faults: FaultLog,
    /// For each master, the key's owner and expiry, or `None` and the time it was removed.
    keys: [(Option<TokenId>, Time); MAX_MASTERS],
    progress: Progress,
    orphans: orphans::Orphans,
    coverage: coverage::Coverage,
}

/// One hold. Holds are stored in acquisition order.
#[derive(Clone, Copy, Debug)]
struct Hold {
    token: TokenId,
    /// The index of the acquisition event.
    event: usize,
    began: Time,
    until: Time,
    /// The validity at acquisition.
    initial_validity: Duration,
    /// The holder has not released or lost it. It may still have expired.
    is_claimed: bool,
    /// The holder has finished. An extension that completes during the release claims nothing.
    is_released: bool,
    fence: u64,
    /// The time of the acquisition or latest extension.
    since: Time,
    /// A bitmask of the masters that stored the key at `since`.
    stored_by: u8,
    /// A master with its key restarted, was flushed or evicted it meanwhile.
    saw_data_loss: bool,
}

impl Judge {
    /// Creates a judge for a history on real servers, in which tokens up to `fence` were already issued.
    #[cfg(feature = "real")]
    pub(crate) fn after(fence: u64) -> Self {
        Self {
            first_fence: fence,
            ..Self::default()
        }
    }

    /// Accepts a periodic job's repeat after a warning, or before its record was confirmed.
    pub(crate) fn tolerating_repeats(self) -> Self {
        Self {
            tolerates_repeats: true,
            ..self
        }
    }

    /// Does not blame the clients for a key that outlasts its TTL because a clock was stepped back.
    #[cfg(feature = "real")]
    pub(crate) fn tolerating_clock_steps(mut self) -> Self {
        self.orphans.tolerates_clock_steps = true;
        self
    }

    #[cfg(test)]
    pub(crate) fn stopping_after(self, events: usize) -> Self {
        Self {
            max_events: Some(events),
            ..self
        }
    }

    /// Checks every claim against `history`.
    pub(crate) fn judge(&mut self, plan: &Plan, history: &History) -> Findings {
        self.reset(plan);
        let mut findings = Findings {
            model: plan.model,
            ..Findings::default()
        };
        // The index of the newest hold that has accessed the resource.
        let mut newest = 0;
        for (at, event) in history.events.iter().enumerate() {
            if is_progress(&event.what) {
                self.progress.note_step(&mut findings, at, event.at);
            }
            match event.what {
                EventKind::Tries(token) => {
                    let fences = self.holds.iter().map(|hold| hold.fence);
                    let greatest = fences.fold(self.first_fence, u64::max);
                    self.fences_before[usize::from(token.client)] = greatest;
                }
                EventKind::Holds {
                    token,
                    until,
                    fence,
                } => self.begin_hold(&mut findings, plan, (at, event.at), (token, until, fence)),
                EventKind::Extended(token, until) => {
                    // A stopped clock moves the end of a validity too, in the fault's own instant.
                    if !self.faults.begins_at(event.at) {
                        self.note_survival(plan, token, event.at);
                    }
                    self.extend_hold(&mut findings, plan, (at, event.at), (token, until));
                }
                EventKind::Lost(token, _) => {
                    self.end_hold(token);
                    if !self.is_excused(plan, token) {
                        findings.mark_broken(Claim::Kept, at, None);
                    }
                }
                EventKind::Releases(token) => self.release_hold(token),
                EventKind::Done(_, Effect::ToAnother(_)) => {
                    findings.mark_broken(Claim::OwnKeysOnly, at, None);
                }
                EventKind::Looked { .. } if plan.model.period.is_some() => {}
                EventKind::Looked { token, answer, .. } => {
                    newest = self.note_request(&mut findings, at, (token, answer), false, newest);
                }
                EventKind::Charged { token, job, answer } => {
                    newest = self.note_request(&mut findings, at, (token, answer), true, newest);
                    if answer == Answer::Accepted {
                        self.do_job(&mut findings, at, job);
                    }
                }
                EventKind::Finished(client) => self.progress.note_end(client),
                EventKind::GivesUp(client) => self.progress.note_giving_up(client),
                EventKind::FaultBegins(fault) => {
                    let kind = plan.faults[usize::from(fault)].kind;
                    self.note_fault_start(plan, kind, event.at);
                }
                EventKind::Key {
                    master,
                    holder,
                    until,
                } => self.keys[usize::from(master)] = (holder, until),
                EventKind::Sent(_)
                | EventKind::Done(..)
                | EventKind::Heard(..)
                | EventKind::Refused(..)
                | EventKind::Wins(_)
                | EventKind::Released(..)
                | EventKind::Checks(_)
                | EventKind::FaultEnds(_) => {}
            }
        }
        self.judge_whole(plan, history, &mut findings);
        findings
    }

    /// Runs the checks that need the complete history.
    fn judge_whole(&mut self, plan: &Plan, history: &History, findings: &mut Findings) {
        let limit = self.limit_reached(plan, history);
        self.progress.judge(history, limit.is_some(), findings);
        if plan.setting.is_new {
            judge_first_use(findings, plan, history, limit.is_some());
        }
        if self.outlived {
            findings.mark_tested(Claim::Kept);
        }
        self.orphans
            .judge(plan, history, &self.faults, limit.is_some(), findings);
        self.coverage.find(plan, history, &self.faults, findings);
        if let Some(period) = plan.model.period {
            periods::judge(period, history, findings);
        }
        if plan.model.is_shared() {
            // The history does not record the keys of several holders.
            findings.ignore(&[Claim::OwnKeysOnly, Claim::NothingLeft, Claim::Kept]);
        }
        if plan.model.permits.is_some() {
            findings.ignore(&[Claim::InOrder]);
        }
        if let Some(limit) = limit {
            limits::withdraw(plan, history, limit, findings);
        }
        if self.progress.has_given_up() {
            findings.withdraw(&[Claim::Progress], Reason::GaveUp);
        }
    }

    /// The limit at which the simulator stopped, if it did.
    fn limit_reached(&self, plan: &Plan, history: &History) -> Option<Reason> {
        if plan.model.is_real {
            None
        } else if self
            .max_events
            .is_some_and(|most| history.events.len() > most)
            || exceeds_event_limit(&plan.model, &history.events)
        {
            Some(Reason::EventLimit)
        } else {
            (history.ended >= plan.setting.ends).then_some(Reason::TimeLimit)
        }
    }

    /// Like [`judge`](Self::judge), but for a scripted scenario: upholds no claim if a planned
    /// fault was never injected.
    pub(crate) fn judge_story(&mut self, plan: &Plan, history: &History) -> Findings {
        let mut findings = self.judge(plan, history);
        if !coverage::all_faults_injected(plan, history) {
            findings.withdraw(&Claim::ALL, Reason::MissingFault);
        }
        findings
    }

    fn reset(&mut self, plan: &Plan) {
        self.holds.clear();
        self.jobs.clear();
        self.outlived = false;
        self.faults.clear();
        self.progress.begin(plan);
        self.keys = [(None, Time::ZERO); MAX_MASTERS];
        self.fences_before.clear();
        self.fences_before
            .resize(plan.clients.len(), self.first_fence);
    }

    fn note_fault_start(&mut self, plan: &Plan, kind: FaultKind, now: Time) {
        self.faults.add(kind, now);
        let excuse = match kind {
            // Requests stranded on an old connection block no client.
            FaultKind::Strand(..) => Duration::ZERO,
            // A soak test steps clocks back on purpose, which delays expiry by the same amount.
            FaultKind::SetClock(_, by_ms) if plan.model.is_real => {
                Duration::from_millis(by_ms.min(0).unsigned_abs())
            }
            // A step back lengthens the TTL that a waiter reads, but it sleeps one backoff at most.
            FaultKind::SetClock(_, by_ms) => Duration::from_millis(by_ms.min(0).unsigned_abs())
                .min(quorumlock::quorum::Retry::default().long_pause(u32::MAX, u64::MAX)),
            _ if !plan.model.is_real && limits::is_permanent(kind, now, plan.setting.ends) => {
                Duration::ZERO
            }
            _ => kind.lasts(),
        };
        self.progress.note_fault(kind, now.plus(excuse));
        match kind {
            FaultKind::Restart(master, _) | FaultKind::Flush(master) | FaultKind::Evict(master) => {
                for hold in &mut self.holds {
                    hold.saw_data_loss |= hold.is_claimed && hold.stored_by >> master & 1 == 1;
                }
            }
            FaultKind::Crash(client) => {
                self.progress.note_end(client);
                self.end_holds_of(client);
            }
            _ => {}
        }
    }

    /// A bitmask of the masters that should store the key for `hold`, given as (start, deadline).
    ///
    /// A master that was reachable and free for a whole TTL counts, because the client had time to
    /// recreate the key. A recently faulty master with an older, shorter-lived key does not.
    fn stored_by(&self, plan: &Plan, token: TokenId, hold: (Time, Time), now: Time) -> u8 {
        let (began, valid_until) = hold;
        let ttl = plan.setting.ttl;
        let had_time = |master: u8, since: Time, obstructs: fn(&InjectedFault, u8, u8) -> bool| {
            let mut faults = self.faults.obstructing_since(since);
            let is_recent = |fault: &InjectedFault| {
                obstructs(fault, token.client, master) && fault.obstructs_until().plus(ttl) >= now
            };
            !faults.any(is_recent)
        };
        let stores = |master: &u8| match self.keys[usize::from(*master)] {
            (Some(holder), until) if now < until => {
                holder == token
                    && (until >= valid_until
                        || had_time(*master, began, InjectedFault::makes_unusable))
            }
            (_, free_since) => {
                let unused = free_since.max(began);
                now.since(unused) > ttl && had_time(*master, unused, InjectedFault::prevents_set)
            }
        };
        masters(plan)
            .filter(stores)
            .fold(0, |all, one| all | 1 << one)
    }

    /// Checks an access to the resource. Returns the index of the newest hold that has accessed it.
    fn note_request(
        &self,
        findings: &mut Findings,
        at: usize,
        (token, answer): (TokenId, Answer),
        is_write: bool,
        newest: usize,
    ) -> usize {
        // A client without a lock has no position in the order of holds.
        let index = self.holds.iter().position(|hold| hold.token == token);
        match answer {
            Answer::Stale => return newest,
            Answer::Accepted if is_write && index.is_some_and(|index| index < newest) => {
                let newer = self.holds[newest].event;
                findings.mark_broken(Claim::InOrder, at, Some(newer));
            }
            Answer::Accepted | Answer::Again => {}
        }
        newest.max(index.unwrap_or(newest))
    }

    fn begin_hold(
        &mut self,
        findings: &mut Findings,
        plan: &Plan,
        (at, now): (usize, Time),
        (token, until, fence): (TokenId, Time, u64),
    ) {
        let stored_by = self.stored_by(plan, token, (now, until), now);
        if now < until {
            self.check_overlap(findings, at, now, token);
        } else {
            findings.mark_broken(Claim::Alive, at, None);
        }
        if fence > 0 {
            let same = self.holds.iter().find(|other| other.fence == fence);
            if let Some(other) = same {
                findings.mark_broken(Claim::FencesGrow, at, Some(other.event));
            } else if fence <= self.fences_before[usize::from(token.client)] {
                findings.mark_broken(Claim::FencesGrow, at, None);
            }
        }
        self.holds.push(Hold {
            token,
            event: at,
            began: now,
            until,
            initial_validity: until.since(now),
            is_claimed: true,
            is_released: false,
            fence,
            since: now,
            stored_by,
            saw_data_loss: false,
        });
    }

    fn release_hold(&mut self, token: TokenId) {
        self.end_hold(token);
        if let Some(hold) = self.holds.iter_mut().rfind(|hold| hold.token == token) {
            hold.is_released = true;
        }
    }

    /// Notes whether the lock that is extended at `now` would be gone or weakened without its watchdog.
    fn note_survival(&mut self, plan: &Plan, token: TokenId, now: Time) {
        let hold = self.holds.iter().rfind(|hold| hold.token == token);
        let Some(hold) = hold.filter(|hold| !hold.is_released && now < hold.until) else {
            return;
        };

        let is_old = now >= hold.began.plus(hold.initial_validity);
        let has_watchdog = plan.clients[usize::from(token.client)].watchdog;
        self.outlived |= has_watchdog && (is_old || hold.saw_data_loss);
    }

    fn extend_hold(
        &mut self,
        findings: &mut Findings,
        plan: &Plan,
        (at, now): (usize, Time),
        (token, until): (TokenId, Time),
    ) {
        let hold = self.holds.iter().rposition(|hold| hold.token == token);
        if let Some(index) = hold.filter(|index| !self.holds[*index].is_released) {
            let span = (self.holds[index].began, until);
            let stored_by = self.stored_by(plan, token, span, now);
            let hold = &mut self.holds[index];
            (hold.until, hold.since, hold.stored_by) = (until, now, stored_by);
            hold.is_claimed = true;
            self.check_overlap(findings, at, now, token);
        }
    }

    /// Records a violation if the other holders at `now` leave no room for this one.
    fn check_overlap(&self, findings: &mut Findings, at: usize, now: Time, token: TokenId) {
        let is_other =
            |hold: &&Hold| hold.token.client != token.client && hold.is_claimed && now < hold.until;
        let mut others = self.holds.iter().filter(is_other);
        if findings
            .model
            .conflicts(token.client, others.clone().map(|hold| hold.token.client))
        {
            findings.mark_broken(Claim::OneHolder, at, others.next().map(|other| other.event));
        }
    }

    fn end_hold(&mut self, token: TokenId) {
        for hold in self
            .holds
            .iter_mut()
            .rev()
            .filter(|hold| hold.token == token)
        {
            hold.is_claimed = false;
        }
    }

    fn end_holds_of(&mut self, client: u8) {
        for hold in self
            .holds
            .iter_mut()
            .filter(|hold| hold.token.client == client)
        {
            hold.is_claimed = false;
        }
    }

    /// Whether a loss is legitimate.
    ///
    /// It is if there was no watchdog, or if the last acquisition or extension gave a validity of
    /// at most 80% of the TTL. It also is if, since then, the holder was paused for a quarter of
    /// the TTL, or fewer than a quorum of the masters with its key stayed healthy.
    fn is_excused(&self, plan: &Plan, token: TokenId) -> bool {
        let client = &plan.clients[usize::from(token.client)];
        let hold = self.holds.iter().rev().find(|hold| hold.token == token);
        let Some(hold) = hold.filter(|_| client.watchdog) else {
            return true;
        };
        let faults = || self.faults.obstructing_since(hold.since);
        let helps = |master: &u8| {
            let mut faults = faults();
            client.list.places(*master).next().is_some()
                && hold.stored_by >> master & 1 == 1
                && !self.may_be_stale(plan, *master)
                && !faults.any(|fault| fault.makes_unusable(token.client, *master))
        };
        hold.until.since(hold.since) <= plan.setting.ttl * 4 / 5
            || faults().any(|fault| {
                fault.stops(token.client) && fault.kind.lasts() * 4 >= plan.setting.ttl
            })
            || masters(plan).filter(helps).count() < quorum_of(client.list.len())
    }

    /// Whether the master is a node of a replicated group whose majority may have moved.
    fn may_be_stale(&self, plan: &Plan, master: u8) -> bool {
        let group = plan
            .model
            .group
            .filter(|group| group.nodes.contains(&master));
        group.is_some_and(|group| {
            let mut faults = self.faults.since(Time::ZERO);
            faults.any(|fault| group.nodes.iter().any(|node| fault.loses_data(*node)))
        })
    }

    fn do_job(&mut self, findings: &mut Findings, at: usize, job: u8) {
        match self.jobs.iter().find(|(done, _)| *done == job) {
            Some(_) if self.tolerates_repeats && findings.model.period.is_some() => {}
            Some((_, first)) => findings.mark_broken(Claim::Once, at, Some(*first)),
            None => self.jobs.push((job, at)),
        }
    }
}

/// Whether an event counts as progress. An extension does not.
fn is_progress(what: &EventKind) -> bool {
    matches!(
        what,
        EventKind::Holds { .. }
            | EventKind::Lost(..)
            | EventKind::Releases(_)
            | EventKind::Looked { .. }
            | EventKind::Charged { .. }
            | EventKind::Finished(_)
            | EventKind::GivesUp(_)
    )
}

fn masters(plan: &Plan) -> std::ops::Range<u8> {
    0..u8::try_from(plan.setting.masters).unwrap_or(0)
}
