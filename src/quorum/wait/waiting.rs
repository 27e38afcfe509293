//! One caller's wait: when to try next, how to ask, and when to give up (R11, R13, R14).
//!
//! To *probe* is to ask one master first, the same for all clients of a key, and the others only if
//! it grants. An *expiry hint* is the time at which the conflicting keys will have expired, from
//! their TTLs.
//!
//! Invariants:
//! 1. No delay extends past the caller's deadline or follows the last attempt.
//! 2. Notifications and expiry hints can only bring the next attempt forward.
//! 3. The probe master alone cannot block a waiter forever. All masters are asked in the first and
//!    last attempts, in every second timer-driven attempt, and after each [`MAX_PROBE_RUN`] of
//!    consecutive probes.
//! 4. A queue can only defer an attempt: by at most [`MAX_DEFERRAL`], and never the last one.

mod silence;

use super::notifications::ReleaseTracker;
use crate::quorum::{Members, Moment, Retry, Tally};
use silence::SilentReleaseDetector;
use std::time::Duration;

/// The minimum time between the last attempt and the deadline, so that its replies arrive.
const LAST_TRY_MARGIN: Duration = Duration::from_millis(10);
/// How long consecutive attempts may probe before one goes to all masters.
///
/// An abandoned key can block the probe master until it expires. Jitter adds up to the same time
/// again.
const MAX_PROBE_RUN: Duration = Duration::from_millis(50);
/// How often a waiter tries although others are ahead, in case they cannot acquire the lock.
///
/// Such an attempt overtakes them if it finds the lock free, so it is rare.
const MAX_DEFERRAL: Duration = Duration::from_secs(5);

/// How long a caller waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitPolicy {
    /// One attempt.
    Once,
    /// Retry until this timeout.
    AtMost(Duration),
    /// Retry indefinitely.
    Forever,
}

/// What a waiter does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Pause until this moment, then try again.
    PauseUntil(Moment),
    /// The wait is over.
    GiveUp,
}

/// How an attempt is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fanout {
    /// To all masters at the same time.
    All,
    /// Probe one master, the same for all clients of the resource, and ask the others if it grants.
    ProbeFirst,
}

/// One caller's wait for a lock.
///
/// Calling order: [`begin`](Self::begin); before each attempt [`begin_try`](Self::begin_try); after
/// one that was refused [`handle_refusal`](Self::handle_refusal) says what to do. Report
/// notifications to [`release_tracker`](Self::release_tracker), after which [`poll_next`](Self::poll_next) returns
/// the updated decision.
#[derive(Clone, Debug)]
pub struct Waiting {
    retry: Retry,
    once: bool,
    deadline: Option<Moment>,
    refusals: u32,
    /// How long before the deadline the last attempt begins.
    margin: Duration,
    /// The backoff step: refusals since the last wake-up.
    backoff_step: u32,
    /// The refusal involved failed masters, whose recovery sends no notification.
    must_poll: bool,
    /// The end of the jittered pause.
    pause_until: Moment,
    /// The delay to fall back to if the quorum of subscriptions is lost.
    short_pause: Duration,
    /// When the current lock is expected to have expired on a quorum.
    hint: Option<Moment>,
    /// Reading the keys gave no hint, so it is not repeated.
    no_hint: bool,
    /// When the last attempt begins, for a bounded wait.
    last_at: Option<Moment>,
    /// The attempt that was just made, or comes next, is the last.
    last: bool,
    /// When the latest attempt began.
    tried_at: Moment,
    /// A notification or a new subscription triggered the latest attempt.
    woken: bool,
    /// The next attempt must go to all masters.
    fan_out_next: bool,
    /// When to try out of turn; set while others are ahead in a queue.
    deferred_until: Option<Moment>,
    /// The latest timer-driven attempt was a probe.
    probed: bool,
    /// The first and latest times in a run of consecutive probes.
    probe_run: Option<(Moment, Moment)>,
    /// How long such a run may last.
    max_probe_run: Duration,
    tracker: ReleaseTracker,
    silence: SilentReleaseDetector,
}

impl Waiting {
    /// Begins a wait for a lock on this many masters.
    pub fn begin(retry: Retry, policy: WaitPolicy, masters: usize, now: Moment) -> Self {
        Self {
            retry,
            once: policy == WaitPolicy::Once,
            deadline: match policy {
                WaitPolicy::AtMost(span) => Some(now.plus(span)),
                WaitPolicy::Once | WaitPolicy::Forever => None,
            },
            refusals: 0,
            margin: LAST_TRY_MARGIN,
            backoff_step: 0,
            must_poll: false,
            pause_until: now,
            short_pause: Duration::MAX,
            hint: None,
            no_hint: false,
            last_at: None,
            last: false,
            tried_at: now,
            woken: false,
            fan_out_next: false,
            deferred_until: None,
            probed: false,
            probe_run: None,
            max_probe_run: MAX_PROBE_RUN,
            tracker: ReleaseTracker::new(masters),
            silence: SilentReleaseDetector::default(),
        }
    }

    /// The tracker for notifications. Report lost subscriptions to
    /// [`handle_lost`](Self::handle_lost) instead.
    pub fn release_tracker(&mut self) -> &mut ReleaseTracker {
        &mut self.tracker
    }

    /// Records a lost subscription. Below a quorum of them, the short backoff applies.
    pub fn handle_lost(&mut self, master: usize, now: Moment) {
        let expects_notification = self.tracker.is_trusted();
        self.tracker.handle_lost(master);
        if expects_notification && !self.tracker.is_trusted() {
            self.pause_until = self.pause_until.min(now.plus(self.short_pause));
            self.silence.end();
        }
    }

    /// Sets the expected duration of an attempt, so that the last one starts early enough.
    pub fn handle_attempt_duration(&mut self, attempt: Duration) {
        self.margin = attempt.max(LAST_TRY_MARGIN);
    }

    /// Moves the deadline of a bounded wait, in either direction, and plans the last attempt again.
    #[cfg(feature = "client")]
    pub(crate) fn handle_deadline(&mut self, end: Moment, now: Moment) {
        if self.deadline.is_none_or(|deadline| deadline == end) {
            return;
        }
        self.deadline = Some(end);
        self.last = false;
        self.last_at = self.last_at.map(|_| self.last_try_before(end, now));

        // No last attempt is planned before the first, so its deferral must fit by itself.
        let latest = now.plus(self.max_deferral(now));
        self.deferred_until = self.deferred_until.map(|until| until.min(latest));
    }

    /// Starts an attempt and returns how to send it.
    pub fn begin_try(&mut self, now: Moment) -> Fanout {
        self.tried_at = now;
        self.deferred_until = self.deferred_until.map(|_| now.plus(MAX_DEFERRAL));

        // A wake-up or an expiry may have freed the lock, so the backoff starts again.
        let reached = |moment: Option<Moment>| moment.is_some_and(|moment| moment <= now);
        self.woken = reached(self.tracker.due());
        let expired = reached(self.hint);
        let contended = self.woken || expired;
        if contended {
            self.backoff_step = 0;
            self.no_hint = false;
        }

        // Forget what was known of a holder that has gone. A confirmed subscription wakes the
        // waiter too, but does not imply that the holder changed.
        let released = self.woken && self.tracker.is_released();
        if released {
            self.silence.end();
        } else if expired {
            self.silence.handle_expired();
        }
        self.silence.begin_try(self.woken);
        if expired || released {
            self.hint = None;
        }

        self.tracker.begin_try();

        // The probe master alone must not block a waiter (invariant 3).
        let ask_all = std::mem::take(&mut self.fan_out_next);
        if self.refusals == 0 || self.last || ask_all || !self.retry.probes() {
            self.probed = false;
            self.probe_run = None;
            Fanout::All
        } else if contended {
            self.contended_fanout(now)
        } else {
            self.timer_fanout()
        }
    }

    /// After a wake-up or an expiry, probes, unless the run of probes has lasted too long.
    fn contended_fanout(&mut self, now: Moment) -> Fanout {
        let is_recent = |(_, latest): &(Moment, Moment)| now.since(*latest) < MAX_PROBE_RUN;
        let run_began = self
            .probe_run
            .filter(is_recent)
            .map_or(now, |(first, _)| first);
        if now.since(run_began) >= self.max_probe_run {
            self.probe_run = None;
            return Fanout::All;
        }

        self.probe_run = Some((run_began, now));
        Fanout::ProbeFirst
    }

    /// Timer-driven attempts alternate. A full attempt costs every master a command, and the slower
    /// ones a rollback; one denial usually gives the same information.
    fn timer_fanout(&mut self) -> Fanout {
        self.probe_run = None;
        self.probed = !self.probed;
        if self.probed {
            Fanout::ProbeFirst
        } else {
            Fanout::All
        }
    }

    /// Takes in the votes of a refused attempt, before [`handle_refusal`](Self::handle_refusal).
    pub fn handle_votes(
        &mut self,
        tally: &Tally,
        fanout: Fanout,
        denied_by_probe: bool,
        now: Moment,
    ) {
        if denied_by_probe {
            for master in tally.denied().iter() {
                self.tracker.handle_probe_denied(master, now);
            }
        } else if !tally.is_denied() {
            self.handle_failures();
        }
        if fanout == Fanout::ProbeFirst && !tally.granted().is_empty() {
            self.handle_probe_outvoted();
        }
    }

    /// Records that the probe was granted but another client won the other masters.
    ///
    /// That client does not probe, so the next attempt does not either.
    pub fn handle_probe_outvoted(&mut self) {
        self.fan_out_next = true;
    }

    /// Records that failed masters contributed to the refusal.
    ///
    /// The short backoff applies, since their recovery sends no notification.
    pub fn handle_failures(&mut self) {
        self.must_poll = true;
    }

    /// An attempt was refused: pause, or give up. `draw` is a random number.
    pub fn handle_refusal(&mut self, now: Moment, draw: u64) -> Next {
        self.refusals = self.refusals.saturating_add(1);
        self.backoff_step = self.backoff_step.saturating_add(1);
        if self.once || self.last && !self.fits_another(now) {
            return Next::GiveUp;
        }

        // Reuse the low bits, which barely affect the backoff, for the other jitter.
        let share = u32::from(draw.to_le_bytes()[0]);
        self.max_probe_run = MAX_PROBE_RUN.saturating_add(MAX_PROBE_RUN * share / 255);
        self.pause(now, self.backoff_step, draw)
    }

    /// Records whether other waiters are ahead in a queue. While they are, attempts are deferred.
    pub fn handle_queue(&mut self, behind: bool, now: Moment) {
        let limit = self.max_deferral(now);
        self.deferred_until = behind.then(|| self.deferred_until.unwrap_or(now.plus(limit)));
    }

    /// Whether to be subscribed to releases, which do not concern a waiter behind others.
    pub fn wants_subscription(&self) -> bool {
        self.deferred_until.is_none()
    }

    /// Records that the waiter unsubscribed.
    pub fn handle_unsubscribed(&mut self) {
        self.tracker.forget_confirmed();
        self.silence.end();
    }

    /// Waits for a local release without an attempt, because this process holds the lock.
    pub fn handle_local_holder(&mut self, now: Moment, draw: u64) -> Next {
        if self.once {
            return Next::GiveUp;
        }
        self.pause(now, u32::MAX, draw)
    }

    /// Records when the lock will have expired on a quorum.
    ///
    /// Jitter is added, since all waiters compute the same time. `None` keeps the previous hint; if
    /// there is none, no more hints are requested for now.
    pub fn handle_hint(&mut self, free_at: Option<Moment>, now: Moment, draw: u64) {
        let jitter = self.retry.jitter(draw);
        let hint = free_at.map(|free| free.max(now).plus(jitter));
        self.hint = hint.or(self.hint);
        self.no_hint = self.hint.is_none();
    }

    #[cfg(feature = "client")]
    pub(crate) fn has_hint(&self) -> bool {
        self.hint.is_some()
    }

    /// Records the current holder, as a hash of its token.
    ///
    /// If the holder changed without a notification, the waiter falls back to polling.
    pub fn handle_holder(&mut self, holder: u64) {
        if self.tracker.is_trusted() {
            self.silence.handle_holder(holder);
        }
    }

    /// Records a key that is not a lock. The next attempt asks all masters, to see if it blocks a
    /// quorum.
    pub fn handle_non_lock_key(&mut self) {
        self.fan_out_next = true;
        self.no_hint = false;
    }

    /// Records that quarantines rule out a quorum before this moment.
    ///
    /// The end of a quarantine sends no notification, so an attempt is scheduled for it.
    pub fn handle_quarantined_until(&mut self, votes_from: Moment, draw: u64) {
        let tries_at = votes_from.plus(self.retry.jitter(draw));
        self.hint = Some(self.hint.map_or(tries_at, |hint| hint.max(tries_at)));
    }

    /// Whether to read the key and its TTL on the masters that just denied.
    ///
    /// Always true after the first attempt, to detect keys that are not locks.
    pub fn wants_hint(&self) -> bool {
        let sample_holder = self.tracker.is_trusted() && self.silence.wants_sample();
        self.refusals == 0 || !self.woken && !self.no_hint && (self.hint.is_none() || sample_holder)
    }

    /// Returns the next step, given all events so far.
    pub fn poll_next(&mut self) -> Next {
        let triggers = self.tracker.due().into_iter().chain(self.hint);
        let wake = triggers.fold(self.pause_until, Moment::min);
        let wake = self.deferred_until.unwrap_or(wake);
        // The delay ends at the last attempt at the latest.
        self.last = self.last_at.is_some_and(|last| wake >= last);
        match self.last_at {
            Some(last) if self.last => Next::PauseUntil(last),
            Some(_) | None => Next::PauseUntil(wake),
        }
    }

    /// When the wait is over, if it is bounded; no attempt runs beyond it.
    pub fn deadline(&self) -> Option<Moment> {
        self.deadline
    }

    /// Whether the attempt that is due, or was just made, is planned as the last.
    #[cfg(feature = "client")]
    pub(crate) fn is_last(&self) -> bool {
        self.last
    }

    /// How many attempts were refused.
    pub fn refusals(&self) -> u32 {
        self.refusals
    }

    /// Whether the supposedly last attempt was fast enough to leave time for another.
    fn fits_another(&mut self, now: Moment) -> bool {
        let took = now.since(self.tried_at);
        self.margin = LAST_TRY_MARGIN.saturating_add(took.saturating_mul(3));
        self.deadline
            .is_some_and(|end| now.until(end) > self.margin)
    }

    /// Schedules the next attempt. A `backoff_step` of `u32::MAX` means that this process holds the
    /// lock.
    fn pause(&mut self, now: Moment, backoff_step: u32, draw: u64) -> Next {
        if self.deadline.is_some_and(|end| now >= end) {
            return Next::GiveUp;
        }

        // Local releases are always reported; remote ones need a quorum of subscriptions.
        let must_poll = std::mem::take(&mut self.must_poll);
        let must_poll = must_poll || self.silence.is_detected();
        let expects_notification =
            backoff_step == u32::MAX || self.tracker.is_trusted() && !must_poll;
        let pause = if expects_notification {
            self.retry.long_pause(backoff_step, draw)
        } else {
            self.retry.pause(backoff_step, draw)
        };

        // After a futile wake-up, retry soon to learn the new holder's TTL.
        let pause = if self.woken {
            pause.min(self.retry.jitter(draw))
        } else {
            pause
        };
        self.pause_until = now.plus(pause);
        self.short_pause = self.retry.pause(backoff_step, draw);

        self.last_at = self.deadline.map(|end| self.last_try_before(end, now));
        self.poll_next()
    }

    /// The last attempt begins a little before the end; a wait shorter than the margin makes it
    /// half-way.
    fn last_try_before(&self, end: Moment, now: Moment) -> Moment {
        end.minus(self.margin.min(now.until(end) / 2))
    }

    /// The duration of an attempt is not known before the first, so that one gets half the time.
    fn max_deferral(&self, now: Moment) -> Duration {
        match self.deadline {
            Some(end) if self.refusals == 0 => MAX_DEFERRAL.min(now.until(end) / 2),
            Some(_) | None => MAX_DEFERRAL,
        }
    }
}

/// Estimates when enough keys will have expired for a quorum to be free.
///
/// `left` holds the TTLs read from masters that denied, and `free` counts the masters known to be
/// free. Unread masters are ignored, so the estimate errs on the late side. `None` if a TTL is
/// needed and none was read.
pub fn expected_free(left: &[Duration], free: usize, quorum: usize, now: Moment) -> Option<Moment> {
    if free >= quorum {
        return Some(now);
    }
    let mut left = left.to_vec();
    left.sort_unstable();
    let needed = quorum.saturating_sub(free);
    let last = left.len().checked_sub(1)?;
    // TTLs are rounded down to milliseconds.
    let span = left[last.min(needed - 1)].saturating_add(Duration::from_millis(1));
    Some(now.plus(span))
}

/// Chooses the probe master for `key` among the `available` masters.
///
/// It is derived from the key, so clients agree without coordination. If that master is
/// unavailable, the next in the list is used.
pub fn probe_master(key: &[u8], available: Members, masters: usize) -> Option<usize> {
    let hash = stable_hash(key);
    // The high bits are mixed best; the number of masters is small.
    let start = usize::try_from((hash >> 33) % u64::try_from(masters.max(1)).unwrap_or(1)).ok()?;
    (0..masters)
        .map(|step| (start + step) % masters)
        .find(|master| available.contains(*master))
}

/// A hash that is stable across clients and versions (FNV-1a).
pub fn stable_hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests;
