//! The script that identifies a server's process, for users who may not run `INFO`.
//!
//! `quorum/admission/identity.rs` has the rules.

use super::snapshot::Snapshot;
use crate::master::ask;
use crate::quorum::{Identity, Marker, MarkerEditor};
use crate::sys::random;
use redis::Cmd;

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

/// Loads a script that no other process has.
pub(crate) fn load() -> Cmd {
    let text = format!("return 'quorumlock {}'", random::token().as_str());
    ask(&[b"SCRIPT", b"LOAD", text.as_bytes()])
}

impl Snapshot {
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            run_id: self.report.run_id,
            started: self.report.history.started,
            has_recorded_script: self.script.has_recorded,
            lacks_known_script: self.script.lacks_known,
        }
    }

    /// Takes its `script` into account. `membership` is the latest that this client has seen.
    pub(crate) fn identify(&mut self, editor: MarkerEditor, membership: Option<Marker>) {
        // The recorded lineage stays evidence of its own.
        let mut seen = self.observation();
        seen.lineage_changed = false;

        let seen = editor.identify(seen, membership);
        self.report.facts.run_id = seen.server.run_id;
        self.may_be_replaced = seen.lineage_changed;
    }

    /// The snapshot with the server's own `run_id` and lineage, if its valid marker lacks them.
    pub(crate) fn with_own_run_id(&self) -> Option<Self> {
        let marker = self.observation().completed_marker()?;
        let mut named = self.with_marker(marker);
        named.report.facts.run_id = marker.run_id;
        self.refusal.is_none().then_some(named)
    }

    /// The hash to record with this marker, unless the record is current or shows the marker stale.
    pub(crate) fn script_to_record(&self) -> Option<&[u8]> {
        let is_due = self.script.has_recorded != Some(true) && !self.may_be_replaced;
        self.script.loaded.as_deref().filter(|_| is_due)
    }
}
