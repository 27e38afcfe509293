//! Runs one [`ExtendRound`], then recreates the lock on masters that lack it (R16).

use super::batch::{Command, Replay};
use super::replies::{Replies, Reply, answers};
use super::{Engine, LockState};
use crate::answer::Answer;
use crate::master::Fault;
use crate::master::parse::{self, Acquired};
use crate::quorum::{ExtendOutcome, ExtendRound, Extension, Lease, Moment};
use crate::sys::clock;
use crate::telemetry::By;
use std::rc::Rc;
use std::sync::Arc;

/// Tags the reply to a repair.
const REPAIR: u64 = 1;

impl Engine {
    /// Extends a lock for its holder. Returns `None` if it is no longer held.
    pub(crate) async fn extend(
        self: &Rc<Self>,
        lock: Arc<LockState>,
        lease: Lease,
    ) -> Option<(ExtendOutcome, Vec<Answer>)> {
        self.ready(lock.valid_until()).await;
        self.capacity(lock.valid_until()).await;
        let mut run = Run::begin(self, lock, lease)?;
        let result = (run.decide(self, By::Hand).await, run.answers());
        self.spawn(async move |engine| run.repair(engine).await);
        Some(result)
    }

    /// Queues the watchdog's extension of a lock, and finishes it in the background.
    pub(super) fn renew(self: &Rc<Self>, lock: Arc<LockState>) {
        let lease = lock.lease();
        if let Some(mut run) = Run::begin(self, lock, lease) {
            self.spawn(async move |engine| {
                run.decide(engine, By::Watchdog).await;
                run.repair(engine).await;
            });
        }
    }

    /// Brings the next extension forward, because a master lacks the key and may take it soon.
    pub(crate) fn request_repair(&self, lock: &Arc<LockState>) {
        let now = clock::now();
        lock.update(|hold| hold.handle_missing_grant(now));
        self.watchdog.schedule(lock, now);
    }
}

/// An extension in progress.
struct Run {
    lock: Arc<LockState>,
    ttl_ms: u64,
    round: ExtendRound,
    replies: Replies,
    faults: Vec<(usize, Fault)>,
    /// Another client's key is in the way on some master.
    contested: bool,
}

impl Run {
    fn begin(engine: &Rc<Engine>, lock: Arc<LockState>, lease: Lease) -> Option<Self> {
        let (now, ttl_ms) = (clock::now(), lease.ttl_ms());
        if !lock.is_held_at(now) {
            return None;
        }
        lock.claim.record_ttl(ttl_ms);
        let mut replies = Replies::new(engine.terms.timeout_for(lease.ttl()));
        for connection in &engine.connections {
            let claim = Arc::clone(&lock.claim);
            connection.send(
                Command::Extend { claim, ttl_ms },
                Replay::Always,
                replies.responder(),
            );
        }
        engine.sync_holder(&lock.claim);
        let round = ExtendRound::begin(&engine.terms, &lease, now);
        Some(Self {
            lock,
            ttl_ms,
            round,
            replies,
            faults: Vec::new(),
            contested: false,
        })
    }

    /// Waits for the outcome, and applies it to the lock.
    async fn decide(&mut self, engine: &Engine, by: By) -> ExtendOutcome {
        let outcome = loop {
            if let Some(outcome) = self.round.outcome() {
                break outcome;
            }
            match self.replies.next(self.round.deadline()).await {
                Some(reply) => self.handle_reply(reply, clock::now()),
                None => self.round.handle_time(Moment::MAX),
            }
        };
        let now = clock::now();
        // These explain a silence better than a timeout does.
        let connections = engine.connections.iter();
        self.faults.extend(
            connections.filter_map(|to| Some((to.index, to.reopen_fault.borrow().clone()?))),
        );
        self.record_answers();
        self.lock.handle_extension(outcome, by, now);
        engine.watchdog.schedule(&self.lock, now);
        outcome
    }

    /// Takes the remaining replies, and sends the key to each master that reports it missing.
    async fn repair(&mut self, engine: &Engine) {
        let extended = matches!(self.round.outcome(), Some(ExtendOutcome::Extended { .. }));
        let mut now = clock::now();
        loop {
            for master in self
                .round
                .due_for_heal(now)
                .iter()
                .filter(|_| self.lock.is_held_at(now))
            {
                self.round.handle_heal_sent(master);
                let command = Command::Repair {
                    claim: Arc::clone(&self.lock.claim),
                    ttl_ms: self.ttl_ms,
                };
                engine.connections[master].send(
                    command,
                    Replay::Never,
                    self.replies.tagged(REPAIR),
                );
            }
            if std::mem::take(&mut self.contested) && extended {
                engine.request_repair(&self.lock);
            }
            let Some(reply) = self.replies.next(self.round.deadline()).await else {
                return;
            };
            now = clock::now();
            self.handle_reply(reply, now);
            if !extended {
                self.record_answers();
            }
        }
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
        let claim = &self.lock.claim;
        if tag == REPAIR {
            self.contested |= matches!(
                parse::acquired(&result, &claim.keys),
                Ok(Acquired::Denied { .. })
            );
            return;
        }
        let answer = parse::extend(&result).unwrap_or_else(|fault| {
            let class = fault.kind().mending();
            self.faults.push((master, fault));
            Extension::Failed(class)
        });
        match answer {
            Extension::Extended => claim.granted.insert(master),
            Extension::Foreign => self.contested = true,
            Extension::Missing | Extension::Failed(_) => {}
        }
        self.round.handle_answer(master, answer, now);
    }

    /// Keeps the answers of a failed extension, which explain a later loss.
    fn record_answers(&self) {
        let extended = matches!(self.round.outcome(), Some(ExtendOutcome::Extended { .. }));
        self.lock
            .record_answers(if extended { Vec::new() } else { self.answers() });
    }

    fn answers(&self) -> Vec<Answer> {
        answers(
            self.round.tally(),
            &self.faults,
            clock::now() >= self.round.deadline(),
        )
    }
}
