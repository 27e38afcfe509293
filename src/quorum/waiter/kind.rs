//! Everything in which the kinds of lock differ while a request waits.

/// Who may hold a lock together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Exclusive,
    /// Readers, who are listed in the lock's key.
    Shared,
    /// This many holders, at least two, each with a key of its own.
    Permit(usize),
}

impl Kind {
    /// With several holders, a waiter ahead in the queue does not prove that the lock is
    /// unavailable, and one that succeeds may leave room for more.
    pub(crate) fn has_several_holders(self) -> bool {
        self != Self::Exclusive
    }

    /// Whether a request makes its first attempt without a place in any queue. Permits cannot,
    /// since that would take them from those who wait.
    pub(crate) fn tries_before_queueing(self) -> bool {
        self == Self::Shared
    }

    /// Whether it is refused while a writer waits for the lock. The other kinds announce that they
    /// are waiting with a *writer mark* on the masters.
    pub(crate) fn yields_to_writers(self) -> bool {
        self == Self::Shared
    }
}
