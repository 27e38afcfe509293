//! Plans the repair of a master that lost its fencing counters, for all names at once.
//!
//! As in [`Restoration`](super::Restoration), it begins after the quarantine and needs N − quorum + 1
//! intact sources.
//!
//! A change of the master list needs a repair too. Suppose that the list is A, B, C, and token 7 is
//! stored on B and C, while A still has 6. D is added, and then C removed. Of A, B and D, only B has 7.
//! A client that gets its quorum from A and D would be given token 7 again.

use super::super::quorum_of;

/// How far one source has been copied.
///
/// In bounded storage, counters expire, and a *floor* keeps the highest token of a group of names.
/// Floors are copied last: a counter that expires before the scan reaches it is in its floor by
/// then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CopyStage {
    /// The counters are next, from this `SCAN` cursor.
    Counters(u64),
    /// The floors are next.
    Floors,
    /// Everything has been copied.
    Done,
}

impl CopyStage {
    /// Nothing has been copied.
    pub const START: Self = Self::Counters(0);

    /// The stage after this one has been copied. `cursor` is the one that `SCAN` returned, if any.
    #[must_use]
    pub fn next(self, cursor: u64) -> Self {
        match self {
            Self::Counters(_) if cursor != 0 => Self::Counters(cursor),
            Self::Counters(_) => Self::Floors,
            Self::Floors | Self::Done => Self::Done,
        }
    }
}

/// What a repair does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// Copy this stage from this master.
    Copy(usize, CopyStage),
    /// The target covers every token that was ever issued.
    Complete,
    /// Too few sources are available.
    Blocked,
}

impl RepairStep {
    /// How many intact masters, of this many, include one from every quorum.
    pub fn sources_needed(masters: usize) -> usize {
        (masters + 1).saturating_sub(quorum_of(masters))
    }

    /// Chooses the next step. `sources` has a stage for each master that is available as a source.
    pub fn next(sources: &[Option<CopyStage>], needed: usize) -> Self {
        let stages = || {
            sources
                .iter()
                .enumerate()
                .filter_map(|(master, stage)| Some((master, (*stage)?)))
        };

        if stages()
            .filter(|(_, stage)| *stage == CopyStage::Done)
            .count()
            >= needed
        {
            return Self::Complete;
        }

        let furthest = stages()
            .filter(|(_, stage)| *stage != CopyStage::Done)
            .max_by_key(|(_, stage)| *stage);
        match furthest {
            Some((master, stage)) if stages().count() >= needed => Self::Copy(master, stage),
            Some(_) | None => Self::Blocked,
        }
    }
}
