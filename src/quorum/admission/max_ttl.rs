//! Decides which maximum TTL is the deployment's, when markers may disagree.
//!
//! When markers disagree, the more reliable one wins. A *live* marker, written for the running
//! process, outranks one from an earlier process, which may come from an old snapshot. An
//! *unconfirmed* marker ranks lowest: its writer found no confirmed marker while some master was
//! unreachable, and so could not check its own setting.
//!
//! Suppose that T has changed from one minute to two, and master C then restarts:
//! - If it is empty, a client that still has both values gives it the two minutes that A and B record.
//!   If they are unreachable, it waits for them.
//! - If it has loaded an older snapshot with one minute, the client corrects that from A and B, because
//!   they have not restarted.
//!
//! Or suppose that T is 60 s, and A and B restart empty while C is down. A client with a T of 10 s
//! connects first, and A and B record that. Correct clients now get a configuration error. When C is
//! back, they copy its 60 s to A and B, and work again. They trust C even if it has loaded an old
//! snapshot, with a T that was changed since.
//!
//! Invariant: once every marker has been changed to a new maximum TTL, no client that accepts both
//! values writes the old one, provided that it reads the other masters after connecting to the one
//! that it writes to.

use super::{Admission, Known, Marker, MarkerEditor, MarkerState, Observation, Remembered, Rules};
use std::time::Duration;

/// What one master says about the maximum TTL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TtlEvidence {
    pub(crate) seen: Observation,
    pub(crate) unconfirmed: bool,
}

impl TtlEvidence {
    pub(crate) fn confirmed_max_ttl(&self) -> Option<Duration> {
        let counts = |marker: &Marker| marker.state == MarkerState::Member && !self.unconfirmed;
        Some(self.seen.marker.filter(counts)?.max_ttl)
    }
}

impl<R: Rules> Admission<R> {
    /// Whether every master has answered, and none with another maximum TTL.
    pub(crate) fn is_unanimous(&self) -> bool {
        let agrees = |known| !matches!(known, Known::Away | Known::Unread | Known::BadMarker(_));
        self.masters.iter().all(|master| agrees(master.view.known))
    }
}

impl<R: Rules> MarkerEditor<R> {
    pub(crate) fn current_max_ttl(&self) -> Duration {
        self.accepted[0]
    }

    /// Whether this client accepts two values, and so must ask which one is in force.
    pub(crate) fn is_changing(&self) -> bool {
        self.accepted[0] != self.accepted[1]
    }

    /// The maximum TTL for a new marker, given the masters that `answered`. `None` if only one that
    /// did not answer could tell whether the change has been made.
    pub(crate) fn agreed_max_ttl(
        &self,
        answered: &[TtlEvidence],
        remembered: &[Remembered],
    ) -> Option<Duration> {
        let [current, next] = self.accepted;
        let is_live = |ttl| {
            answered
                .iter()
                .filter_map(|evidence| evidence.seen.live_marker())
                .any(|marker| marker.max_ttl == ttl)
        };

        // A live marker decides. Any other shows the change only if no live one has the current
        // value.
        let mut earlier = answered
            .iter()
            .map(|evidence| evidence.seen.marker)
            .chain(remembered.iter().map(|known| known.membership))
            .flatten();
        if is_live(next) || !is_live(current) && earlier.any(|marker| marker.max_ttl == next) {
            return Some(next);
        }

        // Without a live marker, only answers from all masters show that the change was not made.
        (current == next || is_live(current) || answered.len() == self.config.masters)
            .then_some(current)
    }

    /// The maximum TTL with which to correct `disputed`, if a marker that this client accepts outranks it.
    pub(crate) fn overrule(
        &self,
        disputed: &TtlEvidence,
        answered: &[TtlEvidence],
    ) -> Option<Duration> {
        let is_stale = disputed.seen.live_marker().is_none();
        let outranks = |other: &&TtlEvidence| {
            disputed.unconfirmed || is_stale && other.seen.live_marker().is_some()
        };
        let mut confirmed = answered
            .iter()
            .filter(outranks)
            .filter_map(TtlEvidence::confirmed_max_ttl);
        confirmed.find(|ttl| self.accepts(*ttl))
    }
}
