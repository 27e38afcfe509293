//! What `INFO` shows of a sole master's process.

use super::time::{TICK, server_time};
use quorumlock::quorum::{Marker, Observation, RunId, ServerFacts};
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Process {
    pub(super) id: u8,
    pub(super) started: u8,
    pub(super) was_flushed: bool,
    pub(super) has_replica: bool,
}

impl Process {
    /// What a client sees beside `marker` at the tick `now`.
    pub(super) fn observation(
        &self,
        marker: Option<Marker>,
        has_info: bool,
        now: u8,
    ) -> Observation {
        let mut facts = ServerFacts {
            run_id: RunId::HIDDEN,
            time: server_time(now),
            uptime: Duration::ZERO,
            promoted: false,
        };
        if has_info {
            facts.run_id = self.id.to_string().parse().expect("a run_id");
            facts.uptime = TICK * u32::from(now - self.started);
        }

        let mut seen = Observation::new(facts, marker);
        seen.identity.run_id = has_info.then_some(facts.run_id);
        seen.identity.started = has_info.then(|| server_time(self.started));
        seen.never_deleted = has_info && !self.was_flushed;
        seen.replicated = has_info && self.has_replica;
        seen
    }
}
