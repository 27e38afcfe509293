//! Chooses the masters on which a handle queues for a lock.
//!
//! All handles share the queue on the key's *home*: its first usable master in an order that the key
//! decides. A slow home would set the pace of every hand-over, so a handle for which it is slow also
//! queues on the next masters, and follows the first of them that is not.
//!
//! Invariants:
//! 1. Every handle joins the home queue, and the first there makes its attempt whatever its other
//!    queues say. So queues that disagree on the order cannot block each other.
//! 2. A handle that is far from a quorum cannot tell which master the others follow. It queues on all
//!    candidates, so that they do not overtake it.

use crate::quorum::{Members, probe_master, quorum_of};
use std::time::Duration;

/// A round trip below this costs a hand-over little, and is common on a busy host.
const NEAR: Duration = Duration::from_millis(5);
const SAMPLES: usize = 8;

/// The shortest of a master's latest round trips, which a busy client does not inflate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    samples: [Duration; SAMPLES],
    count: usize,
}

impl Latency {
    pub(crate) fn handle_reply(&mut self, took: Duration) {
        self.samples[self.count % SAMPLES] = took;
        self.count = self.count.wrapping_add(1);
    }

    /// Zero before the first reply.
    pub(crate) fn shortest(&self) -> Duration {
        let samples = self.samples.iter().take(self.count);
        samples.min().copied().unwrap_or_default()
    }

    /// Zero before the first reply.
    pub(crate) fn latest(&self) -> Duration {
        self.samples[self.count.wrapping_sub(1) % SAMPLES]
    }
}

/// The round trip to the nearest quorum. `latencies` has the [shortest](Latency::shortest) to each master.
fn quorum_round(usable: Members, latencies: &[Duration]) -> Duration {
    let mut sorted = Vec::from_iter(usable.iter().map(|master| latencies[master]));
    sorted.sort_unstable();
    sorted.truncate(quorum_of(latencies.len()));
    sorted.pop().unwrap_or_default()
}

/// The `usable` masters that are much farther away than a quorum.
pub(crate) fn slow_masters(usable: Members, latencies: &[Duration]) -> Members {
    let limit = quorum_round(usable, latencies)
        .saturating_mul(2)
        .saturating_add(NEAR);
    usable
        .iter()
        .filter(|master| latencies[*master] > limit)
        .collect()
}

/// Where a handle queues for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueMasters {
    /// The master whose queue every handle joins.
    pub(crate) home: usize,
    /// The master whose answer says where the handle stands.
    pub(crate) followed: usize,
    /// All masters on which the handle queues.
    pub(crate) all: Members,
}

impl QueueMasters {
    /// `latencies` has the [shortest](Latency::shortest) round trip to each master.
    pub(crate) fn choose(key: &[u8], usable: Members, latencies: &[Duration]) -> Option<Self> {
        let masters = latencies.len();
        let quorum = quorum_of(masters);
        let home = probe_master(key, usable, masters)?;
        let order = (home..masters)
            .chain(0..home)
            .filter(|master| usable.contains(*master));

        // At most `masters - quorum` are slow, so one of this many is not.
        let candidates = || order.clone().take(masters + 1 - quorum);
        let slow = slow_masters(usable, latencies);
        let followed = candidates()
            .find(|master| !slow.contains(*master))
            .unwrap_or(home);

        // A distant handle cannot tell which master the others follow (invariant 2).
        let all = match quorum_round(usable, latencies) > NEAR {
            true => candidates().collect(),
            false => Members::from_iter([home, followed]),
        };
        Some(Self {
            home,
            followed,
            all,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The followed master and all that are joined, counted from the key's home.
    fn choose(millis: &[u64]) -> (usize, Vec<usize>) {
        let all = Members::from_iter(0..millis.len());
        let key = (0_u8..).find(|key| probe_master(&[*key], all, millis.len()) == Some(0));
        let latencies = Vec::from_iter(millis.iter().copied().map(Duration::from_millis));
        let chosen = QueueMasters::choose(&[key.unwrap()], all, &latencies).unwrap();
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
    fn a_distant_handle_joins_every_queue_that_others_may_follow() {
        assert_eq!(choose(&[1, 80, 80]), (0, vec![0, 1]));
        assert_eq!(choose(&[80; 5]), (0, vec![0, 1, 2]));
    }
}
