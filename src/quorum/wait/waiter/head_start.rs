//! How long a waiter whose turn is [contested](super::Position::Contested) lets a rival go first.
//!
//! Overtaking costs the rival a whole hold, and yielding to nobody leaves the lock idle. So the head
//! start is a share of the time for which the turn has been contested. That time spans the hold that
//! has just ended, and grows with each turn that a rival takes.
//!
//! Every attempt waits for it, since a timer may fire before the news of a release has been read.

use crate::quorum::Moment;
use std::time::Duration;

/// Covers a rival's wake-up on an ordinary host.
pub(super) const SHORTEST: Duration = Duration::from_millis(5);
/// Covers it on a saturated one.
const LONGEST: Duration = Duration::from_millis(100);
/// Bounds the share of a long hold for which the lock then lies idle, if there is no rival.
const DIVISOR: u32 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct HeadStart {
    contested_since: Moment,
    /// When the attempt that is due may begin.
    ends_at: Option<Moment>,
}

impl HeadStart {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            contested_since: now,
            ends_at: None,
        }
    }

    /// A head start that began before the release was of no use to a rival, so it begins again.
    pub(super) fn handle_release(&mut self) {
        self.ends_at = None;
    }

    /// An attempt is due. Returns the moment until which it must wait, unless it may begin.
    pub(super) fn poll(&mut self, now: Moment, deadline: Moment) -> Option<Moment> {
        let length = (now.since(self.contested_since) / DIVISOR).clamp(SHORTEST, LONGEST);
        let ends_at = self.ends_at.unwrap_or(now.plus(length));

        // The attempt must still fit in before the deadline.
        let must_wait = now < ends_at && ends_at.plus(length) < deadline;
        self.ends_at = must_wait.then_some(ends_at);
        self.ends_at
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
        for (due, ends) in [(0, 5), (40, 45), (320, 360), (60_000, 60_100)] {
            let mut head_start = HeadStart::new(at(0));
            assert_eq!(head_start.poll(at(due), Moment::MAX), Some(at(ends)));
            assert_eq!(head_start.poll(at(ends), Moment::MAX), None);
        }
    }

    #[test]
    fn begins_again_at_a_release() {
        let mut head_start = HeadStart::new(at(0));
        assert_eq!(head_start.poll(at(320), Moment::MAX), Some(at(360)));
        assert_eq!(head_start.poll(at(352), Moment::MAX), Some(at(360)));

        head_start.handle_release();
        assert_eq!(head_start.poll(at(352), Moment::MAX), Some(at(396)));
    }

    #[test]
    fn is_not_given_shortly_before_the_deadline() {
        assert_eq!(HeadStart::new(at(0)).poll(at(320), at(390)), None);
    }
}
