//! The only file that draws random numbers.
//!
//! Invariant: each owner token comes from the operating system at the moment of its use. Anything kept
//! in memory, whether a generator or bytes that were fetched ahead, repeats in a forked child and in
//! each copy of a virtual machine's snapshot.

use crate::quorum::Token;
use rand::TryRng;
use rand::rngs::SysRng;

/// Returns a new owner token with 122 random bits.
pub(crate) fn token() -> Token {
    #[cfg(test)]
    if let Some((high, low)) = super::simulated::draw().zip(super::simulated::draw()) {
        return Token::from_random_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
    }

    // `uuid` is only the fallback: with its feature `fast-rng`, which an application may enable, it
    // uses a generator in memory.
    let mut bytes = [0; 16];
    if SysRng.try_fill_bytes(&mut bytes).is_err() {
        bytes = uuid::Uuid::new_v4().into_bytes();
    }
    Token::from_random_bytes(bytes)
}

/// A uniformly random number, for jitter. Copies of a snapshot get the same ones, so no safety may depend on it.
#[expect(clippy::disallowed_methods, reason = "the one place that draws")]
pub(crate) fn draw() -> u64 {
    #[cfg(test)]
    if let Some(number) = super::simulated::draw() {
        return number;
    }
    // Forked workers inherit the generator's state, and must not retry in step.
    let process = u64::from(super::process::id()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    rand::Rng::next_u64(&mut rand::rng()) ^ process
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn no_token_comes_twice() {
        let drawn: BTreeSet<_> = (0..1_000).map(|_| super::token()).collect();
        assert_eq!(drawn.len(), 1_000);
    }
}
