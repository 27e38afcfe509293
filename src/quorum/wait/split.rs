//! Distinguishes a held lock from a split vote, and resolves a split for a caller that does not wait.
//!
//! Denials alone prove no holder: three clients that each won one of three masters are each denied
//! by a quorum. Only the tokens on the masters show whether anyone won.
//!
//! A master that fails or times out may have any token, so it counts in favour of a holder. Suppose
//! that two of five masters have token X, and two have Y. If the fifth is free, the vote is split.
//! If it does not answer, X or Y may have three, and the lock counts as held.

use crate::quorum::{Fanout, Retry, quorum_of};
use std::time::Duration;

/// Odd retries probe one master, which elects a winner among the contenders. Even retries ask all
/// masters, in case an abandoned key blocks that one.
const MAX_RETRIES: u32 = 6;
/// The random pause between retries grows to this many times its first bound.
const MAX_GROWTH: u32 = 4;

/// What the tokens under one key amount to, from weakest to strongest evidence of a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occupancy {
    /// No token was found: the contenders have rolled back.
    Free,
    /// Not even the most common token can be on a quorum.
    Split(u64),
    /// The most common token is on a quorum only if the unread masters have it too.
    Possible(u64),
    /// One token is on a quorum, or so few masters could be read that their denials must suffice.
    Held,
}

impl Occupancy {
    /// Judges the `tokens` found (see [`stable_hash`](crate::quorum::stable_hash)) on a total of `masters`, of
    /// which `unread` did not answer.
    pub fn of(tokens: &[u64], unread: usize, masters: usize) -> Self {
        let with_count = |token: &u64| {
            (
                tokens.iter().filter(|other| *other == token).count(),
                *token,
            )
        };
        let (most, token) = tokens.iter().map(with_count).max().unwrap_or_default();

        if most.max(unread) >= quorum_of(masters) {
            Self::Held
        } else if most + unread >= quorum_of(masters) {
            Self::Possible(token)
        } else if most > 0 {
            Self::Split(token)
        } else {
            Self::Free
        }
    }
}

/// What a single try does after a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitAction {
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
pub struct SplitRetry {
    retries: u32,
    previous: Option<Occupancy>,
}

impl SplitRetry {
    /// Decides what follows a denial. `round` is a generous estimate of an attempt's duration, and
    /// `draw` a random number. An attempt that `timed_out` is too slow to repeat while a key remains.
    pub fn handle_denial(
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
    fn only_one_token_on_a_quorum_proves_a_holder() {
        assert_eq!(Occupancy::of(&[7, 7], 0, 3), Occupancy::Held);
        assert_eq!(Occupancy::of(&[7, 8], 0, 3), Occupancy::Split(8));
        assert_eq!(Occupancy::of(&[], 1, 3), Occupancy::Free);
        assert_eq!(Occupancy::of(&[7, 7, 8], 1, 5), Occupancy::Possible(7));
    }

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
