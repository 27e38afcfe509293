//! What masters said of their counters, and what those that were lost are raised to.
//!
//! It sends nothing, and leaves it to `quorum::Restoration` what follows from the readings.

use crate::master::{Keys, is_marker, restore, spread};
use crate::quorum::{CounterReading, Fence, Members, Restoration, RestoreStep};
use redis::{Cmd, Value};
use std::sync::Arc;

/// What was read so far.
pub(super) struct Found {
    /// The masters whose counters were whole before anything was read.
    believed: Members,
    pub(super) answered: Members,
    /// Of the others, those on which every counter is noted as restored.
    pub(super) noted: Members,
    /// Those that let us read such notes, and so write them.
    pub(super) may_note: Members,
    /// By the place of the key.
    restorations: Vec<Restoration>,
}

/// What is written to the masters that forgot.
pub(super) struct Plan {
    /// What each key's counters are raised to, at least.
    numbers: Vec<Option<Fence>>,
    /// Too many forgot: a greater number may have been given.
    pub(super) may_repeat: bool,
}

impl Found {
    pub(super) fn new(masters: usize, keys: usize, believed: Members) -> Self {
        Self {
            believed,
            answered: Members::NONE,
            noted: Members::NONE,
            may_note: Members::NONE,
            restorations: vec![Restoration::new(masters); keys],
        }
    }

    /// One master's counters, and behind them the notes, if it may have forgotten.
    ///
    /// A note counts for the admission that it names.
    pub(super) fn hear(&mut self, master: usize, answers: &[Value], admission: Option<&Arc<str>>) {
        let Some((counters, notes)) = answers.split_at_checked(self.restorations.len()) else {
            return;
        };
        let is_noted = |place: usize| {
            let note = notes.get(place).zip(admission);
            note.is_some_and(|(note, admission)| is_marker(note, admission))
        };
        self.answered.insert(master);
        if !self.believed.contains(master) {
            if (0..counters.len()).all(is_noted) {
                self.noted.insert(master);
            }
            if !notes.iter().any(|of| matches!(of, Value::ServerError(_))) {
                self.may_note.insert(master);
            }
        }
        for (place, counter) in counters.iter().enumerate() {
            let reading = if self.believed.contains(master) || is_noted(place) {
                CounterReading::Whole
            } else {
                CounterReading::Forgot
            };
            if let Some(counter) = counter_in(counter) {
                self.restorations[place].handle_reading(master, reading(counter));
            }
        }
    }

    /// What is to be raised to what, once that is certain for every key.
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
    /// The command that raises one master's counters, and notes it for this admission.
    ///
    /// What may repeat is never noted: nobody is to take such a counter for a whole one.
    pub(super) fn raise(&self, keys: &Keys, admission: Option<&str>) -> Cmd {
        match admission {
            Some(admission) if !self.may_repeat => restore(keys, &self.numbers, admission),
            Some(_) | None => {
                let numbers = self.numbers.iter().enumerate();
                let numbers: Vec<_> = numbers
                    .filter_map(|(place, number)| Some((place, (*number)?)))
                    .collect();
                spread(keys, &numbers)
            }
        }
    }
}

/// What a counter says; `None` for what is no counter.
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

    /// Two of three may have forgotten. Which of them a note names for its present admission?
    #[test]
    fn a_noted_counter_is_as_good_as_one_that_was_never_lost() {
        let text = |text: &str| Value::BulkString(text.into());
        let admission: Arc<str> = "run 7".into();
        let check = |notes: [Value; 2], expected: Option<(u64, bool)>| {
            let believed = [2].into_iter().collect();
            let mut found = Found::new(3, 1, believed);
            for (master, note) in notes.iter().enumerate() {
                found.hear(master, &[text("5"), note.clone()], Some(&admission));
            }
            found.hear(2, &[text("8")], None);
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
