//! Keeps a restart during an attempt from letting one master count for two clients (R16).
//!
//! Suppose that master A grants an attempt and restarts empty. The holder of B and C recreates its
//! key on A, and then loses C. If the attempt is still running, it gets C and counts A's old grant.
//! Two rules exclude that:
//! 1. A holder recreates its key only if its proved quorum outlasts [`UNCHECKED`] from the moment it
//!    connected to that master. So no attempt that short can count both A and C.
//! 2. A longer attempt is granted only after an extension has found its keys on a quorum again.
//!    They were then all there at the same time, which leaves no quorum for a holder.

use super::Context;
use super::batch::{Command, Replay};
use super::operations::Requests;
use crate::engine::shared::Claim;
use crate::quorum::{
    ErrorClass, ExtendOutcome, ExtendRound, Extension, Lease, MAX_TIMEOUT, Members, Moment,
};
use std::sync::Arc;
use std::time::Duration;

/// The longest attempt that needs no second round. All clients must agree on it. It is the longest
/// default timeout, so it also covers releases that have no such round.
const UNCHECKED: Duration = MAX_TIMEOUT;

/// Whether a holder that has proved a quorum until `valid_until` may recreate its key on `master`.
pub(super) fn may_recreate(master: usize, valid_until: Moment, cx: &Context) -> bool {
    let drift = cx.settings.admission.drift.of(UNCHECKED);
    cx.links.voter(master).is_admitted(valid_until)
        || cx.links[master].connected_at.plus(UNCHECKED).plus(drift) <= valid_until
}

/// The second round of a slow attempt.
pub(super) struct Revalidation {
    round: ExtendRound,
    /// When the caller can no longer use the lock.
    end: Moment,
}

impl Revalidation {
    /// Whether an attempt that reached its quorum after `elapsed` needs one. With fewer than three
    /// masters a quorum is all of them, and no key is ever recreated.
    pub(super) fn is_needed(elapsed: Duration, cx: &Context) -> bool {
        elapsed > UNCHECKED && cx.quorum_config.masters > 2
    }

    /// Asks the masters that have `granted`. A later grant might not overlap theirs.
    pub(super) fn begin(
        (claim, lease): (&Arc<Claim>, &Lease),
        granted: Members,
        end: Moment,
        requests: &mut Requests,
        cx: &mut Context,
        now: Moment,
    ) -> Self {
        let mut round = ExtendRound::begin(&cx.quorum_config, lease, now);
        for master in 0..cx.quorum_config.masters {
            if granted.contains(master) && cx.links.check_voter(master, now).is_ok() {
                let command = Command::Extend {
                    claim: Arc::clone(claim),
                    ttl_ms: lease.ttl_ms(),
                    check: cx.links.voter(master).grant_check.clone(),
                };
                requests.send(&mut cx.links[master], command, Replay::Never);
            } else {
                round.handle_answer(master, Extension::Failed(ErrorClass::Transient), now);
            }
        }
        let end = end.min(round.deadline());
        Self { round, end }
    }

    pub(super) fn handle_answer(&mut self, master: usize, answer: Extension, now: Moment) {
        self.round.handle_answer(master, answer, now);
    }

    pub(super) fn deadline(&self) -> Moment {
        self.end
    }

    /// Whether the keys were found in time; `None` while that is open.
    pub(super) fn succeeded(&self, now: Moment) -> Option<bool> {
        match self.round.outcome() {
            _ if now >= self.end => Some(false),
            outcome => Some(matches!(outcome?, ExtendOutcome::Extended { .. })),
        }
    }
}
