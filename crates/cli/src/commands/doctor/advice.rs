//! Derives expected latency and recommended settings from the measured write latency.

use std::time::Duration;

use quorumlock::quorum::MIN_TIMEOUT;

use super::readings::Deployment;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Advice {
    /// Samples per master.
    pub(super) samples: usize,
    /// Median time to reach a quorum.
    pub(super) median: Duration,
    /// Maximum time to reach a quorum.
    pub(super) worst: Duration,
    /// The slowest successful answer of any master.
    pub(super) slowest: Duration,
    /// The write that took longest, which may be one that timed out.
    pub(super) longest_write: Write,
    /// The longest time for which a master was sampled.
    pub(super) sampled_for: Duration,
    /// Recommended per-master timeout.
    pub(super) timeout: Duration,
    /// The shortest TTL in which an extension can fail and be tried again.
    pub(super) min_ttl: Duration,
}

/// One timed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) master: usize,
    pub(super) took: Duration,
    pub(super) has_failed: bool,
}

/// The recommended timeout as a multiple of the slowest reply.
const HEADROOM_FACTOR: u32 = 5;
/// The default timeout is TTL/10, which leaves time to retry an extension that starts at TTL/3.
const TIMEOUTS_IN_A_TTL: u32 = 10;

/// Returns `None` if fewer than a quorum accepted writes.
pub(super) fn advise(deployment: &Deployment) -> Option<Advice> {
    let latencies = deployment.reached().map(|(_, server)| &server.latencies);
    let latencies: Vec<&Vec<Duration>> = latencies
        .filter(|latencies| !latencies.is_empty())
        .collect();
    let samples = latencies.iter().map(|latencies| latencies.len()).min()?;
    let quorum = deployment.quorum();
    if latencies.len() < quorum {
        return None;
    }
    // An acquisition finishes with the reply that completes the quorum.
    let time_to_quorum = |sample| {
        let mut times: Vec<Duration> = latencies
            .iter()
            .map(|latencies| latencies[sample])
            .collect();
        times.sort_unstable();
        times[quorum - 1]
    };
    let mut times: Vec<Duration> = (0..samples).map(time_to_quorum).collect();
    times.sort_unstable();
    let slowest = latencies.iter().copied().flatten().copied().max()?;
    let timeout = round_up_to_10_ms(slowest.saturating_mul(HEADROOM_FACTOR)).max(MIN_TIMEOUT);
    Some(Advice {
        samples,
        median: times[times.len() / 2],
        worst: *times.last()?,
        slowest,
        longest_write: longest_write(deployment)?,
        sampled_for: deployment
            .reached()
            .map(|(_, server)| server.sampled_for)
            .max()?,
        timeout,
        min_ttl: timeout.saturating_mul(TIMEOUTS_IN_A_TTL),
    })
}

fn longest_write(deployment: &Deployment) -> Option<Write> {
    let of_each_master = deployment.reached().filter_map(|(master, server)| {
        let took = *server.latencies.iter().chain(&server.failed_write).max()?;
        Some(Write {
            master,
            took,
            has_failed: server.failed_write == Some(took),
        })
    });
    of_each_master.max_by_key(|write| write.took)
}

/// Rounds up to a multiple of 10 ms.
fn round_up_to_10_ms(span: Duration) -> Duration {
    let tens = u64::try_from(span.as_micros().div_ceil(10_000)).unwrap_or(u64::MAX);
    Duration::from_millis(tens.saturating_mul(10))
}
