//! A waiter's place in the queue that handles share on one master.
//!
//! Invariants:
//! 1. The queue only ever delays an attempt. Without a usable answer, the waiter goes ahead.
//! 2. The waiting future renews the place, so one that is stuck or dead drops out.
//! 3. A handle uses the queue only after a denial, or after a reply has shown that others wait.

use super::mailbox::{Mailbox, WaiterEvent};
use super::{Core, DisabledFeature, Engine, Subscription, WakeUps};
use crate::master::{Key, Keys, queue};
use crate::quorum::{Moment, asked_first, number_of};
use crate::sys::lock;
use redis::Value;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How many contended keys a handle remembers. Forgetting one lets one attempt jump the queue.
const MAX_CONTENDED: usize = 4_096;

/// The hashes of the keys that other handles were last seen waiting for.
#[derive(Default)]
pub(crate) struct Contended(Mutex<BTreeSet<u64>>);

impl Contended {
    pub(super) fn insert(&self, key: &[u8]) {
        let mut keys = lock(&self.0);
        if keys.len() >= MAX_CONTENDED {
            keys.clear();
        }
        keys.insert(number_of(key));
    }

    /// Returns whether `key` is contended, and forgets it.
    pub(crate) fn take(&self, key: &[u8]) -> bool {
        let mut keys = lock(&self.0);
        !keys.is_empty() && keys.remove(&number_of(key))
    }
}

/// Where a waiter stands in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The first request is unanswered.
    Joining,
    /// Others are ahead in the queue on this master.
    Behind(usize),
    First,
    /// The queue failed, or is not in use.
    Unknown,
}

/// A place in the queue of one key. Dropping it leaves the queue, which notifies the next in line.
pub(crate) struct Ticket<'a> {
    core: &'a Core,
    key: Key,
    arrived: Moment,
    renew_at: Moment,
    position: Position,
    mailbox: Arc<Mailbox>,
    turn: Option<Subscription<'a>>,
}

impl<'a> Ticket<'a> {
    /// Returns `None` for a set of keys, which has no queue, and if fair waiting is off.
    pub(crate) fn new(core: &'a Core, keys: &Keys, arrived: Moment) -> Option<Self> {
        let Keys::One(key) = keys else { return None };
        let forbidden = core
            .disabled_features()
            .contains(&DisabledFeature::FairWaiting);
        (core.settings.fair && !forbidden).then(|| Self {
            core,
            key: Arc::clone(key),
            arrived,
            renew_at: arrived,
            position: Position::Joining,
            mailbox: Arc::default(),
            turn: None,
        })
    }

    /// Reads the queue's answers, joins or renews if that is due, and returns the position.
    pub(crate) fn poll(&mut self, now: Moment) -> Position {
        for event in self.mailbox.take() {
            match event {
                WaiterEvent::Queued(position) => self.position = position,
                WaiterEvent::Released(..) => {
                    // The reply to an earlier renewal may still arrive, on the other connection.
                    (self.mailbox, self.turn) = (Arc::default(), None);
                    self.position = Position::First;
                    break;
                }
                // The notification may have been missed.
                WaiterEvent::Subscribed(master) | WaiterEvent::Unsubscribed(master)
                    if self.position == Position::Behind(master) =>
                {
                    self.renew_at = now;
                }
                _ => {}
            }
        }
        if matches!(self.position, Position::Behind(_)) && self.turn.is_none() {
            let turn = Keys::One(queue::turn_of(&self.key, &self.core.queue_id));
            self.turn = Some(Subscription::new(self.core, &turn, &self.mailbox));
        }
        if now >= self.renew_at {
            self.renew_at = now.plus(queue::RENEW_EVERY);
            self.submit(Some(now.since(self.arrived)));
        }
        self.position
    }

    /// Waits until [`poll`](Self::poll) has something to do.
    pub(crate) async fn changed(&self) {
        super::until(self.renew_at, self.mailbox.posted()).await;
    }

    fn submit(&self, waited: Option<Duration>) {
        let (key, mailbox) = (Arc::clone(&self.key), Arc::clone(&self.mailbox));
        // A slow renewal is no reason to jump the queue, as long as the next one is not due.
        let renewal = waited.is_some() && self.position != Position::Joining;
        let deadline = renewal.then_some(self.renew_at);
        self.core
            .submit(move |engine| engine.update_queue(key, waited, deadline, mailbox));
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.core.is_forked() {
            self.submit(None);
        }
    }
}

impl Engine {
    /// Sends [`queue::update`], and posts the resulting position.
    fn update_queue(
        self: &Rc<Self>,
        key: Key,
        waited: Option<Duration>,
        deadline: Option<Moment>,
        mailbox: Arc<Mailbox>,
    ) {
        // A new handle must choose the same master as the others, even if that one connects last.
        let usable = self.masters_where(|to| to.is_responsive() || to.is_starting());
        let feature = DisabledFeature::FairWaiting;
        let Some(master) = asked_first(&key, usable, self.terms.masters)
            .filter(|_| !self.core.disabled_features().contains(&feature))
        else {
            return mailbox.post(WaiterEvent::Queued(Position::Unknown));
        };
        // A waiter that cannot be notified of its turn would hold up everyone behind it.
        let waited =
            waited.filter(|_| !matches!(lock(&self.core.wake_ups)[master], WakeUps::Off(_)));
        let cmd = queue::update(&key, &self.core.queue_id, waited);
        let deadline = self
            .advisory_deadline()
            .max(deadline.unwrap_or(Moment::ZERO));
        self.send_advisory(feature, master, cmd, deadline, move |engine, reply| {
            if let Some(Value::Int(1..)) = reply {
                engine.core.contended.insert(&key);
            }
            mailbox.post(WaiterEvent::Queued(match waited.and(reply) {
                Some(Value::Int(0)) => Position::First,
                Some(Value::Int(1..)) => Position::Behind(master),
                _ => Position::Unknown,
            }));
        });
    }
}
