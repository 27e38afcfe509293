//! Points in time in output.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

/// `2026-03-01T02:00:00Z`.
pub(crate) fn show(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

pub(crate) fn since_1970(time: SystemTime) -> Duration {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default()
}

pub(crate) fn unix_seconds(time: SystemTime) -> u64 {
    since_1970(time).as_secs()
}

/// A recorded period: `{start, date}`.
pub(crate) fn period(start: SystemTime) -> Value {
    json!({"start": unix_seconds(start), "date": show(start)})
}
