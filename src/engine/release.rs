//! Runs one [`ReleaseRound`] (R21, R22), and waits for pending cleanup at shutdown.

use super::batch::Replay;
use super::replies::{Replies, Reply, answers};
use super::{Claim, Core, Engine, LockState};
use crate::answer::Answer;
use crate::error::Error;
use crate::master::{NotifyMode, parse};
use crate::quorum::{Deletion, Moment, ReleaseOutcome, ReleaseRound, asked_first};
use crate::sys::clock;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often a drain checks whether the keys that it waits for have expired by themselves.
const EXPIRY_CHECK: Duration = Duration::from_millis(100);

/// The cleanup that [`close`](crate::Redlock::close) could not finish in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "locks with pending cleanup may remain until their TTL expires"]
pub struct PendingCleanup {
    deletes: usize,
    raises: usize,
    repairing: bool,
}

impl PendingCleanup {
    /// The unconfirmed releases of a PostgreSQL handle.
    #[cfg(feature = "postgres")]
    pub(crate) fn of_releases(deletes: usize) -> Self {
        Self {
            deletes,
            ..Self::default()
        }
    }

    /// Whether all cleanup finished.
    pub fn is_empty(&self) -> bool {
        self.deletes == 0 && self.raises == 0
    }

    /// The unacknowledged deletes, counted per master. Each may leave a key until its TTL ends.
    ///
    /// Unanswered SETs of a lock that was [handed over](crate::Guard::into_parts) count as well.
    pub fn deletes(&self) -> usize {
        self.deletes
    }

    /// The fencing counters that were not raised, counted per master.
    ///
    /// The fencing tokens are still valid, but survive the data loss of fewer masters.
    pub fn raises(&self) -> usize {
        self.raises
    }

    /// Whether a master's [repair](crate::Redlock::repair_masters) was still running.
    ///
    /// Another client continues it, so it does not affect [`is_empty`](Self::is_empty).
    pub fn is_repairing(&self) -> bool {
        self.repairing
    }
}

/// A release's outcome and, if that is unconfirmed, each master's answer.
type Report = (ReleaseOutcome, Vec<Answer>);

impl LockState {
    /// Ends the hold and queues its deletes, whether or not the returned future is awaited.
    pub(crate) fn release(self: &Arc<Self>) -> impl Future<Output = Result<Report, Error>> + use<> {
        self.end();
        let (caller, report) = oneshot::channel();
        let lock = Arc::clone(self);
        self.core.submit(move |engine| {
            engine.watchdog.remove(&lock);
            let ttl = lock.lease().ttl();
            let replies = engine.send_deletes(&lock.claim, ttl);
            if !caller.is_closed() {
                engine.spawn(async move |engine| {
                    drop(caller.send(engine.confirm(&lock.claim, ttl, replies).await))
                });
            }
        });
        // Only now, so that the next local waiter's SET is queued after the deletes.
        self.leave_queue();
        async { report.await.map_err(|_| Core::failed()) }
    }

    /// Ends the hold without deleting anything, for another process to adopt the lock.
    pub(crate) fn detach(self: &Arc<Self>) {
        self.claim.detached.store(true, Ordering::Relaxed);
        self.end();
        let lock = Arc::clone(self);
        self.core
            .submit(move |engine| engine.watchdog.remove(&lock));
        self.leave_queue();
    }
}

impl Engine {
    /// Releases a lock that this handle does not hold. `ttl` selects the timeout.
    pub(crate) async fn release(self: &Rc<Self>, claim: &Arc<Claim>, ttl: Duration) -> Report {
        let replies = self.send_deletes(claim, ttl);
        self.reachable().await;
        self.confirm(claim, ttl, replies).await
    }

    fn send_deletes(self: &Rc<Self>, claim: &Arc<Claim>, ttl: Duration) -> Replies {
        let (masters, now) = (self.terms.masters, clock::now());
        let mut replies = Replies::new(self.terms.timeout_for(ttl));
        // The master that waiters probe goes first, because its notification wakes them (R13).
        let first = asked_first(claim.keys.first(), self.core.all_masters(), masters).unwrap_or(0);
        for master in (first..masters).chain(0..first) {
            let (connection, responder) = (&self.connections[master], replies.responder());
            match connection.check(Replay::Never) {
                Err(fault) if !claim.written.get().contains(master) => {
                    responder.respond(master, Err(fault))
                }
                _ => connection.delete(claim, NotifyMode::Publish, Some(responder), now),
            }
        }
        self.sync_holder(claim);
        replies
    }

    async fn confirm(&self, claim: &Claim, ttl: Duration, mut replies: Replies) -> Report {
        let mut round = ReleaseRound::begin(&self.terms, ttl, clock::now());
        let (mut faults, mut reply) = (Vec::new(), None);
        loop {
            // This includes what an earlier, cancelled or unconfirmed release has deleted.
            for master in claim.deleted.get().without(round.tally().granted()).iter() {
                round.handle_answer(master, Deletion::Deleted);
            }
            if let Some(Reply { master, result, .. }) = reply {
                let deletion = parse::delete(&result).map_err(|fault| faults.push((master, fault)));
                round.handle_answer(master, deletion.unwrap_or(Deletion::Failed));
            }
            match round.outcome() {
                Some(outcome @ ReleaseOutcome::Unconfirmed) => {
                    return (outcome, answers(round.tally(), &faults, true));
                }
                Some(outcome) => return (outcome, Vec::new()),
                None => reply = replies.next(round.deadline()).await,
            }
            if reply.is_none() {
                round.handle_time(Moment::MAX);
            }
        }
    }

    /// Waits until no cleanup is pending, at most for `limit`, and returns what is left.
    pub(crate) async fn drain(&self, limit: Duration) -> PendingCleanup {
        let deadline = clock::now().plus(limit);
        // Tasks that earlier jobs spawned get to queue their deletes.
        tokio::task::yield_now().await;
        loop {
            let now = clock::now();
            let remaining = PendingCleanup {
                deletes: self
                    .connections
                    .iter()
                    .map(|to| to.pending_cleanup(now))
                    .sum(),
                raises: self.pending_raises.get(),
                repairing: self.repairs.running.get(),
            };
            if remaining.is_empty() && !remaining.repairing && self.pending_advisory.get() == 0
                || now >= deadline
            {
                return remaining;
            }
            super::until(
                deadline.min(now.plus(EXPIRY_CHECK)),
                self.progress.notified(),
            )
            .await;
        }
    }
}
