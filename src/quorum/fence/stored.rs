//! A Rust model of the fencing scripts and the data that they store.
//!
//! Each function is one atomic step, like its Lua script in `master`.

use super::{Fence, FenceRules};

/// One resource's lock and fencing counter on one master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stored<T> {
    /// The owner token under the resource's key.
    pub holder: Option<T>,
    /// The fencing counter, if it exists.
    pub counter: Option<Fence>,
}

/// A master's answer to a raise, in the second round or in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Raised {
    /// Every counter was moved to its number by this raise.
    Raised,
    /// The caller does not hold the key on this master.
    NotOurs,
    /// A counter was already at or above the value.
    Passed,
}

impl<T: Clone + PartialEq> Stored<T> {
    /// Sets all keys and increments their counters, or changes nothing.
    ///
    /// Returns `None` if a key is held or a counter would overflow.
    pub fn grant(all: &mut [Self], token: &T) -> Option<Vec<Fence>> {
        if all.iter().any(|stored| stored.holder.is_some()) {
            return None;
        }
        let numbers: Vec<Fence> = all
            .iter()
            .map(|stored| Fence::after(stored.counter))
            .collect::<Option<_>>()?;
        for (stored, number) in all.iter_mut().zip(&numbers) {
            stored.holder = Some(token.clone());
            stored.counter = Some(*number);
        }
        Some(numbers)
    }

    /// The second round: raises the named resources' counters if each check allows it.
    ///
    /// `numbers` refers to resources by index in `all`; an index out of range gives `NotOurs`. All
    /// checks precede the first write, so a rejection changes nothing.
    pub fn raise<R: FenceRules>(all: &mut [Self], token: &T, numbers: &[(usize, Fence)]) -> Raised {
        let ours = |index: &usize| {
            all.get(*index)
                .is_some_and(|stored| !R::COMPARE_LOCK || stored.holder.as_ref() == Some(token))
        };
        if !numbers.iter().all(|(index, _)| ours(index)) {
            return Raised::NotOurs;
        }
        let below = |(index, number): &(usize, Fence)| all[*index].counter < Some(*number);
        if R::COMPARE_COUNTER && !numbers.iter().all(below) {
            return Raised::Passed;
        }
        Self::spread(all, numbers);
        Raised::Raised
    }

    /// The background raise: lifts every lower counter to its value, regardless of the holder.
    ///
    /// The result shows whether every counter was moved.
    pub fn spread(all: &mut [Self], numbers: &[(usize, Fence)]) -> Raised {
        let mut answer = Raised::Raised;
        for (index, number) in numbers {
            match all.get_mut(*index) {
                Some(stored) if stored.counter < Some(*number) => stored.counter = Some(*number),
                Some(_) | None => answer = Raised::Passed,
            }
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::super::AllFenceRules;
    use super::*;

    fn fence(number: u64) -> Fence {
        Fence::new(number).unwrap()
    }

    fn stored(holder: Option<char>, counter: u64) -> Stored<char> {
        Stored {
            holder,
            counter: Fence::new(counter),
        }
    }

    #[test]
    fn a_set_is_granted_whole_or_not_at_all() {
        let mut all = [stored(None, 0), stored(None, 8)];
        assert_eq!(
            Stored::grant(&mut all, &'a'),
            Some(vec![fence(1), fence(9)])
        );
        assert_eq!(all, [stored(Some('a'), 1), stored(Some('a'), 9)]);

        let before = [stored(None, 3), stored(Some('b'), 4)];
        let mut all = before.clone();
        assert_eq!(Stored::grant(&mut all, &'a'), None);
        assert_eq!(all, before);
    }

    #[test]
    fn a_counter_that_has_run_out_grants_nothing() {
        let before = [stored(None, 3), stored(None, Fence::LARGEST.number())];
        let mut all = before.clone();
        assert_eq!(Stored::grant(&mut all, &'a'), None);
        assert_eq!(all, before);
    }

    #[test]
    fn a_raise_makes_both_checks_before_it_writes() {
        let check = |second: Stored<char>, numbers: &[(usize, u64)], expected| {
            let before = [stored(Some('a'), 3), second];
            let mut all = before.clone();
            let numbers: Vec<_> = numbers.iter().map(|(at, n)| (*at, fence(*n))).collect();
            let answer = Stored::raise::<AllFenceRules>(&mut all, &'a', &numbers);
            assert_eq!(answer, expected);
            if answer == Raised::Raised {
                for (index, number) in numbers {
                    assert_eq!(all[index].counter, Some(number));
                }
            } else {
                assert_eq!(all, before, "a refusal changes nothing");
            }
        };
        check(stored(Some('a'), 4), &[(0, 5), (1, 5)], Raised::Raised);
        check(stored(Some('a'), 4), &[(1, 5)], Raised::Raised);
        check(stored(Some('b'), 4), &[(0, 5), (1, 5)], Raised::NotOurs);
        check(stored(None, 4), &[(0, 5), (1, 5)], Raised::NotOurs);
        check(stored(Some('a'), 5), &[(0, 5), (1, 5)], Raised::Passed);
        check(stored(Some('a'), 6), &[(0, 5), (1, 5)], Raised::Passed);
        check(stored(Some('a'), 0), &[(2, 5)], Raised::NotOurs);
    }

    #[test]
    fn the_background_raise_only_raises() {
        let mut all = [stored(Some('b'), 7), stored(None, 0)];
        let answer = Stored::spread(&mut all, &[(0, fence(5)), (1, fence(6)), (2, fence(9))]);
        assert_eq!(all, [stored(Some('b'), 7), stored(None, 6)]);
        assert_eq!(answer, Raised::Passed, "it did not move the first");
        let answer = Stored::spread(&mut all, &[(0, fence(8)), (1, fence(9))]);
        assert_eq!(answer, Raised::Raised);
        assert_eq!(Stored::spread(&mut all, &[(0, fence(8))]), Raised::Passed);
    }
}
