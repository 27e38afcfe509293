//! Chooses the next marker operation for each master (R25).
//!
//! These functions are pure; `mod.rs` stores the readings and the in-flight requests. *seen*,
//! *fresh* and *member* are the [states of a marker](super::MarkerState).

use super::{Admission, InvalidMarker, Known, Origin, RestartPolicy, Rules, View, Write};
use crate::quorum::Moment;

impl<R: Rules> Admission<R> {
    /// The operation to send to this master, if any.
    pub(super) fn next_operation(&self, master: usize, now: Moment) -> Option<Write> {
        let next_operation = self.needed_operation(master, now)?;
        let may_write = self.config.policy != RestartPolicy::ReadOnly;
        (may_write || next_operation == Write::Look).then_some(next_operation)
    }

    fn needed_operation(&self, master: usize, now: Moment) -> Option<Write> {
        let view = self.view(master);
        if self.is_off() || view.asked.is_some() {
            return None;
        }
        match view.known {
            Known::Away | Known::Unreadable => None,
            Known::Unread => Some(Write::Look),
            Known::Inherited => Some(Write::Quarantine),
            Known::Fresh(due) if now >= due && self.may_commit(now) => Some(Write::Commit),
            Known::Member(_) if view.is_ledger_open && now >= view.ledger_complete_at => {
                Some(Write::Look)
            }
            Known::BadMarker(_) | Known::Fresh(_) | Known::Member(_) => self.reread(&view),
            Known::Missing | Known::Seen(_) => self
                .reread(&view)
                .or_else(|| self.operation_for_missing(&view, now)),
        }
    }

    /// Rereads every connected master once a marker was found missing, and every member once one
    /// was found *fresh*.
    fn reread(&self, view: &View) -> Option<Write> {
        let casts_doubt = |other: &View| match other.known {
            Known::Fresh(_) => view.is_stale_member(),
            _ => other.is_missing() && view.needs_read(),
        };
        let needed = R::SECOND_READING && self.masters.iter().any(|m| casts_doubt(&m.view));
        needed.then_some(Write::Look)
    }

    /// For a master without a marker: quarantine it if another is a member, begin a roll call
    /// if none can be or a quorum needs this one, and otherwise wait for its uptime to pass the quarantine.
    fn operation_for_missing(&self, view: &View, now: Moment) -> Option<Write> {
        if !self.has_second_reading() || self.disputed_ttl().is_some() {
            return None;
        }

        // A roll call misses a holder that has lost its connection. So beside a member, a flush always
        // gets a quarantine, and an eviction does for as long as that stops no lock.
        let needs_vote = view.allows_roll_call && !self.is_settled(now) && self.may_be_new();
        if self.sees_a_member() && !needs_vote {
            return Some(Write::Quarantine);
        }
        if self.may_be_new() {
            return Some(Write::Claim);
        }

        match view.due() {
            // Alone with an empty master, a client cannot know whether its maximum TTL is right.
            None => (!R::AGREED_TTL || self.reaches_a_quorum()).then_some(Write::Seen),
            Some(due) if now >= due && self.is_settled(now) => Some(Write::Seen),
            Some(_) => None,
        }
    }

    /// The conflicting maximum TTL, if the markers that disagree with this client's are at least as
    /// many as the members that agree.
    pub(super) fn disputed_ttl(&self) -> Option<InvalidMarker> {
        let mut agreeing = 0;
        let mut disagreeing = 0;
        let mut other = None;
        for master in &self.masters {
            if let Known::BadMarker(why @ InvalidMarker::OtherTtl(_)) = master.view.known {
                disagreeing += 1;
                other = Some(why);
            }
            agreeing += usize::from(matches!(
                master.view.known,
                Known::Inherited | Known::Member(_)
            ));
        }

        other.filter(|_| R::AGREED_TTL && disagreeing >= agreeing)
    }

    fn reaches_a_quorum(&self) -> bool {
        let connected = self.masters.iter().filter(|m| m.view.known != Known::Away);
        connected.count() >= self.config.quorum()
    }

    /// Whether *fresh* masters can become members.
    ///
    /// A quorum of *fresh* masters would be safe. But after a commit the deployment is no longer
    /// new, so any master not yet claimed would be quarantined. That includes a member that may have
    /// been flushed since it was read.
    fn may_commit(&self, now: Moment) -> bool {
        let has_missing = || self.masters.iter().any(|master| master.view.is_missing());
        let is_claiming = self.is_new() && has_missing();
        let is_rereading =
            R::SECOND_READING && self.masters.iter().any(|m| m.view.is_stale_member());
        self.is_settled(now) && !self.has_aged_seen(now) && !is_claiming && !is_rereading
    }

    /// Whether only the end of a roll call is missing for a quorum, and that is not overdue. Requests
    /// then wait for it.
    pub fn awaits_roll_call(&self, now: Moment) -> bool {
        let is_waiting = |master: &usize| {
            let is_fresh = matches!(self.view(*master).known, Known::Fresh(_));
            let is_overdue = self.postponed(*master).is_some_and(|it| it.is_overdue);
            (is_fresh || self.awaits_ledger(*master, now)) && !is_overdue
        };
        let all = 0..self.masters.len();
        let mut waiting = all.clone().filter(is_waiting);
        let voting = all.filter(|master| self.may_vote(*master, now)).count();

        let quorum = self.config.quorum();
        let is_decisive = voting < quorum && voting + waiting.clone().count() >= quorum;

        // A master that is declared new has a *fresh* marker, but no roll call.
        let takes_time = |master: usize| {
            let origin = self.masters[master].marker.map(|marker| marker.origin());
            origin != Some(Origin::New) || self.awaits_ledger(master, now)
        };
        self.config.policy != RestartPolicy::ReadOnly && is_decisive && waiting.any(takes_time)
    }

    /// Whether no roll call is to be expected before the other masters have replied. Beside a member,
    /// one begins only for an evicted marker, if their replies leave no quorum.
    pub fn rules_out_roll_call(&self, master: usize) -> bool {
        let view = self.view(master);
        self.config.policy != RestartPolicy::Usual || view.current && view.shows_a_member()
    }

    /// Whether enough masters have replied to show that none was ever admitted.
    pub fn is_new(&self) -> bool {
        self.may_be_new() && !self.sees_a_member()
    }

    fn sees_a_member(&self) -> bool {
        self.masters.iter().any(|m| m.view.shows_a_member())
    }

    /// Whether every connected master was read after the latest connect.
    fn has_second_reading(&self) -> bool {
        !R::SECOND_READING || self.masters.iter().all(|master| !master.view.needs_read())
    }

    /// Whether the policy and the number of replies allow treating the deployment as new.
    fn may_be_new(&self) -> bool {
        let answered = self.masters.iter().filter(|m| m.view.has_answered());
        match self.config.policy {
            RestartPolicy::Usual => answered.count() >= self.config.enough_for_fresh::<R>(),
            RestartPolicy::Strict | RestartPolicy::ReadOnly | RestartPolicy::Off => false,
        }
    }

    /// Whether a quorum is admitted or ready to be.
    fn is_settled(&self, now: Moment) -> bool {
        let is_ready = |view: &View| match view.known {
            Known::Fresh(_) => true,
            Known::Seen(due) => R::AGED_SEEN_COUNTS && now >= due,
            Known::Member(from) => now >= from,
            Known::Away
            | Known::Unread
            | Known::Unreadable
            | Known::BadMarker(_)
            | Known::Missing
            | Known::Inherited => false,
        };
        let ready = self.masters.iter().filter(|m| is_ready(&m.view));
        ready.count() >= self.config.quorum()
    }

    /// Whether some *seen* marker has outlasted the quarantine period.
    fn has_aged_seen(&self, now: Moment) -> bool {
        self.masters.iter().any(|master| match master.view.known {
            Known::Seen(due) => now >= due,
            Known::Away
            | Known::Unread
            | Known::Unreadable
            | Known::BadMarker(_)
            | Known::Missing
            | Known::Fresh(_)
            | Known::Inherited
            | Known::Member(_) => false,
        })
    }
}
