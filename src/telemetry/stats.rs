//! Built-in counters, available without a recorder or subscriber.

/// Statistics of a handle and its clones since it was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Successful acquisitions.
    pub acquired: u64,
    /// Acquisitions that failed or were cancelled.
    pub not_acquired: u64,
    /// Locks that were lost while they were held.
    pub lost: u64,
    /// The p99 hold time as a percentage of the TTL; `None` before the first release.
    ///
    /// Covers the last few thousand holds, excluding lost locks, and overestimates by at most
    /// 12.5%. The closer it is to 100, the more locks depend on extension.
    pub held_percent_p99: Option<u32>,
    /// Events for `tracing` and `metrics` that were dropped because the queue was full.
    pub events_dropped: u64,
}
