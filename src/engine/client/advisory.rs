//! Writes holder records, which say who holds a lock, and places in the fair queue. Both are
//! advisory: their failure never fails a lock.
//!
//! They are commands of their own, so that an ACL may forbid their keys. Closing the handle waits
//! for them.

use super::batch::{Command, Replay, Reply};
use super::operations::{Id, Operation, Requests};
use super::{Context, Link};
use crate::engine::shared::{Claim, DisabledFeature, QueueUpdate, WakeUps};
use crate::master::commands::queue::{self, Change};
use crate::quorum::wait::waiter::{Position, QueueMasters, WaiterEvent};
use crate::quorum::{MAX_TIMEOUT, Members, Moment};
use crate::sys::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// An advisory request times out after a few round trips plus this. It exceeds a busy host's
/// scheduling delays, yet keeps short the time that a hung master costs a waiter.
pub(super) const SLACK: Duration = Duration::from_millis(100);

pub(super) struct Run {
    /// Turned off if a master forbids the command. `None` for a late holder record.
    feature: Option<DisabledFeature>,
    requests: Requests,
    unanswered: Members,
    /// `None` once it has passed.
    deadline: Option<Moment>,
    queue: Option<(QueueUpdate, QueueMasters)>,
    /// The masters on which the ticket stays in the queue.
    staying: Members,
}

impl Run {
    /// Writes, extends or deletes the claim's holder records, to match its keys on each master.
    pub(super) fn sync_record(id: Id, claim: &Arc<Claim>, cx: &mut Context, now: Moment) -> Self {
        let (feature, skipped) = match claim.is_record_late.load(Ordering::Relaxed) {
            true => (None, cx.advisory.late_records.forbidden()),
            false => (Some(DisabledFeature::HolderIdentity), Members::NONE),
        };

        let mut run = Self::new(id, feature, cx.advisory_deadline(now));
        for link in cx.links.iter_mut() {
            if link.is_responsive() && !skipped.contains(link.index) {
                run.send(link, Command::Record(Arc::clone(claim)));
            }
        }
        run
    }

    pub(super) fn update_queue(id: Id, update: QueueUpdate, cx: &mut Context, now: Moment) -> Self {
        let feature = DisabledFeature::FairWaiting;
        let entry = &update.entry;
        entry.is_submitted.store(false, Ordering::Relaxed);
        let deadline = cx.advisory_deadline(now).max(update.deadline);
        let mut run = Self::new(id, Some(feature), deadline);

        // A new handle must choose the same master as the others, even if that one connects last.
        let usable = cx
            .links
            .matching(|link| link.is_responsive() || link.is_starting());
        let slowness = cx.links.slowness(usable, now);
        let chosen = QueueMasters::choose(&entry.key, usable, cx.links.len(), slowness);
        let Some(chosen) = chosen.filter(|_| !cx.advisory.is_disabled(feature)) else {
            update.mailbox.post(WaiterEvent::Queued(Position::Unknown));
            return run;
        };

        entry
            .doubts_home
            .store(chosen.doubts_home, Ordering::Relaxed);
        let before = std::mem::replace(&mut *lock(&entry.joined), chosen.all);
        // Update the chosen masters, and leave the queues of those that are no longer chosen.
        let concerned = |master: &usize| before.contains(*master) || chosen.all.contains(*master);

        // Places are renewed on a timer, without backpressure. Thousands of waiters would fill the
        // connections and keep extensions out, so they go without a place instead.
        let limit = cx.high_water_mark(now) * 3 / 2;
        let mut skipped = Members::NONE;
        for master in usable.iter().filter(concerned) {
            // A waiter that cannot be notified of its turn would hold up everyone behind it.
            let change = match lock(&cx.advisory.wake_ups)[master] {
                _ if !chosen.all.contains(master) => Change::Leave(0),
                WakeUps::Off(_) => Change::Leave(0),
                _ => update.change,
            };
            if let Change::Stay(_) = change {
                if cx.links[master].backlog() >= limit {
                    skipped.insert(master);
                    continue;
                }
                run.staying.insert(master);
            }
            let cmd = queue::update(&entry.key, &entry.id, change);
            run.send(&mut cx.links[master], Command::one(cmd));
        }

        run.queue = Some((update, chosen));
        skipped.iter().for_each(|master| run.post(master, None, cx));
        run
    }

    fn new(id: Id, feature: Option<DisabledFeature>, deadline: Moment) -> Self {
        Self {
            feature,
            requests: Requests::new(id, MAX_TIMEOUT),
            unanswered: Members::NONE,
            deadline: Some(deadline),
            queue: None,
            staying: Members::NONE,
        }
    }

    fn send(&mut self, link: &mut Link, command: Command) {
        self.unanswered.insert(link.index);
        self.requests.send(link, command, Replay::Always);
    }

    /// Tells the ticket whether a waiter is `ahead` of it on `master`.
    fn post(&self, master: usize, ahead: Option<i64>, cx: &Context) {
        let Some((update, chosen)) = &self.queue else {
            return;
        };
        let position = match ahead.filter(|_| self.staying.contains(master)) {
            Some(0) => Position::First,
            Some(1..) => Position::Behind(master),
            _ => Position::Unknown,
        };
        if master == chosen.followed {
            if let Some(1..) = ahead {
                cx.advisory.contended.insert(&update.entry.key);
            }
            update.mailbox.post(WaiterEvent::Queued(position));
        } else if master == chosen.home {
            update.mailbox.post(WaiterEvent::QueuedAtHome(position));
        }
    }
}

impl Operation for Run {
    fn handle_reply(&mut self, master: usize, reply: Reply, cx: &mut Context, _: Moment) {
        self.unanswered.remove(master);
        let Reply::Number(ahead) = reply else { return };
        let ahead = ahead.map_err(|fault| match self.feature {
            Some(feature) => cx.advisory.disable_if_forbidden(feature, &fault),
            None => cx.advisory.late_records.handle_fault(master, &fault),
        });
        self.post(master, ahead.ok().flatten(), cx);
    }

    fn handle_time(&mut self, _: Moment) {
        self.deadline = None;
    }

    fn poll(&mut self, cx: &mut Context, _: Moment) -> Option<Moment> {
        if self.deadline.is_none() {
            self.unanswered
                .iter()
                .for_each(|master| self.post(master, None, cx));
        }
        self.deadline.filter(|_| !self.unanswered.is_empty())
    }
}
