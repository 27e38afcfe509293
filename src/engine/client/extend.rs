//! Runs one [`ExtendRound`], then recreates the lock on masters that lack it (R16).

use super::batch::{Command, Replay, Reply};
use super::operations::{Id, Operation, Requests};
use super::revalidation::may_recreate;
use super::{Context, Event};
use crate::answer::{Answer, answers};
use crate::engine::shared::Extend;
use crate::master::commands::parse::Acquired;
use crate::master::{Fault, FaultKind};
use crate::quorum::{ExtendOutcome, ExtendRound, Extension, Hold, Members, Moment};
use crate::telemetry::By;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// An extension that the sole master has denied. Its keys may be about to be put back.
pub(crate) struct Denial {
    extend: Extend,
    outcome: ExtendOutcome,
    answers: Vec<Answer>,
    put_back_in: u64,
}

impl Denial {
    /// Returns the extension if it is to be repeated.
    pub(super) fn resolve(mut self, cx: &mut Context, now: Moment) -> Option<Extend> {
        let lock = &self.extend.lock;
        let is_back = ![self.put_back_in, u64::MAX].contains(&lock.claim.put_back_in.load(Relaxed));
        if is_back && lock.is_held_at(now) {
            return Some(self.extend);
        }
        conclude(&mut self.extend, self.outcome, self.answers, cx, now);
        None
    }
}

/// Applies an outcome to the lock, and tells the caller.
fn conclude(
    extend: &mut Extend,
    outcome: ExtendOutcome,
    answers: Vec<Answer>,
    cx: &mut Context,
    now: Moment,
) {
    let caller = extend.caller.take();
    let by = caller.as_ref().map_or(By::Watchdog, |_| By::Hand);
    extend.lock.handle_extension(outcome, by);
    cx.watchdog.schedule(&extend.lock, now);
    if let Some(caller) = caller {
        drop(caller.send(Some((outcome, answers))));
    }
}

pub(super) struct Run {
    extend: Extend,
    /// The claim's field of that name when this round began.
    put_back_in: u64,
    round: ExtendRound,
    began: Moment,
    requests: Requests,
    faults: Vec<(usize, Fault)>,
    /// The replicated masters that are not admitted, so that their extension does not count.
    unadmitted: Vec<(usize, Fault)>,
    /// Another client's key is in the way on some master.
    contested: bool,
    /// An early extension has been requested for that reason.
    was_contested: bool,
    /// The masters whose pass has asked for this round.
    catching_up: Members,
    /// The outcome has been applied to the lock.
    reported: bool,
    timed_out: bool,
}

impl Run {
    pub(super) fn begin(id: Id, extend: Extend, cx: &mut Context, now: Moment) -> Self {
        let claim = &extend.lock.claim;
        let ttl_ms = extend.lease.ttl_ms();
        claim.record_ttl(ttl_ms);
        claim.current.take();
        let catching_up = claim.catching_up.take();

        // A lock is adopted by an extension, before its caller has it. Only a socket that has read a
        // membership knows that its keys are not from before a loss.
        let is_adopted = extend.caller.is_some() && !extend.lock.is_active();
        let admitted = cx.links.voters(now);
        cx.attend(|link| !is_adopted || admitted.contains(link.index), now);

        let mut requests = Requests::new(id, cx.quorum_config.timeout_for(extend.lease.ttl()));
        let mut unadmitted = Vec::new();
        for master in 0..cx.quorum_config.masters {
            // An extension usually needs no admission, but a replicated master's does (R31). A
            // promoted replica may still have our key although the old primary has just granted the
            // lock to another client, who can complete a quorum on the other masters.
            let is_checked = cx.quorum_config.masters > 1 && cx.links[master].group.confirms();
            let voter = is_checked.then(|| cx.links.voter(master));
            unadmitted.extend(voter.and_then(|voter| Some((master, voter.check(now).err()?))));

            let check = voter.and_then(|voter| voter.grant_check.clone());
            let claim = Arc::clone(claim);
            let command = Command::Extend {
                claim,
                ttl_ms,
                check,
            };
            requests.send(&mut cx.links[master], command, Replay::Always);
        }

        if is_adopted {
            cx.holds.add(&extend.lock, now);
        }

        extend.lock.add_late_record(now);
        cx.sync_record(claim);
        Self {
            round: ExtendRound::begin(&cx.quorum_config, &extend.lease, now),
            put_back_in: claim.put_back_in.load(Relaxed),
            extend,
            began: now,
            requests,
            faults: Vec::new(),
            unadmitted,
            contested: false,
            was_contested: false,
            catching_up,
            reported: false,
            timed_out: false,
        }
    }

    /// Applies the outcome to the lock.
    fn report(&mut self, outcome: ExtendOutcome, cx: &mut Context, now: Moment) {
        // A refused reconnect or a failed confirmation explains a missing reply better than a
        // timeout.
        let links = cx.links.iter();
        self.faults.extend(links.filter_map(|link| {
            Some((
                link.index,
                link.reopen_fault.clone().or(link.unconfirmed.clone())?,
            ))
        }));
        self.record_answers(now);

        let answers = self.extend.caller.is_some().then(|| self.answers(now));
        let lock = &self.extend.lock;
        let may_return = cx.may_restore() || cx.settings.may_reclaim();
        if matches!(outcome, ExtendOutcome::NotOurs { .. }) && lock.is_active() && may_return {
            let extend = Extend {
                lock: Arc::clone(lock),
                lease: self.extend.lease,
                caller: self.extend.caller.take(),
            };
            return cx.events.push_back(Event::DeniedExtension(Denial {
                extend,
                outcome,
                answers: answers.unwrap_or_default(),
                put_back_in: self.put_back_in,
            }));
        }

        let is_retried = self.extend.caller.is_none() && !lock.claim.is_ended();
        if is_retried && outcome == ExtendOutcome::Unsure {
            // Our own load may be the cause. This outlasts the retry, which is due in a twentieth.
            let retried = now
                .plus(self.extend.lease.ttl() / 10)
                .plus(self.requests.timeout);
            cx.throttled_until = cx.throttled_until.max(retried);
        }

        conclude(
            &mut self.extend,
            outcome,
            answers.unwrap_or_default(),
            cx,
            now,
        );
    }

    /// Sends the key to each master that has reported it missing.
    fn recreate(&mut self, cx: &mut Context, now: Moment) {
        let lock = &self.extend.lock;
        let ttl_ms = self.extend.lease.ttl_ms();
        let missing = self.round.to_recreate(now);
        for master in missing.iter().filter(|_| lock.is_held_at(now)) {
            let proved = self.round.outcome();
            if !matches!(proved, Some(ExtendOutcome::Extended { valid_until }) if may_recreate(master, valid_until, cx))
            {
                continue;
            }
            self.round.handle_recreate_sent(master);
            let claim = Arc::clone(&lock.claim);
            let command = Command::Recreate { claim, ttl_ms };
            self.requests
                .send(&mut cx.links[master], command, Replay::Never);
        }

        if std::mem::take(&mut self.contested) && self.is_extended() {
            self.was_contested = true;
            cx.watchdog.request_recreation(lock, now);
        }
    }

    /// After the last reply or the timeout, notes the masters that a successful round has missed.
    fn finish(&self, cx: &mut Context, now: Moment) {
        let lock = &self.extend.lock;
        if !self.is_extended() || lock.claim.is_ended() {
            return;
        }

        if !self.was_contested {
            lock.update(Hold::handle_uncontested);
        }

        let current = lock.claim.current.get();
        for master in (0..cx.quorum_config.masters).filter(|master| !current.contains(*master)) {
            let Some(catch_up) = cx.watchdog.catch_up_of(master) else {
                continue;
            };

            // The pass of a master that has just reconnected had to skip this lock.
            if cx.links[master].connected_at >= self.began {
                catch_up.handle_outdated_extension(now);
            } else {
                catch_up.handle_missed_extension(self.extend.lease.ttl(), now);
            }
        }
    }

    fn handle_answer(&mut self, master: usize, answer: Result<Extension, Fault>, now: Moment) {
        let answer = match (answer, self.unadmitted.iter().find(|(at, _)| *at == master)) {
            (Ok(Extension::Extended), Some((_, fault))) => Err(fault.clone()),
            (answer, _) => answer,
        };
        let answer = answer.unwrap_or_else(|fault| {
            let class = fault.kind().error_class();
            self.faults.push((master, fault));
            Extension::Failed(class)
        });

        self.round.handle_answer(master, answer, now);
        if self.reported && !self.is_extended() {
            self.record_answers(now);
        }
    }

    fn is_extended(&self) -> bool {
        matches!(self.round.outcome(), Some(ExtendOutcome::Extended { .. }))
    }

    /// Keeps the answers of a failed extension, which explain a later loss.
    fn record_answers(&self, now: Moment) {
        self.extend.lock.record_answers(match self.is_extended() {
            true => Vec::new(),
            false => self.answers(now),
        });
    }

    fn answers(&self, now: Moment) -> Vec<Answer> {
        let timed_out = now >= self.round.deadline();
        answers(self.round.tally(), &self.faults, timed_out)
    }
}

impl Operation for Run {
    fn handle_reply(&mut self, master: usize, reply: Reply, cx: &mut Context, now: Moment) {
        self.requests.unanswered -= 1;
        if matches!(&reply, Reply::Extended(Err(fault)) if fault.kind() == FaultKind::NotAdmitted) {
            cx.events.push_back(Event::Recheck(master));
        }

        // This round asks for another try after a contender, so no pass needs to. Nobody would do
        // that for a reply that comes after the round, which therefore does not count.
        let current = &self.extend.lock.claim.current;
        if let Reply::Extended(Ok(Extension::Foreign))
        | Reply::Acquired(Ok(Acquired::Denied { .. })) = reply
        {
            self.contested = true;
            current.insert(master);
        }

        // A full master still answers for the keys that it has. So a pass goes by the answers for its
        // own locks, and otherwise only by a key that the master has taken.
        let is_evidence = match &reply {
            Reply::Acquired(Ok(Acquired::Denied { .. })) | Reply::Extended(Ok(_)) => {
                self.catching_up.contains(master) && current.get().contains(master)
            }
            Reply::Acquired(Ok(_)) => true,
            _ => false,
        };
        if is_evidence && let Some(catch_up) = cx.watchdog.catch_up_of(master) {
            catch_up.handle_answered();
        }

        if let Reply::Extended(answer) = reply {
            self.handle_answer(master, answer, now);
        }
    }

    fn handle_time(&mut self, now: Moment) {
        self.round.handle_time(now);
        self.timed_out = true;
    }

    fn poll(&mut self, cx: &mut Context, now: Moment) -> Option<Moment> {
        if self.requests.unanswered == 0 {
            self.round.handle_time(Moment::MAX);
        }
        if let Some(outcome) = self.round.outcome() {
            if !std::mem::replace(&mut self.reported, true) {
                self.report(outcome, cx, now);
            }
            self.recreate(cx, now);
        }

        if self.requests.unanswered > 0 && !self.timed_out {
            return Some(self.round.deadline());
        }
        self.finish(cx, now);
        None
    }
}
