//! Draws a master's fencing counter: one bar for each value, below its keys.

use super::drawing::{Bar, Drawing};
use crate::narrative::{Who, exact};
use crate::time::Time;

/// The values that a counter takes in one step. A grant and its raise are too close for two labels.
struct Stretch {
    from: Time,
    step: usize,
    values: Vec<u64>,
}

impl Drawing<'_> {
    /// The bars of a master's counter, `top` pixels down its lane. There are none without fencing.
    pub(super) fn counters(&self, master: u8, top: u64) -> Vec<Bar> {
        let who = Who::Master(master);
        let stretches = self.stretches(master);

        let bars = stretches.iter().enumerate().map(|(index, stretch)| {
            let next = stretches.get(index + 1);
            let until = next.map_or(self.history.ended, |next| next.from);
            let mut ending = self.ending(until);
            ending.step = next.map_or(self.narrative.steps.len(), |next| next.step);

            let mut bar = self.bar(stretch.from, until, "counter", who);
            bar.top = top;
            bar.text = label(&stretch.values);
            bar.tooltip = format!(
                "{who}'s fencing counter is {} from {}",
                bar.text,
                exact(stretch.from)
            );
            bar.step = stretch.step;
            bar.appears = stretch.step;
            bar.ending = Some(ending);
            bar
        });
        bars.collect()
    }

    fn stretches(&self, master: u8) -> Vec<Stretch> {
        let Some(initial) = self.annotations.initial_counters.get(usize::from(master)) else {
            return Vec::new();
        };
        let mut stretches = Vec::new();
        let mut current = Stretch {
            from: Time::ZERO,
            step: 0,
            values: vec![*initial],
        };

        let changes = self.annotations.counter_changes.iter();
        for change in changes.filter(|change| change.master == master) {
            let own_step = self.reveal.event(change.event);
            let is_initial = stretches.is_empty();

            // The attempts in a collapsed step are far enough apart for a label each.
            if own_step == current.step && !is_initial && !self.narrative.steps[own_step].aside {
                current.values.push(change.to);
                continue;
            }

            // Steps overlap, and a value must not appear before the one that it replaces.
            let next = Stretch {
                from: self.history.events[change.event].at,
                step: own_step.max(current.step),
                values: vec![change.to],
            };
            stretches.push(std::mem::replace(&mut current, next));
        }

        stretches.push(current);
        stretches
    }
}

fn label(values: &[u64]) -> String {
    let values: Vec<String> = values.iter().map(u64::to_string).collect();
    values.join("→")
}
