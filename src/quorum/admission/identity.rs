//! Decides whether a marker is about the running process, where a `run_id` cannot show that.
//!
//! A user who may not run `INFO` sees no `run_id`. But a server's scripts survive a flush, and not a
//! restart or a promotion. So such a client loads a script that nobody else has, and records its hash
//! beside the marker. If that script is gone, the marker is about an earlier process. If it is still
//! there, that proves the opposite only on a server that is known to lose its scripts.
//!
//! The client writes [`RunId::HIDDEN`] in its markers, and takes any other `run_id` for that of the
//! running process. The first client with `INFO` fills in the real one, which is better evidence: a
//! script survives a failover and back.

use super::{Marker, MarkerEditor, Observation, Rules, RunId, ServerTime};
use std::time::Duration;

/// The uptime has whole seconds, so a time derived from it can be this much later than the start.
pub(crate) const UPTIME_ERROR: Duration = Duration::from_secs(2);

/// A server process during one term as primary.
#[cfg(feature = "client")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) run_id: RunId,
    /// Its replication ID, if that replaced another. Otherwise the ID also changes harmlessly.
    pub(crate) lineage: Option<RunId>,
}

#[cfg(feature = "client")]
impl Process {
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        self.run_id == earlier.run_id && self.lineage.is_none_or(|id| Some(id) == earlier.lineage)
    }
}

/// What a server shows of its process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The `run_id` that it reports, if any.
    pub run_id: Option<RunId>,
    /// When it started, if it reports that.
    pub started: Option<ServerTime>,
    /// Whether the recorded script is still loaded; `None` without a record.
    pub has_recorded_script: Option<bool>,
    /// The script by which this client knew the master is gone.
    pub lacks_known_script: bool,
    /// Another process may have inherited the scripts, as on Redis 6.
    pub may_keep_scripts: bool,
}

impl Identity {
    /// Whether the `run_id` alone cannot judge the `stored` marker, or a new marker must renew the record.
    pub fn needs_script(&self, stored: Option<Marker>) -> bool {
        let is_foreign = |run_id| stored.is_some_and(|marker| marker.run_id != run_id);
        self.run_id.is_none_or(is_foreign)
    }

    /// Whether the next marker is to be written with a script's hash. A user with `INFO` only renews a
    /// record, which shows that others need it.
    pub fn needs_record(&self) -> bool {
        match self.has_recorded_script {
            Some(is_loaded) => !is_loaded,
            None => self.run_id.is_none(),
        }
    }

    /// Whether a script shows that an earlier process has ended.
    pub fn shows_a_restart(&self) -> bool {
        self.has_recorded_script == Some(false) || self.lacks_known_script
    }

    /// Whether this is the process on which this client has seen the membership `before`.
    pub fn is_process_of(&self, before: Marker) -> bool {
        match self.run_id {
            Some(run_id) if before.run_id != RunId::HIDDEN => run_id == before.run_id,
            _ => !self.lacks_known_script,
        }
    }
}

impl Observation {
    /// The marker with the server's own `run_id`, if it is valid and lacks that.
    pub fn completed_marker(&self) -> Option<Marker> {
        let run_id = self.identity.run_id.filter(|_| !self.lineage_changed)?;
        let marker = self.live_marker().filter(|it| it.run_id == RunId::HIDDEN)?;
        Some(Marker { run_id, ..marker })
    }
}

impl<R: Rules> MarkerEditor<R> {
    /// Takes the scripts into account. A marker of the running process lends it its `run_id`, and one
    /// of an earlier process is voided as by a failover.
    ///
    /// `membership` is the latest that this client has seen there.
    pub fn identify(&self, mut seen: Observation, membership: Option<Marker>) -> Observation {
        let Some(marker) = seen.marker else {
            return seen;
        };
        let identity = seen.identity;

        // A snapshot may be older than the record, and a new client then records the new process.
        let is_loaded = identity.has_recorded_script == Some(true);
        let is_handled = is_loaded && membership != Some(marker);
        let is_stale = R::RECORDED_SCRIPT && identity.has_recorded_script == Some(false)
            || R::KNOWN_SCRIPT && identity.lacks_known_script && !is_handled;

        let is_proved = is_loaded && !identity.may_keep_scripts;
        let is_own = identity.run_id.is_none()
            || marker.run_id == RunId::HIDDEN && (is_proved || self.predates(&seen, marker));
        if is_own && !is_stale {
            seen.server.run_id = marker.run_id;
        }
        seen.lineage_changed |= is_stale;
        seen
    }

    /// Whether nothing shows that this process took over after `marker` was written. A marker is dated
    /// back by at most one quarantine, or has no time at all.
    fn predates(&self, seen: &Observation, marker: Marker) -> bool {
        let since = marker.since.decoded(seen.server.time);
        let written_by = since.plus(self.config.quarantine());
        let is_older = |started| started <= written_by.plus(UPTIME_ERROR);
        (!marker.follows_a_loss() || seen.identity.started.is_some_and(is_older))
            && !seen.server.promoted
    }
}
