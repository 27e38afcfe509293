//! One attempt: getting a session, locking in it, and drawing the fencing token.
//!
//! Invariant: an attempt that fails or is cancelled leaves no lock on the server.

use super::{Acquisition, Bounds, GRACE, MAX_TTL, Yielded, late_request};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{bad_setting, with_timeout};
use crate::postgres::key::LockId;
use crate::postgres::limit::Slot;
use crate::postgres::limit::places::Successor;
use crate::postgres::lock::fence;
use crate::postgres::lock::state::LockState;
use crate::postgres::pool::Pool;
use crate::postgres::session::{RESPONSE_TIMEOUT, Session};
use crate::quorum::{Drift, Fence, Hold, Lease, Moment};
use crate::sys::{clock, lock, random};
use crate::telemetry::HoldTrace;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{sleep, timeout};

/// The minimum and maximum time that one statement waits for the lock. In between, it waits as long as
/// the acquisition has lasted so far. A long statement's snapshot blocks `VACUUM` and
/// `CREATE INDEX CONCURRENTLY`, but ending it forfeits the position in the server's queue.
const STATEMENT_WAIT: Bounds = Bounds {
    min: Duration::from_secs(1),
    max: Duration::from_secs(60),
};
/// The same for a writer behind readers, whose position is all that keeps later readers out.
const WRITER_WAIT: Bounds = Bounds {
    min: Duration::from_secs(600),
    max: Duration::from_secs(86_400),
};
/// The longest time between two looks of such a writer, each of which takes a connection.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// When a waiter starts to make room for others: just after its first statement would have ended.
const LONG_WAIT: Duration = STATEMENT_WAIT.min.saturating_add(GRACE);
/// The remedy for a request that got no connection.
const FEWER_JOBS: &str = "hint: run fewer jobs at once, with a semaphore outside their first lock; \
    see \"Nested locks\" in docs/postgres.md";

impl Acquisition<'_> {
    /// Requests the lock in a pooled session, and in a new one if that turns out to be dead.
    pub(super) async fn request_lock(&self, blocking: bool) -> Result<Option<LockState>, Fault> {
        let (pool, id) = (self.pool, self.key.id);
        loop {
            let (session, reused) = match self.checkout(blocking).await {
                Err(fault) if fault.kind() == FaultKind::Unresponsive && self.is_own() => {
                    return Ok(None);
                }
                result => result?,
            };
            let lease = self
                .lease_on(&session)
                .inspect_err(|_| pool.checkin(Arc::clone(&session)))?;
            let mut rollback = Rollback {
                pool,
                session: Some(Arc::clone(&session)),
                id,
                may_block: blocking || self.request.fenced,
            };
            let asked = clock::now();
            let sent = match self.lock(&session, lease, blocking).await {
                Ok(Locked::Since(sent)) => sent,
                Ok(Locked::Interrupted(fault)) => return fault.map_or(Ok(None), Err),
                Ok(Locked::No) => {
                    rollback.checkin();
                    return Ok(None);
                }
                Err(fault) => {
                    // A timeout that the deadline has cut short is no evidence of a dead connection.
                    let has_time = !self.time_left().is_zero();
                    let is_evidence = has_time || clock::now().since(asked) >= RESPONSE_TIMEOUT;
                    if is_evidence && pool.discard_idle_after(&fault) && reused && has_time {
                        session.close();
                        continue;
                    }
                    return Err(self.roll_back(rollback, fault).await);
                }
            };
            let mut fence = None;
            if self.request.fenced {
                // A failure here is not retried in another session: this one holds the lock.
                match self.next_fence(&session).await {
                    Ok(next) => fence = Some(next),
                    Err(fault) => return Err(self.roll_back(rollback, fault).await),
                }
            }
            rollback.session = None;
            return Ok(Some(self.state(session, lease, sent, fence)));
        }
    }

    /// If only the standby failed, the lock is free again before the caller learns of it.
    async fn roll_back(&self, rollback: Rollback<'_>, fault: Fault) -> Fault {
        if fault.kind() == FaultKind::Unconfirmed
            && let Some(session) = &rollback.session
            && with_timeout(GRACE, session.unlock_all()).await.is_ok()
        {
            rollback.checkin();
        }
        fault
    }

    async fn checkout(&self, blocking: bool) -> Result<(Arc<Session>, bool), Fault> {
        // Time that is lost from here on is lost to other requests, or to the server.
        let is_late = self.is_late();
        let timed_out = || match self.pool.latest_stall() {
            _ if is_late => late_request(),
            Some(stall) => stall.followed_by("the next login outlasted the wait"),
            None => Fault::new(FaultKind::Timeout),
        };

        let checkout = async {
            if !blocking {
                self.pool.cleaned_up(self.key.id).await;
            }
            let slot = self.slot().await?;
            // A whole crowd can get here at once, too late to use the logins that it would start.
            if self.time_left_with_grace().is_zero() {
                return Err(timed_out());
            }
            self.pool.checkout(slot).await
        };
        let result = timeout(self.time_left_with_grace(), checkout).await;
        let result =
            result.unwrap_or_else(|_| Err(self.pool.awaited_provider().unwrap_or_else(timed_out)));

        // A stated limit refuses the request itself. A default one gives way, until the server refuses.
        result.map_err(|fault| {
            match fault.kind() == FaultKind::Unresponsive || fault.is_server_full {
                true => fault.followed_by(FEWER_JOBS),
                false => fault,
            }
        })
    }

    /// Queues for a connection for as long as the request can afford.
    async fn slot(&self) -> Result<Slot, Fault> {
        let (pool, limit) = (self.pool, &self.pool.limit);
        // The last retries of a crowd come all at once, and are not worth a connection each.
        let may_exceed =
            !pool.has_explicit_limit && (!self.is_waiting || self.time_left() >= GRACE);
        let patience = match may_exceed || self.request.wait.is_zero() {
            true => self.patience(),
            false => self.time_left(),
        };
        match timeout(patience, limit.slot(self.pending.nesting)).await {
            Ok(slot) if !limit.is_raised() => Ok(slot),
            Err(_) if !may_exceed => Err(Fault::with_detail(
                FaultKind::Unresponsive,
                format!(
                    "this handle's connection_limit of {} is reached",
                    limit.get()
                ),
            )),
            slot => {
                pool.warn_of_excess();
                Ok(slot.unwrap_or_else(|_| limit.exceed()))
            }
        }
    }

    /// Applies the server's restart quarantine and TTL limit.
    fn lease_on(&self, session: &Session) -> Result<Lease, Fault> {
        let quarantine = clock::now().until(session.quarantined_until);
        if !quarantine.is_zero() {
            let detail = format!(
                "locks are available again in {quarantine:.1?}; see quorumlock.longest_ttl"
            );
            return Err(Fault::quarantined(None, session.quarantined_until, &detail));
        }
        // A limit of zero makes no valid lease, and means that there is no limit.
        let limited = Lease::new(
            self.lease.ttl().min(session.max_ttl),
            Drift::default(),
            MAX_TTL,
        );
        let lease = limited.unwrap_or(self.lease);
        let (wanted, possible) = (self.request.min_validity, lease.max_validity());
        if possible <= wanted {
            return Err(bad_setting(format!(
                "quorumlock.longest_ttl limits the validity to {possible:?}, but {wanted:?} is required"
            )));
        }
        Ok(lease)
    }

    async fn lock(&self, session: &Session, lease: Lease, blocking: bool) -> Result<Locked, Fault> {
        // While no token can be issued, taking the lock would only keep others out.
        if self.request.fenced && self.pool.lacks_standby.load(Ordering::Relaxed) {
            self.next_fence(session).await?;
        }

        // These share a round trip with the try, so that a poll keeps its connection no longer.
        let look = async {
            let places = &self.pool.limit.places;
            match self.is_waiting && places.is_look_due(self.key.id, clock::now()) {
                true => Box::pin(self.observe_holders(session)).await,
                false => Ok(()),
            }
        };
        let prepare = async { tokio::try_join!(biased; session.set_ttl(lease.ttl()), look) };
        if blocking {
            self.query(prepare).await?;
            return Box::pin(self.wait_on_server(session, lease)).await;
        }
        let sent = clock::now();
        let try_lock = self.query(async {
            let try_lock = session.try_lock(&self.key, self.request.shared);
            Ok(tokio::try_join!(biased; prepare, try_lock)?.1)
        });
        self.with_stamp(session, lease, sent, try_lock).await
    }

    /// Sends `statement`, which says whether the lock is ours, and then any stamp that its lease needs.
    async fn with_stamp(
        &self,
        session: &Session,
        lease: Lease,
        sent: Moment,
        statement: impl Future<Output = Result<bool, Fault>>,
    ) -> Result<Locked, Fault> {
        let locked = |is_granted| match is_granted {
            true => Locked::Since(sent),
            false => Locked::No,
        };

        // A fenced lock needs no stamp, since it commits its token.
        if self.request.fenced {
            return statement.await.map(locked);
        }

        let stamped = async {
            let stamp = self.pool.try_stamp(session, sent);
            let (is_granted, ()) = tokio::try_join!(biased; statement, stamp)?;
            if is_granted {
                let pool = self.pool;
                pool.await_stamp(session, sent, lease.ttl(), || true)
                    .await?;
            }
            Ok(locked(is_granted))
        };

        // A commit waits for the disk, so a slow one is no sign of a dead connection.
        self.query_within(RESPONSE_TIMEOUT.max(lease.ttl() / 2), stamped)
            .await
    }

    async fn wait_on_server(&self, session: &Session, lease: Lease) -> Result<Locked, Fault> {
        let within = |bounds: Bounds| bounds.clamp(self.waited()).min(self.time_left());
        let (limit, behind_readers) = (within(STATEMENT_WAIT), within(WRITER_WAIT));
        let behind_readers =
            Some(behind_readers).filter(|longer| *longer > limit && !self.request.shared);
        let statement = session.lock(&self.key, self.request.shared, limit, behind_readers);
        let statement = with_timeout(behind_readers.unwrap_or(limit) + GRACE, statement);
        let is_granted = tokio::select! {
            biased;
            is_granted = statement => is_granted?,
            result = self.must_leave(session, behind_readers.and(Some(limit))) => {
                return Ok(Locked::Interrupted(result.err()));
            }
        };
        if !is_granted {
            // A delayed backend can be granted the lock and still report a timeout.
            return self.query(session.unlock_all()).await.map(|()| Locked::No);
        }
        // When the grant happened is unknown, so the lease starts with a new round trip.
        let sent = clock::now();
        let confirm = self.query(async { session.ping().await.map(|_| true) });
        self.with_stamp(session, lease, sent, confirm).await
    }

    /// Completes when another request needs the connection, another wait needs the place, or a writer's
    /// statement outlasts its ordinary limit. A writer stays while it keeps readers out and blocks nothing else.
    async fn must_leave(
        &self,
        session: &Session,
        writer_limit: Option<Duration>,
    ) -> Result<(), Fault> {
        let began = clock::now();
        let mut next_look = writer_limit.map_or(Moment::MAX, |limit| began.plus(limit + GRACE));
        let mut has_stayed = false;

        loop {
            sleep(if has_stayed {
                STATEMENT_WAIT.min
            } else {
                GRACE
            })
            .await;
            let now = clock::now();
            let lasted = now.since(began);

            // A writer that was allowed to stay keeps its place, so no successor is sought for it.
            let successor = match !has_stayed && self.waited() >= LONG_WAIT {
                true => self.find_successor().await,
                false => None,
            };
            let is_needed = lasted >= LONG_WAIT && self.pool.limit.has_queue();
            let is_wanted = is_needed || successor.is_some();
            if now < next_look && !is_wanted {
                continue;
            }

            // Leaving would let later readers pass a writer, so first look at what it waits for.
            next_look = now.plus(LOOK_EVERY.min(lasted / 2));
            has_stayed = match self.may_stay(session, is_wanted).await {
                Err(fault) if fault.kind() == FaultKind::NoPermission => false,
                // A full server says nothing about the waiting session, which keeps an ordinary limit.
                Err(fault) if fault.is_server_full => !is_needed && lasted < STATEMENT_WAIT.max,
                result => result?,
            };

            // `pass_on` hands over what was given up, once the statement has been cancelled.
            if !has_stayed {
                *lock(&self.yielded) = match successor {
                    Some(successor) => Some(Yielded::Place(successor)),
                    None => is_needed.then_some(Yielded::Connection),
                };
                return Ok(());
            }
        }
    }

    /// Picks the waiter that displaces this one, after a look at whether this lock has moved.
    async fn find_successor(&self) -> Option<Successor> {
        let places = &self.pool.limit.places;
        if !places.is_challenged(self.key.id, clock::now()) {
            return None;
        }

        // Without that look, there is no evidence against this wait.
        let look = |other: Arc<Session>| async move { self.observe_holders(&other).await };
        self.pool.inspect(look).await.ok()?;
        places.successor(self.key.id, clock::now())
    }

    async fn observe_holders(&self, session: &Session) -> Result<(), Fault> {
        if let Some(holders) = session.holder_pids(self.key.id).await? {
            let places = &self.pool.limit.places;
            places.observe(self.key.id, holders, clock::now());
        }
        Ok(())
    }

    /// Asks through a second connection, which a waiting process keeps only if another request wants one.
    async fn may_stay(&self, session: &Session, is_wanted: bool) -> Result<bool, Fault> {
        let (id, pid) = (self.key.id, session.pid);
        let look = |other: Arc<Session>| async move {
            let result = other.may_stay(id, pid).await;
            if result.is_ok() && !is_wanted {
                other.close();
            }
            result
        };
        Ok(!self.request.shared && self.pool.inspect(look).await?)
    }

    async fn next_fence(&self, session: &Session) -> Result<Fence, Fault> {
        let limit = self.time_left().saturating_add(GRACE).min(RESPONSE_TIMEOUT);
        let fence = with_timeout(limit + GRACE, Box::pin(fence::next(session, limit))).await;
        let is_unconfirmed = matches!(&fence, Err(fault) if fault.kind() == FaultKind::Unconfirmed);
        self.pool
            .lacks_standby
            .store(is_unconfirmed, Ordering::Relaxed);
        fence
    }

    fn state(
        &self,
        session: Arc<Session>,
        lease: Lease,
        sent: Moment,
        fence: Option<Fence>,
    ) -> LockState {
        let (request, now) = (self.request, clock::now());
        LockState {
            pool: Arc::clone(self.pool),
            session,
            caller: self.pending.caller.clone(),
            id: self.key.id,
            shared: request.shared,
            resources: self.resource.clone(),
            token: random::token(),
            fence,
            lease,
            hold: Hold::begin(lease, lease.valid_until(sent), true, request.max_hold, now).into(),
            extension_fault: None.into(),
            trace: HoldTrace::new(
                &self.pool.telemetry,
                self.resource.clone(),
                lease.ttl(),
                now,
            ),
            changes: Notify::new(),
            released: SetOnce::new(),
        }
    }
}

enum Locked {
    /// The lease counts from this moment.
    Since(Moment),
    No,
    /// The statement is still waiting, and must be cancelled. A fault is that of another session.
    Interrupted(Option<Fault>),
}

/// Abandons the session when an attempt fails or is cancelled, so that it keeps no lock.
struct Rollback<'a> {
    pool: &'a Arc<Pool>,
    session: Option<Arc<Session>>,
    id: LockId,
    /// The backend may be waiting for the lock or for a standby.
    may_block: bool,
}

impl Rollback<'_> {
    /// The session is known to hold no lock.
    fn checkin(mut self) {
        if let Some(session) = self.session.take() {
            self.pool.checkin(session);
        }
    }
}

impl Drop for Rollback<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session.take().filter(|_| !self.pool.is_forked()) {
            self.pool.abandon(session, self.id, self.may_block);
        }
    }
}
