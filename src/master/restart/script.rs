//! Identifies a server's process by a loaded script, for users who may not run `INFO`.
//!
//! A server's scripts survive a flush, but not a restart or a promotion. So a client loads a script
//! that nobody else has, and records its hash beside the marker. If that script is gone, the marker
//! is about an earlier process.
//!
//! Such a client writes [`RunId::HIDDEN`] in its markers, and takes any other `run_id` for that of the
//! running process. The first client with `INFO` fills in the real one, which is better evidence: a
//! script survives a failover and back, and on Redis 6.0 some restarts.

use super::cause::UPTIME_ERROR;
use super::snapshot::Snapshot;
use crate::master::ask;
use crate::quorum::{Marker, RunId, ServerTime};
use crate::sys::random;
use redis::Cmd;
use std::time::Duration;

/// What the scripts of a server show about its process.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptEvidence {
    /// The hash of a script that the running process has.
    pub(crate) loaded: Option<Vec<u8>>,
    /// Whether the recorded script is still loaded; `None` without a record.
    pub(crate) has_recorded: Option<bool>,
    /// The script by which this client knew the master is gone.
    pub(crate) lacks_known: bool,
}

impl ScriptEvidence {
    /// Whether a script shows that an earlier process has ended.
    pub(super) fn shows_a_restart(&self) -> bool {
        self.has_recorded == Some(false) || self.lacks_known
    }
}

/// Loads a script that no other process has.
pub(crate) fn load() -> Cmd {
    let text = format!("return 'quorumlock {}'", random::token().as_str());
    ask(&[b"SCRIPT", b"LOAD", text.as_bytes()])
}

impl Snapshot {
    /// Whether the `run_id` alone cannot judge the marker, or a new marker must renew the record.
    pub(crate) fn needs_script(&self) -> bool {
        let stored = self.observation().marker;
        let is_foreign = |run_id| stored.is_some_and(|marker| marker.run_id != run_id);
        self.report.run_id.is_none_or(is_foreign)
    }

    /// Takes the `script` into account. `remembered` is this client's latest membership.
    pub(crate) fn handle_script(
        &mut self,
        script: ScriptEvidence,
        remembered: Option<Marker>,
        quarantine: Duration,
    ) {
        if let Some(marker) = self.observation().marker {
            // A snapshot may be older than the record, and a new client then records the new process.
            let is_loaded = script.has_recorded == Some(true);
            let is_handled = is_loaded && remembered != Some(marker);
            let is_stale = script.has_recorded == Some(false) || script.lacks_known && !is_handled;

            let is_own = self.report.run_id.is_none()
                || marker.run_id == RunId::HIDDEN
                    && (is_loaded || self.predates(marker, quarantine));
            if is_own && !is_stale {
                self.report.facts.run_id = marker.run_id;
            }
            self.may_be_replaced = is_stale;
        }
        self.script = script;
    }

    /// Whether nothing shows that this process took over after `marker` was written. A marker is dated
    /// back by at most one `quarantine`, or has a code instead of a time.
    fn predates(&self, marker: Marker, quarantine: Duration) -> bool {
        let written_by = marker.since.plus(quarantine).plus(UPTIME_ERROR);
        let started = self.report.history.started;
        let is_older = marker.since <= ServerTime::LONG_AGO
            || started.is_some_and(|started| started <= written_by);
        is_older && !self.report.facts.promoted
    }

    /// The snapshot with the server's own `run_id` and lineage, if its valid marker lacks them.
    pub(crate) fn with_own_run_id(&self) -> Option<Self> {
        let run_id = self.report.run_id.filter(|_| self.refusal.is_none())?;
        let seen = self.observation();
        let marker = seen.live_marker().filter(|it| it.run_id == RunId::HIDDEN)?;

        let mut named = self.with_marker(Marker { run_id, ..marker });
        named.report.facts.run_id = run_id;
        (!seen.lineage_changed).then_some(named)
    }

    /// Whether this is the process on which this client has seen the membership `before`.
    pub(crate) fn is_process_of(&self, before: Marker) -> bool {
        match self.report.run_id {
            Some(run_id) if before.run_id != RunId::HIDDEN => run_id == before.run_id,
            _ => !self.script.lacks_known,
        }
    }

    /// The hash to record with this marker, unless the record is current or shows the marker stale.
    pub(crate) fn script_to_record(&self) -> Option<&[u8]> {
        let is_due = self.script.has_recorded != Some(true) && !self.may_be_replaced;
        self.script.loaded.as_deref().filter(|_| is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::tests::group;
    use super::*;

    /// Whether `snapshot` has the marker of its own process, once it has taken the `script` into account.
    fn is_own(mut snapshot: Snapshot, script: ScriptEvidence, remembered: Option<Marker>) -> bool {
        snapshot.handle_script(script, remembered, Duration::from_secs(60));
        let seen = snapshot.observation();
        seen.live_marker().is_some() && !seen.lineage_changed
    }

    #[test]
    fn without_info_a_missing_script_voids_the_marker_from_before_the_restart() {
        let (stored, earlier) = ("member - 5000 60000", "member - 0 60000");

        #[rustfmt::skip]
        let cases = [
            ("no restart",                       Some(true),  false, stored,  true),
            ("the recorded script is gone",      Some(false), false, stored,  false),
            ("a snapshot without the record",    None,        true,  stored,  false),
            ("the same, with a later marker",    None,        true,  earlier, false),
            ("a new client has made the record", Some(true),  true,  stored,  false),
            ("and has replaced the marker",      Some(true),  true,  earlier, true),
        ];
        for (case, has_recorded, lacks_known, remembered, expected) in cases {
            let mut snapshot = group("", &[stored]);
            snapshot.report.run_id = None;
            snapshot.report.facts.run_id = RunId::HIDDEN;

            let script = ScriptEvidence {
                loaded: None,
                has_recorded,
                lacks_known,
            };
            let remembered = Marker::parse(remembered.as_bytes()).ok();
            assert_eq!(is_own(snapshot, script, remembered), expected, "{case}");
        }
    }

    /// The marker is 100,000 s old.
    #[test]
    fn with_info_a_marker_without_a_run_id_needs_its_script_or_an_older_primary() {
        let promoted = "uptime_in_seconds:200000 second_repl_offset:7";
        for (lines, has_recorded, expected) in [
            ("uptime_in_seconds:10", Some(true), true),
            ("uptime_in_seconds:10", None, false),
            ("uptime_in_seconds:200000", None, true),
            ("uptime_in_seconds:200000", Some(false), false),
            (promoted, None, false),
        ] {
            let snapshot = group(lines, &["member - 900000000 60000"]);
            let script = ScriptEvidence {
                has_recorded,
                ..ScriptEvidence::default()
            };
            let case = format!("{lines} {has_recorded:?}");
            assert_eq!(is_own(snapshot, script, None), expected, "{case}");
        }
    }
}
