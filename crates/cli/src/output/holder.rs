//! Recognizes and describes a lock's holder.

use std::time::UNIX_EPOCH;

use quorumlock::Holder;
use serde_json::{Value, json};
use uuid::{Uuid, Variant};

/// Whether a value is a random UUID in 32 hexadecimal digits, as this library's tokens are.
pub(crate) fn is_own_token(value: &[u8]) -> bool {
    let is_random =
        |uuid: Uuid| uuid.get_version_num() == 4 && uuid.get_variant() == Variant::RFC4122;
    value.len() == 32 && Uuid::try_parse_ascii(value).is_ok_and(is_random)
}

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
