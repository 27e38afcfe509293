//! How long a waiter whose turn is [contested](super::Position::Contested) lets a rival go first.
//!
//! The rival gets a head start when the turn begins, and at each release. Overtaking costs the rival
//! a whole hold, and yielding to nobody leaves the lock idle. So the head start is a share of the time
//! for which the turn has been contested: that spans the hold that has just ended, and grows with each
//! turn that a rival takes.

use crate::quorum::Moment;
use std::time::Duration;

/// Covers a rival's wake-up on an ordinary host.
pub(super) const SHORTEST: Duration = Duration::from_millis(5);
/// Covers it on a saturated one.
const LONGEST: Duration = Duration::from_millis(100);
/// Bounds the share of a long hold for which the lock then lies idle, if there is no rival.
const DIVISOR: u32 = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct HeadStart {
    contested_since: Moment,
    ends_at: Moment,
}

impl HeadStart {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            contested_since: now,
            ends_at: now.plus(SHORTEST),
        }
    }

    pub(super) fn handle_release(&mut self, now: Moment) {
        let share = now.since(self.contested_since) / DIVISOR;
        self.ends_at = now.plus(share.clamp(SHORTEST, LONGEST));
    }

    /// The moment until which an attempt must wait. It need not if that would leave it too little time.
    pub(super) fn yields_until(self, now: Moment, deadline: Moment) -> Option<Moment> {
        let leaves_time = self.ends_at.plus(LONGEST) < deadline;
        (now < self.ends_at && leaves_time).then_some(self.ends_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(millis))
    }

    #[test]
    fn grows_with_the_contested_time_within_bounds() {
        for (released, ends) in [(0, 5), (80, 85), (320, 340), (60_000, 60_100)] {
            let mut head_start = HeadStart::new(at(0));
            head_start.handle_release(at(released));

            let yields_until = |now| head_start.yields_until(at(now), Moment::MAX);
            assert_eq!(yields_until(released), Some(at(ends)));
            assert_eq!(yields_until(ends), None);
        }
    }

    #[test]
    fn is_not_given_shortly_before_the_deadline() {
        assert_eq!(HeadStart::new(at(0)).yields_until(at(0), at(100)), None);
    }
}
