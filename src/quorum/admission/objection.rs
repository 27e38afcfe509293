//! Decides whether a running client turns a roll call into a quarantine.
//!
//! Masters without markers are new, or were emptied. Only a running client can know which, and only
//! a lock that is still held needs a quarantine. So they vote after a [roll call](super::ROLL_CALL),
//! unless a client objects:
//!
//! | the client | because |
//! |---|---|
//! | relies on a lock whose key is gone | that lock would get a second holder |
//! | knew another process there | after a restart, other holders may be unable to reconnect |
//! | sees replication, or a group | the loss may be a failover |
//! | knew a quarantine that has not ended | its locks were lost earlier |
//! | is strict or watchful | it was promised a quarantine after any loss |
//!
//! A holder notices the loss within one [`HOLD_CHECK`](super::HOLD_CHECK). A hold that ends before
//! that needs no objection, since it ends within the roll call.
//!
//! Invariants:
//! 1. A late objection counts too: it replaces the marker of a finished roll call.
//! 2. No objection replaces a quarantine, or a manual admission that ended one.

use super::{
    Marker, MarkerEditor, MarkerState, Observation, RestartPolicy, Rules, RunId, ServerTime,
};

impl<R: Rules> MarkerEditor<R> {
    /// Whether this client wants a quarantine for a server that has lost its marker.
    pub(super) fn objects(&self, seen: &Observation, remembered: Option<Marker>) -> bool {
        seen.has_lost_lock || remembered.is_some_and(|before| self.insists_on(&before, seen))
    }

    /// Whether the stored `marker` overlooks a loss that this client objects to.
    pub(super) fn rejects(
        &self,
        marker: &Marker,
        seen: &Observation,
        remembered: Option<Marker>,
    ) -> bool {
        let overlooks =
            |before: Marker| self.insists_on(&before, seen) && !may_follow(marker, &before, seen);
        seen.has_lost_lock && marker.is_open_to_objection() || remembered.is_some_and(overlooks)
    }

    /// Whether the end of the membership `before` calls for a quarantine, even if this client holds
    /// no lock.
    fn insists_on(&self, before: &Marker, seen: &Observation) -> bool {
        let is_same_process = seen
            .is_known_process
            .unwrap_or(before.run_id == seen.server.run_id);
        let may_fail_over = seen.replicated || seen.group.is_some();
        let is_quarantined = before.since > ServerTime::LONG_AGO
            && !before.by_roll_call
            && seen.server.time < before.since.plus(self.config.quarantine());
        let is_cautious = self.is_watchful || self.config.policy == RestartPolicy::Strict;

        R::WITNESS && (!is_same_process || may_fail_over || is_quarantined || is_cautious)
    }
}

/// Whether `marker` is the same admission as `before`, or one that has dealt with a loss. The time
/// zero has not: a client without the roll call writes it on any server that looks new.
fn may_follow(marker: &Marker, before: &Marker, seen: &Observation) -> bool {
    // A client with `INFO` fills in a hidden `run_id`.
    let is_completed = before.run_id == RunId::HIDDEN && seen.is_known_process == Some(true);
    let is_unchanged =
        marker.since == before.since && (marker.run_id == before.run_id || is_completed);
    let covers_a_loss = marker.since != ServerTime::ZERO && !marker.by_roll_call;
    marker.state == MarkerState::Member && (is_unchanged || covers_a_loss)
}
