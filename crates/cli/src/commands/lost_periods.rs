//! Finds the periods in which at-most-once jobs are refused, because their records may be lost.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorumlock::Diagnosis;

const LONGEST_MONTH: Duration = Duration::from_secs(31 * 24 * 3_600);

/// The time before which a period may have lost its records, if such a period may still be running.
///
/// `reached` are the masters that answered, and `now` counts from 1970.
pub(crate) fn lost_before<'a>(
    reached: impl Iterator<Item = &'a Diagnosis>,
    quorum: usize,
    now: Duration,
) -> Option<SystemTime> {
    let mut starts = Vec::from_iter(reached.map(|diagnosis| diagnosis.periods_from));
    starts.sort_unstable();

    let recent = UNIX_EPOCH + now.saturating_sub(LONGEST_MONTH);
    let start = starts.get(quorum - 1).copied().flatten();
    start.filter(|start| *start > recent)
}
