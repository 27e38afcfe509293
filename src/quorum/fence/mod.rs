//! Fencing tokens: how they are issued, and how a resource rejects stale ones.
//!
//! Each master keeps a counter per resource, which a grant increments. The token is the highest
//! counter in the granting quorum. A second round *raises* the lower counters of that quorum to it,
//! and a background raise, or *spread*, then does the same on the other masters. It goes on
//! after the release, and `close` waits for it.
//!
//! The Lua scripts are in `master`. [`Stored`] models them for the model checker.
//!
//! Invariants:
//! 1. A [`Fence`] is between 1 and [`Fence::LARGEST`], so it is exact as a double in Lua,
//!    JavaScript and JSON.
//! 2. No token is issued before a quorum of masters stores it.

#[cfg(feature = "client")]
pub(crate) mod jump;
mod repair;
mod restore;
mod round;
mod rules;
mod stored;

pub use repair::{CopyStage, RepairStep};
pub use restore::{CounterReading, Restoration, RestoreStep};
pub use round::FencedRound;
pub use rules::{AllFenceRules, FenceRules};
pub use stored::{Raised, Stored};

use std::fmt;

/// A fencing token: a number that increases with every fenced acquisition of a resource.
///
/// Values may be skipped, but never repeat as long as the masters keep their counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fence(u64);

impl Fence {
    /// A resource's first token.
    pub const FIRST: Self = Self(1);

    /// The largest token, 2^53 − 1.
    ///
    /// Lua numbers are doubles, which are exact up to this value. A million acquisitions per second
    /// would reach it in 285 years, so only a manually raised counter gets close.
    pub const LARGEST: Self = Self((1 << 53) - 1);

    /// Wraps a number; `None` for zero and above [`LARGEST`](Self::LARGEST).
    pub const fn new(number: u64) -> Option<Self> {
        if number >= 1 && number <= Self::LARGEST.0 {
            Some(Self(number))
        } else {
            None
        }
    }

    /// Returns the counter's next value, or `None` on overflow.
    ///
    /// Pass `None` for a counter that does not exist yet.
    pub const fn after(counter: Option<Self>) -> Option<Self> {
        match counter {
            None => Some(Self::FIRST),
            Some(Self(number)) => Self::new(number + 1),
        }
    }

    /// The plain number.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl From<Fence> for u64 {
    fn from(fence: Fence) -> Self {
        fence.0
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The resource rejected a fencing token because it has seen a newer holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stale {
    /// The highest fencing token that the resource has seen.
    pub seen: Fence,
}

impl fmt::Display for Stale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the resource has already seen token {}, which is not older than this one",
            self.seen
        )
    }
}

impl std::error::Error for Stale {}

/// Checks a holder's fencing token and owner token against the pair last accepted, `seen`.
///
/// A higher fencing token passes. An equal one passes only with the same owner token, so two
/// holders that were issued the same value after a data loss cannot interleave.
///
/// # Errors
/// [`Stale`] in every other case.
pub fn check_fence<T: PartialEq>(
    seen: Option<(Fence, &T)>,
    offered: (Fence, &T),
) -> Result<(), Stale> {
    match seen {
        Some((number, token))
            if offered.0 < number || (offered.0 == number && offered.1 != token) =>
        {
            Err(Stale { seen: number })
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Token;
    use super::*;

    fn fence(number: u64) -> Fence {
        Fence::new(number).unwrap()
    }

    #[test]
    fn a_fence_is_exact_in_a_double() {
        assert_eq!(Fence::new(0), None);
        assert_eq!(Fence::new(1), Some(Fence::FIRST));
        assert_eq!(Fence::new(1 << 53), None);
        assert_eq!(Fence::new((1 << 53) - 1), Some(Fence::LARGEST));
        assert_eq!(fence(42).to_string(), "42");
        assert!(fence(9) < fence(10));
    }

    #[test]
    fn counting_starts_at_one_and_stops_at_the_largest() {
        assert_eq!(Fence::after(None), Some(Fence::FIRST));
        assert_eq!(Fence::after(Some(fence(7))), Some(fence(8)));
        assert_eq!(Fence::after(Some(Fence::LARGEST)), None);
    }

    /// Checks every combination against the definition.
    #[test]
    fn a_resource_compares_the_pair() {
        let (a, b) = (Token::from_text("a"), Token::from_text("b"));
        let shown = |number: u64, token| (fence(number), token);
        for number in 1..=5 {
            assert_eq!(check_fence(None, shown(number, &a)), Ok(()));
            for seen in 1..=5 {
                for (before, now) in [(&a, &a), (&a, &b), (&b, &a)] {
                    let passes = number > seen || (number == seen && before == now);
                    let expected = if passes {
                        Ok(())
                    } else {
                        Err(Stale { seen: fence(seen) })
                    };
                    let verdict = check_fence(Some(shown(seen, before)), shown(number, now));
                    assert_eq!(verdict, expected, "{seen} seen, {number} shown");
                }
            }
        }
        assert!(Stale { seen: fence(9) }.to_string().contains('9'));
    }
}
