//! Collects the masters' fencing counters and plans the restoration of lost ones.
//!
//! It does no I/O; `quorum::Restoration` decides the values. The parent module explains notes, and
//! `master::counters` floors.

use crate::master::commands::counters::{parse_counter, raise_keys};
use crate::master::commands::parse;
use crate::master::restart::repair::StorageMark;
use crate::master::{Floors, Keys, restore, spread};
use crate::quorum::{
    CounterReading, Fence, Members, Restoration, RestoreStep, has_clock_gone_back,
    is_ahead_of_clock,
};
use redis::{Cmd, Value};
use std::time::Duration;

/// The counters read so far.
pub(super) struct Readings {
    /// Whether any master has a floor for these keys.
    has_floor: bool,
    /// For each key, whether a master has a counter above its floor, which is therefore permanent.
    permanent: Vec<bool>,
    pub(super) answered: Members,
    /// The masters of a new deployment that were left out, because their storage is not bounded yet.
    pub(super) unbounded: Members,
    /// The masters that lost data, but on which every counter has been restored.
    pub(super) noted: Members,
    /// The masters whose ACL lets us read the notes, and therefore write them.
    pub(super) may_note: Members,
    /// The highest clock floor in a repair record. Every counter counts as at least that.
    pub(super) recorded: Option<Fence>,
    /// The highest one that a master has kept from before its latest loss.
    pub(super) earlier: Option<Fence>,
    /// The floor that the clocks give now, unless tokens may not jump.
    pub(super) clock: Option<Fence>,
    pub(super) max_ttl: Duration,
    /// Indexed by key.
    restorations: Vec<Restoration>,
}

/// The values to write to masters that lost their counters.
pub(super) struct Plan {
    /// The new minimum of each key's counter.
    numbers: Vec<Option<Fence>>,
    has_floor: bool,
    /// How many of the keys have a permanent counter.
    permanent: usize,
    /// Too many masters lost data, so a higher token may have been issued.
    pub(super) may_repeat: bool,
    /// Too many masters lost data, so a counter continues at the clock.
    pub(super) jumps: bool,
}

/// What to record about a restoration.
#[derive(Clone, Copy)]
pub(super) struct Note<'a> {
    pub(super) admission: &'a str,
    /// Whether a counter that was read shows that its name recurs.
    pub(super) may_last: bool,
}

impl Readings {
    pub(super) fn new(masters: usize, keys: usize) -> Self {
        Self {
            has_floor: false,
            permanent: vec![false; keys],
            answered: Members::NONE,
            unbounded: Members::NONE,
            noted: Members::NONE,
            may_note: Members::NONE,
            recorded: None,
            earlier: None,
            clock: None,
            max_ttl: Duration::ZERO,
            restorations: vec![Restoration::new(masters); keys],
        }
    }

    /// Whether another reading must follow, and enough masters have answered to prepare it.
    pub(super) fn is_first_of_two(&self, quorum: usize) -> bool {
        !self.unbounded.is_empty() && self.answered.len() + self.unbounded.len() >= quorum
    }

    /// Records the notes of a master that lost data, and returns which of its counters are restored.
    ///
    /// A note is valid only if it names the master's current admission. One with a mark is about a
    /// floor, so it takes a user who `reads_floors`.
    pub(super) fn record_notes(
        &mut self,
        master: usize,
        notes: &[Value],
        admission: &str,
        repaired: bool,
        reads_floors: bool,
    ) -> Vec<bool> {
        let is_valid = |(text, mark): (&[u8], Option<StorageMark>)| {
            text == admission.as_bytes() && (mark.is_none() || reads_floors)
        };
        let is_intact = |note| {
            repaired
                || parse::bytes(note)
                    .map(StorageMark::split)
                    .is_some_and(is_valid)
        };
        let intact = Vec::from_iter(notes.iter().map(is_intact));
        if !intact.contains(&false) {
            self.noted.insert(master);
        }
        let is_error = |note: &Value| matches!(note, Value::ServerError(_));
        if !notes.iter().any(is_error) {
            self.may_note.insert(master);
        }
        intact
    }

    /// Records a master's counters, which may be followed by their floors.
    pub(super) fn record(&mut self, master: usize, values: &[Value], intact: &[bool]) {
        self.answered.insert(master);
        let read = |index| values.get(index).map_or(Ok(None), parse_counter);
        for (index, restoration) in self.restorations.iter_mut().enumerate() {
            let (Ok(counter), Ok(floor)) = (read(index), read(intact.len() + index)) else {
                continue;
            };
            self.has_floor |= floor.is_some();
            self.permanent[index] |= counter > floor;
            let reading = if intact.get(index) == Some(&true) {
                CounterReading::Whole
            } else {
                CounterReading::Forgot
            };
            restoration.handle_reading(master, reading(counter.max(floor).and_then(Fence::new)));
        }
    }

    /// Returns the plan once every key's value is decided.
    pub(super) fn plan(&self) -> Option<Plan> {
        let mut plan = Plan {
            numbers: Vec::new(),
            has_floor: self.has_floor,
            permanent: self.permanent.iter().filter(|it| **it).count(),
            may_repeat: false,
            jumps: false,
        };

        for restoration in &self.restorations {
            let number = match restoration.step() {
                RestoreStep::Wait => return None,
                RestoreStep::Raise(number) => number,
                RestoreStep::MayRepeat(number) => {
                    // The clock is above every lost token only if it has not gone back, and no
                    // known token is ahead of it.
                    let highest = number.max(self.recorded).map_or(0, Fence::number);
                    let floor = self
                        .clock
                        .filter(|floor| !has_clock_gone_back(self.earlier, *floor))
                        .filter(|floor| !is_ahead_of_clock(highest, *floor, self.max_ttl));
                    plan.may_repeat |= floor.is_none();
                    plan.jumps |= floor.is_some();
                    number.max(floor).max(self.earlier)
                }
            };
            plan.numbers.push(number.max(self.recorded));
        }
        Some(plan)
    }
}

impl Plan {
    /// The command that raises one master's counters and leaves a `note` for each. `floors` are
    /// that master's, and `is_bounded` says whether grants create them there.
    ///
    /// If tokens may repeat, no note is written, so that no client trusts the counter as intact.
    /// Returns `None` if there is nothing to write, since a proxy cannot route a script without keys.
    pub(super) fn raise(
        &self,
        keys: &Keys,
        note: Option<Note<'_>>,
        floors: Option<&Floors>,
        is_bounded: bool,
    ) -> Option<Cmd> {
        // A permanent counter stays so, since its floor would move other names.
        let floors = floors.filter(|_| (self.has_floor || is_bounded) && self.permanent == 0);

        match (note.filter(|_| !self.may_repeat), floors) {
            (Some(note), _) => {
                let text = match is_bounded {
                    true => StorageMark::Bounded.after(note.admission.as_bytes()),
                    false => note.admission.into(),
                };
                // A name that recurs keeps its note, so that it needs no intact master next time.
                let lasts = note.may_last && self.permanent == keys.len();
                Some(restore(keys, &self.numbers, &text, floors, !lasts))
            }
            (None, Some(floors)) => {
                let numbers = self.numbers.iter();
                let values = numbers.map(|number| number.map_or(0, Fence::number));
                let floors = keys.iter().map(|key| floors.of(key));
                Some(raise_keys(&Vec::from_iter(floors.zip(values))))
            }
            (None, None) => {
                let numbers = self.numbers.iter().enumerate();
                let known = numbers.filter_map(|(index, number)| Some((index, (*number)?)));
                let known = Vec::from_iter(known);
                (!known.is_empty()).then(|| spread(keys, &known, None))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clock is at 1,000, and a counter may lead it by 100.
    #[test]
    fn no_counter_is_restored_below_a_floor() {
        for (recorded, earlier, number, may_repeat) in [
            (900, 900, 1_000, false),
            (1_050, 0, 1_050, false),
            (2_000, 0, 2_000, true),
            (0, 1_050, 1_050, true),
        ] {
            let mut readings = Readings::new(1, 1);
            (readings.clock, readings.max_ttl) = (Fence::new(1_000), Duration::from_micros(100));
            (readings.recorded, readings.earlier) = (Fence::new(recorded), Fence::new(earlier));
            readings.record(0, &[Value::Nil], &[false]);
            let plan = readings.plan().unwrap();
            assert_eq!(
                (plan.numbers[0], plan.may_repeat),
                (Fence::new(number), may_repeat)
            );
            assert_eq!(plan.jumps, !may_repeat);
        }
    }

    /// Two of three masters may have lost data; only a note for the current admission clears one.
    #[test]
    fn a_noted_counter_is_as_good_as_one_that_was_never_lost() {
        let text = |text: &str| Value::BulkString(text.into());

        let check = |notes: [Value; 2], expected: Option<(u64, bool)>| {
            let mut readings = Readings::new(3, 1);
            for (master, note) in notes.iter().enumerate() {
                let intact =
                    readings.record_notes(master, std::slice::from_ref(note), "run 7", false, true);
                readings.record(master, &[text("5")], &intact);
            }
            readings.record(2, &[text("8")], &[true]);
            let plan = readings.plan().unwrap();
            let number = plan.numbers[0].map(Fence::number);
            let planned = number.map(|number| (number, plan.may_repeat));
            assert_eq!(planned, expected, "{notes:?}");
        };
        let (noted, earlier) = (text("run 7"), text("run 1"));
        check([noted.clone(), Value::Nil], Some((8, false)));
        check([noted.clone(), noted], Some((8, false)));
        check([earlier, Value::Nil], Some((8, true)));
    }

    #[test]
    fn a_master_is_noted_only_if_all_its_counters_are() {
        let note = Value::BulkString("run 7".into());
        let mut readings = Readings::new(2, 2);
        readings.record_notes(0, &[note.clone(), Value::Nil], "run 7", false, true);
        readings.record_notes(1, &[note.clone(), note], "run 7", false, true);
        assert_eq!(Vec::from_iter(readings.noted.iter()), [1]);
    }

    /// Any other user would take the expired counter for a new name.
    #[test]
    fn a_note_about_a_floor_counts_only_for_a_user_who_reads_floors() {
        let plain = Value::BulkString("run 7".into());
        let marked = Value::BulkString(StorageMark::Bounded.after(b"run 7"));

        for reads_floors in [false, true] {
            let notes = [plain.clone(), marked.clone()];
            let intact = Readings::new(1, 2).record_notes(0, &notes, "run 7", false, reads_floors);
            assert_eq!(intact, [true, reads_floors]);
        }
    }

    #[test]
    fn an_expired_counter_is_restored_from_its_floor() {
        let mut readings = Readings::new(1, 1);
        readings.record(0, &[Value::Nil, Value::BulkString("9".into())], &[true]);
        assert_eq!(readings.plan().unwrap().numbers, [Fence::new(9)]);
    }

    /// Another client would trust a note, and in bounded storage a counter would stay for ever.
    #[test]
    fn a_counter_that_may_repeat_is_raised_without_a_note() {
        let keys = Keys::One(b"a"[..].into());
        let seven = Fence::new(7).unwrap();

        let floors = Floors::default();
        let note = Note {
            admission: "run 7",
            may_last: true,
        };

        for (bounded, expected) in [
            (false, spread(&keys, &[(0, seven)], None)),
            (true, raise_keys(&[(floors.of(b"a"), 7)])),
        ] {
            let plan = Plan {
                numbers: vec![Some(seven)],
                has_floor: bounded,
                permanent: 0,
                may_repeat: true,
                jumps: false,
            };
            let raise = plan.raise(&keys, Some(note), Some(&floors), false).unwrap();
            assert!(raise.args_iter().eq(expected.args_iter()), "{bounded}");
        }
    }
}
