//! The rule by which a roll call prolongs a request: its time does not count, up to one limit.
//!
//! The engine keeps a [`RollCallClock`] for the handle, and publishes each change. Every request has a
//! [`WaitBudget`], from which its caller and the engine derive the same deadline. For example, a wait
//! of 1 s that meets a roll call of 2 s ends after 3 s.
//!
//! Invariants:
//! 1. All roll calls together move a deadline by at most the limit. Beyond it they count like any
//!    other outage, and hold back no attempt.
//! 2. A roll call that was expected but does not begin moves no deadline. It only keeps a wait from
//!    ending before that is known.

use crate::quorum::{Moment, WaitPolicy};
use std::time::Duration;

/// Whether a roll call keeps a handle from a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RollCallPhase {
    Idle,
    /// A check has revealed a loss, and the readings that would begin a roll call are under way.
    Expected,
    Running,
}

/// The time that one handle has spent in roll calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RollCallClock {
    /// The most that one request is prolonged.
    limit: Duration,
    /// How long a request waits for an expected roll call to begin.
    patience: Duration,
    phase: RollCallPhase,
    /// When that phase began.
    since: Moment,
    /// The duration of the roll calls that have ended.
    total: Duration,
    /// When the latest of those ended.
    ended_at: Moment,
}

impl RollCallClock {
    pub(crate) fn new(limit: Duration, patience: Duration) -> Self {
        Self {
            limit,
            patience,
            phase: RollCallPhase::Idle,
            since: Moment::ZERO,
            total: Duration::ZERO,
            ended_at: Moment::ZERO,
        }
    }

    pub(crate) fn phase(&self) -> RollCallPhase {
        self.phase
    }

    /// Returns whether `phase` is a change.
    pub(crate) fn handle_phase(&mut self, phase: RollCallPhase, now: Moment) -> bool {
        if phase == self.phase {
            return false;
        }

        if self.phase == RollCallPhase::Running {
            self.total = self.total_at(now);
            self.ended_at = now;
        }
        self.phase = phase;
        self.since = now;
        true
    }

    /// The total, with the roll call that is running.
    fn total_at(&self, now: Moment) -> Duration {
        match self.phase {
            RollCallPhase::Running => self.total.saturating_add(now.since(self.since)),
            RollCallPhase::Idle | RollCallPhase::Expected => self.total,
        }
    }
}

/// The time that one request may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitBudget {
    began: Moment,
    /// The deadline without roll calls; [`Moment::MAX`] for a single try or an unlimited wait.
    end: Moment,
    /// The least time that is left after a roll call. A sliver would cut the next attempt short.
    reserve: Duration,
    /// The clock's total when the request began.
    total_before: Duration,
}

impl WaitBudget {
    /// `timeout` is that of one attempt.
    pub(crate) fn begin(
        policy: WaitPolicy,
        timeout: Duration,
        clock: &RollCallClock,
        now: Moment,
    ) -> Self {
        let span = match policy {
            WaitPolicy::AtMost(span) => span,
            WaitPolicy::Once | WaitPolicy::Forever => Duration::MAX,
        };
        Self {
            began: now,
            end: now.plus(span),
            reserve: timeout.min(span),
            total_before: clock.total_at(now),
        }
    }

    pub(crate) fn began(&self) -> Moment {
        self.began
    }

    /// When the request ends, unless the clock changes. The end of a phase can bring that forward.
    pub(crate) fn deadline(&self, clock: &RollCallClock) -> Moment {
        let latest = self.end.plus(clock.limit);
        let prolonged = match clock.total.saturating_sub(self.total_before) {
            Duration::ZERO => self.end,
            spent => self.end.plus(spent).max(clock.ended_at.plus(self.reserve)),
        };

        match clock.phase {
            RollCallPhase::Idle => prolonged.min(latest),
            RollCallPhase::Expected => prolonged.plus(clock.patience).min(latest),
            RollCallPhase::Running => latest,
        }
    }

    /// Until when the request's attempts are held back, unless the clock changes. `None` if they may go.
    pub(crate) fn held_until(&self, clock: &RollCallClock, now: Moment) -> Option<Moment> {
        let left = || {
            let spent = clock.total_at(now).saturating_sub(self.total_before);
            clock.limit.saturating_sub(spent)
        };
        let until = match clock.phase {
            RollCallPhase::Idle => return None,
            RollCallPhase::Expected => clock.since.plus(clock.patience.min(left())),
            RollCallPhase::Running => now.plus(left()),
        };
        Some(until.min(self.deadline(clock))).filter(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::RollCallPhase::{Expected, Idle, Running};
    use super::*;

    const LIMIT: u64 = 6_000;
    const PATIENCE: u64 = 1_000;
    const TIMEOUT: u64 = 200;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(ms(millis))
    }

    /// A request that began at `began`, and the clock after all `changes`.
    fn after(
        policy: WaitPolicy,
        began: u64,
        changes: &[(u64, RollCallPhase)],
    ) -> (WaitBudget, RollCallClock) {
        let clock_at = |now| {
            let mut clock = RollCallClock::new(ms(LIMIT), ms(PATIENCE));
            for (time, phase) in changes.iter().filter(|(time, _)| *time <= now) {
                clock.handle_phase(*phase, at(*time));
            }
            clock
        };
        let budget = WaitBudget::begin(policy, ms(TIMEOUT), &clock_at(began), at(began));
        (budget, clock_at(u64::MAX))
    }

    fn deadline(began: u64, wait: u64, changes: &[(u64, RollCallPhase)]) -> Moment {
        let (budget, clock) = after(WaitPolicy::AtMost(ms(wait)), began, changes);
        budget.deadline(&clock)
    }

    #[test]
    fn only_the_part_of_a_roll_call_within_the_wait_moves_its_deadline() {
        let roll_call = [(500, Running), (900, Running), (2_500, Idle)];
        assert_eq!(deadline(0, 1_000, &roll_call), at(3_000));
        assert_eq!(deadline(2_000, 1_000, &roll_call), at(3_500));
        assert_eq!(deadline(2_500, 100, &roll_call), at(2_600));
    }

    #[test]
    fn a_roll_call_leaves_time_for_one_attempt_but_no_more_than_the_wait() {
        let roll_call = [(995, Running), (2_995, Idle)];
        assert_eq!(deadline(0, 1_000, &roll_call), at(2_995 + TIMEOUT));
        assert_eq!(deadline(950, 50, &roll_call), at(2_995 + 50));
    }

    #[test]
    fn a_wait_that_ends_while_a_roll_call_is_expected_outlasts_it() {
        let changes = [(990, Expected), (1_400, Running), (3_400, Idle)];
        assert_eq!(deadline(0, 1_000, &changes[..1]), at(1_000 + PATIENCE));
        assert_eq!(deadline(0, 1_000, &changes[..2]), at(1_000 + LIMIT));
        assert_eq!(deadline(0, 1_000, &changes), at(3_400 + TIMEOUT));
    }

    #[test]
    fn an_expected_roll_call_that_does_not_begin_moves_no_deadline() {
        let changes = [(500, Expected), (990, Idle)];
        assert_eq!(deadline(0, 1_000, &changes), at(1_000));
    }

    #[test]
    fn all_roll_calls_of_a_request_share_one_limit() {
        let changes = [
            (0, Running),
            (4_000, Idle),
            (4_100, Running),
            (6_900, Idle),
            (6_950, Expected),
        ];
        for count in 3..=changes.len() {
            assert_eq!(deadline(0, 1_000, &changes[..count]), at(1_000 + LIMIT));
        }

        let (single_try, clock) = after(WaitPolicy::Once, 0, &changes[..3]);
        assert_eq!(single_try.held_until(&clock, at(5_000)), Some(at(6_100)));
        assert_eq!(single_try.held_until(&clock, at(6_100)), None);

        let (single_try, clock) = after(WaitPolicy::Once, 0, &changes);
        assert_eq!(single_try.held_until(&clock, at(6_950)), None);
    }

    #[test]
    fn an_attempt_is_held_back_until_the_roll_call_ends_or_fails_to_begin() {
        let held_until = |changes: &[_], now| {
            let (budget, clock) = after(WaitPolicy::Forever, 0, changes);
            assert_eq!(budget.deadline(&clock), Moment::MAX);
            budget.held_until(&clock, at(now))
        };

        let changes = [(10, Expected), (20, Running), (2_020, Idle)];
        assert_eq!(held_until(&changes[..1], 15), Some(at(10 + PATIENCE)));
        assert_eq!(held_until(&changes[..1], 10 + PATIENCE), None);
        assert_eq!(held_until(&changes[..2], 30), Some(at(20 + LIMIT)));
        assert_eq!(held_until(&changes, 2_020), None);
    }
}
