//! Finds out whether an address spreads keys over several shards, as a proxy can.
//!
//! Such a proxy sends a plain command to the shard of its key, but a whole script to the shard of
//! its first key. So a script misses keys that plain commands find.
//!
//! Invariant: a key counts only if a plain command finds it after the script has run. One that was
//! refused, evicted or has expired is therefore no evidence.

use std::iter::zip;

use quorumlock::redis::Value;

use super::readings::SpreadKeys;
use super::scratch::{LIFETIME, Scratch};
use crate::client::direct::{Connection, QueryResult};

/// Even with only two shards, this many keys all land on the same one only once in 8 million runs.
const KEY_COUNT: usize = 24;
const READ_ALL: &[u8] =
    b"local values={} for i,key in ipairs(KEYS) do values[i]=redis.call('GET',key) end return values";

/// Returns `None` unless a script has missed keys that exist.
pub(super) async fn find_spread_keys(
    conn: &mut Connection,
    scratch: &Scratch,
) -> Option<SpreadKeys> {
    let keys: Vec<Vec<u8>> = (0..KEY_COUNT).map(|_| scratch.random_key()).collect();
    let written = conn
        .query_each(&keys, b"SET", &[b"-", b"PX", LIFETIME])
        .await
        .ok()?;
    let spread = compare_reads(conn, &keys, &written).await;

    // DEL could prolong a quarantine. If this fails, the keys expire.
    drop(conn.query_each(&keys, b"PEXPIRE", &[b"0"]).await);
    spread
}

async fn compare_reads(
    conn: &mut Connection,
    keys: &[Vec<u8>],
    written: &[QueryResult<Value>],
) -> Option<SpreadKeys> {
    if written.iter().any(Result::is_err) {
        return None;
    }

    let count = keys.len().to_string();
    let mut script = vec![b"EVAL", READ_ALL, count.as_bytes()];
    script.extend(keys.iter().map(Vec::as_slice));
    let by_script = conn.query(&script).await.ok()?.into_sequence().ok()?;
    let by_command = conn.query_each(keys, b"GET", &[]).await.ok()?;

    let mut spread = SpreadKeys::default();
    for (in_script, plain) in zip(by_script, by_command) {
        if matches!(plain, Ok(Value::BulkString(_))) {
            spread.existing += 1;
            spread.missed += usize::from(matches!(in_script, Value::Nil | Value::Boolean(false)));
        }
    }
    (spread.missed > 0).then_some(spread)
}
