//! Rust equivalents of the scripts that use the floors of fencing counters.
//!
//! `master/commands/counters.rs` explains floors. Each `pub(super)` function mirrors one script, whose keys,
//! arguments and replies are documented in `master/commands/scripts.rs`.

use super::scripts::{Call, counter_overflow, one_based};
use super::store::{Answer, ErrorReply, Store, number_of};
use crate::quorum::Fence;
use redis::Value;

fn largest_token() -> i64 {
    i64::try_from(Fence::LARGEST.number()).unwrap_or(i64::MAX)
}

fn non_negative(store: &Store, key: &[u8]) -> Result<Option<i64>, ErrorReply> {
    match store.number(key)? {
        Some(..0) => Err(ErrorReply::not_a_number()),
        number => Ok(number),
    }
}

fn set(store: &mut Store, key: &[u8], number: i64, ttl_ms: Option<u64>) {
    store.set(key, number.to_string().as_bytes(), ttl_ms);
}

/// Sets a counter. Under a floor, it is not created and keeps its expiry.
fn set_counter(store: &mut Store, key: &[u8], number: i64, floored: bool) {
    match floored {
        true => store.overwrite(key, number.to_string().as_bytes()),
        false => set(store, key, number, None),
    }
}

/// `Script::AcquireFloored`. As in Lua, the key stays if its counter is invalid.
pub(super) fn acquire_one(store: &mut Store, call: &Call<'_>) -> Answer {
    match acquire(store, call) {
        Ok(Value::Array(mut tokens)) => Ok(tokens.pop().unwrap_or(Value::Nil)),
        Ok(_) => Ok(Value::Nil),
        Err(error) => {
            store.set(&call.keys[0], call.token(), Some(call.ttl_ms()?));
            Err(error)
        }
    }
}

/// `Script::AcquireAllFloored`. The keys are locks, then their counters, then their floors.
pub(super) fn acquire(store: &mut Store, call: &Call<'_>) -> Answer {
    let count = call.keys.len() / 3;
    let locks = &call.keys[..count];
    if let Some(index) = locks.iter().position(|key| store.has(key)) {
        return Ok(one_based(index));
    }

    let ttl = call.ttl_ms()?;
    let base = call.args.get(2).map_or(Ok(0), |base| number_of(base))?;
    let creates_floors = call.args.get(3).is_some_and(|flag| flag == b"1");
    let start = call.args.get(4).map_or(Ok(0), |start| number_of(start))?;

    let mut tokens = Vec::new();
    for (counter, floor_key) in call.keys[count..].iter().zip(&call.keys[2 * count..]) {
        let floor = non_negative(store, floor_key)?.or(creates_floors.then_some(0));
        let latest = non_negative(store, counter)?
            .max(floor)
            .unwrap_or(start)
            .max(base);
        if latest >= largest_token() {
            return Err(counter_overflow());
        }

        // Only a counter that has a floor may expire, and a permanent one stays so.
        let token = latest + 1;
        let expires = floor.is_some() && store.ms_left(counter) != -1;
        if expires {
            set(store, floor_key, token, None);
        }
        set(store, counter, token, expires.then_some(ttl));

        let bypasses_floor = floor.is_some() && !expires;
        tokens.push(Value::Int(if bypasses_floor { -token } else { token }));
    }

    for key in locks {
        store.set(key, call.token(), Some(ttl));
    }
    Ok(Value::Array(tokens))
}

pub(super) fn raise(store: &mut Store, call: &Call<'_>) -> Answer {
    let values = call.args.get(1..).unwrap_or_default();
    let (locks, storage) = call.keys.split_at(values.len().min(call.keys.len()));
    for key in locks {
        if store.get(key)? != Some(call.token()) {
            return Ok(Value::Int(0));
        }
    }

    for (index, (counter, value)) in storage.iter().zip(values).enumerate() {
        let current = match (store.number(counter)?, storage.get(values.len() + index)) {
            (None, Some(floor)) => store.number(floor)?,
            (current, _) => current,
        };
        if current >= Some(number_of(value)?) {
            return Ok(Value::Int(-1));
        }
    }

    let raises = Call {
        keys: storage,
        args: values,
    };
    spread(store, &raises).map(|_| Value::Int(1))
}

pub(super) fn spread(store: &mut Store, call: &Call<'_>) -> Answer {
    let mut result = 1;
    for (index, (counter, value)) in call.keys.iter().zip(call.args).enumerate() {
        let value = number_of(value)?;
        let mut floored = false;
        if let Some(key) = call.keys.get(call.args.len() + index)
            && let Some(floor) = store.number(key)?
        {
            floored = true;
            match floor >= value {
                true => result = -1,
                false => set(store, key, value, None),
            }
        }

        match store.number(counter)? >= Some(value) {
            true => result = -1,
            false => set_counter(store, counter, value, floored),
        }
    }
    Ok(Value::Int(result))
}

pub(super) fn restore(store: &mut Store, call: &Call<'_>) -> Answer {
    let Some([admission, ttl @ ..]) = call.args.get(call.keys.len() / 2..) else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };
    let ttl = ttl.first().map(|ttl| number_of(ttl)).transpose()?;
    // With a TTL, a missing key is created even for the value zero.
    let missing = if ttl.is_some() { -1 } else { 0 };
    for ((counter, _), value) in call.key_pairs().zip(call.args) {
        let value = number_of(value)?;
        if store.number(counter)?.unwrap_or(missing) < value {
            set(store, counter, value, None);
        }
    }
    for (_, note) in call.key_pairs() {
        store.set(note, admission, ttl.map(i64::unsigned_abs));
    }
    Ok(Value::Int(1))
}

/// `Script::Bound`: the migration to bounded storage, which moves counters into their floors.
pub(super) fn bound(store: &mut Store, call: &Call<'_>) -> Answer {
    for (counter, floor) in call.key_pairs() {
        let value = non_negative(store, counter).map(Option::unwrap_or_default);
        if let Some(value) = value.ok().filter(|value| *value < largest_token()) {
            if Some(value) > store.number(floor)? {
                set(store, floor, value, None);
            }
            if store.ms_left(counter) == -1 {
                store.expire_now(counter);
            }
        }
    }
    Ok(Value::Int(1))
}
