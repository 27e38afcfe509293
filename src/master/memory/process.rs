//! An in-memory master's identity and clock, for restart detection.

use crate::quorum::{Moment, ServerFacts, ServerTime};
use crate::sys::clock::wall_clock;
use std::collections::BTreeSet;
use std::time::Duration;

/// The simulated server process, for restart detection.
pub(super) struct Process {
    /// The master's number and how often it has restarted, which make a unique `run_id`.
    id: (usize, u64),
    /// The start time.
    began: Moment,
    pub(super) allows_floors: bool,
    /// Its `maxmemory-policy`, if it has a memory limit.
    pub(super) eviction_policy: Option<&'static str>,
    /// The hashes of the scripts that were loaded, or run as traces.
    pub(super) scripts: BTreeSet<Vec<u8>>,
}

impl Process {
    pub(super) fn new(number: usize, began: Moment) -> Self {
        Self {
            id: (number, 0),
            began,
            allows_floors: true,
            eviction_policy: None,
            scripts: BTreeSet::new(),
        }
    }

    #[cfg(test)]
    pub(super) fn restart(&mut self, now: Moment) {
        self.id.1 += 1;
        self.began = now;
        self.scripts.clear();
    }

    /// Returns the script's hash.
    pub(super) fn load(&mut self, text: &[u8]) -> Vec<u8> {
        let hash = sha1_smol::Sha1::from(text)
            .digest()
            .to_string()
            .into_bytes();
        self.scripts.insert(hash.clone());
        hash
    }

    pub(super) fn facts(&self, now: Moment) -> ServerFacts {
        // As in Redis, it is a difference of whole seconds.
        let uptime = wall_clock(now)
            .as_secs()
            .saturating_sub(wall_clock(self.began).as_secs());
        let Ok(run_id) = format!("{:020x}{:020x}", self.id.0, self.id.1).parse() else {
            unreachable!("forty digits are a run_id");
        };
        ServerFacts {
            run_id,
            time: server_time(now),
            uptime: Duration::from_secs(uptime),
            promoted: false,
        }
    }
}

pub(super) fn server_time(now: Moment) -> ServerTime {
    ServerTime::from_millis(u64::try_from(wall_clock(now).as_millis()).unwrap_or(u64::MAX))
}
