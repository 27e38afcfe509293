//! One acquisition: a single try, then the local queue, then the server's queue.

mod attempt;

use super::guard::Guard;
use crate::answer::Answer;
use crate::engine::OnRefusal;
use crate::error::names::Resources;
use crate::error::{Blocker, Error};
use crate::master::{Fault, FaultKind, Reason};
use crate::postgres::fault::with_timeout;
use crate::postgres::key::{Key, LABEL_PREFIX, LockId, ServerKey};
use crate::postgres::limit::callers::{Caller, Pending};
use crate::postgres::limit::places::{Place, Successor};
use crate::postgres::pool::{FirstTry, Pool};
use crate::postgres::session::RESPONSE_TIMEOUT;
use crate::quorum::wait::quarantine::EarlyFailure;
use crate::quorum::{AcquireOutcome, BadInput, Drift, Lease, Moment, Retry};
use crate::sys::fork::LeakOnFork;
use crate::sys::{clock, lock, random};
use crate::telemetry::{AcquireTrace, Purpose, Votes, long_wait};
use futures_util::TryFutureExt;
use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longer TTLs are reduced to this, which keeps TCP keepalive settings within system limits.
const MAX_TTL: Duration = Duration::from_secs(3_600);
/// How long a single try queues for a connection: enough for a burst of short holds to pass.
const TRY_PATIENCE: Duration = Duration::from_millis(500);
/// How much longer it waits for a simultaneous try's answer, which can take a dead session's timeout
/// and a slow login. After that, every request of a crowd opens a connection.
const TURN_PATIENCE: Duration = Duration::from_secs(10);
/// How long before its deadline a request stops queueing for a connection, and opens one.
const CONNECT_MARGIN: Duration = Duration::from_secs(1);
/// The range of pauses between the tries of a waiter that may not block a connection.
const POLL_INTERVAL: Bounds = Bounds {
    min: Duration::from_millis(25),
    max: Duration::from_secs(1),
};
/// Time past the deadline for the last response and for identifying the holder.
const GRACE: Duration = Duration::from_millis(250);
/// How long a reader waits beside its handle's read lock before a warning.
const NESTED_READ_PATIENCE: Duration = Duration::from_secs(5);
/// How often a short wait looks at the answers of its queue, for a quarantine that makes it futile.
const QUARANTINE_CHECK: Duration = Duration::from_millis(250);
/// Why the server denies a read lock to a handle that has one. Only the first lock's session could pass the writer.
const NESTED_READ: &str = "this reader is behind a writer, which waits for a read lock of this handle; \
    if the caller holds that lock, reuse its guard instead of locking again";

/// The limits of a span that grows with the wait.
#[derive(Clone, Copy)]
struct Bounds {
    min: Duration,
    max: Duration,
}

impl Bounds {
    fn clamp(self, span: Duration) -> Duration {
        span.clamp(self.min, self.max)
    }
}

/// The options of a [`Lock`](crate::postgres::Lock).
#[derive(Clone, Debug)]
pub(in crate::postgres) struct Request {
    pub(in crate::postgres) pool: LeakOnFork<Arc<Pool>>,
    pub(in crate::postgres) key: Key,
    pub(in crate::postgres) shared: bool,
    /// An option that was set through [`any`](crate::any), and is refused.
    pub(in crate::postgres) unsupported: Option<&'static str>,
    pub(in crate::postgres) fenced: bool,
    pub(in crate::postgres) ttl: Duration,
    /// Zero tries once; `Duration::MAX` waits indefinitely.
    pub(in crate::postgres) wait: Duration,
    /// Whether a short wait ends early if the quarantine will outlast it.
    pub(in crate::postgres) may_fail_early: bool,
    pub(in crate::postgres) min_validity: Duration,
    pub(in crate::postgres) max_hold: Option<Duration>,
    pub(in crate::postgres) on_refusal: Option<OnRefusal>,
    /// By default, the task that polls the request.
    pub(in crate::postgres) caller: Option<Caller>,
}

impl Request {
    pub(in crate::postgres) async fn acquire(self) -> Result<Guard, Error> {
        let resource = self.key.resources();
        let mut trace = AcquireTrace::begin(
            &self.pool.telemetry,
            resource.clone(),
            Purpose::Lock,
            self.ttl,
            self.fenced,
        );
        let result = async {
            let caller = match &self.caller {
                Some(caller) => caller.clone(),
                None => Caller::current().await,
            };
            let acquisition = Acquisition::new(&self, caller, resource, &mut trace)?;
            tokio::select! {
                biased;
                error = self.pool.closed() => Err(error),
                result = acquisition.run() => result,
            }
        };
        let result = result.await;
        match &result {
            Ok(Guard { state }) => {
                trace.acquired(&state.trace, clock::now().plus(state.remaining()))
            }
            Err(error) => trace.failed(error),
        }
        result
    }

    fn validate(&self) -> Result<Lease, BadInput> {
        self.key.check(&self.pool.prefix)?;
        if let Some(option) = self.unsupported {
            return Err(unsupported(option));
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
    pending: Pending<'a>,
    trace: &'a mut AcquireTrace,
    resource: Resources,
    key: ServerKey,
    lease: Lease,
    began: Moment,
    attempts: u32,
    /// The first try is over.
    is_waiting: bool,
    /// The wait ran out behind another request's first try, which the server had time to answer.
    has_expired_in_queue: bool,
    /// A name collision or a wait for this handle has been logged.
    warned: bool,
    /// The time for the warning about any other long wait has passed.
    is_long: bool,
    /// Set if the latest attempt left the server's queue for another request.
    yielded: Mutex<Option<Yielded>>,
}

/// What a waiter has given up.
enum Yielded {
    /// Its connection, to a request that is queued for one.
    Connection,
    /// Its place, to this waiter.
    Place(Successor),
}

impl<'a> Acquisition<'a> {
    fn new(
        request: &'a Request,
        caller: Caller,
        resource: Resources,
        trace: &'a mut AcquireTrace,
    ) -> Result<Self, Error> {
        request.pool.check_open()?;
        Ok(Self {
            lease: request.validate().map_err(Error::bad_input)?,
            key: request.key.on_server(&request.pool.prefix),
            pool: &request.pool,
            pending: request.pool.callers.begin_request(caller),
            request,
            trace,
            resource,
            began: clock::now(),
            attempts: 0,
            is_waiting: false,
            has_expired_in_queue: false,
            warned: false,
            is_long: false,
            yielded: Mutex::default(),
        })
    }

    async fn run(mut self) -> Result<Guard, Error> {
        match self.first_try().await {
            Ok(guard) => Ok(guard),
            Err(answer) => Box::pin(self.after_refusal(answer)).await,
        }
    }

    async fn after_refusal(&mut self, mut answer: Answer) -> Result<Guard, Error> {
        if self.request.wait.is_zero() {
            let error = self.explain(answer).await;
            if let Some(callback) = &self.request.on_refusal {
                callback.call(&error);
            }
            return Err(error);
        }
        if !self.ends_the_wait(&answer) {
            let warning = warn_of_nested_read(self.request, self.key.id, answer.clone());
            let futility = await_futility(self.request, self.key.id, self.began, answer.clone());
            let result = tokio::select! {
                biased;
                result = self.wait(answer) => result,
                quarantined = futility => {
                    let error = self.explain(quarantined).await.outlasted_by_quarantine();
                    return Err(error.gave_up(self.waited(), self.attempts));
                }
                never = warning => match never {},
            };
            answer = match result {
                Ok(guard) => return Ok(guard),
                Err(answer) => answer,
            };
        }
        let (waited, is_final) = (self.waited(), self.ends_the_wait(&answer));
        let error = self.explain(answer).await;
        Err(if is_final {
            error
        } else {
            error.gave_up(waited, self.attempts)
        })
    }

    /// Waits in the handle's queue, and as its head on the server. Fails with the latest answer.
    async fn wait(&mut self, mut last: Answer) -> Result<Guard, Answer> {
        let (pool, refused_at) = (self.pool, clock::now());
        self.is_waiting = true;
        self.trace.waits();
        self.report(&last).await;
        let mut entry = pool.queues.join(self.key.id);
        let is_head = timeout(self.time_left(), entry.advance()).await.is_ok();
        if let Some((_, newer)) = entry.inherited().filter(|(at, _)| *at > refused_at) {
            last = newer;
        }
        if !is_head {
            return Err(last);
        }

        // Readers that could share the lock pass through here one by one. If each queued for a
        // connection anew, their waits would add up.
        let nesting = self.pending.nesting;
        self.pending.nesting.goes_first |= self.request.shared;

        let places = &pool.limit.places;
        let waiter = places.join(self.key.id, self.request.wait, clock::now());
        let mut next_place = pin!(waiter.take_place());
        let mut retries = 0;
        while !self.time_left().is_zero() {
            if !matches!(last, Answer::Denied) {
                let backoff = Retry::default().pause(retries, random::draw());
                sleep(backoff.min(self.time_left())).await;
                retries += 1;
            }
            let pause = POLL_INTERVAL.clamp(self.waited() / 4);
            let place = timeout(pause.min(self.time_left()), &mut next_place).await;
            if place.is_ok() {
                waiter.handle_placed(clock::now());
                next_place.set(waiter.take_place());
            }
            let had_time = self.time_left() >= GRACE;
            let result = self.attempt(place.is_ok()).await;
            self.pending.nesting = nesting;
            match result {
                Ok(guard) => {
                    entry.publish((clock::now(), Answer::Denied));
                    return Ok(guard);
                }
                Err(answer) if self.ends_the_wait(&answer) => return Err(answer),
                Err(Answer::Failed(fault)) if self.says_less(&fault, &last, had_time) => {}
                Err(answer @ (Answer::Denied | Answer::Failed(_))) => {
                    entry.publish((clock::now(), answer.clone()));
                    last = answer;
                }
                Err(answer) => last = answer,
            }
            if let Ok(place) = place {
                self.pass_on(place).await;
            }
            if !self.time_left().is_zero() {
                self.report(&last).await;
            }
        }

        waiter.handle_timed_out();
        Err(last)
    }

    /// Frees a place, or gives it to the successor. A statement that has yielded waits on the server
    /// until its cancellation arrives, so it keeps the place for that long.
    async fn pass_on(&self, place: Place) {
        // A statement that has outlasted its limit may be on a dead session, whose cleanup takes seconds.
        let Some(yielded) = lock(&self.yielded).take() else {
            return;
        };

        let cancelled = self.pool.cleaned_up(self.key.id);
        timeout(self.time_left(), cancelled).await.unwrap_or(());

        match yielded {
            Yielded::Connection => drop(place),
            Yielded::Place(successor) => drop(successor.send(place)),
        }
    }

    /// Tries without waiting. Simultaneous requests for a lock take turns and share the answers, since
    /// a connection for each would exhaust the server's, and make a busy lock look like an outage.
    async fn first_try(&mut self) -> Result<Guard, Answer> {
        let (pool, shared) = (self.pool, self.request.shared);
        // A nested request must not wait for a turn that is behind it in the queue for a connection.
        let is_nested = self.pending.nesting.depth > 0;
        let enter = |is_urgent| {
            pool.first_tries.enter(FirstTry {
                id: self.key.id,
                shared,
                fenced: self.request.fenced,
                is_nested,
                is_urgent,
            })
        };
        let patience = self.patience();
        // Those ahead may have more time to queue for a connection, or may no longer be polled.
        let overtake = async {
            sleep(patience).await;
            if !pool.limit.has_queue() {
                sleep(RESPONSE_TIMEOUT).await;
            }
            enter(true).await
        };
        let limit = patience
            .saturating_add(TURN_PATIENCE)
            .min(self.time_left_with_grace());
        let turn = tokio::select! {
            biased;
            turn = timeout(limit, enter(false)) => turn,
            turn = overtake => Ok(turn),
        };
        self.has_expired_in_queue = self.time_left().is_zero();

        let Ok(turn) = turn else {
            return self.attempt(false).await;
        };
        match turn.inherited().filter(|(at, _)| *at > self.began) {
            Some((_, Answer::Granted)) if shared => {
                drop(turn);
                return self.attempt(false).await;
            }
            Some((_, answer @ (Answer::Denied | Answer::Failed(_)))) => return Err(answer),
            Some(_) | None => {}
        }
        let sent = clock::now();
        let result = self.attempt(false).await;
        match &result {
            Ok(_) => turn.publish((clock::now(), Answer::Granted)),
            // A denial may predate a release that a later caller has already seen.
            Err(Answer::Denied) => turn.publish((sent, Answer::Denied)),
            // The other failures depend on this request's options.
            Err(answer @ Answer::Failed(fault))
                if !self.is_cut_short(fault) && !pool.judge(fault).is_permanent =>
            {
                turn.publish((clock::now(), answer.clone()));
            }
            Err(_) => {}
        }
        result
    }

    fn ends_the_wait(&self, answer: &Answer) -> bool {
        matches!(answer, Answer::Failed(fault) if self.pool.judge(fault).is_permanent)
    }

    fn is_cut_short(&self, fault: &Fault) -> bool {
        self.time_left().is_zero()
            && match fault.kind() {
                FaultKind::Timeout | FaultKind::Unresponsive => true,
                FaultKind::Credentials => self.pool.awaited_provider().is_some(),
                _ => false,
            }
    }

    /// Whether `fault` is less informative than the `earlier` answer.
    ///
    /// A timeout caused by our own deadline says less than the failure before it. It also says less
    /// than a denial, unless the server had time to answer.
    fn says_less(&self, fault: &Fault, earlier: &Answer, had_time: bool) -> bool {
        if !self.is_cut_short(fault) {
            return false;
        }

        match earlier {
            Answer::Failed(_) => true,
            Answer::Denied => !had_time,
            Answer::Granted | Answer::Unanswered => false,
        }
    }

    /// Whether this handle holds the lock in a way that conflicts with the request.
    fn is_own(&self) -> bool {
        self.pool.registry.blocks(self.key.id, self.request.shared)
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

    async fn report(&mut self, answer: &Answer) {
        let is_long = cfg!(feature = "tracing")
            && !self.is_long
            && self.waited() >= long_wait(self.lease.ttl());
        if self.request.on_refusal.is_some() || self.may_warn() || is_long {
            let error = self.explain(answer.clone()).await;
            self.is_long |= is_long;
            if is_long && !self.warned && !error.held_by_this_handle() {
                self.trace.still_waiting(Some(&error), None);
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
        if self.is_own() {
            error = error.by_this_handle();
        }
        if self.request.shared && self.pool.registry.reads(self.key.id) {
            error = error.with_notes(&[NESTED_READ]);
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
        let client = holder
            .client_address()
            .map(|address| format!(", from {address}"));
        let client = client.unwrap_or_default();
        error = error.because(&match collision {
            Some(other) => format!("session {pid} holds {other}, which has the same number in PostgreSQL: rename one of them, after stopping all its clients"),
            None if pid == 0 => "a prepared transaction holds it".to_owned(),
            None => format!("session {pid} holds it (application_name '{name}'){client}"),
        });
        error = error.blocked_by(holder.is_reader.then_some(match self.request.shared {
            true => Blocker::WaitingWriter,
            false => Blocker::Readers(holders.len()),
        }));
        if self.may_warn() && collision.is_some() {
            self.warned = true;
            #[cfg(feature = "tracing")]
            tracing::warn!(target: "quorumlock", "still waiting: {error}");
        } else if self.may_warn() && error.held_by_this_handle() {
            self.warned = true;
            if self.pool.registry.mark_warned(self.key.id) {
                self.trace.behind_own();
            }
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
    fn query<T>(
        &self,
        query: impl Future<Output = Result<T, Fault>>,
    ) -> impl Future<Output = Result<T, Fault>> {
        self.query_within(RESPONSE_TIMEOUT, query)
    }

    fn query_within<T>(
        &self,
        limit: Duration,
        query: impl Future<Output = Result<T, Fault>>,
    ) -> impl Future<Output = Result<T, Fault>> {
        let is_late = self.is_late();
        let result = with_timeout(self.time_left_with_grace().min(limit), query);
        result.map_err(move |fault| match fault.kind() {
            FaultKind::Timeout if is_late => late_request(),
            _ => fault,
        })
    }

    /// Whether a request that begins now gets less than the grace for its answer, although no
    /// earlier one has been waiting for the server.
    fn is_late(&self) -> bool {
        self.time_left_with_grace() < GRACE && !self.has_expired_in_queue
    }

    /// How much longer the request can queue for a connection, and still has the time to open one.
    fn patience(&self) -> Duration {
        if self.request.wait.is_zero() {
            return TRY_PATIENCE.saturating_sub(self.waited());
        }
        let span = if self.is_waiting {
            self.time_left()
        } else {
            self.request.wait
        };
        let margin = (span / 2).min(CONNECT_MARGIN).max(self.pool.connect_time());
        self.time_left().saturating_sub(margin)
    }

    fn time_left_with_grace(&self) -> Duration {
        self.time_limit()
            .saturating_add(GRACE)
            .saturating_sub(self.waited())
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

/// The error for a kind of lock that only Redis masters offer.
pub(crate) fn unsupported(kind: &'static str) -> BadInput {
    BadInput::Incompatible {
        one: kind,
        other: "PostgreSQL",
    }
}

/// The timeout of a [late](Acquisition::is_late) request, which says nothing about the server.
fn late_request() -> Fault {
    let detail = "the wait had already ended, so the request had too little time for an answer";
    Fault::with_detail(FaultKind::Timeout, detail).because(Reason::LateRequest)
}

/// Runs beside a wait, and returns the answer of a quarantine for which it should end early.
///
/// Only the head of the local queue asks the server, so this goes by the latest answer of any head.
async fn await_futility(request: &Request, id: LockId, began: Moment, first: Answer) -> Answer {
    if !(request.may_fail_early && EarlyFailure::applies_to(request.wait)) {
        pending::<!>().await;
    }

    let (rule, refused_at) = (EarlyFailure::of(request.wait, began), clock::now());
    loop {
        sleep(QUARANTINE_CHECK).await;
        let published = request.pool.queues.join(id).inherited();
        let newer = published.filter(|(at, _)| *at > refused_at);
        let latest = newer.as_ref().map_or(&first, |(_, answer)| answer);

        if let Answer::Failed(fault) = latest
            && let Some(due) = rule.due(fault.quarantine_end, began.plus(request.wait))
            && due <= clock::now()
        {
            return latest.clone();
        }
    }
}

/// Runs beside a wait, which may be in the local queue or in a long statement when the warning is due.
async fn warn_of_nested_read(request: &Request, id: LockId, first: Answer) -> ! {
    let pool = &request.pool;
    if !(cfg!(feature = "tracing") && request.shared) {
        pending::<!>().await;
    }
    loop {
        sleep(NESTED_READ_PATIENCE).await;
        let published = pool.queues.join(id).inherited();
        let latest = published.as_ref().map_or(&first, |(_, answer)| answer);
        if matches!(latest, Answer::Denied) && pool.registry.reads(id) {
            #[cfg(feature = "tracing")]
            tracing::warn!(
                target: "quorumlock",
                "still waiting for {}: {NESTED_READ}",
                crate::error::names::Names(Some(&request.key.resources()))
            );
            pending::<!>().await;
        }
    }
}
