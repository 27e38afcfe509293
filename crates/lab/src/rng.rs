//! Seeded random numbers that are the same on every platform.
//!
//! The generator is xoshiro256++, seeded by `SplitMix64`. Range reduction is implemented here, so
//! that a dependency update cannot change a history.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use std::time::Duration;

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub(crate) struct SeededRng(Xoshiro256PlusPlus);

impl SeededRng {
    /// Creates a generator from a seed.
    pub(crate) fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// A uniformly distributed `u64`.
    pub(crate) fn any(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`; zero if that is zero.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        let wide = u128::from(self.any()) * u128::from(bound);
        u64::try_from(wide >> 64).unwrap_or(0)
    }

    /// Returns `true` with a probability of `per_mille` / 1000.
    pub(crate) fn happens(&mut self, per_mille: u32) -> bool {
        self.below(1_000) < u64::from(per_mille)
    }

    /// A duration from `least` to `most` inclusive, in steps of a microsecond.
    pub(crate) fn span(&mut self, least: Duration, most: Duration) -> Duration {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let range = micros(most).saturating_sub(micros(least));
        least + Duration::from_micros(self.below(range.saturating_add(1)))
    }

    /// Picks a random element.
    ///
    /// # Panics
    /// If `choices` is empty.
    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        let index = self.below(u64::try_from(choices.len()).unwrap_or(u64::MAX));
        choices[usize::try_from(index).unwrap_or(0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change here would change the history of every published seed.
    #[test]
    fn the_first_numbers_of_a_seed_are_these_for_ever() {
        let mut draws = SeededRng::new(1);
        let first: Vec<u64> = (0..3).map(|_| draws.any()).collect();
        assert_eq!(
            first,
            [
                14_971_601_782_005_023_387,
                13_781_649_495_232_077_965,
                1_847_458_086_238_483_744
            ]
        );
        assert_eq!(draws.below(10), SeededRng::new(1).clone_after(3).below(10));
    }

    impl SeededRng {
        fn clone_after(mut self, skipped: usize) -> Self {
            (0..skipped).for_each(|_| {
                self.any();
            });
            self
        }
    }
}
