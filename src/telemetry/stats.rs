//! A handle's own figures, for users who have no recorder or subscriber.

/// Figures of one handle and its clones, since it was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Acquisitions that ended with a guard.
    pub acquired: u64,
    /// Acquisitions that ended otherwise: with an error, or dropped.
    pub not_acquired: u64,
    /// Locks that were lost while they were held.
    pub lost: u64,
    /// The share of its TTL that 99 of 100 locks were held for at most, in percent.
    ///
    /// Of the latest some thousand holds that were not lost, and at most an eighth too great;
    /// `None` before the first. The nearer it comes to 100, the more locks depend on extension.
    pub held_percent_p99: Option<u32>,
    /// Events for `tracing` and `metrics` that found no room, and were dropped.
    pub events_dropped: u64,
}
