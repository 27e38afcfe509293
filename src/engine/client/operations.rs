//! The table of running operations, and their deadlines.

use super::batch::{Command, Replay, Reply, ReplyTo};
use super::{Context, Link, acquire, advisory, extend, release};
use crate::quorum::Moment;
use slab::Slab;
use std::collections::BTreeSet;
use std::time::Duration;

/// An empty table keeps room for this many operations; the memory of a larger burst is returned.
const KEPT_CAPACITY: usize = 2 * super::HIGH_WATER_MARK;

/// Names an operation. Slots are reused but serial numbers are not, so a late reply finds nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    serial: u64,
    slot: usize,
}

/// A fan-out to the masters, from its first request to its last reply.
pub(super) trait Operation {
    fn handle_reply(&mut self, master: usize, reply: Reply, cx: &mut Context, now: Moment);

    /// The deadline that [`poll`](Self::poll) returned has passed.
    fn handle_time(&mut self, now: Moment);

    /// Sends and reports what is due. Returns the next deadline, or `None` if it has ended.
    fn poll(&mut self, cx: &mut Context, now: Moment) -> Option<Moment>;
}

/// Stored inline, so that an operation costs no allocation.
#[expect(
    clippy::large_enum_variant,
    reason = "most operations are of the largest kind"
)]
pub(super) enum Running {
    Acquire(acquire::Run),
    Extend(extend::Run),
    Release(release::Run),
    Advisory(advisory::Run),
}

impl Running {
    pub(super) fn pending_raises(&self) -> usize {
        match self {
            Self::Acquire(run) => run.pending_raises(),
            Self::Extend(_) | Self::Release(_) | Self::Advisory(_) => 0,
        }
    }

    /// When it began, if it is an attempt that may still yield a lock.
    pub(super) fn undecided_since(&self) -> Option<Moment> {
        match self {
            Self::Acquire(run) => run.undecided_since(),
            Self::Extend(_) | Self::Release(_) | Self::Advisory(_) => None,
        }
    }

    fn operation(&mut self) -> &mut dyn Operation {
        match self {
            Self::Acquire(run) => run,
            Self::Extend(run) => run,
            Self::Release(run) => run,
            Self::Advisory(run) => run,
        }
    }
}

/// The requests of one operation.
pub(super) struct Requests {
    id: Id,
    pub(super) timeout: Duration,
    pub(super) unanswered: usize,
}

impl Requests {
    pub(super) fn new(id: Id, timeout: Duration) -> Self {
        Self {
            id,
            timeout,
            unanswered: 0,
        }
    }

    pub(super) fn send(&mut self, link: &mut Link, command: Command, replay: Replay) {
        self.unanswered += 1;
        let reply_to = ReplyTo::Operation(self.id);
        link.send(command, replay, reply_to, Some(self.timeout));
    }
}

#[derive(Default)]
pub(super) struct Operations {
    entries: Slab<Entry>,
    deadlines: BTreeSet<(Moment, Id)>,
    started: u64,
}

struct Entry {
    serial: u64,
    /// Its key in `deadlines`, unless it is `Moment::MAX`.
    deadline: Moment,
    running: Running,
}

impl Operations {
    pub(super) fn contains(&self, id: Id) -> bool {
        let entry = self.entries.get(id.slot);
        entry.is_some_and(|entry| entry.serial == id.serial)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Running> {
        self.entries.iter().map(|(_, entry)| &entry.running)
    }

    pub(super) fn start(
        &mut self,
        begin: impl FnOnce(Id, &mut Context) -> Running,
        cx: &mut Context,
        now: Moment,
    ) {
        self.started += 1;
        let serial = self.started;
        let slot = self.entries.vacant_key();
        let id = Id { serial, slot };
        self.entries.insert(Entry {
            serial,
            deadline: Moment::MAX,
            running: begin(id, cx),
        });
        self.step(id, cx, now, |_, _| ());
    }

    pub(super) fn handle_reply(
        &mut self,
        id: Id,
        master: usize,
        reply: Reply,
        cx: &mut Context,
        now: Moment,
    ) {
        self.step(id, cx, now, |operation, cx| {
            operation.handle_reply(master, reply, cx, now)
        });
    }

    pub(super) fn handle_time(&mut self, id: Id, cx: &mut Context, now: Moment) {
        self.step(id, cx, now, |operation, _| operation.handle_time(now));
    }

    /// An operation whose deadline has passed.
    pub(super) fn poll_expired(&mut self, now: Moment) -> Option<Id> {
        self.deadlines.first().filter(|(at, _)| *at <= now)?;
        let (_, id) = self.deadlines.pop_first()?;
        self.entries[id.slot].deadline = Moment::MAX;
        Some(id)
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        self.deadlines.first().map_or(Moment::MAX, |(at, _)| *at)
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.deadlines.clear();
    }

    /// Gives an input to an operation, and then files it under its next deadline or removes it.
    fn step(
        &mut self,
        id: Id,
        cx: &mut Context,
        now: Moment,
        input: impl FnOnce(&mut dyn Operation, &mut Context),
    ) {
        let entry = self.entries.get_mut(id.slot);
        let Some(entry) = entry.filter(|entry| entry.serial == id.serial) else {
            return;
        };

        let operation = entry.running.operation();
        input(operation, cx);
        let next = operation.poll(cx, now);

        let deadline = next.unwrap_or(Moment::MAX);
        let previous = std::mem::replace(&mut entry.deadline, deadline);
        if previous != deadline && previous != Moment::MAX {
            self.deadlines.remove(&(previous, id));
        }
        if previous != deadline && deadline != Moment::MAX {
            self.deadlines.insert((deadline, id));
        }

        if next.is_none() {
            self.entries.remove(id.slot);
            if self.entries.is_empty() && self.entries.capacity() > KEPT_CAPACITY {
                self.entries = Slab::new();
            }
        }
    }
}
