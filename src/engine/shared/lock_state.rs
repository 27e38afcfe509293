//! The state of one held lock, shared by its guard, its `Held` views and the engine.
//!
//! The getters compare the deadline with the clock themselves, so they are right even if the engine
//! thread is stuck (R15). In a forked child they touch no mutex and report a loss (R30).

use super::{AcquireRequest, Claim, Core};
use crate::answer::{Answer, MasterAnswer};
use crate::error::Error;
use crate::master::{Holder, Keys};
use crate::quorum::{ExtendOutcome, Fence, Hold, HoldAction, Lease, Loss, Marker, Moment};
use crate::sys::fork::leak_on_fork;
use crate::sys::{clock, lock};
use crate::telemetry::{By, HoldTrace};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{Notify, OwnedSemaphorePermit};

pub(crate) struct LockState {
    pub(crate) core: Arc<Core>,
    pub(crate) claim: Arc<Claim>,
    /// The names in the caller's order.
    pub(crate) resources: Keys,
    pub(crate) slot: Option<usize>,
    /// For a read lock, how many readers there were at its grant.
    pub(crate) readers: usize,
    /// One fencing token per resource, or none.
    pub(crate) fences: Box<[Fence]>,
    pub(crate) fence_may_repeat: bool,
    pub(crate) trace: HoldTrace,
    inner: Mutex<Inner>,
    /// Notified when the validity moves, or the lock is lost or released.
    changed: Notify,
}

struct Inner {
    hold: Hold,
    /// Whether the caller has the lock, and the local wait queue counts it as held.
    active: bool,
    /// Its key in the watchdog's timetable.
    scheduled_at: Option<Moment>,
    fence_durability: Option<usize>,
    /// Each master's last answer since extensions began to fail.
    answers: Box<[Answer]>,
    /// Its share of the handle's late holder records, while it is active.
    record_permit: Option<OwnedSemaphorePermit>,
}

/// Creates the locks that the client grants, without giving the client the rest of [`Core`].
pub(crate) struct LockFactory(Arc<Core>);

impl LockFactory {
    pub(in crate::engine) fn new(core: &Arc<Core>) -> Self {
        Self(Arc::clone(core))
    }

    /// Whether a lock is being detached, or an external one confirmed.
    pub(in crate::engine) fn has_unlisted_holds(&self) -> bool {
        self.0.unlisted_holds.load(Ordering::SeqCst) > 0
    }

    /// `fences` are in the order of the keys. A labelled claim gets its holder record.
    pub(in crate::engine) fn create(
        &self,
        request: &AcquireRequest,
        claim: &Arc<Claim>,
        valid_until: Moment,
        fences: &[Fence],
        now: Moment,
    ) -> LockState {
        let lease = request.lease;
        let watched = request.watchdog;
        let hold = Hold::begin(lease, valid_until, watched, request.max_hold, now);
        let resources = request.resources.clone();
        let mut lock = LockState::new(&self.0, resources, Arc::clone(claim), hold, now);
        lock.slot = request.slot;
        lock.trace.purpose = request.purpose;
        if !fences.is_empty() {
            lock.fences = self.0.in_caller_order(request, fences);
        }
        if let Some(label) = &request.label {
            let fence = fences.first().filter(|_| claim.keys.len() == 1);
            let record = || Holder::record(label, fence.copied(), clock::wall()).into();
            claim.record.get_or_init(record);
        }
        lock
    }
}

impl LockState {
    pub(crate) fn new(
        core: &Arc<Core>,
        resources: Keys,
        claim: Arc<Claim>,
        hold: Hold,
        now: Moment,
    ) -> Self {
        Self {
            core: Arc::clone(core),
            claim,
            trace: HoldTrace::new(&core.telemetry, resources.clone(), hold.lease().ttl(), now),
            resources,
            slot: None,
            readers: 0,
            fences: Box::default(),
            fence_may_repeat: false,
            inner: Mutex::new(Inner {
                hold,
                active: false,
                scheduled_at: None,
                fence_durability: None,
                answers: Box::default(),
                record_permit: None,
            }),
            changed: Notify::new(),
        }
    }

    /// Records that the caller has the lock. The watchdog extends it only from now on.
    pub(crate) fn activate(self: &Arc<Self>) {
        #[cfg(feature = "testing")]
        self.core.held_locks.add(self);
        self.trace.held(self.fence_may_repeat);
        if self.claim.kind.owns_keys() {
            self.core.queue.begin_hold(&self.claim.keys);
        }
        let mut inner = lock(&self.inner);
        if !std::mem::replace(&mut inner.active, true) {
            self.core.active_locks.fetch_add(1, Ordering::AcqRel);
        }
        let failed = self.core.has_failed().then_some(Loss::WatchdogDied);
        let loss = inner.hold.loss().or(failed);
        drop(inner);
        if let Some(loss) = loss {
            self.lose(loss);
        }
    }

    /// Gives the lock a [late holder record](super::late_records) if it is due for one.
    pub(in crate::engine) fn add_late_record(&self, now: Moment) {
        let claim = &self.claim;
        let Some(age) = self.trace.age_past_ttl(now) else {
            return;
        };
        // An adopted lock may be a leader's. Observers still recognize that leader if its record is
        // lost. A new record would lack the leader's term, so they no longer would.
        let may_lead = claim.adopted.load(Ordering::Relaxed) && !self.fences.is_empty();
        if claim.record.get().is_some() || !claim.kind.owns_keys() || may_lead {
            return;
        }

        let Some(permit) = self.core.advisory.late_records.reserve(claim.keys.len()) else {
            return;
        };
        let mut inner = lock(&self.inner);
        if !inner.active {
            return;
        }
        inner.record_permit = Some(permit);
        drop(inner);

        // Without a fencing token in the record, no observer takes this holder for a leader.
        let granted = clock::wall().checked_sub(age).unwrap_or(UNIX_EPOCH);
        claim.is_record_late.store(true, Ordering::Relaxed);
        claim
            .record
            .get_or_init(|| Holder::record("", None, granted).into());
    }

    pub(in crate::engine) fn is_active(&self) -> bool {
        lock(&self.inner).active
    }

    pub(crate) fn is_held(&self) -> bool {
        !self.core.is_forked() && self.is_held_at(clock::now())
    }

    pub(in crate::engine) fn is_held_at(&self, now: Moment) -> bool {
        self.update(|hold| hold.is_held(now))
    }

    /// Whether a hold that has ended at `moment` was valid until then.
    pub(crate) fn was_held_until(&self, moment: Moment) -> bool {
        self.update(|hold| hold.loss().is_none() && moment < hold.lose_at())
    }

    /// Whether its holder may still be at work: it is within its validity, even if it is lost.
    pub(in crate::engine) fn is_relied_on(&self, now: Moment) -> bool {
        self.update(|hold| {
            let is_rolled_back = self.claim.is_ended() && hold.loss().is_none();
            !hold.is_ended() && !is_rolled_back && now < hold.valid_until()
        })
    }

    /// Whether its keys may be put back in this `roll_call`, or else in the next.
    pub(in crate::engine) fn may_put_back(&self, roll_call: Option<Marker>) -> bool {
        let latest = self.claim.put_back_in.load(Ordering::Relaxed);
        latest != u64::MAX && roll_call.is_none_or(|marker| marker.since.as_millis() != latest)
    }

    pub(in crate::engine) fn handle_put_back(&self, under: Marker) {
        let since = under.since.as_millis();
        let keep_ban = |latest| (latest != u64::MAX).then_some(since);
        let _banned =
            (self.claim.put_back_in).try_update(Ordering::Relaxed, Ordering::Relaxed, keep_ban);
    }

    pub(in crate::engine) fn forbid_put_back(&self) {
        self.claim.put_back_in.store(u64::MAX, Ordering::Relaxed);
    }

    pub(crate) fn remaining(&self) -> Duration {
        if self.core.is_forked() {
            return Duration::ZERO;
        }
        self.update(|hold| hold.remaining(clock::now()))
    }

    /// Whether the lock is held with more than `validity` left.
    pub(crate) fn has_more_than(&self, validity: Duration) -> bool {
        let inner = lock(&self.inner);
        let now = clock::now();
        inner.hold.is_held(now) && inner.hold.remaining(now) > validity
    }

    pub(crate) fn valid_until(&self) -> Moment {
        self.update(|hold| hold.valid_until())
    }

    pub(crate) fn lease(&self) -> Lease {
        self.update(|hold| *hold.lease())
    }

    /// Whether the holder has released the lock or handed it over.
    pub(crate) fn is_ended(&self) -> bool {
        self.update(|hold| hold.is_ended())
    }

    /// The watchdog learns of this at the end of the next extension.
    pub(crate) fn set_watchdog(&self, watchdog: bool, max_hold: Option<Duration>) {
        self.update(|hold| hold.set_watchdog(watchdog, max_hold, clock::now()));
    }

    /// Whether the maximum hold time allows another extension.
    pub(crate) fn may_extend(&self) -> bool {
        self.update(|hold| hold.may_extend(clock::now()))
    }

    /// How many masters have confirmed the lock, late grants and recreated keys included.
    pub(crate) fn grants(&self) -> usize {
        if self.core.is_forked() {
            0
        } else {
            self.claim.granted.get().len()
        }
    }

    pub(crate) fn fence_durability(&self) -> Option<usize> {
        lock(&self.inner).fence_durability
    }

    pub(in crate::engine) fn set_fence_durability(&self, durability: Option<usize>) {
        lock(&self.inner).fence_durability = durability;
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        if self.core.is_forked() {
            return Some(Loss::Forked);
        }
        self.update(|hold| hold.poll_loss(clock::now()))
            .inspect(|_| self.claim.end())
    }

    /// Each master's last answer since extensions began to fail; empty while they succeed.
    pub(crate) fn last_answers(&self) -> Vec<MasterAnswer> {
        if self.core.is_forked() {
            return Vec::new();
        }
        self.core.label(lock(&self.inner).answers.to_vec())
    }

    /// The error for a lock that is no longer held.
    pub(crate) fn lost_error(&self) -> Error {
        let loss = self.loss().unwrap_or_else(|| match self.is_ended() {
            true => Loss::LetGo,
            false => Loss::Expired,
        });
        Error::lost(loss, &self.resources, self.last_answers())
    }

    /// Waits until `poll` has a result, which only an extension, a loss or the release may bring about.
    pub(crate) async fn wait_for<T>(&self, poll: impl Fn() -> Option<T>) -> T {
        leak_on_fork(async {
            loop {
                let changed = self.changed.notified();
                if let Some(result) = poll() {
                    return result;
                }
                changed.await;
            }
        })
        .await
    }

    /// Marks the lock as lost for a reason outside the protocol.
    pub(crate) fn lose(&self, loss: Loss) {
        self.update(|hold| hold.lose(loss));
        self.announce_loss(loss, None);
    }

    /// Returns what the watchdog must do now, and announces a loss.
    pub(in crate::engine) fn poll(&self, now: Moment) -> HoldAction {
        let (action, due) = self.update(|hold| (hold.poll(now), hold.lose_at()));
        if let HoldAction::Lose(loss) = action {
            self.announce_loss(loss, Some(due));
        }
        action
    }

    pub(in crate::engine) fn handle_extension(&self, outcome: ExtendOutcome, by: By) {
        // Ending the claim withdraws the round's requests, so its outcome says nothing of the masters.
        let was_withdrawn = self.claim.is_ended();

        // The clock is read under the mutex, so that a lock that a getter saw expire stays lost.
        let validity = self.update(|hold| {
            let now = clock::now();
            match by {
                By::Watchdog => hold.handle_extension(outcome, now),
                By::Hand => hold.handle_manual_extension(outcome, now),
            }
            now.until(hold.valid_until())
        });

        if !was_withdrawn {
            self.trace.extended(outcome, by, validity);
        }
        self.changed.notify_waiters();
    }

    /// Stores a round's answers. A master that has not answered yet keeps its previous answer.
    pub(crate) fn record_answers(&self, mut answers: Vec<Answer>) {
        let mut inner = lock(&self.inner);
        if self.claim.is_ended() && !inner.answers.is_empty() {
            return;
        }
        for (answer, previous) in answers.iter_mut().zip(&inner.answers) {
            if matches!(answer, Answer::Unanswered) {
                answer.clone_from(previous);
            }
        }
        inner.answers = answers.into();
    }

    /// Reports a release that no quorum confirmed.
    pub(in crate::engine) fn warn_unconfirmed(&self, answers: Vec<Answer>) {
        self.trace.unconfirmed(self.core.label(answers));
    }

    /// Replaces the lock's key in the watchdog's timetable, and returns the previous one.
    pub(in crate::engine) fn reschedule(&self, due: Option<Moment>) -> Option<Moment> {
        std::mem::replace(&mut lock(&self.inner).scheduled_at, due)
    }

    /// Ends the hold: no extension or recreation is written after this. Returns its TTL.
    pub(in crate::engine) fn end(&self) -> Duration {
        self.claim.end();
        let (ttl, loss) = self.update(|hold| {
            hold.end();
            (hold.lease().ttl(), hold.loss())
        });
        if let Some(loss) = loss {
            self.trace.lost(loss, None, self.last_answers());
        }
        self.trace.ended(None);
        self.changed.notify_waiters();
        ttl
    }

    /// Lets the next local waiter try.
    pub(in crate::engine) fn leave_queue(&self) {
        let mut inner = lock(&self.inner);
        let was_active = std::mem::take(&mut inner.active);
        inner.record_permit = None;
        drop(inner);

        if !was_active {
            return;
        }
        self.core.active_locks.fetch_sub(1, Ordering::AcqRel);
        if self.claim.kind.owns_keys() {
            self.core.queue.end_hold(&self.claim.keys);
        }
    }

    pub(in crate::engine) fn update<T>(&self, change: impl FnOnce(&mut Hold) -> T) -> T {
        change(&mut lock(&self.inner).hold)
    }

    fn announce_loss(&self, loss: Loss, due: Option<Moment>) {
        self.claim.end();
        self.trace.lost(loss, due, self.last_answers());
        self.changed.notify_waiters();
        self.leave_queue();
    }
}
