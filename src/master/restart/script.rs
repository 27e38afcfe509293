//! The script that identifies a server's process, for users who may not run `INFO`.
//!
//! `quorum/admission/identity.rs` has the rules.

use super::snapshot::Snapshot;
use crate::master::ask;
use crate::quorum::{Identity, Marker, MarkerEditor};
use crate::sys::random;
use redis::Cmd;
use sha1_smol::Sha1;

/// What becomes of a server's scripts when another process takes over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ScriptCache {
    /// Redis 7 and later, and Valkey, lose them all.
    Lost,
    /// Redis 6 sends `SCRIPT LOAD` to its replicas and its AOF, but not an `EVAL` that writes nothing.
    /// Once it has had a replica, its snapshots have all scripts.
    Replicated,
    #[default]
    Unknown,
}

impl ScriptCache {
    /// `version` is that of Redis or Valkey itself.
    pub(crate) fn of(version: Option<(u32, u32)>) -> Self {
        match version {
            Some((7.., _)) => Self::Lost,
            Some((6, _)) => Self::Replicated,
            _ => Self::Unknown,
        }
    }

    /// A command that loads a script which no other process has, and its hash.
    ///
    /// Later versions evict the scripts of `EVAL`. Servers ignore the case of a hash, so capitals
    /// record that it was loaded that way.
    pub(crate) fn load(self) -> (Cmd, Vec<u8>) {
        let text = format!("return 'quorumlock {}'", random::token().as_str());
        let hash = Sha1::from(&text).digest().to_string().into_bytes();
        match self {
            Self::Replicated => (
                ask(&[b"EVAL", text.as_bytes(), b"0"]),
                hash.to_ascii_uppercase(),
            ),
            Self::Lost | Self::Unknown => (ask(&[b"SCRIPT", b"LOAD", text.as_bytes()]), hash),
        }
    }

    /// Whether the script with this `hash` has certainly reached the server's replicas.
    pub(crate) fn has_replicated(self, hash: &[u8]) -> bool {
        self == Self::Replicated && hash.iter().any(u8::is_ascii_lowercase)
    }

    /// What a user without a `run_id` can miss.
    pub(crate) fn blind_spot(self) -> Option<&'static str> {
        match self {
            Self::Lost => None,
            Self::Replicated => Some(
                "Redis 6 keeps its scripts in snapshots once it has had a replica, so a restart from \
                 one, or a failover to a replica that has loaded one, can go unnoticed",
            ),
            Self::Unknown => Some(
                "a restart or failover is noticed only if it loses the server's data or its scripts",
            ),
        }
    }
}

/// What the scripts of a server show about its process.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptEvidence {
    /// The hash of a script that the running process has.
    pub(crate) loaded: Option<Vec<u8>>,
    /// Whether the recorded script is still loaded; `None` without a record.
    pub(crate) has_recorded: Option<bool>,
    /// The script by which this client knew the master is gone.
    pub(crate) lacks_known: bool,
    /// The recorded script is to be replaced, since the replicas have it too.
    pub(crate) is_replicated: bool,
    /// The server is not known to lose its scripts.
    pub(crate) may_outlive: bool,
}

impl Snapshot {
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            run_id: self.report.run_id,
            started: self.report.history.started,
            has_recorded_script: self.script.has_recorded,
            lacks_known_script: self.script.lacks_known,
            may_keep_scripts: self.script.may_outlive,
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
        let is_current = self.script.has_recorded == Some(true) && !self.script.is_replicated;
        let is_due = !is_current && !self.may_be_replaced;
        self.script.loaded.as_deref().filter(|_| is_due)
    }
}
