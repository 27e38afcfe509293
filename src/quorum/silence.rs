//! Times a socket whose replies are overdue, in two stages: first it is *suspect*, and a second
//! socket is tried; then its master counts as *stalled*.

use super::{MAX_TIMEOUT, Moment, RttEstimator};
use std::time::Duration;

/// The silence after which a second socket is tried: just over Linux's minimum retransmission
/// timeout. Half of a request's timeout applies if that is shorter.
const SUSPECT_AFTER: Duration = Duration::from_millis(250);
/// The further silence after which a master counts as stalled, unless the request's timeout is longer.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The wait for the replies to the oldest batch.
pub(crate) struct Silence {
    suspect_after: Duration,
    timeout: Duration,
    suspect: bool,
    pub(crate) deadline: Moment,
}

impl Silence {
    /// Starts waiting for a batch whose senders wait for `timeout`.
    pub(crate) fn begin(timeout: Option<Duration>, rtt: &RttEstimator, now: Moment) -> Self {
        let timeout = timeout.unwrap_or(MAX_TIMEOUT);
        let suspect_after = SUSPECT_AFTER
            .min(timeout / 2)
            .max(rtt.probe_timeout(Duration::MAX));
        Self {
            suspect_after,
            timeout,
            suspect: false,
            deadline: now.plus(suspect_after),
        }
    }

    /// The most that the round trip of a batch sent now may count for in `rtt`.
    ///
    /// A later reply may have sat through a partition, a hung server or a pause of this process, and
    /// would delay the next suspicion by three times as long. A path that stays slow raises this
    /// limit with each reply.
    pub(crate) fn max_sample(rtt: &RttEstimator) -> Duration {
        SUSPECT_AFTER.max(rtt.probe_timeout(Duration::MAX))
    }

    /// How long a reply was waited for, once the socket is suspect.
    pub(crate) fn suspicion(&self) -> Option<Duration> {
        self.suspect.then_some(self.suspect_after)
    }

    /// The deadline has passed. Returns whether the master has stalled.
    pub(crate) fn handle_deadline(&mut self, now: Moment) -> bool {
        let stalled = std::mem::replace(&mut self.suspect, true);
        // The second wait starts only now, so that one pause of this process cannot use up both.
        self.deadline = match stalled {
            true => Moment::MAX,
            false => now.plus(STALLED_AFTER.max(self.timeout.saturating_sub(SUSPECT_AFTER))),
        };
        stalled
    }
}
