//! Runs one [`ReleaseRound`] (R21, R22).

use super::batch::{Replay, Reply};
use super::operations::{Id, Operation};
use super::{Context, Event, Link};
use crate::answer::answers;
use crate::engine::shared::{Claim, LockState, Release, Report};
use crate::master::{Fault, NotifyMode};
use crate::quorum::{Deletion, Moment, ReleaseOutcome, ReleaseRound};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

pub(super) struct Run {
    claim: Arc<Claim>,
    /// Set if this handle held the lock.
    lock: Option<Arc<LockState>>,
    round: ReleaseRound,
    /// When it began, if a flushed key would have been put back then.
    restorable_at: Option<Moment>,
    faults: Vec<(usize, Fault)>,
    timeout: Duration,
    deadline: Moment,
    /// Set while the timeout has not started.
    connect_by: Option<Moment>,
    caller: Option<oneshot::Sender<Report>>,
}

impl Run {
    pub(super) fn begin(
        id: Id,
        release: Release,
        lock: Option<Arc<LockState>>,
        cx: &mut Context,
        now: Moment,
    ) -> Self {
        let round = ReleaseRound::begin(&cx.quorum_config, release.ttl, now);
        let connect_by = now.plus(cx.settings.connect_timeout);
        let mut run = Self {
            claim: release.claim,
            restorable_at: cx.may_restore().then_some(now),
            lock,
            faults: Vec::new(),
            timeout: now.until(round.deadline()),
            deadline: round.deadline(),
            round,
            connect_by: release.patient.then_some(connect_by),
            caller: Some(release.caller).filter(|caller| !caller.is_closed()),
        };

        cx.links.lead_with(run.claim.keys.first());
        let waiter = Some((id, run.timeout));
        for link in cx.links.iter_mut() {
            if run.lock.is_none() {
                link.handle_release_by_token(&run.claim);
            }

            // A master that was sent our SET may have the key, so its delete is queued even if it
            // cannot be sent now.
            match link.check(Replay::Never) {
                Err(fault) if !run.claim.written.get().contains(link.index) => {
                    run.record(link.index, Err(fault))
                }
                _ => link.delete(&run.claim, NotifyMode::Publish, waiter, now),
            }
        }

        // The links remove a late record with each delete. Other records have no bound on their
        // number, so they must not hold up the deletes.
        if !run.claim.is_record_late.load(Ordering::Relaxed) {
            cx.sync_record(&run.claim);
        }
        run
    }

    fn record(&mut self, master: usize, deletion: Result<Deletion, Fault>) {
        self.count_deleted();
        let deletion = deletion.map_err(|fault| self.faults.push((master, fault)));
        self.round
            .handle_answer(master, deletion.unwrap_or(Deletion::Failed));
    }

    /// Counts every master that has deleted the keys, also for an earlier release that was
    /// cancelled or unconfirmed.
    fn count_deleted(&mut self) {
        let counted = self.round.tally().granted();
        for master in self.claim.deleted.get().without(counted).iter() {
            self.round.handle_answer(master, Deletion::Deleted);
        }
    }
}

impl Operation for Run {
    fn handle_reply(&mut self, master: usize, reply: Reply, _: &mut Context, _: Moment) {
        if let Reply::Deleted(deletion) = reply {
            self.record(master, deletion);
        }
    }

    fn handle_time(&mut self, _: Moment) {
        if self.connect_by.is_none() {
            self.count_deleted();
            self.round.handle_time(Moment::MAX);
        }
    }

    fn poll(&mut self, cx: &mut Context, now: Moment) -> Option<Moment> {
        // The links repeat the deletes by themselves. Without a caller, the replies matter only for
        // a warning, and only if a quorum is known to be failing.
        if self.caller.is_none()
            && cx.links.matching(Link::is_responsive).len() >= cx.quorum_config.quorum()
        {
            return None;
        }

        self.count_deleted();
        if let Some(outcome) = self.round.outcome() {
            let answers = match outcome {
                ReleaseOutcome::Unconfirmed => answers(self.round.tally(), &self.faults, true),
                ReleaseOutcome::NoLongerOurs => answers(self.round.tally(), &self.faults, false),
                ReleaseOutcome::WasOurs => Vec::new(),
            };
            if let (ReleaseOutcome::Unconfirmed, Some(lock)) = (outcome, &self.lock) {
                lock.warn_unconfirmed(answers.clone());
            }

            let (caller, report) = (self.caller.take()?, (outcome, answers));
            match (outcome, self.lock.take().zip(self.restorable_at)) {
                (ReleaseOutcome::NoLongerOurs, Some((lock, at)))
                    if cx.may_restore() && lock.was_held_until(at) =>
                {
                    cx.events
                        .push_back(Event::DeniedRelease(lock, at, report, caller));
                }
                _ => drop(caller.send(report)),
            }
            return None;
        }

        // A patient release starts its timeout only once the masters have had time to connect.
        if let Some(connect_by) = self.connect_by {
            self.deadline = now.plus(self.timeout);
            if now < connect_by && !cx.links.is_reachable() {
                return Some(self.deadline.min(connect_by));
            }
            self.connect_by = None;
        }
        Some(self.deadline)
    }
}
