//! Scans a master for fencing counters, floors and restoration notes; `counters.rs` explains them.

use super::parse;
use crate::master::{FENCING_PATTERN, FLOOR_PREFIX, Fault, Key, RECORD_KEYS, counter_of, note_of};
use crate::quorum::RESERVED_PREFIX;
use redis::{Cmd, Value};

/// Keys per `SCAN`. The script that handles them blocks the server for a few milliseconds.
const PAGE: u32 = 500;

/// Keys in a sample, which no script handles.
const SAMPLE: u32 = 10_000;

pub(crate) fn scan(cursor: u64, pattern: &str) -> Cmd {
    scan_among(PAGE, cursor, pattern)
}

fn scan_among(count: u32, cursor: u64, pattern: &str) -> Cmd {
    let mut scan = redis::cmd("SCAN");
    scan.arg(cursor).arg("MATCH").arg(pattern);
    scan.arg("COUNT").arg(count);
    scan
}

/// The next cursor and the keys in a reply to [`scan`].
pub(crate) fn scanned(reply: &Value) -> Result<(u64, Vec<Vec<u8>>), Fault> {
    redis::from_redis_value_ref(reply).map_err(|_| parse::unexpected("SCAN", reply))
}

/// One reply of a scan.
#[derive(Default)]
pub(crate) struct Page {
    /// Zero after the last page.
    pub(crate) cursor: u64,
    /// The lock keys that have a counter.
    pub(crate) locks: Vec<Key>,
    /// The restoration notes of single names.
    pub(crate) notes: Vec<Vec<u8>>,
    pub(crate) has_floors: bool,
}

impl Page {
    pub(crate) fn scan(cursor: u64) -> Cmd {
        scan(cursor, FENCING_PATTERN)
    }

    /// A large first page.
    pub(crate) fn sample() -> Cmd {
        scan_among(SAMPLE, 0, FENCING_PATTERN)
    }

    /// Parses the reply to [`scan`](Self::scan), and keeps the counters and notes under `prefix`.
    pub(crate) fn parse(reply: &Value, prefix: &[u8]) -> Result<Self, Fault> {
        let (cursor, keys) = scanned(reply)?;
        let mut page = Self {
            cursor,
            ..Self::default()
        };

        let counter_prefix = counter_of(&[]);
        let note_prefix = note_of(prefix);
        for key in keys {
            // The records of a single prefix have keys that look like notes.
            let is_record = RECORD_KEYS
                .iter()
                .any(|name| key.ends_with(name.as_bytes()));
            match key.strip_prefix(&*counter_prefix) {
                Some(lock) if lock.starts_with(prefix) && !lock.starts_with(RESERVED_PREFIX) => {
                    page.locks.push(lock.into())
                }
                Some(_) if key.starts_with(&note_prefix) && !is_record => page.notes.push(key),
                None if key.starts_with(FLOOR_PREFIX.as_bytes()) => page.has_floors = true,
                _ => {}
            }
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::{REPAIR_KEY, prefixed_record_of};

    fn last_page(keys: &[Vec<u8>]) -> Value {
        let keys = Value::Array(keys.iter().cloned().map(Value::BulkString).collect());
        Value::Array(vec![Value::BulkString("0".into()), keys])
    }

    /// Notes are deleted after a repair, which must spare the records that look like them.
    #[test]
    fn a_page_has_only_the_counters_and_notes_of_its_prefix() {
        let keys = [
            counter_of(b"app:a"),
            counter_of(b"other:a"),
            note_of(b"app:a"),
            note_of(b"other:a"),
            prefixed_record_of(REPAIR_KEY, b"app:"),
            REPAIR_KEY.into(),
        ];
        let reply = last_page(&keys);

        let page = Page::parse(&reply, b"app:").unwrap();
        assert_eq!(page.locks, [Key::from(&b"app:a"[..])]);
        assert_eq!(page.notes, [note_of(b"app:a")]);
        assert!(!page.has_floors);
        assert_eq!(Page::parse(&reply, b"").unwrap().locks.len(), 2);

        let floors = last_page(&[format!("{FLOOR_PREFIX}7").into()]);
        assert!(Page::parse(&floors, b"app:").unwrap().has_floors);
    }
}
