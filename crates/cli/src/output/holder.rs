//! Describes a lock's holder.

use std::time::UNIX_EPOCH;

use quorumlock::Holder;
use serde_json::{Value, json};

/// `{host, pid, since_ms, label}`.
pub(crate) fn to_json(holder: &Holder) -> Value {
    let since = holder
        .since()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    json!({"host": holder.host(), "pid": holder.pid(), "since_ms": since.as_millis(), "label": holder.label()})
}

/// Describes the holders of a shared lock, which have no records.
pub(crate) fn readers(count: usize) -> String {
    format!("{count} reader{}", if count == 1 { "" } else { "s" })
}
