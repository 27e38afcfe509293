//! Confirmed writes: proof that a majority of the group follows this primary, and has its data.
//!
//! Two majorities share a node. So once a new primary has had a confirmation, the old one gets none,
//! and its locks end within the maximum TTL.

use super::Group;
use crate::master::{Fault, FaultKind, Script, ask, parse};
use redis::{Cmd, Value};
use std::time::Duration;

/// `WAIT` covers a connection's own writes, so after a read it would succeed on old acknowledgements.
/// Rewriting this key gives it a new write. `syncs.rs` explains its value.
const CONFIRM_KEY: &str = "quorumlock:confirm";

/// The commands that confirm everything before them on a connection.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    key: Vec<u8>,
    needed: u64,
    /// How long the server waits for its replicas, and serves nothing else on this connection.
    pub(crate) timeout: Duration,
}

impl Group {
    /// Whether replies count only with a confirmation.
    pub(crate) fn confirms(&self) -> bool {
        self.config.replicas > Some(0)
    }

    /// The confirmation for requests that time out after `timeout`. It gives up a little earlier,
    /// so that the error can name the replicas.
    pub(crate) fn confirmation(&self, timeout: Duration) -> Option<Confirmation> {
        let replicas = self.config.replicas.filter(|_| self.confirms())?;
        // With the primary, that is a majority of `replicas + 1`.
        Some(self.acknowledgement(replicas.div_ceil(2).into(), timeout / 4 * 3))
    }

    /// A confirmation by `needed` replicas, which waits for them for `timeout`.
    pub(crate) fn acknowledgement(&self, needed: u64, timeout: Duration) -> Confirmation {
        Confirmation {
            key: self.confirm_key(),
            needed,
            // Zero would wait for ever.
            timeout: timeout.max(Duration::from_millis(1)),
        }
    }

    pub(crate) fn confirm_key(&self) -> Vec<u8> {
        self.key(CONFIRM_KEY)
    }
}

impl Confirmation {
    pub(crate) fn commands(&self) -> [Cmd; 2] {
        let mut wait = redis::cmd("WAIT");
        let timeout = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        wait.arg(self.needed).arg(timeout);
        [Script::Touch.eval([&self.key].into_iter()), wait]
    }

    /// Removes the replies to [`commands`](Self::commands) from the end of `replies`, and verifies them.
    ///
    /// The fault is always `Unconfirmed`, even after an error reply. Passing on the server's own
    /// error would tell the caller that the earlier commands did not run.
    pub(crate) fn verify(&self, replies: &mut Vec<Value>) -> Result<(), Fault> {
        let mut pop = || parse::into_result(replies.pop());
        let (waited, written) = (pop(), pop());
        let (needed, timeout) = (self.needed, self.timeout);
        let detail = match written.and(waited) {
            Ok(Value::Int(count)) if u64::try_from(count).is_ok_and(|count| count >= needed) => {
                return Ok(());
            }
            Ok(Value::Int(count)) => format!(
                "{count} of the {needed} needed answered within {timeout:.0?}; they are down or \
                 slow, or follow another primary"
            ),
            Ok(other) => parse::unexpected("WAIT", &other).to_string(),
            Err(fault) => fault.in_cluster().to_string(),
        };
        Err(Fault::with_detail(FaultKind::Unconfirmed, detail))
    }

    /// The same commands without waiting, each with what it means if the server forbids or lacks it.
    pub(in crate::master) fn probes(&self) -> [(Cmd, String); 2] {
        let [write, _] = self.commands();
        let key = self.key.escape_ascii();
        [
            (write, format!("confirmed writes need the key {key}")),
            (
                ask(&[b"WAIT", b"0", b"1"]),
                "it refuses WAIT, which the URL parameter replicas needs; allow +wait".to_owned(),
            ),
        ]
    }
}
