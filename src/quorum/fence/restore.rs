//! Chooses the value to which a lost fencing counter is restored (R25).
//!
//! This runs only after the master's quarantine, when all attempts from before the data loss have
//! ended. Restoring earlier could miss a second round that is still in flight.
//!
//! Every issued token was stored on a quorum. Any N − quorum + 1 intact masters intersect that
//! quorum, so their maximum is at least that token.

use super::{Fence, RepairStep};

/// One master's counter for one resource, and whether it is intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterReading {
    /// Intact: the master never lost the counter, or it was restored since.
    Whole(Option<Fence>),
    /// Lost: the master lost its data, and the counter has not been restored.
    Forgot(Option<Fence>),
}

/// What to do with a lost counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// More answers are needed.
    Wait,
    /// Raising it to this value restores it; `None` if no token was ever issued.
    Raise(Option<Fence>),
    /// Too many masters lost data. Raise it to this highest surviving value, and either further to
    /// the clock, or report that tokens may repeat.
    MayRepeat(Option<Fence>),
}

/// Collects one resource's counters to restore the lost ones.
///
/// Calling order: [`new`](Self::new), [`handle_reading`](Self::handle_reading) as answers come,
/// [`step`](Self::step) after each. A master that has not replied is assumed to be intact.
#[derive(Clone, Debug)]
pub struct Restoration {
    readings: Vec<Option<CounterReading>>,
}

impl Restoration {
    /// Starts without readings, for this many masters.
    pub fn new(masters: usize) -> Self {
        Self {
            readings: vec![None; masters],
        }
    }

    /// A master's counter was read; a later reading replaces it.
    pub fn handle_reading(&mut self, master: usize, reading: CounterReading) {
        if let Some(index) = self.readings.get_mut(master) {
            *index = Some(reading);
        }
    }

    /// The next step, which is the same for every master that lost data.
    ///
    /// `MayRepeat` requires a quorum to have lost data, so that further replies cannot help.
    pub fn step(&self) -> RestoreStep {
        let masters = self.readings.len();

        let mut intact = 0;
        let mut lost = 0;
        let mut max_intact = None;
        let mut max_overall = None;
        for reading in self.readings.iter().flatten() {
            match *reading {
                CounterReading::Whole(counter) => {
                    intact += 1;
                    max_intact = max_intact.max(counter);
                    max_overall = max_overall.max(counter);
                }
                CounterReading::Forgot(counter) => {
                    lost += 1;
                    max_overall = max_overall.max(counter);
                }
            }
        }

        let meets_every_quorum = RepairStep::sources_needed(masters);
        if intact >= meets_every_quorum {
            RestoreStep::Raise(max_intact)
        } else if masters.saturating_sub(lost) >= meets_every_quorum {
            // The masters that have not replied may be intact.
            RestoreStep::Wait
        } else {
            RestoreStep::MayRepeat(max_overall)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::quorum_of;
    use CounterReading::{Forgot, Whole};
    use RestoreStep::{MayRepeat, Raise, Wait};

    /// Each reading is `(is_intact, counter)`, or `None` for a master that has not replied.
    fn check(readings: &[Option<(bool, u64)>], expected: RestoreStep) {
        let mut restoration = Restoration::new(readings.len());
        for (master, reading) in readings.iter().enumerate() {
            if let Some((is_intact, counter)) = reading {
                let counter = Fence::new(*counter);
                let reading = if *is_intact {
                    Whole(counter)
                } else {
                    Forgot(counter)
                };
                restoration.handle_reading(master, reading);
            }
        }
        assert_eq!(restoration.step(), expected, "{readings:?}");
    }

    fn some(counter: u64) -> Option<Fence> {
        Fence::new(counter)
    }

    const INTACT_5: Option<(bool, u64)> = Some((true, 5));
    const INTACT_7: Option<(bool, u64)> = Some((true, 7));
    const LOST_0: Option<(bool, u64)> = Some((false, 0));
    const LOST_9: Option<(bool, u64)> = Some((false, 9));

    #[test]
    fn a_lost_counter_is_raised_to_the_maximum_of_enough_intact_ones() {
        check(&[LOST_0, INTACT_5, INTACT_7], Raise(some(7)));
        check(&[LOST_0, INTACT_5, None], Wait);
        check(&[LOST_0, None, None], Wait);
        check(
            &[LOST_0, INTACT_5, INTACT_7, INTACT_5, None],
            Raise(some(7)),
        );
        check(&[LOST_0, LOST_9, INTACT_7, INTACT_5, None], Wait);
        check(
            &[LOST_0, LOST_9, INTACT_7, INTACT_5, INTACT_5],
            Raise(some(7)),
        );
    }

    #[test]
    fn a_resource_that_was_never_fenced_is_restored_to_nothing() {
        let none = Some((true, 0));
        check(&[LOST_0, none, none], Raise(None));
    }

    #[test]
    fn tokens_may_repeat_if_a_quorum_lost_its_counters() {
        check(&[LOST_0, LOST_9, INTACT_7], MayRepeat(some(9)));
        check(&[LOST_0, LOST_0, INTACT_7], MayRepeat(some(7)));
        check(&[LOST_0, LOST_9, None], MayRepeat(some(9)));
        check(&[LOST_0], MayRepeat(None));
        check(&[LOST_0, LOST_0, LOST_9, None, None], MayRepeat(some(9)));
        check(&[LOST_0, LOST_0, None, None, None], Wait);
    }

    #[test]
    fn with_two_masters_the_other_one_is_enough() {
        check(&[LOST_0, INTACT_5], Raise(some(5)));
        check(&[LOST_0, LOST_9], MayRepeat(some(9)));
    }

    /// Otherwise fenced locks would stop while a dead master is being replaced.
    #[test]
    fn with_four_masters_two_intact_ones_are_enough() {
        check(&[LOST_0, INTACT_5, INTACT_7, None], Raise(some(7)));
    }

    /// For every quorum that stored a token and every minority that lost it, `Raise` covers the
    /// token.
    #[test]
    fn restored_counter_covers_every_number_stored_on_a_quorum() {
        let (mut raised, mut repeated) = (0, 0);
        for masters in 1..=6_usize {
            for holding in 0..1_u32 << masters {
                if (holding.count_ones() as usize) < quorum_of(masters) {
                    continue;
                }
                for lost in 1..1_u32 << masters {
                    for silent in 0..1_u32 << masters {
                        let mut restoration = Restoration::new(masters);
                        for master in (0..masters).filter(|m| silent & (1 << m) == 0) {
                            let has = |set: u32| set & (1 << master) != 0;
                            restoration.handle_reading(
                                master,
                                match (has(lost), has(holding)) {
                                    (true, _) => Forgot(None),
                                    (false, true) => Whole(some(8)),
                                    (false, false) => Whole(some(3)),
                                },
                            );
                        }
                        match restoration.step() {
                            Raise(counter) => {
                                raised += 1;
                                assert_eq!(counter, some(8), "{masters} {holding:b} {lost:b}");
                            }
                            MayRepeat(_) => repeated += 1,
                            Wait => {}
                        }
                    }
                }
            }
        }
        assert!(raised > 100 && repeated > 100, "{raised} {repeated}");
    }
}
