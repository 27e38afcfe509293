//! A request for a lock, built by chaining, and the wait that ends in a guard.

use super::cell::{Beginning, Cell};
use super::core::{Core, Life};
use super::guard::Guard;
use super::nesting::{Asked, Nesting};
use super::wait::{OnRefusal, Turn, Wait};
use crate::answer::{MasterAnswer, master_answers};
use crate::driver::{Attempt, Order, Refusal, clock, look};
use crate::error::{Error, ErrorKind};
use crate::master::Keys;
use crate::quorum::{AcquireOutcome, Approach, BadInput, Lease, Patience};
use crate::telemetry::{AcquireTrace, Votes};
use std::sync::Arc;
use std::time::Duration;

/// A request for a lock; made by [`Redlock::lock`](crate::Redlock::lock).
///
/// Waits for ever unless told otherwise, as a mutex does.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run or acquired"]
pub struct Lock {
    life: Arc<Life>,
    resources: Keys,
    /// None if it was not asked for.
    ttl: Option<Duration>,
    patience: Patience,
    least: Duration,
    watchdog: bool,
    max_hold: Option<Duration>,
    fenced: bool,
    on_refusal: Option<OnRefusal>,
    /// The owner that asks, if one does (R19).
    owner: Option<Arc<Nesting>>,
}

impl Lock {
    pub(crate) fn new(life: Arc<Life>, resources: Keys) -> Self {
        Self {
            life,
            resources,
            ttl: None,
            patience: Patience::Forever,
            least: Duration::ZERO,
            watchdog: true,
            max_hold: None,
            fenced: false,
            on_refusal: None,
            owner: None,
        }
    }

    /// Makes it the request of an owner.
    pub(super) fn through(mut self, owner: Arc<Nesting>) -> Self {
        self.owner = Some(owner);
        self
    }

    pub(super) fn life(&self) -> &Arc<Life> {
        &self.life
    }

    /// Sets the lifetime that the masters give the key; 30 s by default.
    ///
    /// Where the handle's [longest TTL](crate::Builder::longest_ttl) is shorter, that is the default.
    /// Whole milliseconds count. The watchdog extends it at a third, so it bounds how long the
    /// resource stays locked after a crash, not how long the work may take.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Waits at most so long for the lock; zero tries once.
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.patience = if at_most.is_zero() {
            Patience::Once
        } else {
            Patience::AtMost(at_most)
        };
        self
    }

    /// Asks for a validity above this at the moment of the hand-over; zero by default.
    ///
    /// A quorum that leaves less is no lock: it is rolled back, and the attempt was too slow.
    pub fn min_validity(mut self, least: Duration) -> Self {
        self.least = least;
        self
    }

    /// Does not extend the lock: it is lost when its validity ends.
    pub fn without_watchdog(mut self) -> Self {
        self.watchdog = false;
        self
    }

    /// Extends the lock no more after this time, so that it is lost when its validity ends.
    ///
    /// A bound for work that hangs; without it a watchdog extends for ever.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.max_hold = Some(longest);
        self
    }

    /// Asks for a fencing number with the lock, for each resource its own.
    ///
    /// The number is greater than every one given for that resource before, and the resource can
    /// refuse what comes with an older one ([`Guard::fence`]; `quorumlock::guarded`). It takes
    /// no more round trips as long as the masters' counters agree, and a second one where not.
    /// Each resource that was ever fenced leaves a counter on each master.
    pub fn fenced(mut self) -> Self {
        self.fenced = true;
        self
    }

    /// Tells `heard` who is in the way of a long wait, each time that the masters were asked together.
    ///
    /// It is called by the task that waits, between two attempts, which it holds up for as long as
    /// it runs. Attempts between those, which one master refused alone, are not told. Who stands behind
    /// others of this process makes no attempt, and hears nothing.
    pub fn on_refusal(mut self, heard: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_refusal = Some(OnRefusal::new(heard));
        self
    }

    /// Waits for the lock, and hands it over.
    ///
    /// # Errors
    /// - [`ErrorKind::GaveUp`]: the bound set by [`wait`](Self::wait) passed; the error says who
    ///   was in the way.
    /// - [`ErrorKind::Held`], [`ErrorKind::Unreachable`], [`ErrorKind::TooSlow`]: as
    ///   [`try_acquire`](Self::try_acquire), for a wait of zero.
    /// - [`ErrorKind::Unreachable`]: also at once, where the failures of a quorum cannot pass by
    ///   waiting (no rights, wrong password).
    /// - [`ErrorKind::BadConfiguration`]: a quorum was admitted under another longest TTL.
    /// - [`ErrorKind::NotALock`]: a quorum holds something under the key that is no lock.
    /// - [`ErrorKind::BadInput`]: the resource, TTL or least validity can never be right.
    /// - [`ErrorKind::Closed`]: the handle or the owner was closed, or the watchdog has died.
    /// - [`ErrorKind::Lost`]: the [owner](crate::Owner) that asks has lost the lock, and guards
    ///   of it are still there.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the wait, and rolls back what was sent.
    pub async fn acquire(self) -> Result<Guard, Error> {
        let patience = self.patience;
        self.acquire_with(patience).await
    }

    /// Tries once, without waiting for a holder.
    ///
    /// # Errors
    /// - [`ErrorKind::Held`]: somebody else holds the resource.
    /// - [`ErrorKind::Unreachable`]: no quorum of masters could be reached.
    /// - [`ErrorKind::TooSlow`]: the quorum came too late for this TTL.
    /// - [`ErrorKind::BadConfiguration`], [`ErrorKind::NotALock`], [`ErrorKind::BadInput`],
    ///   [`ErrorKind::Closed`], [`ErrorKind::Lost`]: as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// Dropping the future rolls back what was sent.
    pub async fn try_acquire(self) -> Result<Guard, Error> {
        self.acquire_with(Patience::Once).await
    }

    async fn acquire_with(self, patience: Patience) -> Result<Guard, Error> {
        match self.owner.clone() {
            Some(owner) => self.acquire_through(&owner, patience).await,
            None => self.acquire_plain(patience).await,
        }
    }

    /// Acquires as anybody does who holds nothing.
    pub(super) async fn acquire_plain(self, patience: Patience) -> Result<Guard, Error> {
        let core = self.life.core();
        let mut trace = AcquireTrace::begin(
            &core.telemetry,
            &self.resources,
            core.ttl(self.ttl),
            self.fenced,
        );
        let acquired = self.acquire_told(patience, &mut trace).await;
        match acquired.as_ref().map(Guard::cell) {
            Ok(cell) => {
                cell.trace.held(cell.fence_may_repeat());
                trace.acquired(&cell.trace, cell.valid_until());
            }
            Err(error) => trace.failed(error.kind()),
        }
        acquired
    }

    async fn acquire_told(
        &self,
        patience: Patience,
        trace: &mut AcquireTrace,
    ) -> Result<Guard, Error> {
        let core = self.life.core();
        core.check_open()?;
        let order = Order {
            keys: core.keys_of(&self.resources)?,
            fenced: self.fenced,
            lease: self.checked_lease(core)?,
            least: self.least,
            give_up_at: None,
            approach: Approach::Together,
        };
        let keys = order.keys.clone();
        let acquired = self.attempts(core, order, patience, trace).await;
        acquired.map_err(|error| core.told_whose(error, &keys))
    }

    /// What an owner's lock must be like for this request to nest in it.
    pub(super) fn asked(&self) -> Result<Asked, Error> {
        let core = self.life.core();
        core.check_open()?;
        let keys = core.keys_of(&self.resources)?;
        self.checked_lease(core)?;
        Ok(Asked {
            resources: self.resources.clone(),
            keys,
            ttl: self.ttl,
            least: self.least,
            fenced: self.fenced,
        })
    }

    /// Tries until it has the lock, or may wait no longer.
    async fn attempts(
        &self,
        core: &Arc<Core>,
        mut order: Order,
        patience: Patience,
        trace: &mut AcquireTrace,
    ) -> Result<Guard, Error> {
        let mut wait = Wait::begin(core, order.keys.clone(), patience, order.lease.ttl())
            .map_err(|ahead| Error::held_behind(&self.resources, ahead.waiters, ahead.refused))?;
        let mut last_decided = None;
        let mut turn = wait.turn(trace).await?;
        while let Turn::Try(approach) = turn {
            order.approach = approach;
            order.give_up_at = wait.deadline();
            let refusal = match self.attempt(core, &order, trace).await {
                Ok(guard) => return Ok(guard),
                Err(refusal) => refusal,
            };
            wait.handle_denied(&refusal.denied);
            if refusal.alone {
                wait.handle_denied_alone(refusal.denied.iter().map(|(by, _)| *by).collect());
            }
            let terms = &core.pool.terms;
            if !refusal.alone && refusal.denied.len() <= terms.masters - terms.quorum() {
                wait.handle_failures();
            }
            if approach == Approach::OneFirst && refusal.granted > 0 {
                wait.handle_lead_lost();
            }
            if let Some(error) = self.final_answer(core, &order, &refusal, &mut wait).await {
                return Err(error);
            }
            // An attempt that our own deadline cut short, or that one master alone ended, says
            // little of the masters: what is reported then is the one before.
            let tells = refusal.outcome != AcquireOutcome::CutShort && !refusal.alone;
            if tells || last_decided.is_none() {
                let error = refusal_error(core, &self.resources, refusal);
                let error = core.told_whose(error, &order.keys);
                wait.share(&error);
                if let Some(heard) = &self.on_refusal {
                    heard.tell(&error);
                }
                last_decided = Some(error);
            }
            turn = wait.after_refusal(trace).await?;
        }
        Err(match last_decided {
            Some(error) if patience == Patience::Once => error,
            Some(error) => error.gave_up(wait.waited(), wait.attempts()),
            None => {
                let ahead = wait.ahead();
                Error::held_behind(&self.resources, ahead.waiters, ahead.refused)
                    .gave_up(wait.waited(), 0)
            }
        })
    }

    /// One attempt, up to the guard that is handed over.
    async fn attempt(
        &self,
        core: &Arc<Core>,
        order: &Order,
        trace: &mut AcquireTrace,
    ) -> Result<Guard, Refusal> {
        let mut granted = Attempt::run(&core.pool, order)
            .await
            .inspect_err(|refusal| {
                trace.attempt(refusal.outcome, || Votes::of(&refusal.answers))
            })?;
        let votes = Votes {
            granted: granted.grants,
            denied: granted.denied,
            faults: std::mem::take(&mut granted.faults),
        };
        let grants = granted.grants;
        let guard = self.guard(core, order, granted);
        // Checked again before the hand-over (R8); dropping the guard rolls back.
        if guard.has_more_than(self.least) {
            let valid_until = guard.cell().valid_until();
            trace.attempt(AcquireOutcome::Granted { valid_until }, || votes);
            return Ok(guard);
        }
        let late = Refusal::too_slow(&core.pool, grants);
        trace.attempt(late.outcome, || Votes::of(&late.answers));
        Err(late)
    }

    fn checked_lease(&self, core: &Core) -> Result<Lease, Error> {
        let lease = core.lease(core.ttl(self.ttl))?;
        if self.least >= lease.most_validity() {
            return Err(Error::bad_input(BadInput::ValidityOutOfReach {
                least: self.least,
                most: lease.most_validity(),
            }));
        }
        Ok(lease)
    }

    fn guard(&self, core: &Arc<Core>, order: &Order, granted: crate::driver::Granted) -> Guard {
        let beginning = Beginning {
            resources: self.resources.clone(),
            keys: order.keys.clone(),
            fences: Box::default(),
            lease: order.lease,
            watchdog: self.watchdog,
            max_hold: self.max_hold,
        };
        let now = clock::now();
        let cell = Cell::new(core, beginning, granted, now);
        let guard = Guard::new(Arc::clone(&self.life), cell);
        guard.register(now);
        guard
    }

    /// An answer that waiting cannot mend ends the wait at once (R14).
    async fn final_answer(
        &self,
        core: &Arc<Core>,
        order: &Order,
        refusal: &Refusal,
        wait: &mut Wait<'_>,
    ) -> Option<Error> {
        if refusal.hopeless {
            return Some(refusal_error(core, &self.resources, refusal.again()));
        }
        if refusal.denied.is_empty() || !wait.wants_look() {
            return None;
        }
        // What is denied is looked at: a key that never expires is nobody's lock, and the time
        // that is left to another's says when to look again.
        let (timeout, end) = (refusal.timeout, order.give_up_at);
        let found = look(&core.pool, &refusal.denied, timeout, end).await;
        let strange = found.iter().filter(|found| found.is_no_lock()).count();
        wait.handle_look(&found, refusal.granted);
        let terms = core.pool.terms;
        (strange > terms.masters - terms.quorum()).then(|| {
            let answers = told(core, refusal.again());
            Error::of_masters(ErrorKind::NotALock, &self.resources, answers)
        })
    }
}

/// What the masters answered, with the resource that was in the way where one denied.
fn told(core: &Core, refusal: Refusal) -> Vec<MasterAnswer> {
    let mut answers = master_answers(&core.pool, refusal.answers);
    for (index, key) in &refusal.denied {
        if let Some(answer) = answers.get_mut(*index) {
            answer.in_the_way = Some(core.resource_of(key));
        }
    }
    answers
}

fn refusal_error(core: &Core, resources: &Keys, refusal: Refusal) -> Error {
    let kind = match refusal.outcome {
        AcquireOutcome::TooSlow => ErrorKind::TooSlow,
        AcquireOutcome::TimedOut
        | AcquireOutcome::CutShort
        | AcquireOutcome::Refused
        | AcquireOutcome::Granted { .. } => {
            if refusal.misconfigured {
                ErrorKind::BadConfiguration
            } else if refusal.not_a_lock {
                ErrorKind::NotALock
            } else if refusal.unreachable || !refusal.is_denied() {
                ErrorKind::Unreachable
            } else {
                ErrorKind::Held
            }
        }
    };
    Error::of_masters(kind, resources, told(core, refusal))
}
