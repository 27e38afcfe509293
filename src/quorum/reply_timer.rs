//! Tells whether a reply came later than its master's distance explains, for `punctuality.rs`.
//!
//! A waiter skips a late master whatever the cause, but an operator must hear only of faults. So this
//! keeps a [`Latency`] of its own, which allows for a group's replicas and for large transfers.

use super::latency::OVERDUE_AFTER;
use super::{Latency, Moment, Timing};
use std::time::Duration;

/// A backlog of this weight may fill TCP's initial congestion window.
const INITIAL_WINDOW: usize = 8;

/// Times the wait for one master's oldest unanswered batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplyTimer {
    latency: Latency,
    /// How long the awaited reply may take for its distance and size alone.
    expected: Duration,
}

impl ReplyTimer {
    /// The batch that was sent at `sent_at`, as part of this `backlog`, is now the oldest.
    pub(crate) fn begin_wait(&mut self, sent_at: Moment, backlog: usize) {
        // After an idle time, TCP's slow start takes a round trip for each doubling of the data.
        let round_trip = self.latency.shortest();
        let transfer = round_trip.saturating_mul((backlog / INITIAL_WINDOW + 1).ilog2());

        self.expected = round_trip.saturating_mul(2).saturating_add(transfer);
        self.latency.begin_wait(sent_at.plus(transfer));
    }

    pub(crate) fn poll_timeout(&self) -> Moment {
        self.latency.poll_timeout()
    }

    pub(crate) fn handle_time(&mut self, now: Moment) {
        self.latency.handle_time(now);
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.latency.is_overdue()
    }

    /// Classifies a reply. If it `skips_replicas` that other replies wait for, it is no sample of
    /// the usual round trip.
    pub(crate) fn handle_reply(
        &mut self,
        sent_at: Moment,
        skips_replicas: bool,
        now: Moment,
    ) -> Timing {
        let timing = self.timing(now.since(sent_at));
        match skips_replicas {
            true => self.latency.handle_end_of_wait(sent_at, now),
            false => self.latency.handle_reply(sent_at, now),
        }
        timing
    }

    pub(crate) fn handle_disconnected(&mut self, sent_at: Moment, now: Moment) {
        self.latency.handle_end_of_wait(sent_at, now);
    }

    fn timing(&self, took: Duration) -> Timing {
        let margin = OVERDUE_AFTER / 2;
        if took < self.expected.saturating_add(margin) {
            return Timing::Prompt;
        }

        // After a move to a longer route, the shortest round trip takes several replies to follow.
        let is_unusual =
            self.latency.has_samples() && took.abs_diff(self.latency.latest()) >= margin;
        match self.is_overdue() && is_unusual {
            true => Timing::Overdue,
            false => Timing::Delayed,
        }
    }
}

#[cfg(test)]
mod tests;
