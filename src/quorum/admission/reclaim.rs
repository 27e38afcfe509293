//! Decides whether the holders on a sole server *reclaim* their locks: put the keys back in a quarantine.
//!
//! Nobody is granted a lock in a quarantine, so a key that returns takes nothing from anybody. It is no
//! vote either: only the next extension gives validity. All of this must hold:
//!
//! | condition | or else |
//! |---|---|
//! | 1. The quarantine is still running after the keys were written. | A rival may have come and gone. |
//! | 2. Its writer has recorded that it [replaced](Replaced) no admission but one that the client knew. | The same: a late objection replaces a marker that has voted. |
//! | 3. The server is the one that the client knew, or was started after the last contact with that, and not promoted. | Its predecessor may still serve, and grants the lock when the key expires there. |
//! | 4. It is the client's first pass in this quarantine. | It would undo a forced release. |
//!
//! A lock whose key a pass leaves missing is *forfeit*, and no later loss brings it back.
//! A new server beside a predecessor that still serves meets condition 3, since it looks like a restart.
//!
//! # Calling order
//! 1. [`MarkerEditor::follow_admissions`] with each reading, before [`MarkerEditor::read`].
//! 2. Once a pass [is due](Reclaim::is_due), [`MarkerEditor::reclaim_offer`] with a new reading.
//! 3. If the record allows that offer, [`Reclaim::end_pass`], write the missing keys on the same socket, and
//!    give those up unless [`MarkerEditor::is_still_quarantined`]. Otherwise forfeit them, and then end the pass.

use super::identity::UPTIME_ERROR;
use super::{
    Marker, MarkerEditor, MarkerState, Observation, Origin, Remembered, RestartPolicy, Rules,
    RunId, ServerTime,
};
use crate::quorum::Moment;
use std::iter::once;
use std::time::Duration;

/// How many former admissions a client remembers. A snapshot can be older than several restarts.
const FORMER: usize = 4;

/// What a quarantine has replaced, as its writer records it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Replaced {
    /// No marker, or one with which the server has never voted.
    #[default]
    Unadmitted,
    /// The admission of this process, with this time.
    Admission(RunId, ServerTime),
}

impl Replaced {
    /// Describes the marker that was `stored`.
    pub fn of(stored: Option<Marker>) -> Self {
        let admitted = stored.filter(|marker| marker.state == MarkerState::Member);
        admitted.map_or(Self::Unadmitted, |it| Self::Admission(it.run_id, it.since))
    }
}

/// What one client remembers for its next pass, across connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reclaim {
    /// The latest marker that validly admitted its process.
    known: Option<Marker>,
    /// Those before it, the latest first.
    former: [Replaced; FORMER],
    due: Option<Pass>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pass {
    /// The server may have voted since the client last saw its keys there.
    Forfeit,
    /// The known marker is a quarantine, and the first to follow the latest former admission.
    Quarantine { is_same_term: bool },
}

/// A reclaim that lacks only the record (condition 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Offer {
    /// The running quarantine.
    pub quarantine: Marker,
    former: [Replaced; FORMER],
}

impl Offer {
    /// The record must name one of these.
    pub fn harmless(&self) -> impl Iterator<Item = Replaced> {
        let admissions = self.former.into_iter();
        once(Replaced::Unadmitted).chain(admissions.filter(|it| *it != Replaced::Unadmitted))
    }

    /// Whether keys may return. `is_recorded` says whether one of the harmless records was found.
    pub fn is_allowed<R: Rules>(&self, is_recorded: bool) -> bool {
        is_recorded || !R::RECLAIM_NEEDS_RECORD
    }
}

impl Reclaim {
    /// Whether the server has had another admission since the client's keys were last looked for.
    pub fn is_due(&self) -> bool {
        self.due.is_some()
    }

    /// Ends the pass that began when this was `began`, unless a further loss calls for another.
    pub fn end_pass<R: Rules>(&mut self, began: Self) {
        let is_repeated = !R::RECLAIMS_ONCE && matches!(self.due, Some(Pass::Quarantine { .. }));
        if *self == began && !is_repeated {
            self.due = None;
        }
    }
}

impl<R: Rules> MarkerEditor<R> {
    /// Whether a holder with these settings can reclaim at all.
    pub fn may_reclaim(&self) -> bool {
        let writes = matches!(
            self.config.policy,
            RestartPolicy::Usual | RestartPolicy::Strict
        );
        R::RECLAIMS && self.config.masters == 1 && writes
    }

    /// Makes a pass due if `seen` has another admission than the client knew.
    pub fn follow_admissions(
        &self,
        reclaim: &mut Reclaim,
        seen: &Observation,
        remembered: &Remembered,
        now: Moment,
    ) {
        let stored = seen.marker.filter(|it| it.state == MarkerState::Member);
        let Some(stored) = stored.filter(|_| self.may_reclaim() && seen.group.is_none()) else {
            return;
        };
        let membership = self.membership(seen, remembered, now);
        let before = reclaim.known;
        reclaim.known = membership.or(before);

        // A client with `INFO` fills in a hidden `run_id`.
        let is_same = |before: &Marker| {
            before.since == stored.since && [stored.run_id, RunId::HIDDEN].contains(&before.run_id)
        };
        let Some(before) = before.filter(|before| !is_same(before)) else {
            return;
        };

        if membership.is_some() {
            reclaim.former.rotate_right(1);
            reclaim.former[0] = Replaced::of(Some(before));
        } else if reclaim.former.contains(&Replaced::of(Some(stored))) {
            // It is from an old snapshot, and about to be replaced by a quarantine.
            return;
        }

        let is_same_term = seen.is_known_term;
        let is_successor =
            !is_same_term && self.has_overlapped(seen, now.since(remembered.contact));
        let is_next = reclaim.due.is_none()
            && membership.is_some_and(|marker| self.is_still_quarantined(marker, seen))
            && !(R::RECLAIM_AVOIDS_SUCCESSOR && is_successor);
        reclaim.due = Some(match is_next {
            true => Pass::Quarantine { is_same_term },
            false => Pass::Forfeit,
        });
    }

    /// Returns `None` if the pass that is due must forfeit. `seen` needs the server's statistics, which
    /// tell a promotion from the loading of a snapshot.
    pub fn reclaim_offer(&self, reclaim: &Reclaim, seen: &Observation) -> Option<Offer> {
        let (quarantine, Pass::Quarantine { is_same_term }) = reclaim.known.zip(reclaim.due)?
        else {
            return None;
        };

        // Without `INFO`, a promotion looks like a restart.
        let may_be_promoted =
            seen.identity.run_id.is_none() || seen.server.promoted && !is_same_term;
        let is_safe = self.is_still_quarantined(quarantine, seen)
            && !(R::RECLAIM_AVOIDS_SUCCESSOR && may_be_promoted);
        is_safe.then_some(Offer {
            quarantine,
            former: reclaim.former,
        })
    }

    /// Whether `marker` is stored, and has kept its server from voting ever since it was written.
    pub fn is_still_quarantined(&self, marker: Marker, seen: &Observation) -> bool {
        let is_stored = seen.live_marker() == Some(marker) && !seen.lineage_changed;
        let is_running = marker.state == MarkerState::Member
            && marker.origin() == Origin::Loss
            && seen.server.time < marker.since.plus(self.config.quarantine());
        is_stored && is_running || !R::RECLAIM_NEEDS_QUARANTINE
    }

    /// Whether the process was running while its predecessor, now `silent_for` so long, still served.
    fn has_overlapped(&self, seen: &Observation, silent_for: Duration) -> bool {
        let margin = self
            .config
            .drift
            .of(silent_for)
            .saturating_add(UPTIME_ERROR);
        let age = (seen.identity.started).map(|started| started.until(seen.server.time));
        age > Some(silent_for.saturating_add(margin))
    }
}
