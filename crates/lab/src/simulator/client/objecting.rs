//! Lets the holder of a long lock notice that a master was emptied, and object to its roll call.
//!
//! As in the library's engine, it reads the markers once a [`HOLD_CHECK`]. If one has changed, it
//! looks for its keys. The library's `MarkerEditor` turns a key that is gone into a quarantine.

use super::super::environment::Environment;
use super::super::message::{Call, Command};
use super::admission::Masters;
use super::{Client, Holding, Stage};
use crate::history::RequestKind;
use crate::rules::Rules;
use quorumlock::quorum::{HOLD_CHECK, Marker, Members, Moment};

/// The checks of one hold.
pub(super) struct HoldCheck {
    /// The masters that have granted the lock.
    granted: Members,
    next: Moment,
    /// The search for the lock's keys, if the latest check has called for one.
    search: Option<Search>,
}

struct Search {
    /// The masters that may have been emptied, and wait for the result.
    suspects: Members,
    /// The masters that have yet to say whether they have the key.
    pending: Members,
    /// The end of the lock's validity, once a master has lacked its key.
    lost_until: Option<Moment>,
}

impl HoldCheck {
    pub(super) fn begin(granted: Members, now: Moment) -> Self {
        Self {
            granted,
            next: now.plus(HOLD_CHECK),
            search: None,
        }
    }

    pub(super) fn handle_grant(&mut self, slot: usize) {
        self.granted.insert(slot);
    }

    /// A master has the key, or else has lost a lock that is valid until `lost_until`.
    pub(super) fn handle_key<R: Rules>(
        &mut self,
        masters: &mut Masters<R>,
        slot: usize,
        lost_until: Option<Moment>,
    ) {
        if let Some(search) = &mut self.search {
            search.pending.remove(slot);
            search.lost_until = search.lost_until.max(lost_until);
            search.report(masters);
        }
    }
}

impl Search {
    /// Passes the result on, once there is one. A key that one master has lost counts against all
    /// suspects, since the holder may be unable to reach the others that had it.
    fn report<R: Rules>(&mut self, masters: &mut Masters<R>) {
        if self.lost_until.is_some() || self.pending.is_empty() {
            for slot in std::mem::replace(&mut self.suspects, Members::NONE).iter() {
                masters.handle_examined(slot, self.lost_until);
            }
        }
    }
}

impl<R: Rules> Client<R> {
    /// Reads the markers if that is due, and returns when it is due next.
    pub(super) fn check_hold(
        &self,
        env: &mut Environment,
        holding: &mut Holding<R>,
        now: Moment,
    ) -> Moment {
        if !self.masters.can_object() || now >= holding.valid_until() {
            return Moment::MAX;
        }

        let check = &mut holding.check;
        if now >= check.next {
            (check.next, check.search) = (now.plus(HOLD_CHECK), None);
            (0..self.config.masters).for_each(|slot| env.read_marker(self.me, slot));
        }
        check.next
    }

    /// Handles the reply to such a read.
    pub(crate) fn handle_marker_seen(
        &mut self,
        env: &mut Environment,
        slot: usize,
        marker: Option<Marker>,
    ) {
        let Stage::Holding(holding) = &self.stage else {
            return;
        };
        if !self.masters.may_be_emptied(slot, marker) {
            return;
        }

        let call = Call::new(holding.token, RequestKind::Inspect);
        let mut pending = Members::NONE;
        if holding.check.search.is_none() {
            let granted = holding.check.granted.iter();
            pending = granted
                .filter(|slot| self.send(env, *slot, call, Command::Inspect))
                .collect();
        }

        if let Stage::Holding(holding) = &mut self.stage {
            let search = holding.check.search.get_or_insert(Search {
                suspects: Members::NONE,
                pending,
                lost_until: None,
            });
            search.suspects.insert(slot);
            search.report(&mut self.masters);
        }
        self.advance(env);
    }
}
