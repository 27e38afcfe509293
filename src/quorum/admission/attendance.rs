//! Decides whether a roll call may end, from what the server shows of those who may hold a lock.
//!
//! Subscriptions and loaded scripts survive a flush and an eviction. So a handle is
//! [subscribed](super::Presence) while it may hold a lock, and subscribes to a second channel to answer.
//! A lock that no subscription stands for leaves a [`Trace`].
//!
//! A roll call lasts its fixed time in any case, for the holders that can show neither. It lasts a
//! quarantine at most, since every lost lock has expired by then.

use super::{AdmissionConfig, HOLD_CHECK, Rules, ServerTime};
use crate::quorum::{MAX_CLOCK_LEAD, Moment};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The shortest pause between two counts.
const MIN_RECOUNT: Duration = Duration::from_millis(100);

/// One count of the holders. The default is what a client takes that cannot count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Attendance {
    /// The handles that hold a lock or ask for one.
    pub present: u64,
    /// Those of them that have answered this roll call.
    pub answered: u64,
    /// A detached lock may still be valid.
    pub has_detached_lock: bool,
}

/// Whom a roll call is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Awaited {
    /// This many handles, which can answer at any moment.
    Holders(u64),
    /// A lock for which nobody can answer.
    DetachedLock,
}

/// A roll call that goes on after its fixed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Postponed {
    /// The reason.
    pub awaited: Awaited,
    /// When to count again.
    pub recount_at: Moment,
    /// When it ends without an answer.
    pub latest_end: Moment,
    /// It is unlikely to end soon, so that requests treat it like a quarantine.
    pub is_overdue: bool,
}

impl Attendance {
    /// Judges a roll call of this `age`. Returns `None` unless it must outlast its fixed time.
    pub fn postponement<R: Rules>(
        &self,
        age: Duration,
        config: &AdmissionConfig,
        now: Moment,
    ) -> Option<Postponed> {
        let period = config.roll_call_period();
        let late_by = age.checked_sub(period)?;
        let left = config.quarantine().saturating_sub(age);

        let awaited = match self.present.saturating_sub(self.answered) {
            _ if left.is_zero() => return None,
            _ if R::AWAITS_DETACHED && self.has_detached_lock => Awaited::DetachedLock,
            missing @ 1.. if R::AWAITS_HOLDERS => Awaited::Holders(missing),
            _ => return None,
        };

        // Every client counts, so they do it less often as an answer gets less likely.
        let latest_end = now.plus(left.saturating_add(config.drift.of(left)));
        let pause = (late_by / 4).clamp(MIN_RECOUNT, HOLD_CHECK);
        Some(Postponed {
            awaited,
            recount_at: now.plus(pause).min(latest_end),
            latest_end,
            is_overdue: awaited == Awaited::DetachedLock || late_by >= period,
        })
    }

    /// Whether a roll call of this `age` may end.
    pub fn is_complete<R: Rules>(&self, age: Duration, config: &AdmissionConfig) -> bool {
        age >= config.roll_call_period()
            && self.postponement::<R>(age, config, Moment::ZERO).is_none()
    }
}

/// A loaded script that stands for locks without a subscription.
///
/// A script cannot be unloaded, so it names a period of the server's clock, after which it means nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Trace {
    /// A lock was detached. A roll call lasts a whole quarantine while it may be valid.
    Detached,
    /// A holder cannot subscribe. Others then object to a flush, which protects that one too.
    Unsubscribed,
}

impl Trace {
    /// The number of the period in which a lock expires at `end`.
    pub fn period_of(self, end: ServerTime) -> u64 {
        // A detached lock can pause all others, so its trace lapses sooner.
        let hours = match self {
            Self::Detached => 1,
            Self::Unsubscribed => 24,
        };
        end.as_millis() / (hours * 3_600_000)
    }

    /// The periods of all locks that can be valid at `time`. Their holders had to estimate that clock.
    pub fn periods_at(self, time: ServerTime, config: &AdmissionConfig) -> RangeInclusive<u64> {
        let last = time.plus(config.quarantine()).plus(MAX_CLOCK_LEAD);
        self.period_of(time.minus(MAX_CLOCK_LEAD))..=self.period_of(last)
    }
}
