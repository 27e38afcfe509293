//! Backpressure: new work waits here, in order, instead of timing out on the connections.
//!
//! Work passes when a quorum may vote and has capacity. After the connect timeout, capacity alone
//! is enough. At its own deadline, work passes in any case.

use super::{HIGH_WATER_MARK, Links};
use crate::engine::shared::{Acquire, Extend};
use crate::quorum::Moment;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

pub(super) enum Work {
    Acquire(Acquire),
    Extend(Extend),
    /// A background task that is about to send a query.
    Query(oneshot::Sender<()>),
}

pub(super) struct Gate {
    /// The backlog up to which a master has capacity.
    pub(super) limit: usize,
    /// By order of arrival.
    waiting: BTreeMap<u64, Waiting>,
    deadlines: BTreeSet<(Moment, u64)>,
    arrived: u64,
    /// The work that has passed in this turn, but has not queued its requests yet.
    reserved: usize,
}

struct Waiting {
    work: Work,
    connect_by: Moment,
    deadline: Moment,
}

impl Gate {
    pub(super) fn new() -> Self {
        Self {
            limit: HIGH_WATER_MARK,
            waiting: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            arrived: 0,
            reserved: 0,
        }
    }

    pub(super) fn has_capacity(&self, links: &Links) -> bool {
        links.has_capacity(self.limit.saturating_sub(self.reserved))
    }

    /// Whether new work may pass without queueing.
    pub(super) fn is_open(&self, links: &Links, now: Moment) -> bool {
        self.waiting.is_empty() && links.is_ready(now) && self.has_capacity(links)
    }

    pub(super) fn push(&mut self, work: Work, connect_by: Moment, deadline: Moment) {
        self.arrived += 1;
        self.deadlines.insert((deadline, self.arrived));
        let waiting = Waiting {
            work,
            connect_by,
            deadline,
        };
        self.waiting.insert(self.arrived, waiting);
    }

    /// The next work that may pass.
    pub(super) fn poll(&mut self, links: &Links, now: Moment) -> Option<Work> {
        let (first, waiting) = self.waiting.first_key_value()?;
        let ready = now >= waiting.connect_by || links.is_ready(now);
        let next = match ready && self.has_capacity(links) {
            true => *first,
            false => self.deadlines.first().filter(|(at, _)| *at <= now)?.1,
        };
        let waiting = self.waiting.remove(&next)?;
        self.deadlines.remove(&(waiting.deadline, next));
        Some(waiting.work)
    }

    /// Counts one request against the capacity until [`end_turn`](Self::end_turn).
    pub(super) fn reserve(&mut self) {
        self.reserved += 1;
    }

    pub(super) fn end_turn(&mut self) {
        self.reserved = 0;
    }

    pub(super) fn poll_timeout(&self, now: Moment) -> Moment {
        let first = self.waiting.values().next();
        let connect_by = first.map(|waiting| waiting.connect_by);
        let deadline = self.deadlines.first().map_or(Moment::MAX, |(at, _)| *at);
        deadline.min(connect_by.filter(|at| *at > now).unwrap_or(Moment::MAX))
    }
}
