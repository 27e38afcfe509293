//! The clients of a plan: their locking strategies and jobs.

use super::MAX_MASTERS;
use std::time::Duration;

/// A client process that runs its jobs in sequence, each under the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientPlan {
    /// The locking strategy.
    pub recipe: LockStrategy,
    /// The masters in its configuration.
    pub(crate) list: List,
    /// When its process starts and connects; at zero it is connected already.
    pub(crate) connects: Duration,
    /// When it starts its first acquisition.
    pub(crate) starts: Duration,
    /// A client's jobs.
    pub(crate) jobs: Jobs,
    /// How long the work on a job takes.
    pub(crate) work: Duration,
    /// The maximum random time added to `work`, drawn for each job.
    pub(crate) more_work: Duration,
    /// The time between the application's last lock check and its write. If it is zero, no fault
    /// can fall between them.
    pub(crate) gap: Duration,
    /// How fast its clock runs, in parts per million above true time.
    pub(crate) clock_ppm: i32,
    /// Whether it makes only one attempt, and gives up after a refusal or loss.
    pub(crate) once: bool,
    /// Whether a watchdog extends the lock during the work.
    pub watchdog: bool,
    /// Whether it requests a fencing token and presents it to the resource.
    pub fenced: bool,
}

impl Default for ClientPlan {
    /// Five masters, one job of its own that takes no time, no watchdog, no fencing.
    fn default() -> Self {
        Self {
            recipe: LockStrategy::Quorumlock,
            list: List::of(0..5),
            connects: Duration::ZERO,
            starts: Duration::ZERO,
            jobs: Jobs::Own(1),
            work: Duration::ZERO,
            more_work: Duration::ZERO,
            gap: Duration::from_micros(10),
            clock_ppm: 0,
            once: false,
            watchdog: false,
            fenced: false,
        }
    }
}

/// A client's locking strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockStrategy {
    /// quorumlock's state machines.
    Quorumlock,
    /// No lock.
    None,
    /// A naive single-server lock on the first master of the list.
    ByHand {
        /// How the key gets its TTL.
        expiry: Expiry,
        /// Whether the release compares the token.
        compares: bool,
    },
}

impl LockStrategy {
    /// Whether its key holds a random owner token.
    pub(crate) fn has_owner_token(self) -> bool {
        matches!(self, Self::Quorumlock | Self::ByHand { compares: true, .. })
    }
}

/// How a naive lock sets its TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// It has none: `SETNX`.
    Never,
    /// By a second command: `SETNX`, then `EXPIRE`.
    Afterwards,
    /// With the key: `SET NX PX`.
    AtOnce,
}

/// A client's jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Jobs {
    /// This many jobs that no other client has.
    Own(u8),
    /// This many jobs that every client receives, as from an at-least-once queue.
    Shared(u8),
}

impl Jobs {
    /// The number of jobs.
    pub(crate) fn count(self) -> u8 {
        match self {
            Self::Own(count) | Self::Shared(count) => count,
        }
    }

    /// The ID of the client's job at index `place`.
    pub(crate) fn id(self, client: u8, place: u8) -> u8 {
        match self {
            // Each client has a block of 16 IDs. Block 0 is for shared jobs, and for the sixteenth
            // client, whose block wraps around.
            Self::Own(_) => (client + 1).wrapping_mul(16).wrapping_add(place),
            Self::Shared(_) => place,
        }
    }
}

/// A client's configured masters, as indices into the deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct List {
    masters: [u8; MAX_MASTERS],
    length: u8,
}

impl List {
    /// Creates a list. Entries beyond [`MAX_MASTERS`] are ignored.
    pub(crate) fn of(masters: impl IntoIterator<Item = u8>) -> Self {
        let mut list = Self {
            masters: [0; MAX_MASTERS],
            length: 0,
        };
        for master in masters.into_iter().take(MAX_MASTERS) {
            list.masters[usize::from(list.length)] = master;
            list.length += 1;
        }
        list
    }

    /// How many entries it has.
    pub(crate) fn len(&self) -> usize {
        self.length.into()
    }

    /// Whether it has none.
    pub(crate) fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// The master at index `place` of the list.
    pub(crate) fn master(&self, place: usize) -> u8 {
        self.masters[place]
    }

    /// The masters, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u8> + use<> {
        self.masters.into_iter().take(self.len())
    }

    /// The indices at which `master` appears in the list.
    pub(crate) fn places(&self, master: u8) -> impl Iterator<Item = usize> + use<> {
        let list = *self;
        (0..list.len()).filter(move |place| list.masters[*place] == master)
    }
}
