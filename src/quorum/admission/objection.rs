//! What a running client remembers of a master, and whether it turns a roll call into a quarantine.
//!
//! Masters without markers are new, or were emptied. Only a running client can know which, and only
//! a lock that is still held needs a quarantine. So they vote after a [roll call](super::ROLL_CALL),
//! unless a client objects:
//!
//! | the client | because |
//! |---|---|
//! | relies on a lock whose key is gone, and cannot put that back | that lock would get a second holder |
//! | knew another process there | after a restart, other holders may be unable to reconnect |
//! | sees a group, or replication without knowing the term | the loss may be a failover |
//! | knew a quarantine that has not ended | its locks were lost earlier |
//! | is strict or watchful | it was promised a quarantine after any loss |
//!
//! A holder notices the loss within one [`HOLD_CHECK`](super::HOLD_CHECK). A hold that ends before
//! that needs no objection, since it ends within the roll call.
//!
//! On a sole server, a holder *puts its keys back* during the roll call, which has had to wait for it.
//! An objection also protects holders that the roll call does not wait for. So it is waived, for a
//! lost key or for replication, only while the server shows no trace of such a holder.
//!
//! Invariants:
//! 1. A late objection counts too: it replaces the marker of a finished roll call.
//! 2. No objection replaces a quarantine, or a manual admission that ended one.
//! 3. Once a loss is known to be a quarantine ago, the client judges the master as a new one would.

use super::{
    Marker, MarkerEditor, MarkerState, Observation, Origin, Presence, Reading, RestartPolicy,
    Rules, RunId, ServerTime,
};
use crate::quorum::Moment;
use std::time::Duration;

/// What a client knows of one master, across connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Remembered {
    /// The latest marker that validly admitted its process.
    pub membership: Option<Marker>,
    /// When that process is last known to have served this client.
    pub contact: Moment,
    /// How many readings have lacked that membership since the keys of held locks were examined.
    pub unexamined_losses: u64,
    /// Until when a lock is valid that the master has lost with its marker.
    pub lost_until: Option<Moment>,
    /// The same for a lock whose keys the client is about to put back.
    pub restoring_until: Option<Moment>,
}

impl Remembered {
    /// The process of the membership has answered a request from `sent_at`.
    pub fn handle_contact(&mut self, sent_at: Moment) {
        self.contact = self.contact.max(sent_at);
    }

    /// Whether a holder must look for its keys, after it has compared the marker with its latest reading.
    ///
    /// A grant or a reconnect may have revealed the loss first, and taken another reading.
    pub fn must_examine(&self, has_marker_changed: bool) -> bool {
        has_marker_changed || self.unexamined_losses > 0
    }

    /// Takes the result of an examination that began after this many `losses`: until when a lost lock
    /// is valid, if there is one.
    pub fn handle_examined(&mut self, losses: u64, lost_until: Option<Moment>) {
        self.unexamined_losses = self.unexamined_losses.saturating_sub(losses);
        self.lost_until = self.lost_until.max(lost_until);
    }

    /// Ends the attempt to put keys back. Unless they all `are_back`, the client objects.
    pub fn handle_restored(&mut self, are_back: bool) {
        let until = self.restoring_until.take().filter(|_| !are_back);
        self.lost_until = self.lost_until.max(until);
    }

    /// Whether the client still relies on a lock that is gone and cannot be put back.
    pub fn has_lost_lock(&self, now: Moment) -> bool {
        self.lost_until > Some(now)
    }
}

/// A client's reasons to doubt a master, as they stand at one reading.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Grounds {
    /// The remembered membership, unless that has expired.
    pub(super) membership: Option<Marker>,
    pub(super) has_lost_lock: bool,
}

impl<R: Rules> MarkerEditor<R> {
    /// Interprets what was `seen` for the machine, and remembers it.
    pub fn read(&self, seen: &Observation, remembered: &mut Remembered, now: Moment) -> Reading {
        let grounds = self.grounds(seen, remembered, now);
        let membership = self.membership(seen, remembered, now);

        let admission = |marker: Marker| (marker.run_id, marker.since);
        let before = remembered.membership.map(admission);
        if before.is_some() && before != membership.map(admission) {
            remembered.unexamined_losses += 1;
        }

        // Later readings may lack the statistics by which the old membership has expired.
        remembered.membership = membership.or(grounds.membership);
        if membership.is_some() {
            remembered.handle_contact(now);
            (remembered.lost_until, remembered.restoring_until) = (None, None);
        }

        // The count of an open ledger is repeated until it shows that the roll call is over.
        let marker = self.interpret(seen, grounds);
        let ledger = seen.ledger_attendance.zip(seen.ledger_age);
        let open = ledger.filter(|(count, age)| !count.is_complete::<R>(*age, &self.config));
        let by_ledger =
            open.and_then(|(count, age)| count.postponement::<R>(age, &self.config, now));
        let by_marker = marker.own().and(self.postponement(seen, now));

        let is_erased = seen.marker.is_none() && grounds.membership.is_some();
        Reading {
            server: seen.server,
            marker,
            allows_roll_call: is_erased
                && is_only_an_eviction(seen)
                && !self.objects(seen, grounds),
            ledger_age: seen.ledger_age,
            is_ledger_open: open.is_some(),
            postponed: by_marker.or(by_ledger),
            at: now,
        }
    }

    /// Whether a holder that finds a key gone sets out to put it back, rather than object at once.
    pub fn may_restore(&self, presence: &Presence, are_holders_subscribed: bool) -> bool {
        R::PUTS_BACK
            && self.config.masters == 1
            && !self.is_cautious()
            && presence.is_unbroken::<R>()
            && (are_holders_subscribed || !R::HEEDS_UNSUBSCRIBED)
    }

    /// The marker of a roll call to which this client has no objection. Only in that one may it put
    /// keys back, and only if it then finds that marker again.
    pub fn roll_call_to_restore_in(
        &self,
        seen: &Observation,
        remembered: &Remembered,
        now: Moment,
    ) -> Option<Marker> {
        let own = self
            .interpret(seen, self.grounds(seen, remembered, now))
            .own();
        own.and(seen.roll_call()).filter(|_| is_restorable(seen))
    }

    pub(super) fn grounds(&self, seen: &Observation, known: &Remembered, now: Moment) -> Grounds {
        let is_restoring = known.restoring_until > Some(now);
        let has_lost_lock = known.has_lost_lock(now) || is_restoring && !is_restorable(seen);
        let is_relevant = |before: &Marker| {
            has_lost_lock || !self.has_expired(*before, now.since(known.contact), seen)
        };
        Grounds {
            membership: (known.membership.filter(|_| R::REMEMBERS_MEMBERS)).filter(is_relevant),
            has_lost_lock,
        }
    }

    /// Whether every lock has expired that was lost with the membership `before`, whose process has
    /// been `silent_for` so long.
    fn has_expired(&self, before: Marker, silent_for: Duration, seen: &Observation) -> bool {
        let is_same_process = seen.identity.is_process_of(before);
        let Some(lost_at) = self.lost_at(seen, is_same_process) else {
            return false;
        };
        let ago = lost_at.until(seen.server.time);

        // Another process dates the loss by its own start. If its predecessor served after that, the
        // address has moved, and nothing shows when. A cautious client never rules that out.
        let has_overlapped = ago > silent_for.saturating_add(self.config.drift.of(silent_for));
        let may_have_moved = !is_same_process && (has_overlapped || self.is_cautious());

        let is_past = ago >= self.config.quarantine();
        R::OBJECTION_EXPIRES && is_past && !(R::AWAITS_PREDECESSOR && may_have_moved)
    }

    fn is_cautious(&self) -> bool {
        self.is_watchful || self.config.policy == RestartPolicy::Strict
    }

    /// The latest time at which the server can have lost data, if anything shows that.
    fn lost_at(&self, seen: &Observation, is_same_process: bool) -> Option<ServerTime> {
        let live = seen.live_marker().filter(|_| !seen.lineage_changed);
        let by_marker = match live.map(|marker| (marker.origin(), marker.since)) {
            // It denies the loss. An objection then also keeps fencing tokens from going back.
            Some((Origin::New | Origin::Vouched, _)) => return None,
            Some((Origin::RollCall, since)) => Some(since.plus(self.config.quarantine())),
            Some((Origin::Loss, since)) => Some(since),
            None => None,
        };

        // A new process has lost nothing since it took over, unless it has been flushed.
        let is_inherited = live.is_none() && seen.marker.is_some();
        let by_process = match seen.group {
            _ if is_same_process => None,
            Some(_) => self.led_since(seen).filter(|_| is_inherited),
            None => (is_inherited || seen.never_deleted).then(|| seen.server.intact_since::<R>()),
        };
        by_marker.into_iter().chain(by_process).min()
    }

    /// Whether this client wants a quarantine for a server that has lost its marker.
    pub(super) fn objects(&self, seen: &Observation, grounds: Grounds) -> bool {
        let insists = |before| self.insists_on(before, seen);
        grounds.has_lost_lock || grounds.membership.is_some_and(insists)
    }

    /// Whether the stored `marker` overlooks a loss that this client objects to.
    pub(super) fn rejects(&self, marker: Marker, seen: &Observation, grounds: Grounds) -> bool {
        let overlooks = |before| self.insists_on(before, seen) && !may_follow(marker, before, seen);
        grounds.has_lost_lock && marker.is_open_to_objection()
            || grounds.membership.is_some_and(overlooks)
    }

    /// Whether the end of the membership `before` calls for a quarantine, even if this client holds
    /// no lock.
    fn insists_on(&self, before: Marker, seen: &Observation) -> bool {
        let is_known_process = seen.identity.is_process_of(before);
        let is_only_a_flush = R::KNOWN_TERM
            && seen.is_known_term
            && self.config.masters == 1
            && (seen.are_holders_subscribed || !R::HEEDS_UNSUBSCRIBED);
        let is_explained = is_only_a_flush || is_only_an_eviction(seen);
        let may_fail_over = seen.replicated && !is_explained || seen.group.is_some();
        let is_quarantined = before.origin() == Origin::Loss
            && seen.server.time < before.since.plus(self.config.quarantine());

        !is_known_process || may_fail_over || is_quarantined || self.is_cautious()
    }
}

/// Whether a server that the client knows can have lost its marker only by eviction. Its locks are
/// then in the ledger, or the roll call of a new ledger is about them.
fn is_only_an_eviction(seen: &Observation) -> bool {
    seen.is_known_term && seen.has_only_evicted
}

/// Whether a plain server has granted nothing since its loss: its roll call is to come, or is running.
fn is_restorable(seen: &Observation) -> bool {
    let is_open = seen.marker.is_none_or(|marker| marker.is_roll_call());
    is_open && !seen.is_declared_new && seen.group.is_none()
}

/// Whether `marker` is the same admission as `before`, or one that has dealt with a loss. That of a new
/// master has not.
fn may_follow(marker: Marker, before: Marker, seen: &Observation) -> bool {
    // A client with `INFO` fills in a hidden `run_id`.
    let is_completed = before.run_id == RunId::HIDDEN && seen.identity.is_process_of(before);
    let is_unchanged =
        marker.since == before.since && (marker.run_id == before.run_id || is_completed);
    let covers_a_loss = matches!(marker.origin(), Origin::Vouched | Origin::Loss);
    marker.state == MarkerState::Member && (is_unchanged || covers_a_loss)
}
