//! Samples the names of a master's keys, to find fencing counters and other services' prefixes.
//!
//! It reads no value, so it sees the keys of every prefix, whatever the user's ACL.

use quorumlock::__private::layout::{counter_of, repaired_lock_of};
use quorumlock::redis::from_redis_value;

use super::readings::KeySample;
use crate::client::direct::{Connection, QueryResult, unreadable};
use crate::sys::clock::Instant;

/// Each returns about 1,000 keys, in the order of their hashes, and so at random.
const MAX_CALLS: usize = 20;

/// Asks for no further keys once the `deadline` has passed.
pub(super) async fn take(
    conn: &mut Connection,
    prefix: &[u8],
    deadline: Instant,
) -> QueryResult<KeySample> {
    let counter_prefix = counter_of(&[]);
    let mut sample = KeySample::default();
    let mut cursor = b"0".to_vec();

    for _ in 0..MAX_CALLS {
        let reply = conn.query(&[b"SCAN", &cursor, b"COUNT", b"1000"]).await?;
        let keys: Vec<Vec<u8>>;
        (cursor, keys) = from_redis_value(reply).map_err(|_| unreadable())?;

        for key in &keys {
            sample.keys += 1;
            if key.starts_with(&counter_prefix) {
                sample.counters += 1;
                sample.counter_name_bytes += key.len() as u64;
            }
            if let Some(lock) = repaired_lock_of(key).filter(|lock| !lock.starts_with(prefix)) {
                sample.foreign_lock.get_or_insert_with(|| lock.to_vec());
            }
        }

        sample.is_complete = cursor == b"0";
        if sample.is_complete || deadline.has_passed() {
            break;
        }
    }
    Ok(sample)
}
