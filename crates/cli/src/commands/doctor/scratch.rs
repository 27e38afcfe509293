//! Short-lived scratch keys with random names.

use std::time::Duration;

use quorumlock::redis::Value;
use uuid::Uuid;

use crate::client::direct::{Connection, QueryResult, number, unreadable};

/// TTL in milliseconds, in case the process is killed before cleanup.
pub(super) const LIFETIME: &[u8] = b"10000";

/// The scratch keys of one run.
pub(super) struct Scratch {
    name: Vec<u8>,
}

impl Scratch {
    /// Keys start with the lock prefix and `--like`, so the same ACL patterns apply as to locks.
    pub(super) fn new(prefix: &[u8], like: &[u8]) -> Self {
        let random = Uuid::new_v4().simple().to_string();
        Scratch {
            name: [prefix, like, b"quorumlock-doctor-", random.as_bytes(), b"-"].concat(),
        }
    }

    pub(super) fn key(&self, index: usize) -> Vec<u8> {
        [&*self.name, index.to_string().as_bytes()].concat()
    }

    /// A further key. It differs from the others in many bytes, so that a weak hash spreads it too.
    pub(super) fn random_key(&self) -> Vec<u8> {
        [&*self.name, Uuid::new_v4().simple().to_string().as_bytes()].concat()
    }

    /// Writes this master's key and returns whether that succeeded.
    pub(super) async fn write(&self, conn: &mut Connection, index: usize) -> bool {
        let words: [&[u8]; 5] = [b"SET", &self.key(index), b"-", b"PX", LIFETIME];
        conn.query(&words).await.is_ok()
    }

    /// Writes this master's key, waits for `replicas`, and returns how many have confirmed it.
    /// Returns `None` if the server refuses the write.
    pub(super) async fn confirm(
        &self,
        conn: &mut Connection,
        index: usize,
        replicas: usize,
        timeout: Duration,
    ) -> Option<QueryResult<usize>> {
        let key = self.key(index);
        let (replicas, timeout) = (replicas.to_string(), timeout.as_millis().to_string());
        let commands: [Vec<&[u8]>; 2] = [
            vec![b"SET", &key, b"-", b"PX", LIFETIME],
            vec![b"WAIT", replicas.as_bytes(), timeout.as_bytes()],
        ];
        let count = |reply: Value| number(&reply)?.try_into().ok();
        let waited = match conn.pipeline(&commands).await.as_deref() {
            Ok([Ok(_), waited]) => waited.clone(),
            Ok(_) => return None,
            Err(error) => Err(error.clone()),
        };
        Some(waited.and_then(|reply| count(reply).ok_or_else(unreadable)))
    }

    /// Returns the other entries whose keys are visible on this connection.
    pub(super) async fn seen_through(
        &self,
        conn: &mut Connection,
        index: usize,
        all: usize,
    ) -> Vec<usize> {
        let mut seen = Vec::new();
        for other in (0..all).filter(|other| *other != index) {
            if let Ok(Value::BulkString(_)) = conn.query(&[b"GET", &self.key(other)]).await {
                seen.push(other);
            }
        }
        seen
    }

    pub(super) async fn remove(&self, conn: &mut Connection, index: usize) {
        remove(conn, &self.key(index)).await;
    }
}

/// Removes a scratch key, if possible without DEL, which can prolong a quarantine (see
/// `collect::may_delete`). If both commands are denied, the key expires.
pub(super) async fn remove(conn: &mut Connection, key: &[u8]) {
    if conn.query(&[b"PEXPIRE", key, b"0"]).await.is_err() {
        drop(conn.query(&[b"DEL", key]).await);
    }
}
