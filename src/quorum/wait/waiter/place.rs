//! Chooses the masters on which a handle queues for a lock.
//!
//! All handles share the queue on the key's *home*: its first usable master in an order that the key
//! decides. A [slow](Slowness) home would set the pace of every hand-over, so a handle for which it is slow also
//! queues on the next masters, and follows the first of them that is not.
//!
//! Invariants:
//! 1. Every handle joins the home queue, and the first there makes its attempt whatever its other
//!    queues say. So queues that disagree on the order cannot block each other.
//! 2. A handle that is far from a quorum cannot tell which master the others follow. It queues on all
//!    candidates, so that they do not overtake it.
//! 3. Handles that have not noticed an erratic home queue only there.
//!    So a handle that has noticed gives them a head start, unless it is first in both of its queues.

use super::Position;
use crate::quorum::{Members, Slowness, probe_master, quorum_of};

/// Where a handle queues for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueMasters {
    /// The master whose queue every handle joins.
    pub(crate) home: usize,
    /// The master whose answer says where the handle stands.
    pub(crate) followed: usize,
    /// All masters on which the handle queues.
    pub(crate) all: Members,
    /// The home is not followed because it is erratic (invariant 3).
    pub(crate) doubts_home: bool,
}

impl QueueMasters {
    pub(crate) fn choose(
        key: &[u8],
        usable: Members,
        masters: usize,
        slowness: Slowness,
    ) -> Option<Self> {
        let quorum = quorum_of(masters);
        let home = probe_master(key, usable, masters)?;
        let order = (home..masters)
            .chain(0..home)
            .filter(|master| usable.contains(*master));

        // At most `masters - quorum` are slow, so one of this many is not.
        let candidates = || order.clone().take(masters + 1 - quorum);
        let followed = candidates()
            .find(|master| !slowness.slow.contains(*master))
            .unwrap_or(home);

        // A distant handle cannot tell which master the others follow (invariant 2).
        let all = match slowness.is_quorum_distant {
            true => candidates().collect(),
            false => Members::from_iter([home, followed]),
        };
        Some(Self {
            home,
            followed,
            all,
            doubts_home: followed != home && slowness.erratic.contains(home),
        })
    }
}

impl Position {
    /// Where a handle stands, given its positions on the followed master and on a slow home.
    pub(crate) fn of_both(followed: Self, at_home: Self, doubts_home: bool) -> Self {
        match (followed, at_home) {
            (Self::First, Self::First) => Self::First,
            (Self::First, _) | (_, Self::First) if doubts_home => Self::Contested,
            (_, Self::First) => Self::First,
            _ => followed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The followed master and all that are joined, counted from the key's home.
    fn choose(millis: &[u64]) -> (usize, Vec<usize>) {
        let all = Members::from_iter(0..millis.len());
        let key = (0_u8..).find(|key| probe_master(&[*key], all, millis.len()) == Some(0));
        let slowness = Slowness::of_round_trips(millis);
        let chosen = QueueMasters::choose(&[key.unwrap()], all, millis.len(), slowness).unwrap();
        (chosen.followed, chosen.all.iter().collect())
    }

    #[test]
    fn a_near_home_is_the_only_queue() {
        assert_eq!(choose(&[4, 1, 80]), (0, vec![0]));
        assert_eq!(choose(&[80]), (0, vec![0]));
    }

    #[test]
    fn a_slow_home_is_joined_but_not_followed() {
        assert_eq!(choose(&[80, 1, 1]), (1, vec![0, 1]));
        assert_eq!(choose(&[80, 80, 1, 1, 1]), (2, vec![0, 2]));
    }

    #[test]
    fn only_an_erratic_home_makes_a_turn_contested() {
        use Position::{Behind, Contested, First, Unknown};
        for (followed, at_home) in [(First, Behind(0)), (First, Unknown), (Behind(1), First)] {
            assert_eq!(Position::of_both(followed, at_home, true), Contested);
            assert_eq!(Position::of_both(followed, at_home, false), First);
        }
        assert_eq!(Position::of_both(First, First, true), First);
        assert_eq!(Position::of_both(Behind(1), Behind(0), true), Behind(1));
    }

    #[test]
    fn a_distant_handle_joins_every_queue_that_others_may_follow() {
        assert_eq!(choose(&[1, 80, 80]), (0, vec![0, 1]));
        assert_eq!(choose(&[80; 5]), (0, vec![0, 1, 2]));
    }
}
