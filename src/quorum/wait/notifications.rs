//! Tracks one waiter's subscriptions and release notifications, and decides when they trigger an
//! attempt.
//!
//! Invariants:
//! 1. A release reported by a quorum triggers one attempt, however many masters report it later. It
//!    can trigger one more if the probe master reported it before it had reached the others.
//! 2. A refusal never discards notifications that arrived after its attempt began.

use crate::quorum::{Members, Moment, quorum_of};
use std::time::Duration;

/// How long to wait for a quorum of notifications after the first one.
const QUORUM_WAIT: Duration = Duration::from_millis(5);
/// How many releases are tracked; the oldest is evicted.
const MAX_RELEASES: usize = 8;

/// One waiter's subscriptions and release notifications.
#[derive(Clone, Debug)]
pub struct ReleaseTracker {
    quorum: usize,
    /// The probe master, which gets attempts and releases first.
    probe: Option<usize>,
    /// Masters whose subscription is confirmed.
    confirmed: Members,
    /// Recent releases, with the masters that reported each.
    releases: Vec<Release>,
    /// When the first notification since the last attempt arrived.
    first: Option<Moment>,
    /// When an attempt became due.
    due: Option<Moment>,
    /// Masters that reported a release since the last attempt began.
    notified_by: Members,
    /// The probe master that denied the last attempt, possibly before the release reached it.
    denied_by: Option<usize>,
    /// A release happened since the last attempt began, so the holder is unknown.
    released: bool,
}

#[derive(Clone, Copy, Debug)]
struct Release {
    /// Identifies the release across masters: a hash of the released token.
    name: u64,
    masters: Members,
    /// This release triggers no further attempt.
    consumed: bool,
}

impl ReleaseTracker {
    /// Starts without subscriptions, for this many masters.
    pub fn new(masters: usize) -> Self {
        Self {
            quorum: quorum_of(masters),
            probe: None,
            confirmed: Members::NONE,
            releases: Vec::new(),
            first: None,
            due: None,
            notified_by: Members::NONE,
            denied_by: None,
            released: false,
        }
    }

    /// Sets the master that attempts probe first. Its notification triggers an attempt at once.
    ///
    /// The release reaches the other masters during the probe.
    pub fn set_probe_master(&mut self, probe: Option<usize>) {
        self.probe = probe;
    }

    /// A master has confirmed the subscription.
    ///
    /// Earlier notifications were missed, so the confirmation that completes a quorum triggers an
    /// attempt.
    pub fn handle_confirmed(&mut self, master: usize, now: Moment) {
        let before = self.is_trusted();
        self.confirmed.insert(master);
        if !before && self.is_trusted() {
            self.due.get_or_insert(now);
        }
    }

    /// Records that the subscription on a master was lost.
    pub fn handle_lost(&mut self, master: usize) {
        self.confirmed.remove(master);
    }

    /// Records that all subscriptions ended.
    pub fn forget_confirmed(&mut self) {
        self.confirmed = Members::NONE;
    }

    /// Records a notification. `name` identifies the release across masters.
    pub fn handle_release(&mut self, master: usize, name: u64, now: Moment) {
        // Releasing a set publishes one message per resource.
        let is_duplicate = |known: &Release| known.name == name && known.masters.contains(master);
        if self.releases.iter().any(is_duplicate) {
            return;
        }
        self.notified_by.insert(master);
        self.released = true;

        // The probe that this master denied may have overtaken the release.
        if self.denied_by.take_if(|denier| *denier == master).is_some() {
            self.due.get_or_insert(now);
        }

        let known = self.releases.iter().position(|known| known.name == name);
        let index = known.unwrap_or_else(|| self.track(name));
        let Some(release) = self.releases.get_mut(index) else {
            return;
        };
        release.masters.insert(master);
        if release.consumed {
            return;
        }

        if release.masters.len() >= self.quorum {
            release.consumed = true;
            self.due.get_or_insert(now);
        } else if self.probe == Some(master) {
            // Not consumed, since this attempt may reach the others before the release (invariant 1).
            self.due.get_or_insert(now);
        } else if known.is_none() {
            // A quorum may never report it, so the first notification starts `QUORUM_WAIT`.
            self.first.get_or_insert(now);
        }
    }

    /// Starts tracking a release that no master has reported yet, and returns its index.
    fn track(&mut self, name: u64) -> usize {
        if self.releases.len() >= MAX_RELEASES {
            self.releases.remove(0);
        }
        self.releases.push(Release {
            name,
            masters: Members::NONE,
            consumed: false,
        });
        self.releases.len() - 1
    }

    /// Records that the probed master denied the last attempt.
    ///
    /// If its notification arrives afterwards, the probe may have overtaken the release, so another
    /// attempt is due. If it arrived before, another client won, and further notifications of that
    /// release are ignored.
    pub fn handle_probe_denied(&mut self, master: usize, now: Moment) {
        for release in &mut self.releases {
            release.consumed |= release.masters.contains(master);
        }
        if self.notified_by.contains(master) {
            self.due.get_or_insert(now);
        } else {
            self.denied_by = Some(master);
        }
    }

    /// Records a release within this process, which triggers an attempt at once.
    pub fn handle_local_release(&mut self, now: Moment) {
        self.released = true;
        self.due.get_or_insert(now);
    }

    /// Starts an attempt, which consumes all notifications so far.
    pub fn begin_try(&mut self) {
        self.due = None;
        self.first = None;
        self.notified_by = Members::NONE;
        self.denied_by = None;
        self.released = false;
    }

    /// Whether a release was reported since the last attempt began.
    pub fn is_released(&self) -> bool {
        self.released
    }

    /// When the recorded events call for the next attempt, if they do.
    pub fn due(&self) -> Option<Moment> {
        let first = self.first.map(|first| first.plus(QUORUM_WAIT));
        self.due.into_iter().chain(first).min()
    }

    /// Whether subscriptions are confirmed on a quorum.
    ///
    /// Quorums intersect, so at least one of those masters reports any published release.
    pub fn is_trusted(&self) -> bool {
        self.confirmed.len() >= self.quorum
    }

    /// The masters whose subscription is confirmed.
    pub fn confirmed(&self) -> Members {
        self.confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(ms))
    }

    #[test]
    fn a_quorum_of_messages_is_due_at_once_and_only_once() {
        let mut tracker = ReleaseTracker::new(5);
        tracker.handle_release(0, 7, at(10));
        assert_eq!(tracker.due(), Some(at(15)), "5 ms after the first");
        tracker.handle_release(4, 7, at(11));
        assert_eq!(tracker.due(), Some(at(15)));
        tracker.handle_release(2, 7, at(12));
        assert_eq!(tracker.due(), Some(at(12)));
        tracker.begin_try();
        assert_eq!(tracker.due(), None);
        tracker.handle_release(1, 7, at(13));
        tracker.handle_release(3, 7, at(14));
        assert_eq!(tracker.due(), None, "late messages of an answered release");
    }

    #[test]
    fn a_try_after_the_first_message_does_not_use_up_the_quorum() {
        let mut tracker = ReleaseTracker::new(5);
        tracker.handle_release(0, 7, at(10));
        assert_eq!(tracker.due(), Some(at(15)));
        tracker.begin_try();
        tracker.handle_release(1, 7, at(30));
        assert_eq!(tracker.due(), None, "one that was answered already");
        tracker.handle_release(2, 7, at(40));
        assert_eq!(tracker.due(), Some(at(40)));
    }

    #[test]
    fn a_master_that_denied_before_it_deleted_is_asked_again() {
        let release = |tracker: &mut ReleaseTracker, masters: std::ops::Range<usize>, ms| {
            for master in masters {
                tracker.handle_release(master, 7, at(ms));
            }
        };
        // The notification arrives after the denial, or during the attempt.
        for notifies_early in [false, true] {
            let mut tracker = ReleaseTracker::new(5);
            release(&mut tracker, 0..3, 10);
            tracker.begin_try();
            if notifies_early {
                release(&mut tracker, 4..5, 11);
            }
            tracker.handle_probe_denied(4, at(12));
            assert_eq!(tracker.due(), notifies_early.then_some(at(12)));
            release(&mut tracker, 3..5, 13);
            assert!(tracker.due().is_some());
        }
        // It arrived before the attempt, so another client won.
        let mut tracker = ReleaseTracker::new(5);
        release(&mut tracker, 2..5, 10);
        tracker.begin_try();
        tracker.handle_probe_denied(4, at(12));
        release(&mut tracker, 0..2, 13);
        assert_eq!(tracker.due(), None);
    }

    #[test]
    fn a_notification_from_the_probe_master_triggers_an_attempt_at_once() {
        let mut tracker = ReleaseTracker::new(5);
        tracker.set_probe_master(Some(2));
        tracker.handle_release(0, 7, at(10));
        assert_eq!(tracker.due(), Some(at(15)));
        tracker.handle_release(2, 7, at(11));
        assert_eq!(tracker.due(), Some(at(11)));
        // The others denied before the release reached them; their notifications trigger a retry.
        tracker.begin_try();
        tracker.handle_release(4, 7, at(13));
        assert_eq!(tracker.due(), Some(at(13)));
        // If another client won the probe, they do not.
        let mut tracker = ReleaseTracker::new(5);
        tracker.set_probe_master(Some(2));
        tracker.handle_release(2, 7, at(11));
        tracker.begin_try();
        tracker.handle_probe_denied(2, at(12));
        tracker.handle_release(3, 7, at(13));
        tracker.handle_release(4, 7, at(13));
        assert_eq!(tracker.due(), None);
        // The winner has released in turn.
        tracker.handle_release(2, 8, at(14));
        assert_eq!(tracker.due(), Some(at(14)));
    }

    #[test]
    fn one_master_that_repeats_itself_is_no_quorum() {
        let mut tracker = ReleaseTracker::new(3);
        for _ in 0..5 {
            tracker.handle_release(0, 7, at(10));
        }
        assert_eq!(tracker.due(), Some(at(15)));
        // Further messages for the same set trigger no attempt.
        let mut tracker = ReleaseTracker::new(3);
        tracker.set_probe_master(Some(0));
        tracker.handle_release(0, 7, at(10));
        tracker.begin_try();
        tracker.handle_release(0, 7, at(10));
        tracker.handle_probe_denied(0, at(11));
        assert_eq!(tracker.due(), None);
    }

    #[test]
    fn a_message_during_a_try_is_not_lost() {
        let mut tracker = ReleaseTracker::new(3);
        tracker.begin_try();
        tracker.handle_release(0, 1, at(1));
        tracker.handle_release(1, 1, at(1));
        assert_eq!(tracker.due(), Some(at(1)));
    }

    #[test]
    fn each_completed_quorum_of_subscriptions_is_worth_a_try() {
        let mut tracker = ReleaseTracker::new(3);
        tracker.handle_confirmed(0, at(1));
        assert_eq!(tracker.due(), None);
        tracker.handle_confirmed(1, at(2));
        assert_eq!(tracker.due(), Some(at(2)));
        tracker.begin_try();
        tracker.handle_confirmed(2, at(3));
        assert_eq!(tracker.due(), None);
        tracker.handle_lost(0);
        assert!(tracker.is_trusted());
        tracker.handle_lost(1);
        assert!(!tracker.is_trusted());
        tracker.handle_confirmed(1, at(9));
        assert_eq!(tracker.due(), Some(at(9)));
    }

    #[test]
    fn distinguishes_many_releases_and_evicts_the_oldest() {
        let mut tracker = ReleaseTracker::new(3);
        for name in 0..100 {
            tracker.handle_release(0, name, at(name));
        }
        assert_eq!(tracker.releases.len(), MAX_RELEASES);
        assert_eq!(tracker.releases[0].name, 92);
        assert_eq!(tracker.due(), Some(at(5)));
        tracker.handle_release(1, 99, at(200));
        assert!(tracker.releases.iter().any(|known| known.consumed));
    }
}
