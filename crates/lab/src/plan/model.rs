//! The kind of lock that a plan simulates, and its deviations from the library.

use super::ClientPlan;
use crate::ablation::Ablation;
use std::time::Duration;

/// The size limit of a simulated semaphore.
pub(crate) const MAX_PERMITS: usize = 4;

/// The kind of lock, and how each client uses it. The default is an exclusive lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LockModel {
    /// A bit for each *plain* client: one that follows the Redlock specification, without the
    /// library's state machines.
    pub(crate) plain: u8,
    /// A bit for each client that takes a read lock.
    pub(crate) readers: u8,
    /// A bit for each client that presents its fencing token only when it writes.
    pub(crate) unfenced_reads: u8,
    /// The size of the semaphore, if it is one.
    pub(crate) permits: Option<usize>,
    pub(crate) period: Option<Period>,
    pub(crate) flaw: Option<Flaw>,
    /// How many milliseconds each client's wall clock is ahead.
    pub(crate) clocks_ahead: [i64; 8],
    pub(crate) group: Option<Group>,
    /// The disabled rule.
    pub(crate) without: Option<&'static Ablation>,
    /// Whether the run is a scenario's, which may have more events than a random history.
    pub(crate) is_scenario: bool,
    /// Whether the run is on real servers, where the simulator's limits do not apply.
    pub(crate) is_real: bool,
    /// Whether the simulator annotates the history for a narrative.
    pub(crate) is_annotated: bool,
}

/// Two masters that are nodes of a replicated group of three, with confirmed writes.
///
/// The third node is not simulated. It follows the first, and then whichever it was last told to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) nodes: [u8; 2],
}

/// The schedule of a periodic job. A history starts at the beginning of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) length: Duration,
    pub(crate) at_most_once: bool,
}

/// A deviation from the library, implemented outside its state machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Each master admits as many holders as there are permits, instead of one per slot.
    CountsPerMaster,
    /// Readers are listed in a separate key, which a writer's SET does not check.
    ReadersInSideKey,
    /// One reader's release removes all readers.
    ReaderDeletesKey,
    /// The masters do not record that a period is done.
    NoRecord,
    /// A missing record is believed even on a master that may have lost it in a restart.
    NoWitnesses,
    /// A start just before a period begins belongs to the previous period.
    ExactBoundary,
}

impl LockModel {
    pub(crate) fn is_plain(&self, client: u8) -> bool {
        client < 8 && self.plain >> client & 1 == 1
    }

    pub(crate) fn is_reader(&self, client: u8) -> bool {
        client < 8 && self.readers >> client & 1 == 1
    }

    /// Whether a client that has a fencing token presents it when it reads.
    pub(crate) fn fences_reads(&self, client: u8) -> bool {
        client >= 8 || self.unfenced_reads >> client & 1 == 0
    }

    /// Whether several clients may hold the lock at once.
    pub(crate) fn is_shared(&self) -> bool {
        self.readers != 0 || self.permits.is_some()
    }

    /// Whether it is neither shared nor periodic.
    pub(crate) fn is_ordinary(&self) -> bool {
        !self.is_shared() && self.period.is_none()
    }

    /// Whether `client` must not hold the lock while the `others` do.
    pub(crate) fn conflicts(&self, client: u8, mut others: impl Iterator<Item = u8>) -> bool {
        match self.permits {
            Some(permits) => others.count() >= permits,
            None => others.any(|other| !self.is_reader(client) || !self.is_reader(other)),
        }
    }

    /// The ID of a client's job. For a periodic job, it is the period in which the client starts.
    pub(crate) fn job(&self, client: u8, plan: &ClientPlan, index: u8) -> u8 {
        let number = |period: Period| plan.starts.as_millis() / period.length.as_millis();
        match self.period.map(number) {
            Some(number) => u8::try_from(number).unwrap_or(u8::MAX),
            None => plan.jobs.id(client, index),
        }
    }
}
