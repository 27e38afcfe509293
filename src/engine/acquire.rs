//! Runs one acquisition [`Attempt`] against the masters.
//!
//! Invariant: an attempt is rolled back unless its caller receives the lock (R9). The engine does
//! that after a refusal, and [`RollbackOnDrop`] when the caller's future is dropped.

use super::batch::{Command, Replay};
use super::replies::{Replies, Reply, answers, failure};
use super::restore::Counters;
use super::{Claim, Core, Engine, LockState};
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::master::parse::{self, Acquired};
use crate::master::{
    Fault, FaultKind, Holder, Key, Keys, NotifyMode, primitive_for, raise, spread,
};
use crate::quorum::{
    AcquireOutcome, AcquireRound, Attempt, Fanout, FencedRound, Lease, MIN_TIMEOUT, Members,
    Moment, Tally, Transmit, Vote, asked_first,
};
use crate::sys::{clock, lock};
use crate::telemetry::Votes;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long after the attempt's timeout a background raise may still be answered.
const SPREAD_GRACE: Duration = Duration::from_secs(1);

/// Reply tags, one for each kind of [`Transmit`].
const SET: u64 = 0;
const RAISE: u64 = 1;
const SPREAD: u64 = 2;

/// How many attempts a handle has made, and how they ended.
///
/// The remainder were denied by a quorum, or failed because masters were down or too slow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// All finished attempts.
    pub made: u64,
    /// Attempts that acquired the lock.
    pub granted: u64,
    /// Attempts that were denied by the one master that was probed first.
    pub refused_by_one: u64,
    /// Attempts that some masters granted, but not a quorum.
    pub split: u64,
    /// Waits that were still blocked by a lock of this same handle after one TTL.
    ///
    /// A task may be waiting for itself; an [owner](crate::Redlock::owner) makes locks reentrant.
    pub behind_own: u64,
}

/// The parameters of one attempt, and of the lock that it may yield.
#[derive(Clone, Debug)]
pub(crate) struct AcquireRequest {
    /// The names in the caller's order.
    pub(crate) resources: Keys,
    /// The prefixed names, sorted.
    pub(crate) keys: Keys,
    pub(crate) fenced: bool,
    pub(crate) shared: bool,
    /// Set if the key is a slot of a semaphore.
    pub(crate) slot: Option<usize>,
    pub(crate) lease: Lease,
    pub(crate) min_validity: Duration,
    pub(crate) watchdog: bool,
    pub(crate) max_hold: Option<Duration>,
    /// Set if the holder is recorded, and looked up after a refusal.
    pub(crate) label: Option<Arc<str>>,
    /// The end of the caller's wait.
    pub(crate) deadline: Option<Moment>,
    pub(crate) approach: Fanout,
}

/// An attempt that did not yield a lock. Its rollback is queued.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) outcome: AcquireOutcome,
    pub(crate) kind: ErrorKind,
    pub(crate) tally: Tally,
    pub(crate) answers: Vec<Answer>,
    /// The masters that denied, each with the conflicting key.
    pub(crate) conflicts: Vec<(usize, Key)>,
    pub(crate) denied_by_probe: bool,
    /// A socket was replaced during the attempt, so that another attempt may fare better.
    pub(crate) reconnected: bool,
    /// The attempt went ahead without a master that was still connecting.
    pub(crate) incomplete: bool,
    /// A generous estimate of an attempt's duration.
    pub(crate) round_time: Duration,
    /// The master that the next probe would ask.
    pub(crate) probe: Option<usize>,
    /// When enough quarantines end for a quorum to vote.
    pub(crate) quorum_at: Option<Moment>,
}

type AttemptResult = Result<(Arc<LockState>, Votes), Box<Refusal>>;

impl Core {
    /// Makes one attempt. The caller must release a lock that it returns.
    ///
    /// # Cancel safety
    /// Dropping the future rolls the attempt back.
    pub(crate) async fn attempt(&self, request: &AcquireRequest) -> Result<AttemptResult, Error> {
        let token = self.tokens.draw();
        let token = if request.shared {
            token.shared()
        } else {
            token
        };
        let primitive = primitive_for(&request.keys, &token, request.fenced);
        let claim = Claim::new(
            primitive,
            request.keys.clone(),
            token,
            request.lease.ttl_ms(),
            Members::NONE,
        );
        let mut rollback = RollbackOnDrop {
            core: self,
            claim: Some(Arc::clone(&claim)),
        };
        let (caller, result) = oneshot::channel();
        let owned = request.clone();
        self.submit(|engine| {
            engine.spawn(async move |engine| engine.attempt(&owned, &claim, caller).await)
        });
        let result = result.await.map_err(|_| Self::failed())?;
        // The validity is checked again, because the caller may have been slow to run (R8).
        if let Ok((lock, votes)) = &result
            && !lock.has_more_than(request.min_validity)
        {
            return Ok(Err(Box::new(Refusal::too_slow(
                self.addresses.len(),
                votes.granted,
            ))));
        }
        rollback.claim = None;
        Ok(result)
    }
}

struct RollbackOnDrop<'a> {
    core: &'a Core,
    claim: Option<Arc<Claim>>,
}

impl Drop for RollbackOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(claim) = self.claim.take().filter(|_| !self.core.is_forked()) {
            claim.end();
            self.core
                .submit(move |engine| engine.roll_back(&claim, engine.core.all_masters()));
        }
    }
}

impl Refusal {
    fn too_slow(masters: usize, granted: Members) -> Self {
        let mut tally = Tally::new(masters);
        for master in granted.iter() {
            tally.record(master, Vote::Granted);
        }
        Self {
            outcome: AcquireOutcome::TooSlow,
            kind: ErrorKind::TooSlow,
            answers: answers(&tally, &[], false),
            tally,
            conflicts: Vec::new(),
            denied_by_probe: false,
            reconnected: false,
            incomplete: false,
            round_time: Duration::ZERO,
            probe: None,
            quorum_at: None,
        }
    }
}

impl Engine {
    async fn attempt(
        self: &Rc<Self>,
        request: &AcquireRequest,
        claim: &Arc<Claim>,
        mut caller: oneshot::Sender<AttemptResult>,
    ) {
        let counters = tokio::select! {
            biased;
            () = caller.closed() => return,
            counters = self.prepare(request) => counters,
        };
        let mut run = Run::begin(self, request, claim, counters);
        let outcome = tokio::select! {
            biased;
            () = caller.closed() => return,
            outcome = run.decide() => outcome,
        };
        run.record(outcome);
        if let AcquireOutcome::Granted { valid_until } = outcome {
            let (lock, votes) = run.grant(valid_until);
            if let Some(label) = &request.label {
                let fence = lock
                    .fences
                    .first()
                    .copied()
                    .filter(|_| claim.keys.len() == 1);
                claim
                    .record
                    .get_or_init(|| Holder::record(label, fence, clock::wall()).into());
                self.sync_holder(claim);
            }
            if caller.send(Ok((Arc::clone(&lock), votes))).is_ok() {
                run.follow_up(&lock).await;
            }
        } else {
            self.roll_back(claim, run.attempt.to_roll_back());
            drop(caller.send(Err(Box::new(run.into_refusal(outcome)))));
        }
    }

    /// Waits until the attempt can be sent. Returns the state of the counters if it is fenced.
    async fn prepare(self: &Rc<Self>, request: &AcquireRequest) -> Option<Counters> {
        let deadline = request.deadline.unwrap_or(Moment::MAX);
        // Twice: a burst that waited for connections needs backpressure, and sockets may be
        // replaced while it waits for capacity.
        let connect_by = deadline.min(self.connect_deadline());
        self.ready(connect_by).await;
        self.capacity(deadline).await;
        self.ready(connect_by).await;
        if !request.fenced {
            return None;
        }
        let timeout = self
            .terms
            .timeout_for(request.lease.ttl())
            .min(clock::now().until(deadline));
        Some(Box::pin(self.restore_counters(&request.keys, timeout)).await)
    }

    /// Deletes the claim's keys on those of `masters` that were sent a SET. Later calls do nothing.
    fn roll_back(self: &Rc<Self>, claim: &Arc<Claim>, masters: Members) {
        claim.end();
        // Waiters may have seen a quorum of these keys, and be waiting for their release.
        let won = claim.granted.get().len() >= self.terms.quorum();
        let notify = if won {
            NotifyMode::Publish
        } else {
            NotifyMode::Silent
        };
        let now = clock::now();
        for master in claim
            .written
            .take()
            .iter()
            .filter(|master| masters.contains(*master))
        {
            self.connections[master].delete(claim, notify, None, now);
        }
        if claim.record.get().is_some() {
            self.sync_holder(claim);
        }
    }

    /// Returns why `master` cannot vote now, if so.
    pub(super) fn check_voter(&self, master: usize, now: Moment) -> Result<(), Fault> {
        self.connections[master].check(Replay::Never)?;
        self.admission.check(master, now)
    }

    /// The usable master that all clients of `key` probe first (R13).
    fn probe_target(&self, key: &[u8], now: Moment) -> Option<usize> {
        let usable =
            self.masters_where(|to| to.is_responsive() && self.admission.admits(to.index, now));
        asked_first(key, usable, self.terms.masters)
    }
}

/// An attempt in progress.
struct Run<'a> {
    engine: &'a Engine,
    request: &'a AcquireRequest,
    claim: &'a Arc<Claim>,
    attempt: Attempt,
    counters: Option<Counters>,
    began: Moment,
    incomplete: bool,
    round_time: Duration,
    replies: Replies,
    faults: Vec<(usize, Fault)>,
    conflicts: Vec<(usize, Key)>,
    unanswered_spreads: usize,
}

impl<'a> Run<'a> {
    fn begin(
        engine: &'a Engine,
        request: &'a AcquireRequest,
        claim: &'a Arc<Claim>,
        counters: Option<Counters>,
    ) -> Self {
        let (terms, now) = (&engine.terms, clock::now());
        let AcquireRequest {
            lease,
            min_validity,
            deadline,
            keys,
            ..
        } = request;
        let attempt = match counters {
            Some(Counters { intact, .. }) => Attempt::fenced(FencedRound::begin(
                terms,
                lease,
                *min_validity,
                *deadline,
                keys.len(),
                intact,
                now,
            )),
            None => Attempt::plain(AcquireRound::begin(
                terms,
                lease,
                *min_validity,
                *deadline,
                now,
            )),
        };
        let timeout = terms.timeout_for(lease.ttl());
        let mut run = Self {
            engine,
            request,
            claim,
            attempt,
            counters,
            began: now,
            incomplete: !engine.is_settled(),
            round_time: engine.rtt.borrow().patience(timeout),
            replies: Replies::new(timeout),
            faults: Vec::new(),
            conflicts: Vec::new(),
            unanswered_spreads: 0,
        };
        // A master without its counter still gets the key, unless no quorum has counters.
        let countable = counters.is_none_or(|counters| counters.intact.len() >= terms.quorum());
        for master in 0..terms.masters {
            let fault = engine.check_voter(master, now).err();
            if let Some(fault) = fault.or_else(|| run.counter_fault(master).filter(|_| !countable))
            {
                run.exclude(master, fault, now);
            }
        }
        if request.approach == Fanout::ProbeFirst
            && let Some(master) = engine.probe_target(keys.first(), now)
        {
            run.attempt.probe_first(master, now.plus(run.round_time));
        }
        run
    }

    async fn decide(&mut self) -> AcquireOutcome {
        let mut now = self.began;
        loop {
            self.transmit(now);
            if let Some(outcome) = self.attempt.outcome() {
                return outcome;
            }
            let reply = self.replies.next(self.attempt.deadline()).await;
            now = clock::now();
            match reply {
                Some(reply) => self.handle_reply(reply, now),
                None => self.attempt.handle_time(now),
            }
        }
    }

    /// After the grant: takes late votes (R10), and raises the counters that are behind (R23).
    async fn follow_up(&mut self, lock: &Arc<LockState>) {
        let engine = self.engine;
        let timeout_at = self.attempt.deadline();
        loop {
            if self.is_repairable() {
                engine.request_repair(lock);
            }
            let (mut raises, mut deadline) = (0, Moment::MAX);
            if let Some(round) = self.attempt.fencing() {
                lock.set_fence_durability(round.durability());
                let unsent = round.due_spreads(Moment::MAX).len();
                raises = unsent + self.unanswered_spreads;
                deadline = if unsent > 0 {
                    timeout_at
                } else {
                    timeout_at.plus(SPREAD_GRACE)
                };
                engine.progress.notify_waiters();
            }
            engine.pending_raises.update(|total| total + raises);
            let reply = self.replies.next(deadline).await;
            engine.pending_raises.update(|total| total - raises);
            let now = clock::now();
            match reply {
                Some(reply) => self.handle_reply(reply, now),
                None if deadline == timeout_at => {}
                None => return engine.progress.notify_waiters(),
            }
            self.transmit(now);
        }
    }

    /// Whether a master that lacks the key is likely to take it soon: a contender had it, or the
    /// master was still connecting.
    fn is_repairable(&self) -> bool {
        let brief = |(_, fault): &(usize, Fault)| {
            matches!(
                fault.kind(),
                FaultKind::NotConnected | FaultKind::ConnectionLost | FaultKind::NotAdmitted
            )
        };
        !self.conflicts.is_empty() || self.faults.iter().any(brief)
    }

    fn transmit(&mut self, now: Moment) {
        let (claim, engine) = (self.claim, self.engine);
        let floors = |master: usize| engine.connections[master].floors.get();
        while let Some(transmit) = self.attempt.poll_transmit(now) {
            match transmit {
                Transmit::Set(masters) => {
                    masters.iter().for_each(|master| self.send_set(master, now))
                }
                Transmit::Raise(master, values) => {
                    self.send(
                        master,
                        Command::One(raise(&claim.keys, &claim.token, &values, floors(master))),
                        RAISE,
                    );
                }
                Transmit::Spread(master, values) => {
                    self.unanswered_spreads += 1;
                    self.send(
                        master,
                        Command::One(spread(&claim.keys, &values, floors(master))),
                        SPREAD,
                    );
                }
            }
        }
    }

    fn send_set(&mut self, master: usize, now: Moment) {
        // The socket may have been replaced while a probe was waiting.
        if let Err(fault) = self.engine.check_voter(master, now) {
            return self.exclude(master, fault, now);
        }
        let command = Command::Acquire {
            claim: Arc::clone(self.claim),
            ttl_ms: self.request.lease.ttl_ms(),
            check: self.engine.admission.grant_check(master).map(Box::new),
            floored: self.request.fenced && self.engine.connections[master].floors.get(),
        };
        self.send(master, command, SET);
    }

    fn send(&mut self, master: usize, command: Command, tag: u64) {
        self.engine.connections[master].send(command, Replay::Never, self.replies.tagged(tag));
    }

    fn handle_reply(
        &mut self,
        Reply {
            master,
            tag,
            result,
        }: Reply,
        now: Moment,
    ) {
        match tag {
            SET => self.handle_vote(
                master,
                self.claim.primitive.parse(&result, &self.claim.keys),
                now,
            ),
            RAISE => {
                let raised =
                    parse::raised(&result).map_err(|fault| self.faults.push((master, fault)));
                self.attempt.handle_raised(master, raised.ok(), now);
            }
            _ => {
                self.unanswered_spreads -= 1;
                if let Ok(raised) = parse::raised(&result) {
                    self.attempt.handle_spread(master, raised);
                }
            }
        }
    }

    fn handle_vote(&mut self, master: usize, vote: Result<Acquired, Fault>, now: Moment) {
        match vote {
            Ok(Acquired::Granted) => self.attempt.handle_grant(master, &[], now),
            Ok(Acquired::Counted(counters)) => {
                self.faults
                    .extend(self.counter_fault(master).map(|fault| (master, fault)));
                self.attempt.handle_grant(master, &counters, now);
            }
            Ok(Acquired::Denied { place }) => {
                self.conflicts
                    .push((master, Arc::clone(&self.claim.keys.as_slice()[place])));
                self.attempt.handle_vote(master, Vote::Denied, now);
            }
            // An error reply means that nothing was set, except from the INCR of a fenced script.
            Err(fault)
                if fault.is_server_answer()
                    && !(self.request.fenced && fault.may_follow_a_write()) =>
            {
                self.exclude(master, fault, now);
            }
            Err(fault) => {
                if fault.kind() == FaultKind::NotAdmitted {
                    self.engine.recheck_admission(master);
                    self.incomplete = true;
                }
                self.attempt.handle_vote(master, fault.vote(), now);
                self.faults.push((master, fault));
            }
        }
    }

    /// Records the failure of a master that certainly has no key of this attempt.
    fn exclude(&mut self, master: usize, fault: Fault, now: Moment) {
        self.attempt.handle_error(master, fault.vote(), now);
        self.faults.push((master, fault));
    }

    fn counter_fault(&self, master: usize) -> Option<Fault> {
        let detail = "its fencing counter may be lost, and is not restored yet";
        (!self.counters?.intact.contains(master))
            .then(|| Fault::with_detail(FaultKind::NotAdmitted, detail))
    }

    /// Updates the handle's statistics.
    fn record(&self, outcome: AcquireOutcome) {
        let granted = matches!(outcome, AcquireOutcome::Granted { .. });
        let answered = granted || outcome == AcquireOutcome::Refused && !self.conflicts.is_empty();
        if answered && self.request.approach == Fanout::All {
            self.engine
                .rtt
                .borrow_mut()
                .handle_round(clock::now().since(self.began));
        }
        let mut attempts = lock(&self.engine.core.attempts);
        attempts.made += 1;
        attempts.granted += u64::from(granted);
        attempts.refused_by_one += u64::from(self.attempt.denied_by_probe());
        attempts.split += u64::from(!granted && !self.attempt.tally().granted().is_empty());
    }

    fn grant(&self, valid_until: Moment) -> (Arc<LockState>, Votes) {
        let (core, request, now) = (&self.engine.core, self.request, clock::now());
        let mut lock = LockState::new(core, request, Arc::clone(self.claim), valid_until, now);
        if let Some(round) = self.attempt.fencing() {
            lock.fences = core.in_caller_order(
                &request.resources,
                &request.keys,
                round.fences().unwrap_or_default(),
            );
            lock.fence_may_repeat = self.counters.is_some_and(|counters| counters.may_repeat);
            lock.set_fence_durability(round.durability());
        }
        let lock = Arc::new(lock);
        self.engine.watchdog.schedule(&lock, now);
        let tally = self.attempt.tally();
        (
            lock,
            Votes {
                granted: tally.granted(),
                denied: tally.denied(),
                faults: self.faults.clone(),
            },
        )
    }

    fn into_refusal(self, outcome: AcquireOutcome) -> Refusal {
        let (engine, tally, now) = (self.engine, *self.attempt.tally(), clock::now());
        let timed_out = match outcome {
            AcquireOutcome::TimedOut | AcquireOutcome::TooSlow => true,
            // The caller's own deadline blames no master for a short silence.
            AcquireOutcome::CutShort => now.since(self.began) >= MIN_TIMEOUT,
            AcquireOutcome::Granted { .. } | AcquireOutcome::Refused => false,
        };
        let mut answers = answers(&tally, &self.faults, timed_out);
        if let Some(round) = self.attempt.fencing() {
            round
                .raise_refused()
                .iter()
                .for_each(|master| answers[master] = Answer::Denied);
            round
                .raise_failed()
                .iter()
                .for_each(|master| answers[master] = failure(master, &self.faults, true));
        }
        let prevents_quorum = |kind| {
            let failed = self.faults.iter().filter(|(_, fault)| fault.kind() == kind);
            failed.count() > tally.masters() - tally.quorum()
        };
        let unreachable = tally.is_unreachable() || timed_out && tally.is_unreachable_at_timeout();
        let kind = if outcome == AcquireOutcome::TooSlow {
            ErrorKind::TooSlow
        } else if prevents_quorum(FaultKind::BadMarker) {
            ErrorKind::BadConfiguration
        } else if prevents_quorum(FaultKind::WrongType) {
            ErrorKind::NotALock
        } else if unreachable
            || !answers
                .iter()
                .any(|answer| matches!(answer, Answer::Denied))
        {
            ErrorKind::Unreachable
        } else {
            ErrorKind::Held
        };
        Refusal {
            outcome,
            kind,
            tally,
            answers,
            conflicts: self.conflicts,
            incomplete: self.incomplete,
            denied_by_probe: self.attempt.denied_by_probe(),
            reconnected: engine
                .connections
                .iter()
                .any(|to| to.disconnected_since(self.began)),
            round_time: engine
                .rtt
                .borrow()
                .patience(engine.terms.timeout_for(self.request.lease.ttl())),
            probe: engine.probe_target(self.claim.keys.first(), now),
            quorum_at: engine.admission.quorum_at(now),
        }
    }
}
