//! Decides whether a periodic job has already run, from a record on each master.
//!
//! The record is the start of the latest period that is done. It is read and written under the
//! job's ordinary lock, and outlives it. The quarantine covers only lost locks, so a missing record
//! counts only on a *witness*: a master that has lost no data since the period could be recorded.
//! A repair can make a master a witness again, and so can an operator for one job.
//!
//! A master that evicts permanent keys can lose a record at any time. It is a witness only if the
//! job's key is still there, with an earlier period or a [placeholder](PeriodRecord::Placeholder).
//!
//! Invariants:
//! 1. A record only grows, and never runs more than [`MAX_CLOCK_LEAD`] ahead of its master's clock.
//! 2. A period that was recorded on a quorum is never [`Due`](PeriodVerdict::Due) again.
//! 3. At most once: a period is due for at most one client, even if the lock fails.
//! 4. On such a master, only a job's own run creates its record. A copy could hide the eviction of a
//!    later one.

use super::{BadInput, Marker, MarkerState, ServerTime, quorum_of};
use std::time::Duration;

/// A job that starts up to this long before a boundary belongs to the next period. Schedulers fire
/// on whole minutes, so a cut-off at half a minute tolerates the most clock skew in both
/// directions.
pub(crate) const EARLY_START: Duration = Duration::from_secs(30);

/// How far a period's start may be ahead of a master's clock: an early start, and a minute of skew.
/// Without a limit, one host with a wrong date could mark years as done.
pub const MAX_CLOCK_LEAD: Duration = Duration::from_secs(90);

/// The start of a period by this host's rules, which in a time zone may not be another host's.
///
/// Suppose that a zone has abolished summer time, and only host B's database says so. A's day then
/// starts at 07:00 UTC and B's at 08:00, and B must take A's record for its own.
#[cfg(feature = "client")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeriodStart {
    pub(crate) time: ServerTime,
    /// Whether it depends on the rules of a time zone.
    pub(crate) is_zoned: bool,
}

#[cfg(feature = "client")]
impl PeriodStart {
    /// The lowest record of this same period. Starts six hours apart cannot be different days.
    pub(crate) fn lowest_record(self) -> ServerTime {
        self.earlier_by(6)
    }

    /// The start for which a master must be a witness. Each hour also refuses at-most-once jobs after
    /// a restart in that hour, so this covers only the usual difference between two sets of rules.
    pub(crate) fn witnessed(self) -> ServerTime {
        self.earlier_by(1)
    }

    fn earlier_by(self, hours: u64) -> ServerTime {
        let span = Duration::from_secs(if self.is_zoned { hours * 3_600 } else { 0 });
        self.time.minus(span)
    }
}

/// Returns the start of the period for a job that starts at `now`, counted from 1970.
///
/// # Errors
/// [`BadInput::PeriodTooShort`] or [`BadInput::OffsetBeyondPeriod`].
pub fn period_start(
    now: Duration,
    length: Duration,
    offset: Duration,
) -> Result<ServerTime, BadInput> {
    if length.as_millis() == 0 {
        return Err(BadInput::PeriodTooShort);
    }
    if offset.as_millis() >= length.as_millis() {
        return Err(BadInput::OffsetBeyondPeriod { offset, length });
    }
    let now = now.saturating_add(EARLY_START.min(length / 4)).as_millis();
    let elapsed = (now + length.as_millis() - offset.as_millis()) % length.as_millis();
    let start = u64::try_from(now.saturating_sub(elapsed)).unwrap_or(u64::MAX);
    Ok(ServerTime::from_millis(start))
}

/// The first boundary after `start`, which [`period_start`] has returned for these arguments.
#[cfg(feature = "client")]
pub(crate) fn next_period_start(
    start: ServerTime,
    length: Duration,
    offset: Duration,
) -> ServerTime {
    let start = u128::from(start.as_millis());

    // The period that contains the first moment of 1970 is cut off there, and ends at the offset.
    let next = match start < offset.as_millis() {
        true => offset.as_millis(),
        false => start + length.as_millis(),
    };
    ServerTime::from_millis(u64::try_from(next).unwrap_or(u64::MAX))
}

/// What a master has under a job's key, compared with one period.
#[cfg(feature = "client")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeriodRecord {
    /// This period, or a later one.
    Done,
    Earlier,
    /// No period has been recorded since this time, or it would have replaced the placeholder. The
    /// time is zero if an operator has said that the job is due.
    Placeholder(ServerTime),
    Missing,
}

#[cfg(feature = "client")]
impl PeriodRecord {
    /// Whether this shows that no record of the period at `start` can have been evicted.
    pub(crate) fn rules_out_eviction(self, start: ServerTime) -> bool {
        match self {
            Self::Done | Self::Earlier => true,
            Self::Placeholder(since) => {
                since == ServerTime::ZERO || since.plus(MAX_CLOCK_LEAD) < start
            }
            Self::Missing => false,
        }
    }
}

/// What one master knew about a period before the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodReply {
    /// It has recorded this period, or a later one.
    Recorded,
    /// It has no such record, and cannot have lost one.
    Unrecorded,
    /// It has no such record, but may have lost one.
    Unsure,
    /// As `Unsure`, because it may have evicted the record.
    Evicted,
    /// It failed or did not answer.
    Failed,
}

impl PeriodReply {
    /// Judges an admitted master that has no record of the period at `start`, by its restart marker.
    ///
    /// Take a period that starts at 03:00, and a `quarantine` of a minute:
    ///
    /// | the master's clock | what it means |
    /// |---|---|
    /// | 02:58:30 | It accepts the record from now on ([`MAX_CLOCK_LEAD`]), whatever other clocks say. A master that lost data before this moment cannot have lost the record. |
    /// | 02:57:30 | Its marker must be older than this, because a manual admission backdates the marker by the `quarantine`. |
    pub fn without_record(marker: Option<Marker>, start: ServerTime, quarantine: Duration) -> Self {
        let is_witness = marker.is_some_and(|Marker { state, since, .. }| {
            state == MarkerState::Member
                && (since == ServerTime::ZERO
                    || since.plus(quarantine).plus(MAX_CLOCK_LEAD) < start)
        });
        if is_witness {
            Self::Unrecorded
        } else {
            Self::Unsure
        }
    }

    /// Whether a quorum answered. After a write, the period is then recorded.
    pub fn is_quorum(replies: &[Self]) -> bool {
        replies.len() - Self::Failed.count(replies) >= quorum_of(replies.len())
    }

    fn count(self, replies: &[Self]) -> usize {
        replies.iter().filter(|reply| **reply == self).count()
    }
}

/// Since when a master is a witness, once it has a copy of the records of `sources`, each a witness
/// since the given time. Enough of them must be witnesses to include one of every quorum.
#[cfg(feature = "client")]
pub(crate) fn witness_since(mut sources: Vec<ServerTime>, masters: usize) -> Option<ServerTime> {
    sources.sort_unstable();
    sources.get(masters - quorum_of(masters)).copied()
}

/// The result of a [`PeriodCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodVerdict {
    /// Skip the job.
    Done,
    /// Run the job.
    Due,
    /// Run the job, although it may have run: too few masters are sure to have lost no record.
    Unknown,
    /// Fail: no quorum answered or, for at most once, none is sure to have lost no record. Nothing
    /// was written.
    Refused,
    /// Fail: the at-most-once record was not confirmed, and may make other clients skip the period.
    Unconfirmed,
}

/// The check before a periodic job.
///
/// Calling order: read all masters and call [`handle_replies`](Self::handle_replies). If that gives
/// no verdict, write the record to all masters and call it again.
#[derive(Clone, Copy, Debug)]
pub struct PeriodCheck {
    at_most_once: bool,
    step: PeriodStep,
}

/// What a [`PeriodCheck`] sends next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeriodStep {
    Read,
    /// Record a period that is done.
    #[cfg_attr(
        not(feature = "client"),
        expect(dead_code, reason = "only the client records")
    )]
    Write,
    /// Copy the record that a read has found to the masters that lack it.
    Copy,
    /// Record the period before the job.
    Claim,
}

impl PeriodCheck {
    /// Starts a check. With `at_most_once`, it records the period before it reports it as due.
    pub fn begin(at_most_once: bool) -> Self {
        Self {
            at_most_once,
            step: PeriodStep::Read,
        }
    }

    /// Takes in one reply per configured master.
    pub fn handle_replies(&mut self, replies: &[PeriodReply]) -> Option<PeriodVerdict> {
        let quorum = quorum_of(replies.len());
        let witnesses = PeriodReply::Unrecorded.count(replies);
        match self.step {
            PeriodStep::Read if replies.contains(&PeriodReply::Recorded) => {
                self.step = PeriodStep::Copy;
                let lacking = witnesses + PeriodReply::Unsure.count(replies);
                (lacking == 0).then_some(PeriodVerdict::Done)
            }
            PeriodStep::Read if self.at_most_once => {
                self.step = PeriodStep::Claim;
                (witnesses < quorum).then_some(PeriodVerdict::Refused)
            }
            PeriodStep::Read if !PeriodReply::is_quorum(replies) => Some(PeriodVerdict::Refused),
            // Every quorum includes one of these witnesses, so no quorum has the record.
            PeriodStep::Read if witnesses + quorum > replies.len() => Some(PeriodVerdict::Due),
            PeriodStep::Read => Some(PeriodVerdict::Unknown),
            PeriodStep::Write | PeriodStep::Copy => Some(PeriodVerdict::Done),
            PeriodStep::Claim if witnesses >= quorum => Some(PeriodVerdict::Due),
            PeriodStep::Claim => Some(PeriodVerdict::Unconfirmed),
        }
    }
}

#[cfg(feature = "client")]
impl PeriodCheck {
    /// Only records a period that is done.
    pub(crate) const WRITE: Self = Self {
        at_most_once: false,
        step: PeriodStep::Write,
    };

    pub(crate) fn step(self) -> PeriodStep {
        self.step
    }

    /// Whether a [refusal](PeriodVerdict::Refused) on these replies will last for the period: the
    /// witnesses would be too few even if every master that has failed came back as one.
    pub(crate) fn is_refusal_final(self, replies: &[PeriodReply]) -> bool {
        let doubted = PeriodReply::Unsure.count(replies) + PeriodReply::Evicted.count(replies);
        self.at_most_once && replies.len() - doubted < quorum_of(replies.len())
    }

    /// Whether the step can end with these replies, in which the outstanding ones count as failed.
    pub(crate) fn is_decided(mut self, replies: &[PeriodReply]) -> bool {
        match self.step {
            PeriodStep::Write | PeriodStep::Copy => PeriodReply::is_quorum(replies),
            PeriodStep::Read | PeriodStep::Claim => matches!(
                self.handle_replies(replies),
                None | Some(PeriodVerdict::Done | PeriodVerdict::Due)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_on_both_sides_of_a_boundary_agree_on_the_period() {
        let secs = Duration::from_secs;
        for (length, offset, early) in [(86_400, 10_800, 30), (3_600, 0, 30), (60, 0, 15)] {
            let boundary = 20_000 * length + offset;
            let start = |now| {
                period_start(secs(now), secs(length), secs(offset))
                    .unwrap()
                    .as_millis()
                    / 1_000
            };
            assert_eq!(start(boundary - early - 1), boundary - length);
            for now in [boundary - early, boundary, boundary + length - early - 1] {
                assert_eq!(start(now), boundary);
            }
        }
        assert_eq!(
            period_start(secs(5), Duration::MAX, secs(99)),
            Ok(ServerTime::ZERO)
        );
    }

    /// A master accepts a period's record from 90 s before its start.
    #[cfg(feature = "client")]
    #[test]
    fn a_placeholder_rules_out_an_eviction_only_if_it_is_older_than_any_record_could_be() {
        let vouches = |since, start| {
            let placeholder = PeriodRecord::Placeholder(ServerTime::from_millis(since));
            placeholder.rules_out_eviction(ServerTime::from_millis(start))
        };
        assert!(vouches(9_999, 100_000));
        assert!(!vouches(10_000, 100_000));
        assert!(vouches(0, 0));
    }

    #[cfg(feature = "client")]
    #[test]
    fn a_refusal_is_final_only_if_no_returning_master_can_complete_the_witnesses() {
        use PeriodReply::{Evicted, Failed, Unrecorded, Unsure};
        let cases: [(&[PeriodReply], bool); 13] = [
            (&[Unsure], true),
            (&[Evicted], true),
            (&[Failed], false),
            (&[Unsure, Failed], true),
            (&[Unrecorded, Failed], false),
            (&[Unrecorded, Unsure, Evicted], true),
            (&[Unsure, Unsure, Failed], true),
            (&[Unrecorded, Unsure, Failed], false),
            (&[Evicted, Failed, Failed], false),
            (&[Unrecorded, Failed, Failed], false),
            (&[Unrecorded, Unrecorded, Unsure, Unsure], true),
            (&[Unrecorded, Unsure, Unsure, Failed, Failed], false),
            (&[Unrecorded, Unsure, Unsure, Unsure, Failed], true),
        ];
        for (replies, is_final) in cases {
            let mut check = PeriodCheck::begin(true);
            assert_eq!(check.handle_replies(replies), Some(PeriodVerdict::Refused));
            assert_eq!(check.is_refusal_final(replies), is_final, "{replies:?}");

            // Any other job runs as soon as a quorum answers.
            assert!(!PeriodCheck::begin(false).is_refusal_final(replies));
        }
    }

    #[test]
    fn only_witnesses_make_a_period_due() {
        use PeriodReply::{Evicted, Failed, Recorded, Unrecorded, Unsure};
        use PeriodVerdict::{Done, Due, Refused, Unconfirmed, Unknown};
        for (replies, default, at_most_once) in [
            ([Unrecorded, Unrecorded, Failed], Some(Due), None),
            ([Unrecorded, Unsure, Unsure], Some(Unknown), Some(Refused)),
            ([Unrecorded, Evicted, Evicted], Some(Unknown), Some(Refused)),
            ([Recorded, Evicted, Evicted], Some(Done), Some(Done)),
            ([Unrecorded, Failed, Failed], Some(Refused), Some(Refused)),
            ([Recorded, Failed, Failed], Some(Done), Some(Done)),
            ([Recorded, Unsure, Failed], None, None),
        ] {
            assert_eq!(PeriodCheck::begin(false).handle_replies(&replies), default);
            assert_eq!(
                PeriodCheck::begin(true).handle_replies(&replies),
                at_most_once
            );
        }
        let mut claim = PeriodCheck::begin(true);
        assert_eq!(claim.handle_replies(&[Unrecorded; 3]), None);
        assert_eq!(
            claim.handle_replies(&[Unrecorded, Recorded, Unsure]),
            Some(Unconfirmed)
        );
    }
}
