//! Distinguishes a held lock from a split vote.
//!
//! Denials alone prove no holder: three clients that each won one of three masters are each denied
//! by a quorum. Only the tokens on the masters show whether anyone won.
//!
//! A master that fails or times out may have any token, so it counts in favour of a holder. Suppose
//! that two of five masters have token X, and two have Y. If the fifth is free, the vote is split.
//! If it does not answer, X or Y may have three, and the lock counts as held.

use super::quorum_of;

/// What the tokens under one key amount to, from weakest to strongest evidence of a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occupancy {
    /// No token was found: the contenders have rolled back.
    Free,
    /// Not even the most common token can be on a quorum.
    Split(u64),
    /// The most common token is on a quorum only if the unread masters have it too.
    Possible(u64),
    /// One token is on a quorum, or so few masters could be read that their denials must suffice.
    Held,
}

impl Occupancy {
    /// Judges the `tokens` found (see [`stable_hash`](crate::quorum::stable_hash)) on a total of `masters`, of
    /// which `unread` did not answer.
    pub fn of(tokens: &[u64], unread: usize, masters: usize) -> Self {
        let with_count = |token: &u64| {
            (
                tokens.iter().filter(|other| *other == token).count(),
                *token,
            )
        };
        let (most, token) = tokens.iter().map(with_count).max().unwrap_or_default();

        if most.max(unread) >= quorum_of(masters) {
            Self::Held
        } else if most + unread >= quorum_of(masters) {
            Self::Possible(token)
        } else if most > 0 {
            Self::Split(token)
        } else {
            Self::Free
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_token_on_a_quorum_proves_a_holder() {
        assert_eq!(Occupancy::of(&[7, 7], 0, 3), Occupancy::Held);
        assert_eq!(Occupancy::of(&[7, 8], 0, 3), Occupancy::Split(8));
        assert_eq!(Occupancy::of(&[], 1, 3), Occupancy::Free);
        assert_eq!(Occupancy::of(&[7, 7, 8], 1, 5), Occupancy::Possible(7));
    }
}
