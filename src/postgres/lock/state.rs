//! The state of one held lock, with its watchdog and release tasks.
//!
//! The server keeps a silent session for one TTL. A successful ping, with a recent stamp, therefore
//! extends the lease as a quorum does on Redis. The same [`Hold`] state machine decides when to ping
//! and when the lock is lost.

use crate::answer::{Answer, MasterAnswer};
use crate::error::Error;
use crate::error::names::Resources;
use crate::lock::Released;
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::with_timeout;
use crate::postgres::key::LockId;
use crate::postgres::limit::callers::Caller;
use crate::postgres::pool::registry::{Entry, Watched};
use crate::postgres::pool::{Pool, TICK};
use crate::postgres::session::{RESPONSE_TIMEOUT, Session};
use crate::quorum::{
    ExtendOutcome, Fence, Hold, HoldAction, Lease, Loss, Moment, ReleaseOutcome, Token,
};
use crate::sys::{clock, lock};
use crate::telemetry::{By, HoldTrace};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, SetOnce, oneshot};
use tokio::time::{sleep, timeout};

/// Timers stop while the host is suspended, so the clock is read at least this often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(in crate::postgres) struct LockState {
    pub(in crate::postgres) pool: Arc<Pool>,
    pub(in crate::postgres) session: Arc<Session>,
    pub(in crate::postgres) caller: Caller,
    pub(in crate::postgres) id: LockId,
    pub(in crate::postgres) shared: bool,
    pub(in crate::postgres) resources: Resources,
    pub(in crate::postgres) token: Token,
    pub(in crate::postgres) fence: Option<Fence>,
    pub(super) lease: Lease,
    pub(in crate::postgres) hold: Mutex<Hold>,
    /// Why the latest extension failed, if it did.
    pub(super) extension_fault: Mutex<Option<Fault>>,
    pub(in crate::postgres) trace: HoldTrace,
    pub(in crate::postgres) changes: Notify,
    pub(in crate::postgres) released: SetOnce<Result<Released, Fault>>,
}

impl Watched for LockState {
    fn start_watchdog(self: Arc<Self>) {
        self.pool.spawn(Arc::clone(&self).watchdog());
    }
}

impl LockState {
    /// Registers the lock with its handle. Most locks end before they need a watchdog, so it starts at
    /// the pool's next tick, unless it has work before then.
    pub(in crate::postgres) fn start(self) -> Arc<Self> {
        let state = Arc::new(self);
        let pool = &state.pool;
        pool.callers.add_lock(&state.caller, state.trace.number());
        pool.registry
            .insert(state.entry(), Arc::<Self>::clone(&state));
        // Checked after registering, so that either this or the pool sees the session end.
        let after_tick = state.current().clone().poll(clock::now().plus(2 * TICK));
        if !matches!(after_tick, HoldAction::WaitUntil(_)) {
            pool.start_watchdogs();
        }
        state
    }

    /// Idempotent.
    fn unregister(&self) {
        let pool = &self.pool;
        pool.registry.remove(self.entry());
        pool.callers.remove_lock(&self.caller, self.trace.number());
    }

    fn entry(&self) -> Entry {
        (self.id, self.shared, self.trace.number())
    }

    /// The lease, brought up to date with the connection and the clock.
    fn current(&self) -> MutexGuard<'_, Hold> {
        let mut hold = lock(&self.hold);
        if self.session.end_cause().is_some() {
            hold.lose(Loss::SessionEnded);
        }
        hold.poll_loss(clock::now());
        hold
    }

    pub(in crate::postgres) fn remaining(&self) -> Duration {
        if self.pool.is_forked() {
            return Duration::ZERO;
        }
        self.current().remaining(clock::now())
    }

    pub(in crate::postgres) fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    pub(in crate::postgres) fn loss(&self) -> Option<Loss> {
        if self.pool.is_forked() {
            return Some(Loss::Forked);
        }
        self.current().loss()
    }

    /// The error that failed the latest extension, or else the one that ended the session.
    pub(in crate::postgres) fn last_answers(&self) -> Vec<MasterAnswer> {
        let ended = match self.loss() {
            Some(Loss::Forked) => return Vec::new(),
            Some(Loss::SessionEnded) => self.session.end_cause(),
            _ => None,
        };
        // A fatal error goes to the statement in flight; the connection then merely closes.
        let fault = lock(&self.extension_fault).clone().or(ended);
        Vec::from_iter(
            fault.map(|fault| MasterAnswer::lone(&self.pool.address, Answer::Failed(fault))),
        )
    }

    pub(super) fn loss_error(&self) -> Option<Error> {
        Some(Error::lost(
            self.loss()?,
            self.resources.clone(),
            self.last_answers(),
        ))
    }

    pub(in crate::postgres) async fn lost(&self) -> Loss {
        loop {
            let changed = self.changes.notified();
            if let Some(loss) = self.loss() {
                return loss;
            }
            changed.await;
        }
    }

    pub(in crate::postgres) async fn changed(&self) {
        let changed = self.changes.notified();
        if self.is_held() {
            changed.await;
        }
    }

    async fn watchdog(self: Arc<Self>) {
        loop {
            let action = self.current().poll(clock::now());
            match action {
                HoldAction::Over => return,
                HoldAction::Extend => {
                    lock(&self.hold).handle_extension_begun();
                    tokio::spawn(Arc::clone(&self).extend());
                }
                HoldAction::WaitUntil(moment) => tokio::select! {
                    () = sleep(clock::now().until(moment).min(CLOCK_CHECK_INTERVAL)) => {}
                    () = self.session.ended() => {}
                    () = self.changed() => {}
                },
                HoldAction::Lose(loss) => {
                    self.unregister();
                    let hold = self.current().clone();
                    self.trace
                        .lost(loss, Some(hold.lose_at()), self.last_answers());
                    self.changes.notify_waiters();
                    // The holder is notified early, and has the rest of the validity to stop.
                    let grace = clock::now().until(hold.valid_until());
                    timeout(grace, self.session.ended()).await.unwrap_or(());
                    return self.session.close();
                }
            }
        }
    }

    /// Turns the watchdog on or off, and waits for one extension, as long as for a release.
    pub(super) async fn renew(self: &Arc<Self>, watchdog: bool, max_hold: Option<Duration>) {
        {
            let mut hold = self.current();
            hold.set_watchdog(watchdog, max_hold, clock::now());
            hold.handle_extension_begun();
        }

        let (state, (done, extended)) = (Arc::clone(self), oneshot::channel::<()>());
        self.pool.spawn(async move {
            Arc::clone(&state).extend().await;

            // A terminated backend fails the ping before its connection is seen to close.
            let fault = lock(&state.extension_fault).as_ref().map(Fault::kind);
            if fault == Some(FaultKind::Terminated) {
                state.session.ended().await;
            }
            drop(done);
        });
        drop(timeout(RESPONSE_TIMEOUT, extended).await);
    }

    /// Needs no timeout: the watchdog or the release closes an unresponsive session.
    async fn extend(self: Arc<Self>) {
        let sent = clock::now();
        let valid_until = self.lease.valid_until(sent);
        let fault = self.heartbeat(sent).await.err();
        let outcome = match fault {
            None => ExtendOutcome::Extended { valid_until },
            Some(_) => ExtendOutcome::Unsure,
        };
        // A closed connection is the session's to report, and may be our own doing after a loss.
        *lock(&self.extension_fault) =
            fault.filter(|fault| fault.kind() != FaultKind::ConnectionLost);
        lock(&self.hold).handle_extension(outcome, clock::now());
        self.trace.extended(outcome, By::Watchdog, self.remaining());
        self.changes.notify_waiters();
    }

    async fn heartbeat(&self, sent: Moment) -> Result<(), Fault> {
        let (pool, session) = (&self.pool, &self.session);
        tokio::try_join!(biased; session.ping(), pool.try_stamp(session, sent))?;

        // After a release, the session may be another lock's.
        let is_ours = || self.is_held();
        pool.await_stamp(session, sent, self.lease.ttl(), is_ours)
            .await
    }

    /// Ends the hold and starts its release, whose result appears in `released`. Idempotent.
    pub(super) fn begin_release(self: &Arc<Self>) {
        // Check and end the hold without unlocking its mutex. Then either the lock is lost and its
        // session gets closed, or it can never be lost and the session is safe to reuse.
        let mut hold = self.current();
        if hold.is_ended() {
            return;
        }
        let loss = hold.loss();
        hold.end();
        drop(hold);
        self.trace.ended(loss);
        self.unregister();
        self.changes.notify_waiters();
        self.pool
            .spawn_cleanup(self.id, Arc::clone(self).release(loss));
    }

    async fn release(self: Arc<Self>, loss: Option<Loss>) {
        let session = &self.session;
        let unlocked = match loss {
            Some(_) => Ok(false),
            None => with_timeout(RESPONSE_TIMEOUT, session.unlock(self.id, self.shared)).await,
        };
        // A terminated backend lost the lock before it could run the statement.
        let terminated = |fault: &Fault| {
            [
                Some(fault.kind()),
                session.end_cause().map(|cause| cause.kind()),
            ]
            .contains(&Some(FaultKind::Terminated))
        };
        let (outcome, result) = match unlocked {
            Ok(true) => (ReleaseOutcome::WasOurs, Ok(Released::WasOurs)),
            Err(fault) if !terminated(&fault) => (ReleaseOutcome::Unconfirmed, Err(fault)),
            _ => (ReleaseOutcome::NoLongerOurs, Ok(Released::NoLongerOurs)),
        };
        match outcome {
            ReleaseOutcome::WasOurs => self.pool.checkin(Arc::clone(session)),
            _ => session.close(),
        }
        if let Err(fault) = &result {
            let answer = MasterAnswer::lone(&self.pool.address, Answer::Failed(fault.clone()));
            self.trace.unconfirmed(vec![answer]);
        }
        self.trace.released(Some(outcome));
        self.released.set(result).unwrap_or(());
    }
}
