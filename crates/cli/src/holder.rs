//! The identity of a lock's holder: the `--label` option and the JSON form.

use std::time::UNIX_EPOCH;

use quorumlock::quorum::MAX_LABEL_BYTES;
use quorumlock::{BadInput, DisabledFeature, Holder, Redlock};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::render;

/// Rejects an oversized label before connecting.
pub(crate) fn check_label(label: Option<&str>) -> Result<(), Failure> {
    if label.is_some_and(|label| label.len() > MAX_LABEL_BYTES) {
        return Err(Failure::bad_input(BadInput::LabelTooLong.to_string()));
    }
    Ok(())
}

/// Says why a `--label` was not recorded. Call it on a closed handle, which has all replies.
pub(crate) fn warn_if_unrecorded(redlock: &Redlock) {
    let feature = DisabledFeature::HolderIdentity;
    if redlock.disabled_features().contains(&feature) {
        render::complain(&feature.to_string());
    }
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
