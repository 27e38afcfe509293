//! The rule by which a short wait ends early, because a quarantine will outlast it.
//!
//! Every backend and every kind of wait follows it. For example, a wait of 10 s that meets a quarantine
//! with 40 s to go fails after 1 s. With 8 s to go it succeeds, and a wait of 20 s takes its 20 s.
//!
//! Invariant: only a wait that would fail anyway ends early, unless an operator ends the quarantine
//! after that second. So nothing counts that can end at any moment, such as an outage or a roll call.

use crate::quorum::{Moment, Verdict, quorum_of};
use std::time::Duration;

/// The longest wait that ends early. Such waits serve requests, whose threads others need. The callers
/// of longer ones count on a few retries to span a quarantine.
const MAX_SHORT_WAIT: Duration = Duration::from_secs(15);
/// How long a futile wait lasts all the same, so that a loop of retries does not spin.
const MIN_FUTILE_WAIT: Duration = Duration::from_secs(1);

/// From when one wait may end early; `None` if it never does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EarlyFailure(Option<Moment>);

impl EarlyFailure {
    pub(crate) const NEVER: Self = Self(None);

    pub(crate) fn applies_to(wait: Duration) -> bool {
        MIN_FUTILE_WAIT < wait && wait <= MAX_SHORT_WAIT
    }

    pub(crate) fn of(wait: Duration, began: Moment) -> Self {
        Self(Self::applies_to(wait).then(|| began.plus(MIN_FUTILE_WAIT)))
    }

    /// When to give up, if the [quarantine's end](quarantine_end) is after `deadline`. That moment may
    /// have passed.
    pub(crate) fn due(self, quarantine_end: Option<Moment>, deadline: Moment) -> Option<Moment> {
        self.0.filter(|_| quarantine_end > Some(deadline))
    }
}

/// Until when quarantines rule out a quorum, even if every other master votes. It may have passed.
pub(crate) fn quarantine_end(verdicts: impl ExactSizeIterator<Item = Verdict>) -> Option<Moment> {
    let masters = verdicts.len();
    let end = |verdict| match verdict {
        Verdict::QuarantinedUntil(end) => Some(end),
        Verdict::Counts
        | Verdict::Unwatched
        | Verdict::Undecided { .. }
        | Verdict::Away
        | Verdict::BadMarker(_) => None,
    };
    let ends = Vec::from_iter(verdicts.filter_map(end));
    quorum_after(masters, ends.len(), ends)
}

/// When a request that quarantines have refused is worth repeating.
///
/// Of the `failed` masters, some have quarantines with these `ends`. The others are expected to stay
/// away, unless no quorum is possible without them.
pub(crate) fn retry_at(masters: usize, failed: usize, ends: Vec<Moment>) -> Option<Moment> {
    quorum_after(masters, failed, ends.clone()).or_else(|| quorum_after(masters, ends.len(), ends))
}

/// The one of `ends` that completes a quorum. `None` if the `absent` masters, of which these are some,
/// prevent no quorum, or if too few of them have an end.
fn quorum_after(masters: usize, absent: usize, mut ends: Vec<Moment>) -> Option<Moment> {
    let missing = quorum_of(masters).saturating_sub(masters.saturating_sub(absent));
    ends.sort_unstable();
    ends.get(missing.checked_sub(1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Away, Counts, QuarantinedUntil, Undecided};

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(millis))
    }

    fn due(wait: u64, quarantine_end: Option<u64>) -> Option<Moment> {
        let rule = EarlyFailure::of(Duration::from_millis(wait), at(0));
        rule.due(quarantine_end.map(at), at(wait))
    }

    #[test]
    fn only_a_short_wait_that_the_quarantine_outlasts_ends_early() {
        assert_eq!(due(15_000, Some(15_001)), Some(at(1_000)));
        assert_eq!(due(1_001, Some(60_000)), Some(at(1_000)));

        assert_eq!(due(15_000, Some(15_000)), None);
        assert_eq!(due(15_001, Some(60_000)), None);
        assert_eq!(due(1_000, Some(60_000)), None);
        assert_eq!(due(10_000, None), None);
    }

    #[test]
    fn quarantines_count_only_while_they_alone_prevent_a_quorum() {
        let end = |verdicts: &[Verdict]| quarantine_end(verdicts.iter().copied());
        let [early, late, last] = [10, 20, 30].map(|end| QuarantinedUntil(at(end)));
        let roll_call = Undecided {
            until: Some(at(60)),
        };

        assert_eq!(end(&[late]), Some(at(20)));
        assert_eq!(end(&[last, early, late]), Some(at(20)));
        assert_eq!(end(&[late, early, Counts]), Some(at(10)));
        assert_eq!(end(&[late, early, Away]), Some(at(10)));
        assert_eq!(end(&[late, Counts]), Some(at(20)));

        assert_eq!(end(&[roll_call]), None);
        assert_eq!(end(&[late, roll_call, roll_call]), None);
        assert_eq!(end(&[late, Away, Counts]), None);
    }

    #[test]
    fn a_retry_is_due_when_the_masters_that_are_up_make_a_quorum() {
        assert_eq!(retry_at(1, 1, vec![at(10)]), Some(at(10)));
        assert_eq!(retry_at(3, 2, vec![at(10)]), Some(at(10)));
        assert_eq!(retry_at(3, 3, vec![at(20), at(10)]), Some(at(20)));
        assert_eq!(retry_at(2, 2, vec![at(10)]), Some(at(10)));

        assert_eq!(retry_at(3, 1, vec![at(10)]), None);
        assert_eq!(retry_at(3, 3, vec![at(10)]), None);
        assert_eq!(retry_at(0, 0, vec![]), None);
    }
}
