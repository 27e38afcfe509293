//! The ledger's scripts on an in-memory master. `master/commands/ledger.rs` has the format.

use super::scripts::{Call, one_based};
use super::store::{Answer, ErrorReply, Store, number_of};
use crate::master::commands::ledger::{Action, BYPASSED, ENDED, SINCE, entries};
use crate::quorum::{ServerTime, Token};
use redis::Value;
use std::time::Duration;

/// Runs `script` with its own part of `call`, as `ledger.lua` does. Also returns the keys whose
/// waiters are to be woken.
pub(super) fn record(
    store: &mut Store,
    call: &Call<'_>,
    action: Action,
    now: ServerTime,
    script: impl FnOnce(&mut Store, &Call<'_>) -> Answer,
) -> Result<(Value, Vec<Vec<u8>>), ErrorReply> {
    let ([keys @ .., ledger], [args @ .., count]) = (call.keys, call.args) else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };
    let call = Call { keys, args };
    let locks = &keys[..usize::try_from(number_of(count)?).unwrap_or(0)];
    let token = name_of(call.token());
    let is_shared = |token: &str| Token::from_text(token).is_shared();

    for (index, key) in locks.iter().enumerate().filter(|_| action == Action::Take) {
        let denies = |(other, deadline): &(String, ServerTime)| {
            *other != token && *deadline > now && !(is_shared(other) && is_shared(&token))
        };
        if read(store, ledger, key)?.iter().any(denies) {
            let denial = (locks.len() > 1).then(|| one_based(index));
            return Ok((denial.unwrap_or(Value::Nil), Vec::new()));
        }
    }

    let reply = script(store, &call)?;
    let changes_nothing = match (action, &reply) {
        (Action::Take, Value::Int(1..)) => locks.len() > 1,
        (Action::Take, reply) => *reply == Value::Nil,
        (Action::Keep, reply) => *reply != Value::Int(1),
        _ => false,
    };

    let mut freed = Vec::new();
    for key in locks.iter().filter(|_| !changes_nothing) {
        if action == Action::Drop && has_namesake(store, key, call.token()) {
            continue;
        }

        let mut holders = read(store, ledger, key)?;
        let own = holders.iter().position(|(other, _)| *other == token);
        let old = own.map(|index| holders.remove(index).1);

        if action != Action::Drop {
            let deadline = now.plus(Duration::from_millis(call.ttl_ms()?));
            let entry = (token.clone(), old.unwrap_or(deadline).max(deadline));
            match is_shared(&token) {
                true => holders.push(entry),
                false if action == Action::Take => holders = vec![entry],
                false => holders.insert(0, entry),
            }
        } else if old.is_some() && reply == Value::Int(0) {
            freed.push(key.clone());
        }
        write(store, ledger, key, &holders)?;
    }
    Ok((reply, freed))
}

/// As `unlist.lua`.
pub(super) fn unlist(store: &mut Store, call: &Call<'_>) -> Answer {
    let [token, ledger] = call.args else {
        return Err(ErrorReply::new("ERR too few arguments"));
    };

    for key in call.keys {
        let mut holders = read(store, ledger, key)?;
        if !has_namesake(store, key, token) {
            holders.retain(|(other, _)| *other != name_of(token));
            write(store, ledger, key, &holders)?;
        }
    }
    Ok(Value::Int(1))
}

/// As `bypass.lua`.
pub(super) fn bypass(store: &mut Store, call: &Call<'_>) -> Answer {
    let ledger = call.args.first().map(Vec::as_slice).unwrap_or_default();
    if store.field(ledger, SINCE.as_bytes())?.is_some() {
        store.set_field(ledger, BYPASSED.as_bytes(), b"1")?;
    }
    Ok(Value::Nil)
}

/// As `tend.lua`, with the whole ledger as one page.
pub(super) fn tend(store: &mut Store, call: &Call<'_>, now: ServerTime) -> Answer {
    let ledger = call.keys.first().map(Vec::as_slice).unwrap_or_default();
    if !call.args.is_empty() && store.delete_field(ledger, BYPASSED.as_bytes())? {
        store.delete_field(ledger, SINCE.as_bytes())?;
    }

    let micros = i64::try_from(now.as_millis() * 1_000).unwrap_or(i64::MAX);
    let stored = store.field(ledger, SINCE.as_bytes())?;
    let since = stored.map_or(Ok(micros), number_of)?.min(micros);
    let id = since.to_string().into_bytes();
    store.set_field(ledger, SINCE.as_bytes(), &id)?;

    for key in store.fields(ledger) {
        if ![SINCE, ENDED, BYPASSED].map(str::as_bytes).contains(&&*key) {
            let mut holders = read(store, ledger, &key)?;
            holders.retain(|(_, deadline)| *deadline > now);
            write(store, ledger, &key, &holders)?;
        }
    }

    let age = Value::Int((micros - since) / 1_000);
    Ok(Value::Array(vec![
        Value::BulkString(id),
        age,
        Value::Int(0),
    ]))
}

/// A token as the ledger has it.
fn name_of(token: &[u8]) -> String {
    String::from_utf8_lossy(token).replace(' ', "_")
}

/// Whether `key` holds another token with the same name as `token`.
fn has_namesake(store: &Store, key: &[u8], token: &[u8]) -> bool {
    let holder = store.get(key).ok().flatten();
    holder.is_some_and(|holder| holder != token && name_of(holder) == name_of(token))
}

fn read(store: &Store, ledger: &[u8], key: &[u8]) -> Result<Vec<(String, ServerTime)>, ErrorReply> {
    let text = String::from_utf8_lossy(store.field(ledger, key)?.unwrap_or_default());
    let owned = entries(&text).map(|(token, deadline)| (token.to_owned(), deadline));
    Ok(owned.collect())
}

fn write(
    store: &mut Store,
    ledger: &[u8],
    key: &[u8],
    holders: &[(String, ServerTime)],
) -> Result<(), ErrorReply> {
    let entry =
        |(token, deadline): &(String, ServerTime)| format!(" {token}:{}", deadline.as_millis());
    match holders {
        [] => store.delete_field(ledger, key).map(drop),
        _ => store.set_field(
            ledger,
            key,
            String::from_iter(holders.iter().map(entry)).as_bytes(),
        ),
    }
}
