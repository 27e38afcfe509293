//! Finds the step at which a reader who follows a run from its start learns of something.
//!
//! `templates/future.js` hides each item until then. Several steps can have the same time, so an
//! item that stands for an event goes by that event's step.

use crate::history::{EventKind, History};
use crate::narrative::{HoldInterval, Step};
use crate::time::Time;

pub(super) struct Reveal<'a> {
    history: &'a History,
    steps: &'a [Step],
    /// The index of each event's step.
    by_event: Vec<usize>,
}

impl<'a> Reveal<'a> {
    pub(super) fn new(history: &'a History, steps: &'a [Step]) -> Self {
        let mut by_event = vec![0; history.events.len()];
        for (index, step) in steps.iter().enumerate() {
            for event in &step.events {
                by_event[*event] = index;
            }
        }
        Self {
            history,
            steps,
            by_event,
        }
    }

    /// The step of the event with this index.
    pub(super) fn event(&self, index: usize) -> usize {
        self.by_event[index]
    }

    /// The step of the first event at `time` that `is_meant`, or else the step of that [`time`](Self::time).
    pub(super) fn event_at(&self, time: Time, is_meant: impl Fn(EventKind) -> bool) -> usize {
        let events = &self.history.events;
        let first = events.partition_point(|event| event.at < time);

        let mut simultaneous = events[first..].iter().take_while(|event| event.at == time);
        match simultaneous.position(|event| is_meant(event.what)) {
            Some(offset) => self.event(first + offset),
            None => self.time(time),
        }
    }

    /// The step in which a client acquires the lock, or resumes relying on it.
    pub(super) fn hold(&self, hold: &HoldInterval) -> usize {
        self.event_at(hold.from, |event| {
            matches!(event, EventKind::Holds { token, .. } | EventKind::Extended(token, _) if token == hold.token)
        })
    }

    /// The first step after which everything up to `time` has been told. It can lie beyond the last.
    pub(super) fn time(&self, time: Time) -> usize {
        let begun = self.steps.partition_point(|step| step.at <= time);
        match begun.checked_sub(1) {
            Some(last) if time <= self.steps[last].until => last,
            _ => begun,
        }
    }
}
