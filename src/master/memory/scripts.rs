//! Rust equivalents of the Lua scripts, for the in-memory master.
//!
//! `master/commands/scripts.rs` documents their keys, arguments and replies.
//! Scripts are atomic because the store is locked while they run.

use super::super::Script;
use super::floors;
use super::store::{Answer, ErrorReply, Store, number_of};
use crate::master::commands::holder;
use crate::quorum::{Fence, Readers, ServerTime, Stored, Token};
use redis::Value;

/// A script's `KEYS` and `ARGV`.
pub(super) struct Call<'a> {
    pub(super) keys: &'a [Vec<u8>],
    pub(super) args: &'a [Vec<u8>],
}

impl Call<'_> {
    pub(super) fn token(&self) -> &[u8] {
        self.args.first().map(Vec::as_slice).unwrap_or_default()
    }

    /// The TTL in milliseconds, which follows the token.
    pub(super) fn ttl_ms(&self) -> Result<u64, ErrorReply> {
        let text = self.args.get(1).map(Vec::as_slice).unwrap_or_default();
        u64::try_from(number_of(text)?).map_err(|_| ErrorReply::not_a_number())
    }

    /// Pairs each key of the first half with its partner in the second, such as a lock with its counter.
    pub(super) fn key_pairs(&self) -> impl Iterator<Item = (&Vec<u8>, &Vec<u8>)> {
        let (keys, counters) = self.keys.split_at(self.keys.len() / 2);
        keys.iter().zip(counters)
    }
}

/// Runs a script and appends its release notifications to `published`.
pub(super) fn run(
    store: &mut Store,
    script: Script,
    call: &Call<'_>,
    now: ServerTime,
    published: &mut Vec<(Vec<u8>, Vec<u8>)>,
) -> Answer {
    let message = |key: &[u8]| (key.to_vec(), call.token().to_vec());
    match script {
        Script::Acquire => Ok(match acquire_all(store, call)? {
            Value::Int(0) => Value::Okay,
            _ => Value::Nil,
        }),
        Script::AcquireAll => acquire_all(store, call),
        Script::RecreateAll => recreate_all(store, call),
        Script::Delete => delete_all(store, call, |_| ()),
        Script::Release => delete_all(store, call, |key| published.push(message(key))),
        Script::DeleteAll => {
            let publishes = call.args.len() > 1;
            delete_all(store, call, |key| {
                if publishes {
                    published.push(message(key));
                }
            })
        }
        Script::Force => force(store, call),
        Script::Queue => super::queue::update(store, call, now.as_millis(), published),
        Script::Holder => sync_holder(store, call, |key| {
            published.push(message(&holder::changes_of(key)))
        }),
        Script::Extend | Script::ExtendAll => extend(store, call),
        Script::Readers => {
            super::readers::change(store, call, now, |key| published.push(message(key)))
        }
        Script::Period => period(store, call, now),
        Script::Existing => {
            let existing = (call.keys.iter().enumerate()).filter(|(_, key)| store.has(key));
            Ok(Value::Array(
                existing.map(|(index, _)| one_based(index)).collect(),
            ))
        }
        Script::AcquireFenced => acquire_one_fenced(store, call),
        Script::AcquireAllFenced => acquire_fenced(store, call),
        Script::AcquireFloored => floors::acquire_one(store, call),
        Script::AcquireAllFloored => floors::acquire(store, call),
        Script::Raise => floors::raise(store, call),
        Script::Spread => floors::spread(store, call),
        Script::Restore => floors::restore(store, call),
        Script::Bound => floors::bound(store, call),
        Script::Swap => swap(store, call),
        Script::Touch => touch(store, call),
        Script::Preflight => Ok(Value::Int(0)),
        Script::Tend => super::ledger::tend(store, call, now),
        Script::Bypass => super::ledger::bypass(store, call),
        Script::Unlist => super::ledger::unlist(store, call),
        Script::Heartbeat => Err(ErrorReply::new(
            "ERR no redis-py client can reach this master",
        )),
        Script::MaySet | Script::MayList | Script::MayScan | Script::Relist => Ok(Value::Int(1)),
        Script::MayAttend => Ok(Value::Int(2)),
        Script::Time => Ok(Value::Array(
            [now.as_millis() / 1_000, now.as_millis() % 1_000 * 1_000]
                .map(|part| Value::BulkString(part.to_string().into()))
                .into(),
        )),
    }
}

/// Runs each call of a batch; see `master/commands/merge.rs`.
pub(super) fn run_batch(batch: &Call<'_>, mut run: impl FnMut(&Call<'_>) -> Answer) -> Answer {
    let [args @ .., own_keys, own_args, count] = batch.args else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };
    let size = |text: &[u8]| number_of(text).map(|it| usize::try_from(it).unwrap_or(0));
    let (own_keys, own_args, count) = (size(own_keys)?, size(own_args)?, size(count)?);

    let result = |index: usize| {
        let of_call =
            |all: &[Vec<u8>], own| [&all[index * own..][..own], &all[count * own..]].concat();
        let call = Call {
            keys: &of_call(batch.keys, own_keys),
            args: &of_call(args, own_args),
        };
        run(&call).unwrap_or_else(ErrorReply::into_value)
    };
    Ok(Value::Array((0..count).map(result).collect()))
}

fn force(store: &mut Store, call: &Call<'_>) -> Answer {
    let [key] = call.keys else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };
    let Some(value) = store.get(key)?.map(<[u8]>::to_vec) else {
        return Ok(Value::Nil);
    };

    let ttl = store.ms_left(key);
    if ttl < 0 || !(Token::is_generated(&value) || Readers::parse(&value).is_some()) {
        return Ok(Value::Int(0));
    }

    if !call.args.is_empty() {
        store.delete(key);
    }
    Ok(Value::Array(vec![
        Value::BulkString(value),
        Value::Int(ttl),
    ]))
}

/// Unlike the script, this accepts any future period, so that tests can choose the date.
fn period(store: &mut Store, call: &Call<'_>, now: ServerTime) -> Answer {
    let ([key], [start, _, lowest, action @ ..]) = (call.keys, call.args) else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };
    if store.number(key)? >= Some(number_of(lowest)?) {
        return Ok(Value::Int(1));
    }

    let stored = store.get(key)?.map(<[u8]>::to_vec);
    match action.first().map(Vec::as_slice) {
        Some(b"write") => store.set(key, start, None),
        Some(b"watch") if stored.is_none() => {
            store.set(key, format!("-{}", now.as_millis()).as_bytes(), None);
        }
        _ => {}
    }
    Ok(Value::BulkString(stored.unwrap_or_default()))
}

/// The reply for a conflicting key: its one-based index.
pub(super) fn one_based(index: usize) -> Value {
    Value::Int(i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1))
}

fn acquire_all(store: &mut Store, call: &Call<'_>) -> Answer {
    if let Some(index) = call.keys.iter().position(|key| store.has(key)) {
        return Ok(one_based(index));
    }
    let ttl = call.ttl_ms()?;
    for key in call.keys {
        store.set(key, call.token(), Some(ttl));
    }
    Ok(Value::Int(0))
}

fn recreate_all(store: &mut Store, call: &Call<'_>) -> Answer {
    for (index, key) in call.keys.iter().enumerate() {
        if store.get(key)?.is_some_and(|value| value != call.token()) {
            return Ok(one_based(index));
        }
    }
    let ttl = call.ttl_ms()?;
    for key in call.keys {
        if store.has(key) {
            extend_expiry(store, key, ttl);
        } else {
            store.set(key, call.token(), Some(ttl));
        }
    }
    Ok(Value::Int(0))
}

fn delete_all(store: &mut Store, call: &Call<'_>, mut on_delete: impl FnMut(&[u8])) -> Answer {
    let mut deleted = 0;
    let mut refused = None;
    for key in call.keys {
        match store.get(key) {
            Ok(value) if value == Some(call.token()) => {
                store.delete(key);
                deleted += 1;
                on_delete(key);
            }
            Ok(_) => {}
            Err(error) => refused = Some(error),
        }
    }
    match refused {
        Some(error) => Err(error),
        None => Ok(Value::Int(i64::from(deleted == call.keys.len()))),
    }
}

fn extend(store: &mut Store, call: &Call<'_>) -> Answer {
    let mut missing = false;
    for key in call.keys {
        match store.get(key)? {
            None => missing = true,
            Some(value) if value != call.token() => return Ok(Value::Int(0)),
            Some(_) => {}
        }
    }
    if missing {
        return Ok(Value::Int(-1));
    }
    let ttl = call.ttl_ms()?;
    for key in call.keys {
        extend_expiry(store, key, ttl);
    }
    Ok(Value::Int(1))
}

fn sync_holder(store: &mut Store, call: &Call<'_>, mut on_change: impl FnMut(&[u8])) -> Answer {
    let token_prefix = [call.token(), b" "].concat();
    let mut reply = Value::Int(1);
    for (key, record) in call.key_pairs() {
        let recorded = store
            .get(record)?
            .and_then(|text| text.strip_prefix(&*token_prefix))
            .map(<[u8]>::to_vec);
        let held = store.get(key)? == Some(call.token());
        let ttl = u64::try_from(store.ms_left(key))
            .ok()
            .filter(|ttl| held && *ttl > 0);

        // The record lives as long as the lock, and is created only from a given text.
        match (recorded, ttl, call.args.get(1)) {
            (Some(rest), Some(ttl), given) => {
                store.expire_in(record, ttl);
                if given.is_none() {
                    reply = Value::BulkString(rest);
                }
            }
            (Some(_), None, _) => {
                store.delete(record);
                on_change(key);
            }
            (None, Some(_), Some(rest)) => {
                store.set(record, &[&token_prefix[..], rest].concat(), ttl);
                on_change(key);
            }
            (None, ..) => {}
        }
    }
    Ok(reply)
}

/// Extends an expiry but never shortens it. A key without one gets one.
fn extend_expiry(store: &mut Store, key: &[u8], ttl_ms: u64) {
    let left = u64::try_from(store.ms_left(key));
    if left.is_ok_and(|left| left < ttl_ms) || left.is_err() {
        store.expire_in(key, ttl_ms);
    }
}

fn acquire_fenced(store: &mut Store, call: &Call<'_>) -> Answer {
    let taken = |(key, _): (&Vec<u8>, &Vec<u8>)| store.has(key);
    if let Some(index) = call.key_pairs().position(taken) {
        return Ok(one_based(index));
    }

    // All counters are checked before the first write.
    let mut resources = Vec::new();
    for (_, counter) in call.key_pairs() {
        let start = call.args.get(2).map_or(Ok(0), |start| number_of(start))?;
        let current = store.number(counter)?.unwrap_or(start);
        let counter = fence(current);
        if counter.is_none() && current != 0 {
            return Err(counter_overflow());
        }
        resources.push(Stored {
            holder: None,
            counter,
        });
    }

    let token = call.token().to_vec();
    let numbers = Stored::grant(&mut resources, &token).ok_or_else(counter_overflow)?;
    let ttl = call.ttl_ms()?;
    for ((key, counter), number) in call.key_pairs().zip(&numbers) {
        store.set(key, &token, Some(ttl));
        set_counter(store, counter, *number);
    }

    let number = |fence: &Fence| Value::Int(i64::try_from(fence.number()).unwrap_or(i64::MAX));
    Ok(Value::Array(numbers.iter().map(number).collect()))
}

/// As in Lua, the key is set first and stays if `INCR` fails.
fn acquire_one_fenced(store: &mut Store, call: &Call<'_>) -> Answer {
    let Some((key, counter)) = call.key_pairs().next() else {
        return Err(ErrorReply::new(
            "ERR a fenced key was to be taken without its counter",
        ));
    };
    if store.has(key) {
        return Ok(Value::Nil);
    }
    store.set(key, call.token(), Some(call.ttl_ms()?));
    if let Some(start) = call.args.get(2).filter(|_| !store.has(counter)) {
        store.set(counter, start, None);
    }
    store.increment(counter).map(Value::Int)
}

fn swap(store: &mut Store, call: &Call<'_>) -> Answer {
    let first = call.keys.first().map(Vec::as_slice).unwrap_or_default();
    let mut matches =
        !call.args.is_empty() && store.get(first)?.unwrap_or_default() == call.token();
    if let Some((last, expected)) = call.keys.last().zip(call.args.get(call.keys.len() + 1)) {
        matches &= store.get(last)?.unwrap_or_default() == expected;
    }

    let mut reply = vec![Value::Int(i64::from(matches))];
    for (index, key) in call.keys.iter().enumerate() {
        if matches && let Some(value) = call.args.get(index + 1) {
            store.set(key, value, None);
        }
        reply.push(Value::BulkString(
            store.get(key)?.unwrap_or_default().to_vec(),
        ));
    }
    Ok(Value::Array(reply))
}

fn touch(store: &mut Store, call: &Call<'_>) -> Answer {
    for key in call.keys {
        let value = store.get(key)?.unwrap_or(b"1").to_vec();
        store.set(key, &value, None);
    }
    Ok(Value::Okay)
}

fn fence(number: i64) -> Option<Fence> {
    u64::try_from(number).ok().and_then(Fence::new)
}

fn set_counter(store: &mut Store, counter: &[u8], number: Fence) {
    // `INCR` keeps an expiry.
    let text = number.number().to_string();
    match store.has(counter) {
        true => store.overwrite(counter, text.as_bytes()),
        false => store.set(counter, text.as_bytes(), None),
    }
}

pub(super) fn counter_overflow() -> ErrorReply {
    ErrorReply::new("ERR the fencing counter has run out")
}
