//! Resolves a split vote for a caller that does not wait.

use crate::quorum::{Fanout, Occupancy, Retry};
use std::time::Duration;

/// Odd retries probe one master, which elects a winner among the contenders. Even retries ask all
/// masters, in case an abandoned key blocks that one.
const MAX_RETRIES: u32 = 6;
/// The random pause between retries grows to this many times its first bound.
const MAX_GROWTH: u32 = 4;

/// What a single try does after a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SplitAction {
    /// Pause, then make another attempt.
    Retry(Duration, Fanout),
    /// Read the keys again, without another attempt.
    Recheck,
    /// Report that the lock is held.
    ReportHeld,
    /// Report that the vote stays split.
    ReportSplit,
}

/// The bounded retries of one single try.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SplitRetry {
    retries: u32,
    previous: Option<Occupancy>,
}

impl SplitRetry {
    /// Decides what follows a denial. `round` is a generous estimate of an attempt's duration, and
    /// `draw` a random number. An attempt that `timed_out` is too slow to repeat while a key remains.
    pub(crate) fn handle_denial(
        &mut self,
        found: Occupancy,
        timed_out: bool,
        round: Duration,
        draw: u64,
    ) -> SplitAction {
        let unchanged = self.previous.replace(found) == Some(found);
        self.retries = self.retries.saturating_add(1);

        match found {
            Occupancy::Held => SplitAction::ReportHeld,
            // Our own keys were gone by the first read. A mere contender would find that and retry
            // with a new token, so one that stays is taken for a holder.
            Occupancy::Possible(_) if unchanged => SplitAction::ReportHeld,
            Occupancy::Split(_) if unchanged && timed_out => SplitAction::ReportSplit,
            _ if self.retries > MAX_RETRIES => SplitAction::ReportSplit,
            Occupancy::Possible(_) => SplitAction::Recheck,
            Occupancy::Split(_) if timed_out => SplitAction::Recheck,
            Occupancy::Free | Occupancy::Split(_) => {
                let backoff = Retry::new(round, round.saturating_mul(MAX_GROWTH));
                let fanout = match self.retries % 2 {
                    1 => Fanout::ProbeFirst,
                    _ => Fanout::All,
                };
                SplitAction::Retry(backoff.pause(self.retries, draw), fanout)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_bounded_and_a_holder_costs_none() {
        for (found, retries, end) in [
            (Occupancy::Held, 0, SplitAction::ReportHeld),
            (Occupancy::Possible(7), 1, SplitAction::ReportHeld),
            (Occupancy::Split(7), MAX_RETRIES, SplitAction::ReportSplit),
        ] {
            let mut split = SplitRetry::default();
            let mut next = || split.handle_denial(found, false, Duration::from_millis(10), 0);
            assert!(
                (0..retries)
                    .all(|_| matches!(next(), SplitAction::Retry(..) | SplitAction::Recheck))
            );
            assert_eq!(next(), end);
        }
    }
}
