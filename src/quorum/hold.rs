//! The state machine of a held lock: when to extend it, and when it is lost (R15–R17).
//!
//! Invariants:
//! 1. A loss is final: no extension is requested, and no reply reverses it.
//! 2. The end of the validity only moves later, and only before a loss.
//! 3. If polled on time, a loss is reported before the validity ends.
//! 4. No extension is requested after `end`.

use super::{ExtendOutcome, Lease, Loss, Moment};
use std::time::Duration;

/// A loss is reported this long before the validity ends, to give the holder time to stop.
const MAX_LOSS_MARGIN: Duration = Duration::from_millis(5);
/// The minimum delay before retrying a failed extension.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The delay of the first early extension, which gives a contender time to roll back. It doubles.
const EARLY_EXTENSION_DELAY: Duration = Duration::from_millis(5);
/// Early extensions in a row for a contender's key. One that outlasts them all (five seconds) was
/// abandoned.
const MAX_EARLY_EXTENSIONS: u8 = 10;

/// What a holder does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldAction {
    /// Poll again at this moment.
    WaitUntil(Moment),
    /// Send an extension now and call `handle_extension_begun`.
    Extend,
    /// The lock is lost. Returned once, followed by [`HoldAction::Over`].
    Lose(Loss),
    /// The lock was released, or its loss was already reported.
    Over,
}

/// The state of one held lock.
///
/// Calling order: [`begin`](Self::begin) with the acquisition's validity; [`poll`](Self::poll) at
/// the moments that it returns; for each extension that is sent because of [`HoldAction::Extend`]
/// one [`handle_extension_begun`](Self::handle_extension_begun) and one
/// [`handle_extension`](Self::handle_extension); [`end`](Self::end) on release.
#[derive(Clone, Debug)]
pub struct Hold {
    lease: Lease,
    valid_until: Moment,
    /// When the watchdog extends next; `None` without a watchdog or after the maximum hold time.
    extend_at: Option<Moment>,
    /// The end of the maximum hold time.
    max_hold_at: Option<Moment>,
    /// Extensions in flight.
    in_flight: u32,
    /// How many extensions were brought forward since the last one that met no contender.
    early_extensions: u8,
    lost: Option<Loss>,
    loss_reported: bool,
    ended: bool,
}

impl Hold {
    /// Begins a hold that is valid until `valid_until`.
    ///
    /// `watchdog` enables automatic extension, and `longest` is the maximum hold time.
    pub fn begin(
        lease: Lease,
        valid_until: Moment,
        watchdog: bool,
        longest: Option<Duration>,
        now: Moment,
    ) -> Self {
        Self {
            lease,
            valid_until,
            extend_at: watchdog.then(|| third_after_send(&lease, valid_until)),
            max_hold_at: longest.map(|span| now.plus(span)),
            in_flight: 0,
            early_extensions: 0,
            lost: None,
            loss_reported: false,
            ended: false,
        }
    }

    /// Turns automatic extension on or off, and starts a new maximum hold time.
    #[cfg(feature = "client")]
    pub(crate) fn set_watchdog(&mut self, watchdog: bool, longest: Option<Duration>, now: Moment) {
        self.extend_at = watchdog.then(|| third_after_send(&self.lease, self.valid_until));
        self.max_hold_at = longest.map(|span| now.plus(span));
    }

    /// Records that an extension is in flight; no other is requested until it ends.
    pub fn handle_extension_begun(&mut self) {
        self.in_flight = self.in_flight.saturating_add(1);
    }

    /// An extension ended.
    pub fn handle_extension(&mut self, outcome: ExtendOutcome, now: Moment) {
        self.in_flight = self.in_flight.saturating_sub(1);
        if self.lost.is_some() || self.ended {
            return;
        }

        if now >= self.lose_at() {
            // The holder may already have seen the loss, which is final.
            self.lost = Some(self.expiry_reason(now));
            return;
        }

        match outcome {
            ExtendOutcome::Extended { valid_until } => {
                self.valid_until = self.valid_until.max(valid_until);
                self.reschedule(third_after_send(&self.lease, self.valid_until));
            }
            ExtendOutcome::NotOurs { missing, foreign } => {
                self.lost = Some(Loss::NotOurs { missing, foreign });
            }
            ExtendOutcome::Unsure => {
                // A twentieth of the TTL leaves time for several retries within the validity.
                self.reschedule(now.plus((self.lease.ttl() / 20).max(MIN_RETRY_DELAY)));
            }
        }
    }

    /// Records the outcome of a manual extension.
    ///
    /// Manual extensions never block the watchdog's, since their caller may stall.
    pub fn handle_manual_extension(&mut self, outcome: ExtendOutcome, now: Moment) {
        if outcome == ExtendOutcome::Unsure {
            return;
        }
        let in_flight = self.in_flight;
        self.handle_extension(outcome, now);
        self.in_flight = in_flight;
    }

    /// A master lacks the key but may take it soon. Brings the watchdog's next extension forward,
    /// since only an extension may recreate it, so that the lock does not stay on a bare quorum.
    pub fn handle_missing_grant(&mut self, now: Moment) {
        let soon = now.plus(EARLY_EXTENSION_DELAY.saturating_mul(1 << self.early_extensions));
        if self.early_extensions < MAX_EARLY_EXTENSIONS
            && self.extend_at.is_some_and(|due| soon < due)
        {
            self.extend_at = Some(soon);
            self.early_extensions += 1;
        }
    }

    /// An extension has met no contender, so the next contender gets all early extensions again.
    #[cfg(feature = "client")]
    pub(crate) fn handle_uncontested(&mut self) {
        self.early_extensions = 0;
    }

    /// Makes the watchdog's next extension due now. Returns `false` if there will be none, or if one
    /// is due or in flight already.
    #[cfg(feature = "client")]
    pub(crate) fn extend_now(&mut self, now: Moment) -> bool {
        let is_waiting = self.in_flight == 0 && self.extend_at.is_some_and(|due| now < due);
        let is_early = is_waiting && self.is_held(now) && self.may_extend(now);
        if is_early {
            self.extend_at = Some(now);
        }
        is_early
    }

    /// Whether the maximum hold time still allows an extension.
    pub fn may_extend(&self, now: Moment) -> bool {
        self.max_hold_at.is_none_or(|end| now < end)
    }

    /// Marks the lock as lost for an external reason. The first reason is kept.
    pub fn lose(&mut self, reason: Loss) {
        if self.lost.is_none() && !self.ended {
            self.lost = Some(reason);
        }
    }

    /// Records the release. No extension is requested and no loss is reported afterwards.
    pub fn end(&mut self) {
        self.ended = true;
    }

    /// Returns the next action.
    pub fn poll(&mut self, now: Moment) -> HoldAction {
        if self.ended {
            return HoldAction::Over;
        }

        if self.lost.is_none() && now >= self.lose_at() {
            self.lost = Some(self.expiry_reason(now));
        }
        if let Some(reason) = self.lost {
            if self.loss_reported {
                return HoldAction::Over;
            }
            self.loss_reported = true;
            return HoldAction::Lose(reason);
        }

        // Every wait ends by `lose_at`, so that a loss is reported in time (invariant 3).
        match self.extend_at {
            Some(due) if self.in_flight == 0 => {
                // After the maximum hold time the watchdog stops, but the validity is not cut short.
                if self.max_hold_at.is_some_and(|end| now >= end) {
                    self.extend_at = None;
                    return HoldAction::WaitUntil(self.lose_at());
                }

                if now >= due {
                    return HoldAction::Extend;
                }
                HoldAction::WaitUntil(due.min(self.lose_at()))
            }
            Some(_) | None => HoldAction::WaitUntil(self.lose_at()),
        }
    }

    /// Checks for a loss without consuming the [`HoldAction::Lose`] of [`poll`](Self::poll).
    pub fn poll_loss(&mut self, now: Moment) -> Option<Loss> {
        if !self.ended && self.lost.is_none() && now >= self.lose_at() {
            self.lost = Some(self.expiry_reason(now));
        }
        self.lost
    }

    /// Whether the holder may still rely on the lock.
    pub fn is_held(&self, now: Moment) -> bool {
        self.lost.is_none() && !self.ended && now < self.lose_at()
    }

    /// Whether the watchdog extends the lock.
    pub fn is_watched(&self) -> bool {
        self.extend_at.is_some()
    }

    /// The end of the validity.
    pub fn valid_until(&self) -> Moment {
        self.valid_until
    }

    /// How long the holder may still rely on the lock; zero once it is lost or ended.
    pub fn remaining(&self, now: Moment) -> Duration {
        if self.lost.is_some() || self.ended {
            Duration::ZERO
        } else {
            now.until(self.valid_until)
        }
    }

    /// Returns the reason if the lock is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.lost
    }

    /// Whether the lock was released.
    pub fn is_ended(&self) -> bool {
        self.ended
    }

    /// The TTL and drift under which the lock was acquired.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// When the lock counts as lost: 5 ms before the validity ends, or less for very short TTLs.
    pub fn lose_at(&self) -> Moment {
        self.valid_until
            .minus(MAX_LOSS_MARGIN.min(self.lease.ttl() / 20))
    }

    fn expiry_reason(&self, now: Moment) -> Loss {
        match self.max_hold_at {
            Some(end) if now >= end => Loss::HeldTooLong,
            Some(_) | None => Loss::Expired,
        }
    }

    fn reschedule(&mut self, due: Moment) {
        if self.extend_at.is_some() {
            self.extend_at = Some(due);
        }
    }
}

/// A third of the TTL after the start of the round that gave this validity (R17).
fn third_after_send(lease: &Lease, valid_until: Moment) -> Moment {
    valid_until
        .minus(lease.max_validity())
        .plus(lease.ttl() / 3)
}

#[cfg(test)]
mod tests {
    use super::super::{Drift, MAX_TTL};
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(ms))
    }

    fn hold(watchdog: bool, longest_ms: Option<u64>) -> Hold {
        let lease = Lease::new(Duration::from_millis(300), Drift::default(), MAX_TTL).unwrap();
        Hold::begin(
            lease,
            at(295),
            watchdog,
            longest_ms.map(Duration::from_millis),
            at(0),
        )
    }

    #[test]
    fn extends_at_a_third_and_starts_anew_from_each_success() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(0)), HoldAction::WaitUntil(at(100)));
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        assert_eq!(
            hold.poll(at(101)),
            HoldAction::WaitUntil(at(290)),
            "one at a time"
        );
        hold.handle_extension(
            ExtendOutcome::Extended {
                valid_until: at(395),
            },
            at(102),
        );
        assert_eq!(hold.poll(at(102)), HoldAction::WaitUntil(at(200)));
        assert_eq!(hold.valid_until(), at(395));
    }

    #[test]
    fn a_failed_extension_is_tried_again_within_the_validity() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.handle_extension(ExtendOutcome::Unsure, at(150));
        assert_eq!(hold.valid_until(), at(295), "nothing has changed");
        assert_eq!(hold.poll(at(150)), HoldAction::WaitUntil(at(165)));
        assert_eq!(hold.poll(at(165)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.handle_extension(
            ExtendOutcome::Extended {
                valid_until: at(460),
            },
            at(166),
        );
        assert!(hold.is_held(at(300)));
    }

    #[test]
    fn lost_before_the_validity_ends_once_and_for_ever() {
        let mut hold = hold(false, None);
        assert!(hold.is_held(at(289)));
        assert_eq!(hold.poll(at(290)), HoldAction::Lose(Loss::Expired));
        assert_eq!(hold.poll(at(290)), HoldAction::Over);
        hold.handle_extension(
            ExtendOutcome::Extended {
                valid_until: at(900),
            },
            at(291),
        );
        assert!(!hold.is_held(at(291)) && hold.remaining(at(291)).is_zero());
        assert_eq!(hold.poll(at(292)), HoldAction::Over);
    }

    #[test]
    fn late_extension_success_is_ignored() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.handle_extension(
            ExtendOutcome::Extended {
                valid_until: at(395),
            },
            at(290),
        );
        assert_eq!(hold.poll(at(290)), HoldAction::Lose(Loss::Expired));
    }

    #[test]
    fn proven_loss_is_reported_at_once_with_its_reason() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.handle_extension(
            ExtendOutcome::NotOurs {
                missing: 0,
                foreign: 2,
            },
            at(101),
        );
        assert!(!hold.is_held(at(101)));
        assert_eq!(
            hold.poll(at(101)),
            HoldAction::Lose(Loss::NotOurs {
                missing: 0,
                foreign: 2
            })
        );
    }

    #[test]
    fn an_extension_never_brings_the_end_nearer() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.handle_extension(
            ExtendOutcome::Extended {
                valid_until: at(120),
            },
            at(102),
        );
        assert_eq!(hold.valid_until(), at(295));
    }

    #[test]
    fn past_the_longest_hold_nothing_is_extended_and_it_is_lost_in_time() {
        let mut hold = hold(true, Some(50));
        assert_eq!(hold.poll(at(100)), HoldAction::WaitUntil(at(290)));
        assert!(!hold.is_watched());
        assert_eq!(hold.poll(at(290)), HoldAction::Lose(Loss::HeldTooLong));
    }

    #[test]
    #[cfg(feature = "client")]
    fn a_watchdog_that_is_turned_on_again_has_a_new_longest_hold() {
        let mut hold = hold(true, Some(50));
        hold.set_watchdog(false, None, at(10));
        assert_eq!(hold.poll(at(100)), HoldAction::WaitUntil(at(290)));
        assert_eq!(hold.clone().poll(at(290)), HoldAction::Lose(Loss::Expired));

        hold.set_watchdog(true, Some(Duration::from_millis(50)), at(110));
        assert_eq!(hold.poll(at(110)), HoldAction::Extend);
        assert!(hold.may_extend(at(159)) && !hold.may_extend(at(160)));
    }

    #[test]
    fn after_the_end_nothing_happens() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(100)), HoldAction::Extend);
        hold.handle_extension_begun();
        hold.end();
        hold.handle_extension(
            ExtendOutcome::NotOurs {
                missing: 3,
                foreign: 0,
            },
            at(101),
        );
        assert_eq!(hold.poll(at(400)), HoldAction::Over);
        assert_eq!(hold.loss(), None);
    }

    #[test]
    fn first_check_after_a_suspension_reports_loss() {
        let mut hold = hold(true, None);
        assert_eq!(hold.poll(at(3_600_000)), HoldAction::Lose(Loss::Expired));
    }
}
