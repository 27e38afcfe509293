//! Stores and reads the [cause](QuarantineCause) of a quarantine. A failure only leaves it unknown.

use super::AdmissionDriver;
use crate::master::commands::parse;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{CAUSE_KEY, QuarantineCause, Script, ask};
use crate::quorum::{Marker, MarkerState, Observation, ServerTime};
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
            let reply = self.query_cause(master, b"GET", &[]).await;
            let record = reply.as_ref().and_then(parse::text).unwrap_or_default();
            let recorded = QuarantineCause::from_record(record, marker);
            snapshot.cause = Some(recorded.unwrap_or(QuarantineCause::evident(&snapshot, marker)));
        }
        snapshot
    }

    /// Adds the cause of a group's running quarantine to a reading that calls for another one.
    pub(super) async fn with_earlier_cause(&self, master: usize, mut old: Snapshot) -> Snapshot {
        let seen = old.observation();
        let is_replaced = old.is_group && seen.lineage_changed;
        let Some(marker) = self.running_quarantine(&seen).filter(|_| is_replaced) else {
            return old;
        };

        // A user with a narrower ACL than ours has recorded it under the prefix.
        let prefix = &self.engine.core.settings.prefix;
        for key in self.engine.group(master).record_keys(CAUSE_KEY, prefix) {
            if old.earlier_cause.is_none() && self.may_set(master, &key).await {
                let reply = self.engine.query(master, ask(&[b"GET", &key])).await.ok();
                let record = reply.as_ref().and_then(parse::text).unwrap_or_default();
                old.earlier_cause = QuarantineCause::from_record(record, marker);
            }
        }
        old
    }

    fn marker_in_quarantine(&self, snapshot: &Snapshot) -> Option<Marker> {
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
                && marker.since > ServerTime::LONG_AGO
                && marker.since.plus(period) > seen.server.time
        })
    }

    /// Asks without being refused: released ACLs lack newer keys, and operators alert on refusals.
    pub(super) async fn may_set(&self, master: usize, key: &[u8]) -> bool {
        let mut probe = Script::MaySet.eval(std::iter::empty::<&[u8]>());
        probe.arg(key);
        !matches!(self.engine.query(master, probe).await, Ok(Value::Int(0)))
    }

    /// Runs `command` on the first of the record's keys that the ACL allows.
    async fn query_cause(&self, master: usize, command: &[u8], rest: &[&[u8]]) -> Option<Value> {
        let prefix = &self.engine.core.settings.prefix;
        let keys = self.engine.group(master).record_keys(CAUSE_KEY, prefix);
        let is_forbidden = !self.may_set(master, &keys[0]).await;
        for key in &keys[usize::from(is_forbidden)..] {
            let command = ask(&[&[command, key], rest].concat());
            match self.engine.query(master, command).await {
                Err(fault) if fault.is_unsupported() => {}
                result => return result.ok(),
            }
        }
        None
    }
}
