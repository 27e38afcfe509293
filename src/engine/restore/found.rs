//! Collects the masters' fencing counters and plans the restoration of lost ones.
//!
//! It does no I/O; `quorum::Restoration` decides the values.

use crate::master::{Keys, is_marker, restore, spread};
use crate::quorum::{CounterReading, Fence, Members, Restoration, RestoreStep};
use redis::{Cmd, Value};
use std::sync::Arc;

/// The counters read so far.
pub(super) struct Found {
    /// The masters known in advance to have intact counters.
    intact: Members,
    pub(super) answered: Members,
    /// The other masters on which every counter has a restoration note.
    pub(super) noted: Members,
    /// The masters whose ACL lets us read the notes, and therefore write them.
    pub(super) may_note: Members,
    /// Indexed by key.
    restorations: Vec<Restoration>,
}

/// The values to write to masters that lost their counters.
pub(super) struct Plan {
    /// The new minimum of each key's counter.
    numbers: Vec<Option<Fence>>,
    /// Too many masters lost data, so a higher token may have been issued.
    pub(super) may_repeat: bool,
}

impl Found {
    pub(super) fn new(masters: usize, keys: usize, intact: Members) -> Self {
        Self {
            intact,
            answered: Members::NONE,
            noted: Members::NONE,
            may_note: Members::NONE,
            restorations: vec![Restoration::new(masters); keys],
        }
    }

    /// Records one master's replies: its counters, then its notes if it may have lost data.
    ///
    /// A note is valid only if it names the master's current admission.
    pub(super) fn record(
        &mut self,
        master: usize,
        answers: &[Value],
        admission: Option<&Arc<str>>,
    ) {
        let Some((counters, notes)) = answers.split_at_checked(self.restorations.len()) else {
            return;
        };
        let is_noted = |index: usize| {
            let note = notes.get(index).zip(admission);
            note.is_some_and(|(note, admission)| is_marker(note, admission))
        };
        self.answered.insert(master);
        if !self.intact.contains(master) {
            if (0..counters.len()).all(is_noted) {
                self.noted.insert(master);
            }
            if !notes.iter().any(|of| matches!(of, Value::ServerError(_))) {
                self.may_note.insert(master);
            }
        }
        for (index, counter) in counters.iter().enumerate() {
            let reading = if self.intact.contains(master) || is_noted(index) {
                CounterReading::Whole
            } else {
                CounterReading::Forgot
            };
            if let Some(counter) = counter_in(counter) {
                self.restorations[index].handle_reading(master, reading(counter));
            }
        }
    }

    /// Returns the plan once every key's value is decided.
    pub(super) fn plan(&self) -> Option<Plan> {
        let mut plan = Plan {
            numbers: Vec::new(),
            may_repeat: false,
        };
        for restoration in &self.restorations {
            let number = match restoration.step() {
                RestoreStep::Wait => return None,
                RestoreStep::Raise(number) => number,
                RestoreStep::MayRepeat(number) => {
                    plan.may_repeat = true;
                    number
                }
            };
            plan.numbers.push(number);
        }
        Some(plan)
    }
}

impl Plan {
    /// The command that raises one master's counters and notes them as restored for `admission`.
    ///
    /// If tokens may repeat, no note is written, so that no client trusts the counter as intact.
    pub(super) fn raise(&self, keys: &Keys, admission: Option<&str>) -> Cmd {
        match admission {
            Some(admission) if !self.may_repeat => restore(keys, &self.numbers, admission),
            Some(_) | None => {
                let numbers = self.numbers.iter().enumerate();
                let numbers: Vec<_> = numbers
                    .filter_map(|(index, number)| Some((index, (*number)?)))
                    .collect();
                spread(keys, &numbers)
            }
        }
    }
}

/// Parses a counter: `Some(None)` if it is missing, `None` if it is invalid.
fn counter_in(answer: &Value) -> Option<Option<Fence>> {
    let text = match answer {
        Value::Nil => return Some(None),
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok()?,
        Value::SimpleString(text) => text,
        _ => return None,
    };
    text.parse().ok().and_then(Fence::new).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two of three masters may have lost data; only a note for the current admission clears one.
    #[test]
    fn a_noted_counter_is_as_good_as_one_that_was_never_lost() {
        let text = |text: &str| Value::BulkString(text.into());
        let admission: Arc<str> = "run 7".into();
        let check = |notes: [Value; 2], expected: Option<(u64, bool)>| {
            let intact = [2].into_iter().collect();
            let mut found = Found::new(3, 1, intact);
            for (master, note) in notes.iter().enumerate() {
                found.record(master, &[text("5"), note.clone()], Some(&admission));
            }
            found.record(2, &[text("8")], None);
            let plan = found.plan().unwrap();
            let number = plan.numbers[0].map(Fence::number);
            let told = number.map(|number| (number, plan.may_repeat));
            assert_eq!(told, expected, "{notes:?}");
        };
        let (noted, earlier) = (text("run 7"), text("run 1"));
        check([noted.clone(), Value::Nil], Some((8, false)));
        check([noted.clone(), noted], Some((8, false)));
        check([earlier, Value::Nil], Some((8, true)));
    }
}
