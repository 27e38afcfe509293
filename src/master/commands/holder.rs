//! The record that says who holds a lock: `TOKEN SINCE PID FENCE HOST LABEL`.
//!
//! Invariant: a record counts only if it names the lock's token, so a stale one is harmless.

use crate::master::{Key, Keys, Quoted, Script, ask, holder_record_of};
use crate::quorum::{Fence, MAX_LABEL_BYTES, Token};
use redis::Cmd;
use std::fmt;
use std::time::{Duration, SystemTime};

/// The limit of a DNS name.
const MAX_HOST_BYTES: usize = 255;
/// The end of the year 9999, which every platform's `SystemTime` can represent.
pub(crate) const MAX_DATE_MS: u64 = 253_402_300_799_999;

/// Who holds a lock, by the holder's own account; see [`Lock::label`](crate::Lock::label).
///
/// It displays as `pid 412 on web-1 ("backup") since 2026-03-01T02:00:00Z`, with the label escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    since_ms: u64,
    pid: u32,
    fence: Option<Fence>,
    host: String,
    label: String,
}

impl Holder {
    /// The host name, in printable ASCII.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The id of the process that acquired the lock.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// When it acquired the lock, by its own clock.
    pub fn since(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.since_ms)
    }

    /// Its label, or an empty string. This is another client's text: escape it before showing it.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Its fencing token, for a fenced lock on one resource.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// Describes this process, as the part of a record that follows the token.
    pub(crate) fn record(label: &str, fence: Option<Fence>, now: SystemTime) -> String {
        let unix_time = now
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let since = unix_time.as_millis();
        let pid = std::process::id();
        let fence = fence.map_or(0, Fence::number);
        format!("{since} {pid} {fence} {} {label}", host_name())
    }

    /// Returns `None` if the record is malformed or belongs to another token.
    pub(crate) fn parse(record: &[u8], token: &[u8]) -> Option<Self> {
        let fields = record.strip_prefix(token)?.strip_prefix(b" ")?;
        let mut fields = str::from_utf8(fields).ok()?.splitn(5, ' ');
        Some(Self {
            since_ms: fields
                .next()?
                .parse()
                .ok()
                .filter(|ms| *ms <= MAX_DATE_MS)?,
            pid: fields.next()?.parse().ok()?,
            fence: Fence::new(fields.next()?.parse().ok()?),
            host: printable(fields.next()?),
            label: fields
                .next()
                .filter(|label| label.len() <= MAX_LABEL_BYTES)?
                .to_owned(),
        })
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pid {} on {}", self.pid, self.host)?;
        if !self.label.is_empty() {
            write!(f, " ({})", Quoted(&self.label))?;
        }
        write!(
            f,
            " since {}",
            humantime::format_rfc3339_seconds(self.since())
        )
    }
}

/// A pseudo-key, whose release [`channel`](crate::master::channel) reports that the record was written or deleted.
pub(crate) fn changes_of(key: &[u8]) -> Key {
    [key, b"#holder"].concat().into()
}

/// Gives the records of `token` the expiry of its locks, or deletes them if the locks are gone.
/// A missing record is created only if `record` is given.
pub(crate) fn sync(keys: &Keys, token: &Token, record: Option<&str>) -> Cmd {
    let records = keys.iter().map(|key| holder_record_of(key));
    let mut cmd = Script::Holder.eval(keys.iter().cloned().chain(records));
    cmd.arg(token.as_str()).arg(record);
    cmd
}

/// Names a connection for `CLIENT LIST`. Its reply is not awaited, and a refusal is harmless.
pub(crate) fn set_client_name() -> Cmd {
    let name = format!("quorumlock:{}:{}", host_name(), std::process::id());
    let mut cmd = ask(&[b"CLIENT", b"SETNAME", name.as_bytes()]);
    cmd.set_no_response(true);
    cmd
}

#[cfg(unix)]
fn host_name() -> String {
    printable(&rustix::system::uname().nodename().to_string_lossy())
}

#[cfg(not(unix))]
fn host_name() -> String {
    printable(&std::env::var("COMPUTERNAME").unwrap_or_default())
}

fn printable(host: &str) -> String {
    let replace = |c: char| if c.is_ascii_graphic() { c } else { '?' };
    host.chars().take(MAX_HOST_BYTES).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_displayed_escaped() {
        let holder = Holder::parse("t 1000 7 0 w\x1b a \"b\"\n\u{202e}".as_bytes(), b"t").unwrap();
        assert_eq!(
            holder.to_string(),
            r#"pid 7 on w? ("a \"b\"\n\u{202e}") since 1970-01-01T00:00:01Z"#
        );
    }

    #[test]
    fn stale_and_malformed_records_are_ignored() {
        let long = format!("t 1 7 0 w {}", "x".repeat(MAX_LABEL_BYTES + 1));
        for record in [
            "u 1 7 0 w ",
            "t1 1 7 0 w ",
            "t 1 7 0",
            "t 253402300800000 7 0 w ",
            &long,
        ] {
            assert_eq!(Holder::parse(record.as_bytes(), b"t"), None, "{record}");
        }
    }
}
