//! A handle's settings.

use crate::master::Group;
use crate::quorum::{
    AdmissionConfig, MarkerEditor, QuorumConfig, RestartPolicy, Retry, RollCallClock,
};
use std::sync::Arc;
use std::time::Duration;

/// A handle's validated settings.
pub(crate) struct Settings {
    pub(crate) quorum_config: QuorumConfig,
    /// While the maximum TTL is being changed, `admission` has the shorter value, which limits
    /// TTLs, and `markers` the longer, which sets the quarantine.
    pub(crate) admission: AdmissionConfig,
    pub(crate) markers: MarkerEditor,
    /// Whether the caller has set the maximum TTL. A default never replaces a recorded one.
    pub(crate) is_max_ttl_stated: bool,
    /// How each master is replicated.
    pub(crate) groups: Vec<Arc<Group>>,
    /// Whether any loss of a marker starts a quarantine, and each grant checks the replication ID.
    pub(crate) watchful: bool,
    /// Whether tokens may jump to the clock after a loss.
    pub(crate) fence_jump: bool,
    /// Whether locks are entered in the ledger of a master that can evict.
    pub(crate) keeps_ledger: bool,
    /// Whether the handle serves [external locks](super::external).
    pub(crate) is_external: bool,
    /// Unset for a handle that only maintains the masters, and so need not subscribe.
    pub(crate) takes_locks: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) wake_ups: bool,
    /// Whether waiters queue on a master.
    pub(crate) fair: bool,
    /// Whether every lock has a holder record.
    pub(crate) identify: bool,
    pub(crate) prefix: Vec<u8>,
    pub(crate) retry: Retry,
}

impl Settings {
    /// Whether the handle shows its locks to roll calls, and answers them.
    pub(crate) fn takes_roll_calls(&self) -> bool {
        matches!(
            self.admission.policy,
            RestartPolicy::Usual | RestartPolicy::Strict
        )
    }

    /// Whether the only master is a plain server, on which holders put their keys back in a quarantine.
    pub(crate) fn may_reclaim(&self) -> bool {
        self.markers.may_reclaim() && !self.groups[0].can_fail_over()
    }

    /// Whether a missing fencing counter starts at the clock on a master without a restart marker.
    pub(crate) fn starts_counters_at_clock(&self) -> bool {
        self.admission.policy == RestartPolicy::Off && self.fence_jump
    }

    /// A clock that has not run yet. The readings before a roll call get as long as those of a connect.
    pub(crate) fn roll_call_clock(&self) -> RollCallClock {
        RollCallClock::new(self.roll_call_limit(), self.connect_timeout)
    }

    /// How long a request waits for roll calls at most. That allows for a second one, as after
    /// another flush.
    pub(crate) fn roll_call_limit(&self) -> Duration {
        let one = self
            .admission
            .roll_call
            .saturating_add(self.connect_timeout);
        one.saturating_mul(2)
    }
}
