//! The shared lock's script on an in-memory master, implemented by [`Readers`].

use super::scripts::Call;
use super::store::{Answer, ErrorReply, Store};
use crate::quorum::{Readers, ServerTime};
use redis::Value;
use std::time::Duration;

/// Applies one operation, and calls `publish` with the key whose waiters are to be woken.
pub(super) fn change(
    store: &mut Store,
    call: &Call<'_>,
    now: ServerTime,
    mut publish: impl FnMut(&[u8]),
) -> Answer {
    // The list of waiting writers, and the key to publish for, are both optional.
    let ([key, writers @ ..], [token, _, operation, _, keys_to_wake @ ..]) = (call.keys, call.args)
    else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };

    let (denied, missing) = match operation.as_slice() {
        b"join" => (Value::Nil, Value::Nil),
        b"extend" => (Value::Int(0), Value::Int(-1)),
        _ => (Value::Int(0), Value::Int(0)),
    };

    // An exclusive holder denies the request, and so does a waiting writer.
    let is_list = |key: &Vec<u8>| {
        store
            .get(key)
            .ok()
            .flatten()
            .and_then(Readers::parse)
            .is_some()
    };
    let readers = store
        .get(key)?
        .map_or(Some(Readers::default()), Readers::parse);
    let Some(mut readers) = readers.filter(|_| !writers.iter().any(is_list)) else {
        return Ok(denied);
    };

    readers.expire(now);
    let was_full = readers.is_full();
    let until = now.plus(Duration::from_millis(call.ttl_ms()?));
    let token = &*String::from_utf8_lossy(token);
    let changed = match operation.as_slice() {
        b"join" => readers.join(token, until),
        b"extend" => readers.extend(&token, until),
        _ => readers.leave(&token),
    };
    if !changed {
        return Ok(missing);
    }

    let count = i64::try_from(readers.tokens().len()).unwrap_or(i64::MAX);
    let value = readers.to_string();
    let expiry = readers.expiry();
    // The key expires with its last reader.
    match expiry {
        Some(expiry) => store.set(
            key,
            value.as_bytes(),
            Some(expiry.as_millis() - now.as_millis()),
        ),
        None => drop(store.delete(key)),
    }

    // Waiters are woken when there is room again: for a reader, or for a writer.
    if was_full || expiry.is_none() {
        keys_to_wake.iter().for_each(|key| publish(key));
    }
    Ok(Value::Int(if operation == b"join" { -count } else { 1 }))
}
