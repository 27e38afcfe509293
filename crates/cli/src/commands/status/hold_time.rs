//! Tracks hold times across `--watch` polls, since masters store only the expiry.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumlock::Verdict;

use super::Snapshot;
use crate::sys::clock::Instant;

/// A lock's observed hold time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HoldTime {
    pub(super) held_for: Duration,
    /// False if the lock predates the watch, which makes `held_for` a lower bound.
    pub(super) saw_begin: bool,
}

/// The holders seen in the previous poll.
#[derive(Debug, Default)]
pub(super) struct HoldTracker {
    /// False until the first poll.
    has_polled: bool,
    holders: BTreeMap<Vec<u8>, Holder>,
}

#[derive(Debug)]
struct Holder {
    token: Vec<u8>,
    first_seen: Instant,
    saw_begin: bool,
}

impl HoldTracker {
    /// Records the current holders and fills in their hold times.
    pub(super) fn update(&mut self, snapshots: &mut [Snapshot]) {
        let now = Instant::now();
        let mut holders = BTreeMap::new();
        for snapshot in snapshots {
            let verdict = snapshot.status.verdict();
            let known = self.holders.remove(&snapshot.resource);
            let holder = match (verdict, known) {
                (Verdict::Held { token, .. }, Some(known)) if known.token == token => known,
                (Verdict::Held { token, .. }, _) => Holder {
                    token,
                    first_seen: now,
                    saw_begin: self.has_polled,
                },
                // Inconclusive: keep the entry, and compare tokens in a later poll.
                (Verdict::Unknown | Verdict::Split, Some(known)) => {
                    holders.insert(snapshot.resource.clone(), known);
                    continue;
                }
                _ => continue,
            };
            snapshot.hold_time = Some(HoldTime {
                held_for: now.since(holder.first_seen),
                saw_begin: holder.saw_begin,
            });
            holders.insert(snapshot.resource.clone(), holder);
        }
        self.holders = holders;
        self.has_polled = true;
    }
}
