//! A simulated client, which drives the library's state machines in virtual time.
//!
//! Like the library's engine, it passes requests, replies and time between the machines and the
//! network. Disabled [`Rules`](crate::rules::Rules) are implemented here, outside the machines.
//!
//! | file | phase |
//! |---|---|
//! | `admission.rs` | connecting and admitting masters |
//! | `restoring.rs` | restoring lost fencing counters |
//! | `acquiring.rs` | one attempt |
//! | `retry.rs` | waiting after a failed attempt |
//! | `holding.rs` | extending the lock and running the job |
//! | `releasing.rs` | releasing |
//! | `naive.rs` | all phases for a naive lock, or no lock |

mod belief;
mod by_hand;
mod holding;
mod members;
pub(super) use members::reconnect;
mod refused;
mod releasing;
mod restoring;
mod trying;

use self::by_hand::ByHand;
use self::holding::Holding;
use self::members::Members as Masters;
use self::releasing::Releasing;
use self::restoring::Restoring;
use self::trying::{RESOURCE, Trying};
use super::master::Master;
use super::message::{Ask, Call, Line, Reply};
use super::outside::Outside;
use crate::history::{Answer, Kind, TokenId, What};
use crate::plan::{ClientPlan, Plan, Recipe};
use crate::rules::Rules;
use crate::time::{Clock, Time};
use quorumlock::quorum::{
    Drift, Lease, Moment, Next, Pace, Patience, Retry, Terms, Waiting, asked_first,
};
use std::time::Duration;

/// The clients' initial clock reading, as if their hosts had been up for a while.
const BOOTED: u64 = 1_000_000_000_000;

pub(crate) struct Client<R: Rules> {
    me: u8,
    plan: ClientPlan,
    terms: Terms,
    lease: Lease,
    /// How long it waits for a master's answer.
    timeout: Duration,
    /// The lease that extensions request; the same as `lease` unless the plan overrides it.
    extension: Lease,
    pub(crate) clock: Clock,
    pub(crate) is_alive: bool,
    /// The whole process is paused until this time.
    pub(crate) held_up_until: Time,
    /// The application's threads are blocked until then; the rest of the process is not.
    pub(crate) blocked_until: Time,
    attempts: u16,
    /// The index of the current job.
    job: u8,
    masters: Masters<R>,
    waiting: Option<Waiting>,
    pace: Pace,
    stage: Stage<R>,
    /// When it is woken next, in true time and by its own clock.
    armed: (Time, Moment),
}

enum Stage<R: Rules> {
    /// Not begun yet.
    Resting(Moment),
    /// Waits until a quorum is connected and admitted, at most until then.
    Readying(Moment),
    /// Backing off after a refusal.
    Pausing,
    Restoring(Restoring),
    Trying(Box<Trying<R>>),
    Holding(Box<Holding<R>>),
    Releasing(Releasing),
    ByHand(ByHand),
    /// All jobs are done.
    Finished,
}

impl<R: Rules> Client<R> {
    /// A client that is connected to all masters, and has read their markers.
    pub(crate) fn new(me: u8, plan: &Plan, masters: &[Master]) -> Self {
        let own = &plan.clients[usize::from(me)];
        #[expect(clippy::panic, reason = "an invalid plan is a programming error")]
        let lease = |ttl| match Lease::new(ttl, Drift::default(), plan.setting.longest_ttl) {
            Ok(lease) => lease,
            Err(wrong) => panic!("invalid TTL in plan: {wrong}"),
        };
        let clock = Clock::new(BOOTED, own.clock_ppm);
        let now = Moment::from_nanos(clock.at(Time::ZERO));
        let terms = Terms {
            masters: own.list.len(),
            timeout: None,
        };
        Self {
            me,
            plan: own.clone(),
            terms,
            timeout: terms.timeout_for(plan.setting.ttl),
            lease: lease(plan.setting.ttl),
            extension: lease(plan.setting.extension.unwrap_or(plan.setting.ttl)),
            clock,
            is_alive: true,
            held_up_until: Time::ZERO,
            blocked_until: Time::ZERO,
            attempts: 0,
            job: 0,
            masters: Masters::new(&plan.setting, own, masters, now),
            waiting: None,
            pace: Pace::default(),
            stage: Stage::Resting(now.plus(own.starts)),
            armed: NEVER,
        }
    }

    fn now(&self, out: &Outside) -> Moment {
        Moment::from_nanos(self.clock.at(out.now))
    }

    /// Whether its application is blocked.
    fn is_blocked(&self, out: &Outside) -> bool {
        out.now < self.blocked_until
    }

    /// A local time just after the application unblocks.
    fn unblocked(&self) -> Moment {
        let until = Moment::from_nanos(self.clock.at(self.blocked_until));
        until.plus(Duration::from_micros(1))
    }

    /// Handles a timer by calling [`go_on`](Self::go_on).
    pub(crate) fn wake(&mut self, out: &mut Outside) {
        // Ignore a stale timer; the current one is still scheduled.
        let is_early = out.now < self.armed.0 && self.armed != NEVER;
        if is_early && !matches!(self.stage, Stage::Finished) {
            return;
        }
        self.armed = NEVER;
        self.go_on(out);
    }

    /// Handles a master's reply.
    pub(crate) fn handle_answer(
        &mut self,
        out: &mut Outside,
        line: Line,
        call: Call,
        reply: Reply,
    ) {
        let (now, place) = (self.now(out), usize::from(line.place));
        match (call.kind, &mut self.stage) {
            (kind, Stage::ByHand(own)) => own.handle_answer(call.token, kind, &reply),
            (Kind::Admit, _) => self.masters.handle_marker(place, reply, now),
            (Kind::Undo, _) => self.masters.settle(place, call.token),
            (Kind::Listen, _) => {
                if let Some(waiting) = &mut self.waiting {
                    waiting.hearing().handle_confirmed(place, now);
                }
            }
            (Kind::Set | Kind::Raise | Kind::Spread, Stage::Trying(trying))
                if trying.token == call.token =>
            {
                trying.handle_answer(place, call.kind, reply, now);
            }
            (Kind::Count | Kind::Spread, Stage::Restoring(restoring)) => {
                restoring.handle_answer(place, &reply);
            }
            (_, Stage::Holding(holding)) if holding.token == call.token => {
                holding.handle_answer(place, call, reply, now);
            }
            (Kind::Release, Stage::Releasing(releasing)) if releasing.token == call.token => {
                self.masters.settle(place, call.token);
                releasing.handle_answer(place, &reply);
            }
            (Kind::Release, _) => self.masters.settle(place, call.token),
            // A stale reply. A delete already follows any key that its request set.
            (
                Kind::Set
                | Kind::Raise
                | Kind::Heal
                | Kind::Extend
                | Kind::Spread
                | Kind::Count
                | Kind::Expire,
                _,
            ) => {}
        }
        self.go_on(out);
    }

    /// Handles a release notification.
    pub(crate) fn handle_told(&mut self, out: &mut Outside, place: usize, released: TokenId) {
        let now = self.now(out);
        if let Some(waiting) = &mut self.waiting {
            let name = u64::from(released.client) << 16 | u64::from(released.attempt);
            waiting.hearing().handle_release(place, name, now);
            self.go_on(out);
        }
    }

    /// Handles a disconnect.
    pub(crate) fn handle_broken(&mut self, out: &mut Outside, place: usize) {
        let now = self.now(out);
        self.masters.handle_broken(place);
        if let Some(waiting) = &mut self.waiting {
            waiting.handle_lost(place, now);
        }
        match &mut self.stage {
            Stage::Trying(trying) => trying.handle_broken(place, now),
            Stage::Holding(holding) => holding.handle_broken(place, now),
            Stage::Releasing(releasing) => releasing.handle_broken(place),
            Stage::Restoring(restoring) => restoring.handle_broken(place),
            Stage::ByHand(own) => own.handle_broken(),
            Stage::Resting(_) | Stage::Readying(_) | Stage::Pausing | Stage::Finished => {}
        }
        self.go_on(out);
    }

    /// Handles a new connection.
    pub(crate) fn handle_connected(&mut self, out: &mut Outside, place: usize) {
        let now = self.now(out);
        self.masters.handle_connected(place, now);
        self.send_deletes(out, place, false, now);
        self.go_on(out);
    }

    /// Handles a failed connection attempt.
    pub(crate) fn handle_unreachable(&mut self, out: &mut Outside, place: usize) {
        self.masters.note_tried(place);
        self.go_on(out);
    }

    /// Sends the write, regardless of what has happened since the lock check.
    pub(crate) fn write(&mut self, out: &mut Outside, token: TokenId) {
        if let Stage::Holding(holding) = &mut self.stage
            && holding.token == token
        {
            let job = self.plan.jobs.id(self.me, self.job);
            holding.charge(out, job);
        }
        self.go_on(out);
    }

    /// Handles the resource's reply.
    pub(crate) fn handle_result(
        &mut self,
        out: &mut Outside,
        token: TokenId,
        answer: Answer,
        charged: bool,
    ) {
        let more = out.draws.span(Duration::ZERO, self.plan.more_work);
        let worked = self.now(out).plus(self.plan.work + more);
        match &mut self.stage {
            Stage::Holding(holding) if holding.token == token => {
                holding.handle_result(answer, charged, worked);
            }
            Stage::ByHand(own) => own.handle_result(answer, charged, worked),
            _ => {}
        }
        self.go_on(out);
    }

    /// Runs everything that is due and arms the next timer.
    fn go_on(&mut self, out: &mut Outside) {
        loop {
            let now = self.now(out);
            self.masters
                .poll(out, self.me, &self.plan.list, self.timeout, now);
            let stage = std::mem::replace(&mut self.stage, Stage::Finished);
            let (stage, due) = self.step(out, stage, now);
            self.stage = stage;
            if let Some(due) = due {
                self.arm(out, due, now);
                return;
            }
        }
    }

    /// Returns the next stage and its deadline. `None` means to step again at once.
    fn step(
        &mut self,
        out: &mut Outside,
        stage: Stage<R>,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        match stage {
            // Only the watchdog runs while the application is blocked.
            Stage::Resting(_)
            | Stage::Readying(_)
            | Stage::Pausing
            | Stage::Restoring(_)
            | Stage::Trying(_)
                if self.is_blocked(out) =>
            {
                (stage, Some(self.unblocked()))
            }
            Stage::Resting(until) if now < until => (stage, Some(until)),
            Stage::Resting(_) => (self.next_job(out, now), None),
            Stage::Finished => (stage, Some(Moment::MAX)),
            Stage::Readying(until)
                if now < until && !self.masters.is_ready(self.terms.masters, now) =>
            {
                (stage, Some(until))
            }
            Stage::Readying(_) => (self.begin_try(out, now), None),
            Stage::Pausing => match self.waiting.as_mut().map(Waiting::poll_next) {
                Some(Next::PauseUntil(until)) if now < until => (stage, Some(until)),
                Some(_) | None => (Stage::Readying(now.plus(CONNECT_TIMEOUT)), None),
            },
            Stage::Restoring(restoring) => self.step_restoring(out, restoring, now),
            Stage::Trying(trying) => self.step_trying(out, trying, now),
            Stage::Holding(holding) => self.step_holding(out, holding, now),
            Stage::Releasing(releasing) => self.step_releasing(out, releasing, now),
            Stage::ByHand(own) => self.step_by_hand(out, own, now),
        }
    }

    fn next_job(&mut self, out: &mut Outside, now: Moment) -> Stage<R> {
        if self.job >= self.plan.jobs.count() {
            out.record(What::Finished(self.me));
            return Stage::Finished;
        }
        if self.plan.recipe != Recipe::Quorumlock {
            return self.begin_by_hand(out);
        }
        if self.plan.once && self.attempts > 0 {
            return self.give_up(out);
        }
        let patience = match self.plan.once {
            true => Patience::Once,
            false => Patience::Forever,
        };
        let masters = self.terms.masters;
        let mut waiting = Waiting::begin(Retry::default(), patience, masters, now);
        let lead = asked_first(RESOURCE, (0..masters).collect(), masters);
        waiting.hearing().set_lead(lead);
        self.waiting = Some(waiting);
        Stage::Readying(now.plus(CONNECT_TIMEOUT))
    }

    fn give_up(&self, out: &mut Outside) -> Stage<R> {
        out.record(What::GivesUp(self.me));
        Stage::Finished
    }

    fn arm(&mut self, out: &mut Outside, due: Moment, now: Moment) {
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
            out.at(at, super::message::Due::Wake(self.me));
        }
    }

    fn call(&self, token: TokenId, kind: Kind) -> Call {
        Call {
            token,
            kind,
            round: 0,
        }
    }

    /// Sends a request to the master at index `place` of the client's list.
    fn ask(&self, out: &mut Outside, place: usize, call: Call, ask: Ask) -> bool {
        out.ask(self.me, place, self.plan.list.master(place), call, ask)
    }
}

const NEVER: (Time, Moment) = (Time::NEVER, Moment::MAX);
/// How long an attempt waits at most until a quorum is connected and admitted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between winning a quorum and the application receiving the lock.
const HAND_OVER: Duration = Duration::from_micros(10);
