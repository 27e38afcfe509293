//! The in-memory master's commands, which behave as in Valkey 9.
//!
//! It supports those that the library sends, and a few for tests to inspect or corrupt keys.

use super::super::Script;
use super::super::{CAUSE_KEY, SCRIPT_KEY, channel};
use super::ledger;
use super::process::{Process, server_time};
use super::scripts::{Call, run, run_batch};
use super::store::{Answer, ErrorReply, Store, number_of};
use crate::master::restart::roll::TRACE_PREFIX;
use crate::quorum::{self, Moment};
use crate::sys::clock::wall_clock;
use redis::Value;

/// A published message: channel and payload.
pub(super) type Message = (Vec<u8>, Vec<u8>);

/// Executes a command and appends what it publishes to `messages`.
pub(super) fn answer(
    store: &mut Store,
    process: &mut Process,
    now: Moment,
    words: &[Vec<u8>],
    messages: &mut Vec<Message>,
) -> Answer {
    let name = words.first().map(|name| name.to_ascii_uppercase());
    match name.as_deref().unwrap_or_default() {
        b"PING" => Ok(Value::SimpleString("PONG".to_owned())),
        b"HELLO" => Ok(hello()),
        b"CLIENT" => Ok(Value::Okay),
        b"SCRIPT" => Ok(script(process, words)),
        b"INFO" => Ok(bulk(info(word(words, 1), process, now, store).into_bytes())),
        b"TIME" => Ok(time(now)),
        b"EVAL" if word(words, 1).starts_with(TRACE_PREFIX.as_bytes()) => {
            process.load(word(words, 1));
            Ok(time(now))
        }
        b"EVAL" => eval(store, words, process, now, messages),
        b"SCAN" => scan(store, words),
        b"PUBLISH" => {
            messages.push((word(words, 1).to_vec(), word(words, 2).to_vec()));
            // The caller counts the subscribers.
            Ok(Value::Int(0))
        }
        _ => on_keys(store, words).unwrap_or_else(|| {
            let name = String::from_utf8_lossy(word(words, 0)).into_owned();
            let name: String = name.chars().filter(|c| c.is_ascii_graphic()).collect();
            Err(ErrorReply::new(format!("ERR unknown command '{name}'")))
        }),
    }
}

/// Executes a plain keyspace command; `None` if it is unknown.
fn on_keys(store: &mut Store, words: &[Vec<u8>]) -> Option<Answer> {
    let key = word(words, 1);
    let keys = words.get(1..).unwrap_or_default();
    Some(match words.first()?.to_ascii_uppercase().as_slice() {
        b"GET" => store
            .get(key)
            .map(|value| value.map_or(Value::Nil, |value| bulk(value.to_vec()))),
        b"SET" => set(store, words),
        b"PTTL" => Ok(Value::Int(store.ms_left(key))),
        b"PEXPIRE" => {
            unsigned(words, 2).map(|ttl| Value::Int(i64::from(store.expire_in(key, ttl))))
        }
        b"DEL" => {
            let deleted = keys.iter().filter(|key| store.delete(key)).count();
            Ok(number(deleted))
        }
        b"EXISTS" => Ok(number(keys.iter().filter(|key| store.has(key)).count())),
        b"DELIFEQ" => store
            .get(key)
            .map(|value| value == Some(word(words, 2)))
            .map(|ours| Value::Int(i64::from(ours && store.delete(key)))),
        b"HGET" => (store.field(key, word(words, 2)))
            .map(|value| value.map_or(Value::Nil, |value| bulk(value.to_vec()))),
        b"HSET" => (store.set_field(key, word(words, 2), word(words, 3))).map(|()| Value::Int(1)),
        b"HDEL" => {
            (store.delete_field(key, word(words, 2))).map(|existed| Value::Int(existed.into()))
        }
        b"INCR" => store.increment(key).map(Value::Int),
        b"RPUSH" => store
            .append(key, keys.len().saturating_sub(1))
            .map(Value::Int),
        b"KEYS" if key == b"*" => Ok(Value::Array(
            store.keys().map(|key| bulk(key.to_vec())).collect(),
        )),
        b"FLUSHDB" | b"FLUSHALL" => {
            store.clear();
            Ok(Value::Okay)
        }
        _ => return None,
    })
}

/// `SCRIPT LOAD`, `EXISTS` and `FLUSH`.
fn script(process: &mut Process, words: &[Vec<u8>]) -> Value {
    match word(words, 1).to_ascii_uppercase().as_slice() {
        b"LOAD" => bulk(process.load(word(words, 2))),
        b"EXISTS" => {
            let exists = |hash| Value::Int(process.scripts.contains(hash).into());
            Value::Array(words.iter().skip(2).map(exists).collect())
        }
        b"FLUSH" => {
            process.scripts.clear();
            Value::Okay
        }
        _ => Value::Okay,
    }
}

/// `SET key value [NX] [PX ttl]`.
fn set(store: &mut Store, words: &[Vec<u8>]) -> Answer {
    let mut ttl = None;
    let mut only_if_absent = false;
    let mut index = 3;
    while let Some(option) = words.get(index) {
        match option.to_ascii_uppercase().as_slice() {
            b"NX" => only_if_absent = true,
            b"PX" => {
                index += 1;
                ttl = Some(unsigned(words, index)?);
            }
            _ => return Err(ErrorReply::new("ERR this SET knows only NX and PX")),
        }
        index += 1;
    }

    let key = word(words, 1);
    let value = word(words, 2);
    if ttl == Some(0) || words.len() < 3 {
        return Err(ErrorReply::new(
            "ERR SET needs a key, a value and no TTL of zero",
        ));
    }

    if only_if_absent && store.has(key) {
        return Ok(Value::Nil);
    }
    store.set(key, value, ttl);
    Ok(Value::Okay)
}

fn eval(
    store: &mut Store,
    words: &[Vec<u8>],
    process: &Process,
    now: Moment,
    messages: &mut Vec<Message>,
) -> Answer {
    let Some((script, form)) = Script::of(word(words, 1)) else {
        return Err(ErrorReply::new(
            "ERR an in-process master knows only quorumlock's own scripts",
        ));
    };

    // The simulation's stand-in for an ACL that forbids the optional keys, such as the floors.
    let is_required = [CAUSE_KEY, SCRIPT_KEY]
        .iter()
        .any(|key| word(words, 3).starts_with(key.as_bytes()));
    if script == Script::MaySet && !process.allows_floors && !is_required {
        return Ok(Value::Int(0));
    }

    let rest = words.get(3..).unwrap_or_default();
    let count = usize::try_from(number_of(word(words, 2))?).ok();
    let Some((keys, args)) = count.and_then(|count| rest.split_at_checked(count)) else {
        return Err(ErrorReply::new(
            "ERR more keys are announced than there are",
        ));
    };

    let mut published = Vec::new();
    let now = server_time(now);
    let mut run_one = |call: &Call<'_>| {
        let mut run =
            |store: &mut Store, call: &Call<'_>| run(store, script, call, now, &mut published);
        let Some(action) = form.action else {
            return run(store, call);
        };
        let (reply, freed) = ledger::record(store, call, action, now, run)?;
        published.extend(freed.into_iter().map(|key| (key, call.token().to_vec())));
        Ok(reply)
    };
    let answer = match form.is_batch {
        true => run_batch(&Call { keys, args }, run_one),
        false => run_one(&Call { keys, args }),
    };

    messages.extend(
        published
            .into_iter()
            .map(|(key, token)| (channel(&key), token)),
    );
    answer
}

/// `SCAN cursor MATCH prefix* COUNT count`. The cursor is a hash of the next key, so that every key
/// that exists throughout a scan is returned.
fn scan(store: &Store, words: &[Vec<u8>]) -> Answer {
    let Some(prefix) = word(words, 3).strip_suffix(b"*") else {
        return Err(ErrorReply::new(
            "ERR this SCAN needs MATCH prefix* and COUNT",
        ));
    };
    let cursor = unsigned(words, 1)?;
    let count = unsigned(words, 5)?;

    let hashed = store.keys().map(|key| (quorum::stable_hash(key) >> 1, key));
    let mut keys: Vec<_> = hashed.filter(|(hash, _)| *hash >= cursor).collect();
    keys.sort_unstable();

    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let next = keys.get(count).map_or(0, |(hash, _)| *hash);
    let page = keys.iter().take(count).map(|(_, key)| key);
    let found = page.filter(|key| key.starts_with(prefix));
    Ok(Value::Array(vec![
        bulk(next.to_string().into_bytes()),
        Value::Array(found.map(|key| bulk(key.to_vec())).collect()),
    ]))
}

fn hello() -> Value {
    let text = |text: &str| bulk(text.as_bytes().to_vec());
    let fields = [
        ("server", text("valkey")),
        ("version", text("9.0.0")),
        ("proto", Value::Int(3)),
        ("id", Value::Int(1)),
        ("mode", text("standalone")),
        ("role", text("master")),
    ];
    let field = |(name, value)| (text(name), value);
    Value::Map(fields.into_iter().map(field).collect())
}

fn info(section: &[u8], process: &Process, now: Moment, store: &Store) -> String {
    let server = process.facts(now);
    let run_id = server.run_id;
    let uptime = server.uptime.as_secs();
    let server = format!(
        "# Server\r\nvalkey_version:9.0.0\r\nrun_id:{run_id}\r\nuptime_in_seconds:{uptime}\r\n"
    );
    let replication = "# Replication\r\nrole:master\r\nsecond_repl_offset:-1\r\n";

    match section.to_ascii_lowercase().as_slice() {
        b"server" => server,
        b"replication" => replication.to_owned(),
        b"keyspace" => {
            let expiring = store.keys().filter(|key| store.ms_left(key) >= 0).count();
            let keys = store.keys().count();
            format!("# Keyspace\r\ndb0:keys={keys},expires={expiring},avg_ttl=0\r\n")
        }
        b"memory" => {
            let limit = process.eviction_policy.map_or(0, |_| 1 << 30);
            let policy = process.eviction_policy.unwrap_or("noeviction");
            format!(
                "# Memory\r\nused_memory:1000000\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n"
            )
        }
        b"stats" => format!("# Stats\r\nevicted_keys:{}\r\n", store.evictions),
        b"commandstats" => format!(
            "# Commandstats\r\ncmdstat_info:calls=1,\r\ncmdstat_del:calls={},\r\n\
             cmdstat_flushall:calls={},\r\n",
            u8::from(store.has_deleted),
            store.flushes
        ),
        _ => server + replication,
    }
}

/// The reply to `TIME`, derived from the clock that expires keys.
fn time(now: Moment) -> Value {
    let time = wall_clock(now);
    let text = |text: String| bulk(text.into_bytes());
    let seconds = text(time.as_secs().to_string());
    Value::Array(vec![seconds, text(time.subsec_micros().to_string())])
}

/// The argument at `index`, as a non-negative integer.
fn unsigned(words: &[Vec<u8>], index: usize) -> Result<u64, ErrorReply> {
    u64::try_from(number_of(word(words, index))?).map_err(|_| ErrorReply::not_a_number())
}

fn number(count: usize) -> Value {
    Value::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

fn bulk(bytes: Vec<u8>) -> Value {
    Value::BulkString(bytes)
}

fn word(words: &[Vec<u8>], index: usize) -> &[u8] {
    words.get(index).map(Vec::as_slice).unwrap_or_default()
}
