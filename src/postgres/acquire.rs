//! One acquisition: a single try, then the local queue, then the server's queue.

use super::fault::{bad_setting, is_permanent, with_timeout};
use super::guard::Guard;
use super::key::{Key, LABEL_PREFIX, LockId, ServerKey};
use super::locked;
use super::pool::Pool;
use super::session::{RESPONSE_TIMEOUT, Session};
use super::state::LockState;
use crate::answer::Answer;
use crate::error::Error;
use crate::lock::OnRefusal;
use crate::master::{Fault, FaultKind, Keys};
use crate::quorum::{AcquireOutcome, BadInput, Drift, Hold, Lease, Moment, Retry};
use crate::sys::{clock, random};
use crate::telemetry::{AcquireTrace, HoldTrace, Votes, long_wait};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{sleep, timeout};

/// Longer TTLs are reduced to this, which keeps TCP keepalive settings within system limits.
const MAX_TTL: Duration = Duration::from_secs(3_600);
/// The minimum and maximum time that one statement waits for the lock. In between, it waits as long as
/// the acquisition has lasted so far. A long statement's snapshot blocks `VACUUM` and
/// `CREATE INDEX CONCURRENTLY`, but ending it forfeits the position in the server's queue.
const STATEMENT_WAIT: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// Lets a very short wait reach a nearby server.
const MIN_TIMEOUT: Duration = Duration::from_millis(10);
/// Time past the deadline for the last response and for identifying the holder.
const GRACE: Duration = Duration::from_millis(250);

/// The options of a [`Lock`](super::Lock).
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) pool: Arc<Pool>,
    pub(super) key: Key,
    pub(super) shared: bool,
    /// An option that was set through [`any`](crate::any), and is refused.
    pub(super) unsupported: Option<&'static str>,
    pub(super) fenced: bool,
    pub(super) ttl: Duration,
    /// Zero tries once; `Duration::MAX` waits indefinitely.
    pub(super) wait: Duration,
    pub(super) min_validity: Duration,
    pub(super) max_hold: Option<Duration>,
    pub(super) on_refusal: Option<OnRefusal>,
}

impl Request {
    pub(super) async fn acquire(self) -> Result<Guard, Error> {
        let resource = Keys::One(self.key.resource());
        let mut trace = AcquireTrace::begin(&self.pool.telemetry, &resource, self.ttl, self.fenced);
        let result = async { Acquisition::new(&self, resource, &mut trace)?.run().await }.await;
        match &result {
            Ok(Guard { state }) => {
                trace.acquired(&state.trace, clock::now().plus(state.remaining()))
            }
            Err(error) => trace.failed(error.kind()),
        }
        result
    }

    fn validate(&self) -> Result<Lease, BadInput> {
        self.key.check(&self.pool.prefix)?;
        if let Some(option) = self.unsupported {
            return Err(super::unsupported(option));
        }
        if self.shared && self.fenced {
            return Err(BadInput::SharedFence);
        }
        let lease = Lease::new(self.ttl.min(MAX_TTL), Drift::default(), MAX_TTL)?;
        let (least, most) = (self.min_validity, lease.max_validity());
        if least >= most {
            return Err(BadInput::ValidityOutOfReach { least, most });
        }
        Ok(lease)
    }
}

struct Acquisition<'a> {
    request: &'a Request,
    pool: &'a Arc<Pool>,
    trace: &'a mut AcquireTrace,
    resource: Keys,
    key: ServerKey,
    lease: Lease,
    began: Moment,
    attempts: u32,
    /// A name collision or a wait for this handle has been logged.
    warned: bool,
    /// The time for the warning about any other long wait has passed.
    is_long: bool,
}

impl<'a> Acquisition<'a> {
    fn new(
        request: &'a Request,
        resource: Keys,
        trace: &'a mut AcquireTrace,
    ) -> Result<Self, Error> {
        request.pool.check_open()?;
        Ok(Self {
            lease: request.validate().map_err(Error::bad_input)?,
            key: request.key.on_server(&request.pool.prefix),
            pool: &request.pool,
            request,
            trace,
            resource,
            began: clock::now(),
            attempts: 0,
            warned: false,
            is_long: false,
        })
    }

    async fn run(mut self) -> Result<Guard, Error> {
        // Only the head of the handle's local queue waits on the server.
        let (mut queue_head, mut last_answer, mut retries) = (None, Answer::Unanswered, 0);
        loop {
            let had_time = self.time_left() >= GRACE;
            let attempt = match queue_head {
                None => self.first_try().await,
                Some(_) => self.attempt(true).await,
            };
            last_answer = match (attempt, last_answer) {
                (Ok(guard), _) => return Ok(guard),
                // A timeout caused by our own deadline says less than the failure before it. It also
                // says less than a denial, unless the server had time to answer.
                (Err(Answer::Failed(fault)), earlier @ (Answer::Failed(_) | Answer::Denied))
                    if self.is_cut_short(&fault)
                        && !(had_time && matches!(earlier, Answer::Denied)) =>
                {
                    earlier
                }
                (Err(answer), _) => answer,
            };
            if self.request.wait.is_zero()
                || matches!(&last_answer, Answer::Failed(fault) if is_permanent(fault))
            {
                return Err(self.explain(last_answer).await);
            }
            if queue_head.is_none() || !self.time_left().is_zero() {
                self.report(&last_answer).await;
            }
            if queue_head.is_none() {
                queue_head = timeout(self.time_left(), self.pool.queues.enter(self.key.id))
                    .await
                    .ok();
            }
            if queue_head.is_none() || self.time_left().is_zero() {
                let waited = self.waited();
                return Err(self
                    .explain(last_answer)
                    .await
                    .gave_up(waited, self.attempts));
            }
            if !matches!(last_answer, Answer::Denied) {
                let backoff = Retry::default().pause(retries, random::draw());
                sleep(backoff.min(self.time_left())).await;
                retries += 1;
            }
        }
    }

    /// Tries without waiting. Simultaneous requests for a lock take turns and share the answers, since
    /// a connection for each would exhaust the server's, and make a busy lock look like an outage.
    async fn first_try(&mut self) -> Result<Guard, Answer> {
        let (pool, shared) = (self.pool, self.request.shared);
        let turn = pool.first_tries.enter((self.key.id, shared));
        let Ok(turn) = self.query(async { Ok(turn.await) }).await else {
            return self.attempt(false).await;
        };
        match turn.inherited().filter(|(at, _)| *at > self.began) {
            Some((_, Answer::Granted)) if shared => {
                drop(turn);
                return self.attempt(false).await;
            }
            Some((_, answer @ (Answer::Denied | Answer::Failed(_)))) => return Err(answer.clone()),
            Some(_) | None => {}
        }
        let sent = clock::now();
        let result = self.attempt(false).await;
        match &result {
            Ok(_) => turn.leave_with((clock::now(), Answer::Granted)),
            // A denial may predate a release that a later caller has already seen.
            Err(Answer::Denied) => turn.leave_with((sent, Answer::Denied)),
            // The other failures depend on this request's options.
            Err(answer @ Answer::Failed(fault))
                if !self.is_cut_short(fault) && !is_permanent(fault) =>
            {
                turn.leave_with((clock::now(), answer.clone()));
            }
            Err(_) => {}
        }
        result
    }

    fn is_cut_short(&self, fault: &Fault) -> bool {
        self.time_left().is_zero() && fault.kind() == FaultKind::Timeout
    }

    /// Makes and records one attempt, which waits in the server's queue if `blocking`.
    async fn attempt(&mut self, blocking: bool) -> Result<Guard, Answer> {
        self.attempts += 1;
        let mut votes = Votes::default();
        let had_time = self.time_left() >= GRACE;
        let answer = self.request_lock(blocking).await;
        let fault = answer.as_ref().err();
        if had_time || !fault.is_some_and(|fault| self.is_cut_short(fault)) {
            self.pool.record_health(fault);
        }
        let (outcome, result) = match answer {
            Ok(Some(state)) => {
                votes.granted.insert(0);
                let validity = state.remaining();
                if validity > self.request.min_validity {
                    state.trace.held(false);
                    let valid_until = clock::now().plus(validity);
                    (
                        AcquireOutcome::Granted { valid_until },
                        Ok(Guard {
                            state: state.start(),
                        }),
                    )
                } else {
                    Arc::new(state).begin_release();
                    (AcquireOutcome::TooSlow, Err(Answer::Granted))
                }
            }
            Ok(None) => {
                votes.denied.insert(0);
                (AcquireOutcome::Refused, Err(Answer::Denied))
            }
            Err(fault) => {
                votes.faults.push((0, fault.clone()));
                let outcome = match fault.kind() {
                    FaultKind::Timeout => AcquireOutcome::TimedOut,
                    _ => AcquireOutcome::Refused,
                };
                (outcome, Err(Answer::Failed(fault)))
            }
        };
        self.trace.attempt(outcome, || votes);
        result
    }

    /// Requests the lock in a pooled session, and in a new one if that turns out to be dead.
    async fn request_lock(&self, blocking: bool) -> Result<Option<LockState>, Fault> {
        loop {
            let checkout = async {
                if !blocking {
                    self.pool.cleaned_up(self.key.id).await;
                }
                self.pool.checkout().await
            };
            let (session, reused) =
                with_timeout(self.time_left().max(MIN_TIMEOUT), checkout).await?;
            let lease = self
                .lease_on(&session)
                .inspect_err(|_| self.pool.checkin(Arc::clone(&session)))?;
            let mut rollback = Rollback {
                pool: self.pool,
                session: Some(Arc::clone(&session)),
                id: self.key.id,
                blocking,
            };
            match self.lock(&session, lease, blocking).await {
                Ok(mut state) => {
                    // A failure here is not retried in another session: this one holds the lock.
                    if self.request.fenced
                        && let Some(state) = &mut state
                    {
                        state.fence = Some(self.query(session.next_fence()).await?);
                    }
                    rollback.session = None;
                    if state.is_none() {
                        self.pool.checkin(session);
                    }
                    return Ok(state);
                }
                Err(fault)
                    if !self.time_left().is_zero()
                        && self.pool.discard_idle_after(&fault)
                        && reused =>
                {
                    session.close();
                }
                Err(fault) => return Err(fault),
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
            return Err(Fault::with_detail(FaultKind::Quarantined, detail));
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

    async fn lock(
        &self,
        session: &Arc<Session>,
        lease: Lease,
        blocking: bool,
    ) -> Result<Option<LockState>, Fault> {
        let (request, key) = (self.request, &self.key);
        self.query(session.set_ttl(lease.ttl())).await?;
        let mut sent = clock::now();
        if blocking {
            let [min, max] = STATEMENT_WAIT;
            let limit = self.waited().clamp(min, max).min(self.time_left());
            if !with_timeout(limit + GRACE, session.lock(key, request.shared, limit)).await? {
                // A delayed backend can be granted the lock and still report a timeout.
                return self.query(session.unlock_all()).await.map(|()| None);
            }
            // When the grant happened is unknown, so the lease starts with a new round trip.
            sent = clock::now();
            self.query(session.ping()).await?;
        } else if !self.query(session.try_lock(key, request.shared)).await? {
            return Ok(None);
        }
        let now = clock::now();
        Ok(Some(LockState {
            pool: Arc::clone(self.pool),
            session: Arc::clone(session),
            id: key.id,
            shared: request.shared,
            resource: request.key.resource(),
            token: self.pool.tokens.draw(),
            fence: None,
            lease,
            hold: Hold::begin(lease, lease.valid_until(sent), true, request.max_hold, now).into(),
            extension_fault: None.into(),
            trace: HoldTrace::new(&self.pool.telemetry, self.resource.clone(), now),
            changes: Notify::new(),
            released: SetOnce::new(),
        }))
    }

    async fn report(&mut self, answer: &Answer) {
        let is_long = cfg!(feature = "tracing")
            && !self.is_long
            && self.waited() >= long_wait(self.lease.ttl());
        if self.request.on_refusal.is_some() || self.may_warn() || is_long {
            let error = self.explain(answer.clone()).await;
            self.is_long |= is_long;
            if is_long && !self.warned && !error.held_by_this_handle() {
                self.trace.still_waiting(Some(&error));
            }
            if let Some(callback) = &self.request.on_refusal {
                callback.call(&error);
            }
        }
    }

    /// Builds the error, naming the holder if there is one. Warns once if waiting may be futile.
    async fn explain(&mut self, answer: Answer) -> Error {
        let mut error = self.pool.error(&self.resource, answer);
        if !error.is_held() {
            return error;
        }
        let holders = async { Ok(self.pool.recent_holders(self.key.id).await) };
        let holders = self.query(holders).await.unwrap_or_default();
        let Some(holder) = holders.first() else {
            return error;
        };
        let (pid, name) = (holder.pid(), holder.application_name());
        let collision = name
            .strip_prefix(LABEL_PREFIX)
            .filter(|_| name != self.key.label);
        error = error.because(&match collision {
            Some(other) => format!("session {pid} holds {other}, which has the same number in PostgreSQL: rename one of them"),
            None => format!("session {pid} holds it (application_name '{name}')"),
        });
        if locked(&self.pool.holding).contains(&pid) {
            error = error.by_this_handle();
        }
        if self.may_warn() && collision.is_some() {
            self.warned = true;
            #[cfg(feature = "tracing")]
            tracing::warn!(target: "quorumlock", "still waiting: {error}");
        } else if self.may_warn() && error.held_by_this_handle() {
            self.warned = true;
            self.trace.behind_own();
        }
        error
    }

    /// Whether the one warning about a long wait is due: a TTL has passed, and the wait goes on.
    fn may_warn(&self) -> bool {
        cfg!(feature = "tracing")
            && !self.warned
            && (self.lease.ttl()..self.request.wait).contains(&self.waited())
    }

    /// Awaits a statement that does not wait for a lock.
    async fn query<T>(&self, query: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let limit = self
            .time_limit()
            .saturating_add(GRACE)
            .saturating_sub(self.waited());
        with_timeout(limit.min(RESPONSE_TIMEOUT), query).await
    }

    /// A single try is bounded only by the connect and response timeouts.
    fn time_limit(&self) -> Duration {
        match self.request.wait {
            Duration::ZERO => Duration::MAX,
            wait => wait,
        }
    }

    fn time_left(&self) -> Duration {
        self.time_limit().saturating_sub(self.waited())
    }

    fn waited(&self) -> Duration {
        clock::now().since(self.began)
    }
}

/// Abandons the session when an attempt fails or is cancelled, so that it keeps no lock.
struct Rollback<'a> {
    pool: &'a Arc<Pool>,
    session: Option<Arc<Session>>,
    id: LockId,
    blocking: bool,
}

impl Drop for Rollback<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session.take().filter(|_| !self.pool.is_forked()) {
            self.pool.abandon(session, self.id, self.blocking);
        }
    }
}
