//! A waiter's place in the queue that handles share on the masters that `QueueMasters` chooses.
//!
//! A waiter that is behind others subscribes to a channel of its own, on which the queue announces
//! its turn. That message arrives as a `Released` event.
//!
//! Invariants:
//! 1. The queue only ever delays an attempt. Without a usable answer, the waiter goes ahead.
//! 2. The waiting future renews the place, so one that is stuck or dead drops out.
//! 3. A handle uses the queue only after a denial, or after a reply has shown that others wait.

use crate::engine::caller::Subscription;
use crate::engine::shared::{Core, DisabledFeature, Entry, Mailbox, QueueUpdate, Request, until};
use crate::master::Keys;
use crate::master::commands::queue;
use crate::quorum::wait::waiter::{Position, WaiterEvent};
use crate::quorum::{Kind, Members, Moment, stable_hash};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// A place in the queue of one key. Dropping it leaves the queue, which notifies the next in line.
pub(super) struct Ticket<'a> {
    core: &'a Core,
    entry: Arc<Entry>,
    arrived: Moment,
    renew_at: Moment,
    position: Position,
    /// The position on the key's home master, if that is too slow to be the one that is followed.
    at_home: Position,
    /// The masters that announced a turn before they reported our position. The turn may have been
    /// meant for an earlier ticket of this handle, so it only prompts a renewal.
    announced: Members,
    /// How many waiters that can share the lock to wake on leaving. `None` if this one was itself
    /// woken that way, and so wakes no more.
    room: Option<usize>,
    mailbox: Arc<Mailbox>,
    turn: Option<Subscription<'a>>,
}

impl<'a> Ticket<'a> {
    /// Returns `None` for a set of keys, which has no queue, and if fair waiting is off.
    pub(super) fn new(core: &'a Core, keys: &Keys, kind: Kind, arrived: Moment) -> Option<Self> {
        let Keys::One(key) = keys else { return None };
        let forbidden = core.advisory.is_disabled(DisabledFeature::FairWaiting);
        (core.settings.fair && !forbidden).then(|| Self {
            core,
            entry: Arc::new(Entry {
                key: Arc::clone(key),
                id: queue::entry_id(&core.queue_id, kind.has_several_holders()),
                joined: Mutex::new(Members::NONE),
                doubts_home: AtomicBool::new(false),
                is_submitted: AtomicBool::new(false),
            }),
            arrived,
            renew_at: arrived,
            position: Position::Joining,
            at_home: Position::Unknown,
            announced: Members::NONE,
            room: Some(0),
            mailbox: Arc::default(),
            turn: None,
        })
    }

    /// Reads the queue's answers, joins or renews if that is due, and returns the position.
    pub(super) fn poll(&mut self, now: Moment) -> Position {
        let events = self.mailbox.take();
        let doubts_home = self.entry.doubts_home.load(Ordering::Relaxed);
        for event in events {
            match event {
                WaiterEvent::Queued(position) => self.position = position,
                WaiterEvent::QueuedAtHome(position) => self.at_home = position,
                WaiterEvent::Released(master, message) if self.is_behind_on(master) => {
                    // The reply to an earlier renewal may still arrive, on the other connection.
                    // A new mailbox discards it.
                    self.mailbox = Arc::default();
                    self.turn = None;
                    self.take_turn(master, doubts_home);
                    self.room = (message != stable_hash(queue::ROOM)).then_some(0);
                    break;
                }
                WaiterEvent::Released(master, _) => self.announced.insert(master),
                // The notification may have been missed.
                WaiterEvent::Subscribed(master) | WaiterEvent::Unsubscribed(master)
                    if self.is_behind_on(master) =>
                {
                    self.renew_at = now;
                }
                _ => {}
            }
        }

        let announced = self.announced;
        if announced.iter().any(|master| self.is_behind_on(master)) {
            self.announced = Members::NONE;
            self.renew_at = now;
        }

        let awaits_turn = matches!(self.position, Position::Behind(_))
            || doubts_home && matches!(self.at_home, Position::Behind(_));
        if awaits_turn && self.turn.is_none() {
            let turn = Keys::One(queue::turn_of(&self.entry.key, &self.entry.id));
            self.turn = Some(Subscription::new(self.core, &turn, &self.mailbox));
        }

        if now >= self.renew_at {
            self.renew_at = now.plus(queue::RENEW_EVERY);
            // Renewals do not pile up while the engine has yet to take the previous one.
            if !self.entry.is_submitted.swap(true, Ordering::Relaxed) {
                self.submit(queue::Change::Stay(now.since(self.arrived)));
            }
        }

        Position::of_both(self.position, self.at_home, doubts_home)
    }

    /// Beside an erratic home, a turn counts only for the queue that announced it.
    fn take_turn(&mut self, master: usize, doubts_home: bool) {
        if !doubts_home {
            self.position = Position::First;
            self.at_home = Position::Unknown;
        } else if self.at_home == Position::Behind(master) {
            self.at_home = Position::First;
        } else {
            self.position = Position::First;
        }
    }

    /// Makes leaving also notify this many waiters of the same kind, as far as they are next in line.
    pub(super) fn share_room(&mut self, room: usize) {
        self.room = self.room.map(|_| room);
    }

    /// Waits until [`poll`](Self::poll) has something to do.
    pub(super) async fn changed(&self) {
        until(self.renew_at, self.mailbox.posted()).await;
    }

    fn is_behind_on(&self, master: usize) -> bool {
        [self.position, self.at_home].contains(&Position::Behind(master))
    }

    fn submit(&self, change: queue::Change) {
        let entry = Arc::clone(&self.entry);
        let mailbox = Arc::clone(&self.mailbox);
        // A slow renewal is no reason to jump the queue, as long as the next one is not due.
        let renewal =
            matches!(change, queue::Change::Stay(_)) && self.position != Position::Joining;
        let deadline = if renewal { self.renew_at } else { Moment::ZERO };
        self.core.send(Request::Queue(QueueUpdate {
            entry,
            change,
            deadline,
            mailbox,
        }));
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.core.is_forked() {
            self.submit(queue::Change::Leave(self.room.unwrap_or(0)));
        }
    }
}
