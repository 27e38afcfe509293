//! Decides when a client looks for the successor of a primary that still serves it.
//!
//! A failover behind a plain URL moves the name to a promoted replica. If the old primary stays up,
//! its clients would keep their locks there for ever. All that it shows is the loss of a replica.
//! That is harmless as a rule, so it only makes the client resolve the name again.
//!
//! An idle client does not count. Its next grant waits for a count, and for the search that may follow.

use std::time::Duration;

/// The longest time between two counts. With the default TTL, a lock from the old primary then ends
/// well within the successor's quarantine.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// Keeps a tiny maximum TTL from causing a storm of connections.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

/// What a primary says about its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaCount {
    /// Those that are online, and have lately acknowledged.
    pub(crate) current: usize,
    /// It has a replication backlog, which outlasts its last replica.
    pub(crate) has_backlog: bool,
    /// Changes whenever a replica connects, and when a backlog begins or ends.
    pub(crate) fingerprint: u64,
}

/// One connection's memory of the replicas.
#[derive(Debug, Default)]
pub(crate) struct Succession {
    most: usize,
    latest: ReplicaCount,
}

impl Succession {
    /// Returns whether a replica may have been promoted. If the client `was_idle`, one may have come and
    /// gone unseen, and only the same `count` as before rules that out.
    pub(crate) fn calls_for_search(&mut self, count: Option<ReplicaCount>, was_idle: bool) -> bool {
        let Some(count) = count else {
            return was_idle;
        };
        let earlier = std::mem::replace(&mut self.latest, count);

        self.most = self.most.max(count.current).max(count.has_backlog.into());
        count.current < self.most || was_idle && count != earlier
    }

    pub(crate) fn has_seen_replica(&self) -> bool {
        self.most > 0
    }

    /// The time until the next count.
    pub(crate) fn interval(&self, max_ttl: Duration) -> Duration {
        match self.most {
            0 => MAX_INTERVAL,
            _ => (max_ttl / 6).clamp(MIN_INTERVAL, MAX_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_replica_calls_for_a_search() {
        for (counts, expected) in [
            ([(0, false), (0, false)], [false, false]),
            ([(1, true), (2, true)], [false, false]),
            ([(1, true), (0, false)], [false, true]),
            ([(2, true), (1, true)], [false, true]),
            ([(0, true), (1, true)], [true, false]),
        ] {
            let mut succession = Succession::default();
            let searches = counts.map(|(current, has_backlog)| {
                let count = ReplicaCount {
                    current,
                    has_backlog,
                    fingerprint: 0,
                };
                succession.calls_for_search(Some(count), false)
            });
            assert_eq!(searches, expected, "{counts:?}");
        }
    }

    #[test]
    fn after_idleness_only_the_same_replicas_spare_the_search() {
        let one_at = |fingerprint| {
            Some(ReplicaCount {
                current: 1,
                has_backlog: true,
                fingerprint,
            })
        };

        for (count, expected) in [(one_at(1), false), (one_at(2), true), (None, true)] {
            let mut succession = Succession::default();
            succession.calls_for_search(one_at(1), false);
            assert_eq!(
                succession.calls_for_search(count, true),
                expected,
                "{count:?}"
            );
        }
    }
}
