//! A simulated client, which drives the library's state machines in virtual time.
//!
//! Like the library's engine, it passes requests, replies and time between the machines and the
//! network. Disabled [`Rules`](crate::rules::Rules) are implemented here, outside the machines.
//!
//! A `slot` is an index into the client's list of masters, except in `kinds.rs`. A `Moment` is a
//! reading of the client's own clock, and a `Time` is true time.
//!
//! | file | phase |
//! |---|---|
//! | `admission.rs` | connecting and admitting masters |
//! | `restoring.rs` | restoring lost fencing counters |
//! | `acquiring.rs` | one attempt |
//! | `retry.rs` | waiting after a failed attempt |
//! | `holding.rs` | extending the lock and running the job |
//! | `objecting.rs` | noticing that a master has lost a held lock |
//! | `releasing.rs` | releasing |
//! | `kinds.rs` | choosing a semaphore's slot, and checking a period |
//! | `naive.rs` | all phases for the specification's client, a naive lock, or no lock |

mod admission;
mod clock_change;
mod holding;
mod kinds;
mod naive;
mod objecting;
pub(super) use admission::reconnect;
pub(crate) use admission::{AdmissionResult, Eligibility};
mod acquiring;
mod releasing;
mod restoring;
mod retry;

use self::acquiring::{Acquiring, RESOURCE};
use self::admission::Masters;
use self::holding::Holding;
use self::kinds::KindState;
use self::naive::Naive;
use self::releasing::Releasing;
use self::restoring::Restoring;
use super::environment::Environment;
use super::master::Master;
use super::message::{Call, Command, ConnectionId, Reply};
use crate::history::{Answer, EventKind, RequestKind, TokenId};
use crate::plan::{ClientPlan, LockStrategy, Plan};
use crate::rules::Rules;
use crate::time::{Clock, Time};
use quorumlock::quorum::{
    Drift, Lease, Moment, Next, QuorumConfig, Retry, RttEstimator, WaitPolicy, Waiting,
    probe_master,
};
use std::time::Duration;

/// The clients' initial clock reading in nanoseconds, as if their hosts had been up for a while.
const BOOTED: u64 = 1_000_000_000_000;

pub(crate) struct Client<R: Rules> {
    /// Its index among the clients.
    me: u8,
    plan: ClientPlan,
    config: QuorumConfig,
    lease: Lease,
    /// How long it waits for a master's answer.
    timeout: Duration,
    /// The lease that extensions request; the same as `lease` unless the plan overrides it.
    extension: Lease,
    /// The length of the restart quarantine.
    quarantine: Duration,
    pub(crate) clock: Clock,
    pub(crate) is_alive: bool,
    /// The whole process is paused until this time.
    pub(crate) paused_until: Time,
    /// The application's threads are blocked until then; the rest of the process is not.
    pub(crate) blocked_until: Time,
    attempts: u16,
    /// The index of the current job.
    job: u8,
    masters: Masters<R>,
    waiting: Option<Waiting>,
    rtt: RttEstimator,
    kind: KindState,
    stage: Stage<R>,
    /// When it is woken next, in true time and by its own clock.
    armed: (Time, Moment),
}

enum Stage<R: Rules> {
    /// Waiting for the start of its first job.
    Resting(Moment),
    /// Waiting until a quorum is connected and admitted, or until this deadline.
    Readying(Moment),
    /// Backing off after a refusal.
    Pausing,
    /// Restoring fencing counters that a master has lost.
    Restoring(Restoring),
    Acquiring(Box<Acquiring<R>>),
    Holding(Box<Holding<R>>),
    Releasing(Releasing),
    /// Any phase of a client that does not use the library's state machines.
    Naive(Box<Naive>),
    /// All jobs are done.
    Finished,
}

impl<R: Rules> Client<R> {
    /// A client that is connected to all masters, and has read their markers.
    pub(crate) fn new(me: u8, plan: &Plan, masters: &[Master]) -> Self {
        let own = &plan.clients[usize::from(me)];
        #[expect(clippy::panic, reason = "an invalid plan is a programming error")]
        let lease = |ttl| match Lease::new(ttl, Drift::default(), plan.setting.max_ttl) {
            Ok(lease) => lease,
            Err(wrong) => panic!("invalid TTL in plan: {wrong}"),
        };
        let clock = Clock::new(BOOTED, own.clock_ppm);
        let now = Moment::from_nanos(clock.at(Time::ZERO));
        let config = QuorumConfig {
            masters: own.list.len(),
            timeout: None,
        };
        let longest = lease(plan.setting.max_ttl);
        Self {
            quarantine: longest.ttl() + longest.drift(),
            me,
            plan: own.clone(),
            config,
            timeout: config.timeout_for(plan.setting.ttl),
            lease: lease(plan.setting.ttl),
            extension: lease(plan.setting.extension.unwrap_or(plan.setting.ttl)),
            clock,
            is_alive: true,
            paused_until: Time::ZERO,
            blocked_until: Time::ZERO,
            attempts: 0,
            job: 0,
            masters: Masters::new(&plan.setting, own, masters, now),
            waiting: None,
            rtt: RttEstimator::default(),
            kind: KindState::default(),
            stage: Stage::Resting(now.plus(own.starts)),
            armed: NEVER,
        }
    }

    fn now(&self, env: &Environment) -> Moment {
        Moment::from_nanos(self.clock.at(env.now))
    }

    fn job_id(&self, env: &Environment) -> u8 {
        env.model.job(self.me, &self.plan, self.job)
    }

    /// Draws the end of work that starts now.
    fn work_ends(&self, env: &mut Environment) -> Moment {
        let more = env.draws.span(Duration::ZERO, self.plan.more_work);
        self.now(env).plus(self.plan.work + more)
    }

    /// Whether its application is blocked.
    fn is_blocked(&self, env: &Environment) -> bool {
        env.now < self.blocked_until
    }

    /// A local time just after the application unblocks.
    fn unblocked(&self) -> Moment {
        let until = Moment::from_nanos(self.clock.at(self.blocked_until));
        until.plus(Duration::from_micros(1))
    }

    /// Handles a timer by calling [`advance`](Self::advance).
    pub(crate) fn wake(&mut self, env: &mut Environment) {
        // Ignore a stale timer; the current one is still scheduled.
        let is_early = env.now < self.armed.0 && self.armed != NEVER;
        if is_early && !matches!(self.stage, Stage::Finished) {
            return;
        }
        self.armed = NEVER;
        self.advance(env);
    }

    /// Handles a master's reply.
    pub(crate) fn handle_answer(
        &mut self,
        env: &mut Environment,
        connection: ConnectionId,
        call: Call,
        reply: Reply,
    ) {
        let (now, slot) = (self.now(env), usize::from(connection.slot));
        if let Reply::Found(found) = reply {
            self.kind.handle_found(slot, call, *found);
            return self.advance(env);
        }
        match reply {
            Reply::Unmarked => self.masters.recheck(slot),
            _ => self.masters.handle_contact(slot, now),
        }

        match (call.kind, &mut self.stage) {
            (_, Stage::Naive(naive)) => naive.handle_answer(slot, call, &reply),
            (RequestKind::Admit, _) => {
                self.masters.handle_marker(slot, call, reply, now);
                self.record_admission(env, slot);
            }
            (RequestKind::Inspect, Stage::Holding(holding)) if holding.token == call.token => {
                holding.handle_inspection(&mut self.masters, slot, &reply, now);
            }
            (RequestKind::Undo, _) => self.masters.acknowledge_delete(slot, call.token),
            (RequestKind::Listen, _) => {
                if let Some(waiting) = &mut self.waiting {
                    waiting.release_tracker().handle_confirmed(slot, now);
                }
            }
            (
                RequestKind::Set | RequestKind::Raise | RequestKind::Spread,
                Stage::Acquiring(acquiring),
            ) if acquiring.token == call.token => {
                acquiring.handle_answer(slot, call.kind, reply, now);
            }
            (RequestKind::Count | RequestKind::Spread, Stage::Restoring(restoring)) => {
                restoring.handle_answer(slot, &reply, env.now);
            }
            (_, Stage::Holding(holding)) if holding.token == call.token => {
                holding.handle_answer(slot, call, reply, now);
            }
            (RequestKind::Release, Stage::Releasing(releasing))
                if releasing.token == call.token =>
            {
                self.masters.acknowledge_delete(slot, call.token);
                releasing.handle_answer(slot, &reply);
            }
            (RequestKind::Release, _) => self.masters.acknowledge_delete(slot, call.token),
            // A stale reply. A delete already follows any key that its request set.
            (
                RequestKind::Set
                | RequestKind::Raise
                | RequestKind::Heal
                | RequestKind::Extend
                | RequestKind::Spread
                | RequestKind::Count
                | RequestKind::Inspect
                | RequestKind::Expire,
                _,
            ) => {}
        }
        self.advance(env);
    }

    /// Handles a release notification.
    pub(crate) fn handle_release_notice(
        &mut self,
        env: &mut Environment,
        slot: usize,
        released: TokenId,
    ) {
        let now = self.now(env);
        if let Some(waiting) = &mut self.waiting {
            let token_id = u64::from(released.client) << 16 | u64::from(released.attempt);
            waiting
                .release_tracker()
                .handle_release(slot, token_id, now);
            self.advance(env);
        }
    }

    /// Handles a disconnect.
    pub(crate) fn handle_broken(&mut self, env: &mut Environment, slot: usize) {
        let now = self.now(env);
        self.masters.handle_broken(slot);
        if let Some(waiting) = &mut self.waiting {
            waiting.handle_lost(slot, now);
        }
        match &mut self.stage {
            Stage::Acquiring(acquiring) => acquiring.handle_broken(slot, now),
            Stage::Holding(holding) => holding.handle_broken(slot, now),
            Stage::Releasing(releasing) => releasing.handle_broken(slot),
            Stage::Restoring(restoring) => restoring.handle_broken(slot),
            Stage::Naive(naive) => naive.handle_broken(slot),
            Stage::Resting(_) | Stage::Readying(_) | Stage::Pausing | Stage::Finished => {}
        }
        self.advance(env);
    }

    /// Handles a new connection.
    pub(crate) fn handle_connected(&mut self, env: &mut Environment, slot: usize) {
        self.masters.handle_connected(slot);
        self.send_deletes(env, slot, false);
        self.advance(env);
    }

    /// Handles a failed connection attempt.
    pub(crate) fn handle_unreachable(&mut self, env: &mut Environment, slot: usize) {
        self.masters.note_tried(slot);
        self.advance(env);
    }

    /// Sends the write, regardless of what has happened since the lock check.
    pub(crate) fn write(&mut self, env: &mut Environment, token: TokenId) {
        let job = self.job_id(env);
        match &mut self.stage {
            Stage::Holding(holding) if holding.token == token => holding.charge(env, job),
            Stage::Naive(naive) => naive.ask_resource(env, job, true),
            _ => {}
        }
        self.advance(env);
    }

    /// Handles the resource's reply.
    pub(crate) fn handle_result(
        &mut self,
        env: &mut Environment,
        token: TokenId,
        answer: Answer,
        charged: bool,
    ) {
        let work_ends = self.work_ends(env);
        match &mut self.stage {
            Stage::Holding(holding) if holding.token == token => {
                holding.handle_result(answer, charged, work_ends);
            }
            Stage::Naive(naive) => naive.handle_result(answer, charged, work_ends),
            _ => {}
        }
        self.advance(env);
    }

    /// Runs everything that is due and arms the next timer.
    fn advance(&mut self, env: &mut Environment) {
        loop {
            let now = self.now(env);
            self.masters
                .poll(env, self.me, &self.plan.list, self.timeout, now);
            let stage = std::mem::replace(&mut self.stage, Stage::Finished);
            let (stage, due) = self.step(env, stage, now);
            self.stage = stage;
            if let Some(due) = due {
                self.arm(env, due, now);
                return;
            }
        }
    }

    /// Returns the next stage and its deadline. `None` means to step again at once.
    fn step(
        &mut self,
        env: &mut Environment,
        stage: Stage<R>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        match stage {
            // Only the watchdog runs while the application is blocked.
            Stage::Resting(_)
            | Stage::Readying(_)
            | Stage::Pausing
            | Stage::Restoring(_)
            | Stage::Acquiring(_)
                if self.is_blocked(env) =>
            {
                (stage, Some(self.unblocked()))
            }
            Stage::Resting(until) if now < until => (stage, Some(until)),
            Stage::Resting(_) => (self.next_job(env, now), None),
            Stage::Finished => (stage, Some(Moment::MAX)),
            // As in the library, no request fails because of a roll call alone.
            Stage::Readying(_) if self.masters.awaits_roll_call(now) => (stage, Some(Moment::MAX)),
            Stage::Readying(until)
                if now < until && !self.masters.is_ready(self.config.masters, now) =>
            {
                (stage, Some(until))
            }
            Stage::Readying(_) => match self.choose_slot(env, now).break_value() {
                Some(due) => (stage, Some(due)),
                None => (self.begin_try(env, now), None),
            },
            Stage::Pausing => match self.waiting.as_mut().map(Waiting::poll_next) {
                Some(Next::PauseUntil(until)) if now < until => (stage, Some(until)),
                Some(_) | None => (Stage::Readying(now.plus(CONNECT_TIMEOUT)), None),
            },
            Stage::Restoring(restoring) => self.step_restoring(env, restoring, now),
            Stage::Acquiring(acquiring) => self.step_acquiring(env, acquiring, now),
            Stage::Holding(holding) => self.step_holding(env, holding, now),
            Stage::Releasing(releasing) => self.step_releasing(env, releasing, now),
            Stage::Naive(naive) => self.step_naive(env, naive, now),
        }
    }

    fn next_job(&mut self, env: &mut Environment, now: Moment) -> Stage<R> {
        if self.job >= self.plan.jobs.count() {
            env.record(EventKind::Finished(self.me));
            return Stage::Finished;
        }
        if self.plan.recipe != LockStrategy::Quorumlock {
            return self.begin_naive(env, now);
        }
        if self.plan.once && self.attempts > 0 {
            return self.give_up(env);
        }
        let wait_policy = match self.plan.once {
            true => WaitPolicy::Once,
            false => WaitPolicy::Forever,
        };
        let masters = self.config.masters;
        let mut waiting = Waiting::begin(Retry::default(), wait_policy, masters, now);
        let lead = probe_master(RESOURCE, (0..masters).collect(), masters);
        waiting.release_tracker().set_probe_master(lead);
        self.waiting = Some(waiting);
        Stage::Readying(now.plus(CONNECT_TIMEOUT))
    }

    fn give_up(&self, env: &mut Environment) -> Stage<R> {
        env.record(EventKind::GivesUp(self.me));
        Stage::Finished
    }

    fn arm(&mut self, env: &mut Environment, due: Moment, now: Moment) {
        if matches!(self.stage, Stage::Finished) {
            return;
        }
        let due = due.min(self.masters.next_due(now));
        if due >= self.armed.1 {
            return;
        }
        let at = self.clock.when(due.as_nanos());
        if at < self.armed.0 {
            self.armed = (at, due);
            env.at(at, super::message::Scheduled::Wake(self.me));
        }
    }

    /// Sends a request to the master at index `slot` of the client's list.
    fn send(&self, env: &mut Environment, slot: usize, mut call: Call, command: Command) -> bool {
        // As in the library, a check of the marker follows each grant and each read of a counter.
        if matches!(command, Command::Set { .. } | Command::Count) {
            call.admission = self.masters.admitted_since(slot);
        }
        env.send(self.me, slot, self.plan.list.master(slot), call, command)
    }
}

/// The value of `armed` when no timer is set.
const NEVER: (Time, Moment) = (Time::NEVER, Moment::MAX);
/// How long an attempt waits at most until a quorum is connected and admitted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between winning a quorum and the application receiving the lock.
const HAND_OVER: Duration = Duration::from_micros(10);
