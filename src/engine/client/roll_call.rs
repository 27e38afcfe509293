//! Holds attempts back while only the end of a roll call is missing for a quorum.
//!
//! They wait apart from the gate, where they would hold up extensions. The time does not count
//! against their deadlines.

use super::Links;
use crate::engine::shared::Acquire;
use crate::quorum::Moment;
use std::collections::VecDeque;
use std::time::Duration;

pub(super) struct RollCallQueue {
    /// Each with the moment of its arrival.
    waiting: VecDeque<(Moment, Acquire)>,
    /// Ends the wait even if the masters are emptied again and again.
    limit: Duration,
}

impl RollCallQueue {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            waiting: VecDeque::new(),
            limit,
        }
    }

    pub(super) fn push(&mut self, acquire: Acquire, now: Moment) {
        self.waiting.push_back((now, acquire));
    }

    /// The next attempt that may go on.
    pub(super) fn poll(&mut self, links: &Links, now: Moment) -> Option<Acquire> {
        let (since, _) = self.waiting.front()?;
        let waited = now.since(*since);
        if !links.is_past_roll_call(now) && waited < self.limit {
            return None;
        }

        let (_, mut acquire) = self.waiting.pop_front()?;
        let deadline = &mut acquire.request.deadline;
        *deadline = deadline.map(|end| end.plus(waited));
        Some(acquire)
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        let first = self.waiting.front();
        first.map_or(Moment::MAX, |(since, _)| since.plus(self.limit))
    }

    /// Holds no attempt back any more.
    pub(super) fn handle_close(&mut self) {
        self.limit = Duration::ZERO;
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}
