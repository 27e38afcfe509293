//! The definition of each metric, for the `metrics` facade and for Python alike.

/// From a local round trip to a hold beyond the TTL.
const SECONDS: &[f64] = &[0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0, 60.0];
/// Of hold time to TTL. The alert on long holds needs a bound at 0.5.
const RATIOS: &[f64] = &[0.01, 0.1, 0.25, 0.5, 1.0, 4.0];

/// A counter, or a histogram if it has buckets.
#[derive(Debug)]
#[non_exhaustive]
pub struct Metric {
    /// Its name in Prometheus, which ends in `_seconds` if that is its unit.
    pub name: &'static str,
    /// One sentence.
    pub description: &'static str,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// The upper bounds of its buckets.
    pub buckets: &'static [f64],
}

/// Defines a static for each metric, and [`METRICS`] with all of them.
macro_rules! metrics {
    ($($item:ident = $name:literal, $labels:expr, $buckets:expr, $description:literal;)*) => {
        $(pub(super) static $item: Metric = Metric {
            name: $name,
            description: $description,
            labels: &$labels,
            buckets: $buckets,
        };)*

        /// Every metric. A test compares them with `docs/observability.md`.
        pub static METRICS: &[&Metric] = &[$(&$item),*];
    };
}

const COUNTER: &[f64] = &[];

metrics! {
    ACTIVE_SECONDS = "quorumlock_active_seconds_total", ["category", "kind", "state"], COUNTER,
        "Seconds of waits and holds, counted while they last; the rate is their number.";
    REQUESTS = "quorumlock_requests_total", ["category", "kind", "outcome"], COUNTER,
        "Completed acquisitions, by category, kind and outcome.";
    JOBS = "quorumlock_jobs_total", ["category", "outcome"], COUNTER,
        "Periodic jobs that have ended or were skipped, by category and outcome.";
    ACQUISITIONS = "quorumlock_acquisitions_total", ["outcome"], COUNTER,
        "Completed acquisitions, by outcome.";
    ACQUIRE_SECONDS = "quorumlock_acquire_seconds", ["outcome"], SECONDS,
        "Acquisition latency including the wait, by outcome.";
    ATTEMPTS = "quorumlock_attempts_total", ["outcome"], COUNTER,
        "Completed attempts, by outcome.";
    SPLIT_VOTES = "quorumlock_split_votes_total", [], COUNTER,
        "Attempts without a quorum in which some masters granted and others denied.";
    VOTES = "quorumlock_votes_total", ["master", "vote"], COUNTER,
        "Votes received before their attempt was decided, by master and kind.";
    FAULTS = "quorumlock_faults_total", ["master", "fault"], COUNTER,
        "Failed votes, by master and fault.";
    MASTER_FAULTS = "quorumlock_master_faults_total", ["master", "kind"], COUNTER,
        "Failed connects, overdue replies and rejected locks, by master and kind.";
    HELD_SECONDS = "quorumlock_held_seconds", [], SECONDS,
        "Time from acquisition to release or loss.";
    HELD_TTL_RATIO = "quorumlock_held_ttl_ratio", [], RATIOS,
        "Hold time divided by TTL, for released locks.";
    EXTENSIONS = "quorumlock_extensions_total", ["outcome", "by"], COUNTER,
        "Completed extensions, by outcome and initiator.";
    LOSSES = "quorumlock_losses_total", ["reason"], COUNTER,
        "Locks that were lost while held, by reason.";
    LOST_LATE_SECONDS = "quorumlock_lost_late_seconds", [], SECONDS,
        "Delay of expiry notifications past their scheduled time.";
    PUT_BACK = "quorumlock_put_back_total", [], COUNTER,
        "Held locks whose keys were put back after a flush or a restart.";
    RELEASES = "quorumlock_releases_total", ["answer"], COUNTER,
        "Releases, by result.";
    FENCES_MAY_REPEAT = "quorumlock_fences_may_repeat_total", [], COUNTER,
        "Locks whose fencing tokens may repeat because too many masters lost their counters.";
    EVENTS_DROPPED = "quorumlock_events_dropped_total", [], COUNTER,
        "Events or samples dropped because a buffer was full; other metrics lack them.";
}
