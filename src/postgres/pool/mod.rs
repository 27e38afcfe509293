//! What a handle shares with its requests and guards: the background thread and its sessions.
//!
//! Invariant: an idle session holds no lock. A session whose state is uncertain is closed.

mod cleanups;
mod logins;
mod own_thread;
pub(super) mod queue;
pub(super) mod registry;

use super::fault::{Consequence, consequence, with_timeout};
use super::key::LockId;
use super::limit::callers::{Callers, Nesting};
use super::limit::{Limit, Slot};
use super::session::connect::Connector;
use super::session::stamp::{Claim, Stamps};
use super::session::{Holder, RESPONSE_TIMEOUT, Session};
use crate::answer::{Answer, MasterAnswer};
use crate::error::names::Resources;
use crate::error::{Error, ErrorKind};
use crate::master::{Fault, FaultKind, Reason};
use crate::quorum::Moment;
use crate::sys::drop_wait::DropWait;
use crate::sys::{clock, lock, process};
use crate::telemetry::{MasterHealth, Telemetry};
use cleanups::Cleanups;
use futures_util::FutureExt;
use logins::Logins;
use own_thread::OwnThread;
use queue::WaitQueues;
use registry::Registry;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{SetOnce, oneshot};
use tokio::time::{sleep, timeout};

/// The idle sessions that outlast a burst by default; kept small because a server has few connections.
pub(super) const DEFAULT_MAX_IDLE: usize = 8;
/// How long the others stay open.
const SURPLUS_IDLE: Duration = Duration::from_millis(500);
/// How often idle sessions are closed, watchdogs start, and a queue that stands still gets another connection.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// The limit until the server has been reached: enough to try, and within that of a small server.
const INITIAL_LIMIT: usize = 8;

/// A session that holds no lock, and whether it is a reused one.
type Checkout = Result<(Arc<Session>, bool), Fault>;

/// What simultaneous first tries must have in common to take turns and share an answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FirstTry {
    pub(super) id: LockId,
    pub(super) shared: bool,
    pub(super) fenced: bool,
    pub(super) is_nested: bool,
    /// It has run out of patience, and passes the tries that have not.
    pub(super) is_urgent: bool,
}

pub(super) struct Pool {
    pub(super) address: Arc<str>,
    pub(super) prefix: Vec<u8>,
    /// The requests that wait for a lock. Only the head waits on the server, and publishes its answers.
    pub(super) queues: WaitQueues<LockId, (Moment, Answer)>,
    /// The first tries at a lock, with the latest answer and when it was true.
    pub(super) first_tries: WaitQueues<FirstTry, (Moment, Answer)>,
    /// The lookups of a lock's holders, with the latest result and when it arrived.
    lookups: WaitQueues<LockId, (Moment, Vec<Holder>)>,
    pub(super) telemetry: Arc<Telemetry>,
    pub(super) registry: Registry,
    pub(super) callers: Callers,
    pub(super) limit: Arc<Limit>,
    pub(super) has_explicit_limit: bool,
    has_exceeded_limit: AtomicBool,
    /// Held by the one inspection that may exceed the limit.
    inspection: tokio::sync::Mutex<()>,
    /// No synchronous standby confirmed the latest fencing token.
    pub(super) lacks_standby: AtomicBool,
    /// It has had a session, which only a primary gives.
    knows_primary: AtomicBool,
    /// The shortest time in which a session was opened. Longer ones reflect load, not distance.
    connect_time: Mutex<Option<Duration>>,
    latest_stall: Mutex<Option<Fault>>,
    health: Mutex<MasterHealth>,
    connector: Arc<Connector>,
    stamps: Stamps,
    /// Idle sessions with the time of their last use, oldest first.
    idle: Mutex<Vec<(Moment, Arc<Session>)>>,
    /// Requests join while `idle` is locked and empty, so none waits beside an idle session.
    logins: Mutex<Logins<Checkout>>,
    idle_timeout: Duration,
    max_idle: usize,
    cleanups: Cleanups,
    closed: SetOnce<()>,
    pub(super) drop_wait: DropWait,
    process: u32,
    thread: OwnThread,
}

impl Pool {
    pub(super) fn start(
        connector: Connector,
        prefix: Vec<u8>,
        idle_timeout: Duration,
        max_idle: usize,
        limit: Option<usize>,
    ) -> Result<Arc<Self>, Error> {
        let address: Arc<str> = connector.address().into();
        let telemetry = Telemetry::new([Arc::clone(&address)]);
        let pool = Self {
            health: MasterHealth::new(&telemetry, 0).into(),
            telemetry,
            address,
            prefix,
            queues: WaitQueues::default(),
            first_tries: WaitQueues::default(),
            lookups: WaitQueues::default(),
            registry: Registry::default(),
            callers: Callers::new(),
            connector: Arc::new(connector),
            stamps: Stamps::default(),
            limit: Limit::new(limit.unwrap_or(INITIAL_LIMIT)),
            has_explicit_limit: limit.is_some(),
            has_exceeded_limit: AtomicBool::new(false),
            inspection: tokio::sync::Mutex::default(),
            lacks_standby: AtomicBool::new(false),
            knows_primary: AtomicBool::new(false),
            connect_time: Mutex::default(),
            latest_stall: Mutex::default(),
            idle: Mutex::default(),
            logins: Mutex::default(),
            idle_timeout,
            max_idle,
            cleanups: Cleanups::default(),
            closed: SetOnce::new(),
            drop_wait: DropWait::default(),
            process: process::id(),
            thread: OwnThread::start("quorumlock-pg")?,
        };
        pool.drop_wait.set_sender(pool.thread.id);
        let pool = Arc::new(pool);
        pool.spawn(maintain(Arc::downgrade(&pool)));
        Ok(pool)
    }

    /// A forked child has no background thread, and must not touch its parent's sessions.
    pub(super) fn is_forked(&self) -> bool {
        process::id() != self.process
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.is_forked() {
            Err(Error::closed(
                "this process is a fork of the one that built the handle",
            ))
        } else if self.closed.initialized() {
            Err(was_closed())
        } else {
            Ok(())
        }
    }

    /// Completes when the handle is closed.
    pub(super) async fn closed(&self) -> Error {
        self.closed.wait().await;
        was_closed()
    }

    pub(super) fn connect_time(&self) -> Duration {
        lock(&self.connect_time).unwrap_or_default()
    }

    pub(super) fn judge(&self, fault: &Fault) -> Consequence {
        consequence(fault, self.knows_primary.load(Ordering::Relaxed))
    }

    /// The fault of the latest login, if its TLS handshake stalled.
    ///
    /// A wait that is shorter than the connect timeout ends before its own login can find that out.
    pub(super) fn latest_stall(&self) -> Option<Fault> {
        lock(&self.latest_stall).clone()
    }

    /// Names the credentials provider, if logins cannot go on until it answers.
    pub(super) fn awaited_provider(&self) -> Option<Fault> {
        self.connector.credentials.as_ref()?.awaited_provider()
    }

    /// Warns once that a lock has exceeded the connection limit.
    pub(super) fn warn_of_excess(&self) {
        if !self.has_exceeded_limit.swap(true, Ordering::Relaxed) {
            #[cfg(feature = "tracing")]
            tracing::warn!(
                target: "quorumlock",
                "exceeding the limit of {} connections to {}: hold fewer locks at once, or raise the limit",
                self.limit.get(),
                self.address
            );
        }
    }

    /// In a forked child there are none, and their mutex may be locked for ever.
    pub(super) fn take_notices(&self) -> Vec<String> {
        match self.is_forked() {
            true => Vec::new(),
            false => self.telemetry.take_notices(),
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.thread.runtime().spawn(task);
    }

    pub(super) fn start_watchdogs(&self) {
        self.registry.watch_new();
    }

    /// Takes in whether the server answered an attempt.
    pub(super) fn record_health(&self, fault: Option<&Fault>) {
        use FaultKind::{Auth, ConnectionLost, Loading, Terminated, Timeout, Unreachable};
        let mut health = lock(&self.health);
        match fault {
            Some(fault) => match fault.kind() {
                Auth | ConnectionLost | Loading | Terminated | Timeout | Unreachable => {
                    health.handle_unreachable(fault);
                }
                // The connection limit says nothing about the server.
                FaultKind::Unresponsive => {}
                _ => health.handle_rejection(fault),
            },
            None => {
                health.handle_reachable();
                health.handle_vote(true);
            }
        }
    }

    /// Returns an idle session, or else the first that comes free or is opened.
    pub(super) async fn checkout(self: &Arc<Self>, slot: Slot) -> Checkout {
        let (login, receiver) = {
            let mut idle = lock(&self.idle);
            while let Some((_, session)) = idle.pop() {
                if session.end_cause().is_none() {
                    *lock(&session.slot) = Some(slot);
                    return Ok((session, true));
                }
            }
            let (sender, receiver) = oneshot::channel();
            (lock(&self.logins).join(sender, clock::now()), receiver)
        };
        match login {
            Some(login) => self.spawn_login(login, slot),
            // The spare login has a slot already.
            None => drop(slot),
        }
        let mut delivery = Delivery {
            pool: self,
            receiver,
        };
        let result = (&mut delivery.receiver).await;
        result.map_err(|_| Fault::new(FaultKind::ConnectionLost))?
    }

    fn spawn_login(self: &Arc<Self>, login: u64, slot: Slot) {
        let (pool, connector) = (Arc::downgrade(self), Arc::clone(&self.connector));
        self.spawn(async move {
            let began = clock::now();
            // The request must hear of a panic too, or it would wait for this login for ever.
            let result = AssertUnwindSafe(connector.connect()).catch_unwind().await;
            let result = result.unwrap_or_else(|_| Err(Fault::new(FaultKind::ConnectionLost)));
            let Some(pool) = pool.upgrade() else { return };
            if result.is_err() {
                lock(&pool.health).count_failed_connect();
            }
            let is_stall = |fault: &&Fault| Reason::of(fault) == Some(Reason::StalledTls);
            *lock(&pool.latest_stall) = result.as_ref().err().filter(is_stall).cloned();

            let took = clock::now().since(began);
            let result = result.map(|session| (pool.adopt(session, slot, took), false));
            let request = lock(&pool.logins).finish(login);
            let unclaimed = match request {
                Some(request) => request.send(result).err(),
                None => Some(result),
            };
            if let Some(Ok((session, _))) = unclaimed {
                pool.checkin(session);
            }
        });
    }

    /// Takes in a new session, and what it shows about the server.
    fn adopt(self: &Arc<Self>, session: Session, slot: Slot, took: Duration) -> Arc<Session> {
        if !self.has_explicit_limit {
            self.limit
                .set_default(session.max_connections, session.unreserved_connections);
        }
        self.report_refusals();

        *lock(&session.slot) = Some(slot);
        self.knows_primary.store(true, Ordering::Relaxed);
        let mut shortest = lock(&self.connect_time);
        *shortest = Some(shortest.unwrap_or(took).min(took));
        // A lock whose session ends must not wait for the next tick to report it.
        let (pool, ended) = (Arc::downgrade(self), session.ended());
        self.spawn(async move {
            ended.await;
            if let Some(pool) = pool.upgrade() {
                pool.start_watchdogs();
            }
        });
        Arc::new(session)
    }

    fn report_refusals(&self) {
        for notice in self.connector.checks.notices(&self.address) {
            self.telemetry.notice(notice);
        }
    }

    /// Sends a stamp if a lease that counts from `since` needs one, and no other session is sending one.
    ///
    /// It shares the round trip of the lease's own statement, which [`await_stamp`](Self::await_stamp) follows.
    pub(super) async fn try_stamp(&self, session: &Session, since: Moment) -> Result<(), Fault> {
        if self.lacks_stamp(session, since)
            && let Some(claim) = self.stamps.try_claim(since)
        {
            // Boxed to keep the futures of an uncontended lock small.
            Box::pin(self.send_stamp(session, claim)).await?;
        }
        Ok(())
    }

    /// Completes once a stamp covers such a lease. After a wait, it uses `session` only if that `is_ours`.
    pub(super) async fn await_stamp(
        &self,
        session: &Session,
        since: Moment,
        ttl: Duration,
        is_ours: impl Fn() -> bool,
    ) -> Result<(), Fault> {
        if !self.lacks_stamp(session, since) {
            return Ok(());
        }

        match Box::pin(self.stamps.claim(since, ttl)).await {
            None => Ok(()),
            Some(claim) if is_ours() => Box::pin(self.send_stamp(session, claim)).await,
            Some(_) => Err(Fault::new(FaultKind::ConnectionLost)),
        }
    }

    fn lacks_stamp(&self, session: &Session, since: Moment) -> bool {
        session.needs_stamps && !self.stamps.covers(since)
    }

    async fn send_stamp(&self, session: &Session, claim: Claim<'_>) -> Result<(), Fault> {
        let result = claim.send(session, &self.connector.checks).await;
        self.report_refusals();
        result
    }

    /// Passes on a session that holds no lock, keeps it for reuse, or closes it.
    pub(super) fn checkin(&self, session: Arc<Session>) {
        let mut idle = lock(&self.idle);
        let is_closed = lock(&session.slot).is_none();
        if is_closed || self.idle_timeout.is_zero() || self.closed.initialized() {
            return session.close();
        }
        while let Some(request) = lock(&self.logins).take_oldest() {
            if request.send(Ok((Arc::clone(&session), true))).is_ok() {
                return;
            }
        }
        let slot = lock(&session.slot).take();
        idle.push((clock::now(), session));
        // The slot is freed last, so that the request that gets it finds the session.
        drop((idle, slot));
    }

    /// Closes expired sessions, and clears the labels of those that became idle since `last_sweep`.
    /// Doing that in each release would be wasted on a session that is reused at once. Returns the time.
    fn sweep(&self, last_sweep: Moment) -> Moment {
        let (mut idle, now) = (lock(&self.idle), clock::now());
        let older_than = |age| idle.partition_point(|(since, _)| now.since(*since) >= age);
        let surplus = older_than(SURPLUS_IDLE).min(idle.len().saturating_sub(self.max_idle));
        let expired = older_than(self.idle_timeout).max(surplus);
        for (_, session) in idle.drain(..expired) {
            session.close();
        }
        for (_, session) in idle.iter().filter(|(since, _)| *since >= last_sweep) {
            session.clear_label();
        }
        now
    }

    /// If `fault` indicates a dead connection, closes all idle ones too and returns `true`.
    /// After a failover, each would otherwise cost a timeout.
    pub(super) fn discard_idle_after(&self, fault: &Fault) -> bool {
        use FaultKind::{ConnectionLost, Terminated, Timeout};
        let is_dead = matches!(fault.kind(), ConnectionLost | Terminated | Timeout);
        if is_dead {
            self.discard_idle();
        }
        is_dead
    }

    fn discard_idle(&self) {
        for (_, session) in lock(&self.idle).drain(..) {
            session.close();
        }
    }

    /// Runs a task that releases `id`. [`close`](Self::close) and new requests for `id` wait for it.
    pub(super) fn spawn_cleanup(
        self: &Arc<Self>,
        id: LockId,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.cleanups.begin(id);
        // This reference keeps the thread alive after the last handle is dropped.
        let pool = Arc::clone(self);
        self.spawn(task.map(move |()| pool.cleanups.finish(id)));
    }

    /// Waits until no cleanup of this handle could make the server deny `id`.
    pub(super) async fn cleaned_up(&self, id: LockId) {
        self.cleanups.wait_until(|all| !all.contains(&id)).await;
    }

    /// Cleans up a session that was interrupted while requesting `id`, and may yet be granted it.
    pub(super) fn abandon(self: &Arc<Self>, session: Arc<Session>, id: LockId, may_block: bool) {
        let pool = Arc::clone(self);
        self.spawn_cleanup(id, async move {
            let release = async {
                // A waiting backend notices a closed connection only once a second, if at all.
                if may_block && session.end_cause().is_none() {
                    pool.connector.cancel(&session).await.unwrap_or(());
                }
                // A late cancellation can hit the first try.
                session.unlock_all().await.is_ok() || session.unlock_all().await.is_ok()
            };
            // It could also hit the next user of the session.
            match timeout(RESPONSE_TIMEOUT, release).await {
                Ok(true) if !may_block => pool.checkin(session),
                _ => session.close(),
            }
        });
    }

    /// Runs a query that takes no lock. At the limit, such queries share one further session.
    pub(super) async fn inspect<T, F>(
        self: &Arc<Self>,
        query: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        loop {
            let (_turn, slot) = match self.limit.slot(Nesting::default()).now_or_never() {
                Some(slot) => (None, slot),
                None => {
                    let turn = with_timeout(RESPONSE_TIMEOUT, self.inspection.lock().map(Ok));
                    (Some(turn.await?), self.limit.exceed())
                }
            };
            let (session, reused) = self.checkout(slot).await?;
            match with_timeout(RESPONSE_TIMEOUT, query(Arc::clone(&session))).await {
                Err(fault) if reused && self.discard_idle_after(&fault) => session.close(),
                Err(fault) if fault.kind() != FaultKind::NoPermission => {
                    session.close();
                    return Err(fault);
                }
                result => {
                    self.checkin(session);
                    return result;
                }
            }
        }
    }

    pub(super) async fn holders(self: &Arc<Self>, id: LockId) -> Result<Vec<Holder>, Fault> {
        let read = |session: Arc<Session>| async move {
            let end = session.quarantined_until;
            let quarantine = clock::now().until(end);
            Ok((session.holders(id).await?, quarantine, end))
        };
        let (holders, quarantine, end) = self.inspect(read).await?;
        if holders.is_empty() && !quarantine.is_zero() {
            let detail = format!("a holder may work on for another {quarantine:.1?}");
            return Err(Fault::quarantined(None, end, &detail));
        }
        Ok(holders)
    }

    /// The holders for an error message; empty if unknown. Simultaneous calls share one query.
    pub(super) async fn recent_holders(self: &Arc<Self>, id: LockId) -> Vec<Holder> {
        let began = clock::now();
        let turn = self.lookups.enter(id).await;
        if let Some((_, holders)) = turn.inherited().filter(|(at, _)| *at >= began) {
            return holders;
        }
        let holders = self.holders(id).await.unwrap_or_default();
        turn.publish((clock::now(), holders.clone()));
        holders
    }

    /// Refuses new locks and waits for cleanups; returns how many are unfinished.
    pub(super) async fn close(&self, limit: Duration) -> usize {
        let deadline = clock::now().plus(limit);
        self.closed.set(()).unwrap_or(());
        self.discard_idle();
        let finished = self.cleanups.wait_until(<[_]>::is_empty);
        timeout(limit, finished).await.unwrap_or(());
        self.telemetry.emitted(clock::now().until(deadline)).await;
        self.cleanups.count()
    }

    /// Blocks a guard's `drop` briefly for the releases in flight, if the handle is closed.
    pub(super) fn wait_if_closed(&self) {
        if self.closed.initialized() {
            let finished = self.cleanups.wait_until(<[_]>::is_empty);
            self.drop_wait.wait(self.registry.is_empty(), finished);
        }
    }

    /// The error for the server's `answer`. A grant is an error only if it came too late.
    pub(super) fn error(&self, resource: &Resources, answer: Answer) -> Error {
        let kind = match &answer {
            Answer::Failed(fault) => self.judge(fault).kind,
            Answer::Denied => ErrorKind::Held,
            Answer::Granted | Answer::Unanswered => ErrorKind::TooSlow,
        };
        Error::of_masters(
            kind,
            resource.clone(),
            vec![MasterAnswer::lone(&self.address, answer)],
        )
    }
}

/// Returns a session to the pool if its request is cancelled just as it arrives.
struct Delivery<'a> {
    pool: &'a Pool,
    receiver: oneshot::Receiver<Checkout>,
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        self.receiver.close();
        if let Ok(Ok((session, _))) = self.receiver.try_recv()
            && !self.pool.is_forked()
        {
            self.pool.checkin(session);
        }
    }
}

fn was_closed() -> Error {
    Error::closed("the handle was closed")
}

async fn maintain(pool: Weak<Pool>) {
    let mut last_sweep = Moment::ZERO;
    loop {
        sleep(TICK).await;
        let Some(pool) = pool.upgrade() else { return };
        last_sweep = pool.sweep(last_sweep);
        pool.limit.tick(TICK);
        pool.start_watchdogs();
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
