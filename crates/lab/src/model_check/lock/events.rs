//! The inputs, outputs and observable state of a modelled client.

use super::super::machines;
use super::super::symmetry::{Permutation, Set, permuted, permuted_set};

/// An event for a client. A `u8` field is a master's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// Start an attempt by sending SET to these masters.
    Begins(Set),
    Granted(u8),
    Denied(u8),
    /// The attempt times out.
    GivesUp,
    /// The client's next validity ends, whether or not it notices.
    Ends,
    /// The watchdog extends.
    Extends,
    Extended(u8),
    /// An extension found no key.
    Missing(u8),
    /// An extension found another attempt's key.
    Foreign(u8),
    /// The client is notified that its lock is about to expire.
    LossNotified,
    Releases,
    Deleted(u8),
    /// A delete did not find the attempt's key.
    NotThere(u8),
}

impl machines::Input for Input {
    const COUNT: usize = 37;

    /// `Begins` has the codes of the eight sets of masters. An input that names a master has three.
    fn code(self) -> usize {
        usize::from(match self {
            Self::Begins(to) => to,
            Self::Granted(master) => 8 + master,
            Self::Denied(master) => 11 + master,
            Self::Extended(master) => 14 + master,
            Self::Missing(master) => 17 + master,
            Self::Foreign(master) => 20 + master,
            Self::Deleted(master) => 23 + master,
            Self::NotThere(master) => 26 + master,
            Self::GivesUp => 32,
            Self::Ends => 33,
            Self::Extends => 34,
            Self::LossNotified => 35,
            Self::Releases => 36,
        })
    }

    fn permuted(self, permutation: Permutation) -> Self {
        match self {
            Self::Begins(to) => Self::Begins(permuted_set(to, permutation)),
            Self::Granted(master) => Self::Granted(permuted(master, permutation)),
            Self::Denied(master) => Self::Denied(permuted(master, permutation)),
            Self::Extended(master) => Self::Extended(permuted(master, permutation)),
            Self::Missing(master) => Self::Missing(permuted(master, permutation)),
            Self::Foreign(master) => Self::Foreign(permuted(master, permutation)),
            Self::Deleted(master) => Self::Deleted(permuted(master, permutation)),
            Self::NotThere(master) => Self::NotThere(permuted(master, permutation)),
            Self::GivesUp | Self::Ends | Self::Extends | Self::LossNotified | Self::Releases => {
                self
            }
        }
    }
}

/// The requests and the status change that an input causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Output {
    pub(super) sets: Set,
    pub(super) extends: Set,
    pub(super) to_recreate: Set,
    pub(super) deletes: Set,
    pub(super) status_change: Change,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Change {
    #[default]
    None,
    /// It holds the lock.
    Holds,
    /// Its attempt ended without a lock.
    Refused,
    /// A quorum granted, but after the validity had ended.
    TooSlow,
    Extended,
    /// An extension succeeded when the lock was lost already.
    ExtendedLate,
    /// A timely release found the lock still owned.
    WasOurs,
    /// The masters denied ownership within the validity.
    NotOurs,
    /// A lost lock is considered held again.
    Revived,
}

impl Change {
    pub(super) fn into_output(self) -> Output {
        Output {
            status_change: self,
            ..Output::default()
        }
    }
}

/// The observable state of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    /// How many attempts it has begun.
    pub(super) attempts: u8,
    pub(super) stage: StageName,
    /// The attempt can still succeed, or the client considers the lock held.
    pub(super) is_viable: bool,
    /// The client considers the lock held.
    pub(super) believes: bool,
    pub(super) may_extend: bool,
    pub(super) has_extended: bool,
    /// How many validities of this attempt have begun: its own, and that of its extension.
    pub(super) begun: u8,
    /// How many of them have ended.
    pub(super) ended: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StageName {
    Idle,
    Trying,
    Holding,
}

impl Status {
    /// The zero-based index of the current attempt.
    pub(super) fn attempt(&self) -> u8 {
        self.attempts.saturating_sub(1)
    }

    /// Whether the client is acquiring or has an unreleased lock, even a lost one.
    pub(super) fn is_busy(&self) -> bool {
        self.stage != StageName::Idle
    }
}
