//! Stores and reads the [cause](QuarantineCause) of a quarantine. A failure only leaves it unknown.

use super::AdmissionDriver;
use crate::master::commands::parse;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{CAUSE_KEY, QuarantineCause, Script, ask};
use crate::quorum::{Marker, MarkerState, Observation};
use redis::Value;

impl AdmissionDriver {
    /// Tells other clients the cause in `new`, whose marker was just written.
    pub(super) async fn record_cause(&self, master: usize, new: &Snapshot) {
        if let Some(marker) = self.marker_in_quarantine(new)
            && let Some(cause) = new.cause
            && cause != QuarantineCause::evident(new, marker)
            && let Some(record) = cause.record(marker)
        {
            self.query_cause(master, b"SET", &[record.as_bytes()]).await;
        }
    }

    /// Adds the recorded cause to a reading that shows a quarantine.
    pub(crate) async fn with_cause(&self, master: usize, mut snapshot: Snapshot) -> Snapshot {
        if snapshot.cause.is_none()
            && let Some(marker) = self.marker_in_quarantine(&snapshot)
        {
            let recorded = self.recorded_cause(master, marker).await;
            snapshot.cause = Some(recorded.unwrap_or(QuarantineCause::evident(&snapshot, marker)));
        }
        snapshot
    }

    /// Adds the cause of a group's running quarantine to a reading that calls for another one.
    pub(super) async fn with_earlier_cause(&self, master: usize, mut old: Snapshot) -> Snapshot {
        let seen = old.observation();
        if let Some(marker) = self
            .running_quarantine(&seen)
            .filter(|_| seen.lineage_changed)
        {
            old.earlier_cause = self.recorded_cause(master, marker).await;
        }
        old
    }

    async fn recorded_cause(&self, master: usize, marker: Marker) -> Option<QuarantineCause> {
        let reply = self.query_cause(master, b"GET", &[]).await?;
        QuarantineCause::from_record(parse::text(&reply)?, marker)
    }

    pub(super) fn marker_in_quarantine(&self, snapshot: &Snapshot) -> Option<Marker> {
        let seen = snapshot.observation();
        self.running_quarantine(&seen)
            .filter(|_| !seen.lineage_changed)
    }

    /// The marker, if it is this process's and its quarantine has not ended.
    fn running_quarantine(&self, seen: &Observation) -> Option<Marker> {
        let period = self.engine.core.settings.markers.config().quarantine();
        seen.marker.filter(|marker| {
            marker.state == MarkerState::Member
                && marker.run_id == seen.server.run_id
                && marker.follows_a_loss()
                && marker.since.plus(period) > seen.server.time
        })
    }

    /// Asks without being refused: operators alert on refusals, and locks work without this key.
    pub(super) async fn may_set(&self, master: usize, key: &[u8]) -> bool {
        let mut probe = Script::MaySet.eval(std::iter::empty::<&[u8]>());
        probe.arg(key);
        !matches!(self.engine.query(master, probe).await, Ok(Value::Int(0)))
    }

    async fn query_cause(&self, master: usize, command: &[u8], rest: &[&[u8]]) -> Option<Value> {
        let key = self.engine.group(master).key(CAUSE_KEY);
        if !self.may_set(master, &key).await {
            return None;
        }
        let command = ask(&[&[command, &key], rest].concat());
        self.engine.query(master, command).await.ok()
    }
}
