//! The Rust equivalent of `queue.lua`; `master/commands/queue.rs` explains the queue.

use super::super::channel;
use super::scripts::Call;
use super::store::{Answer, ErrorReply, Store};
use crate::master::commands::queue::ROOM;
use redis::Value;

/// A waiter's ID, and when it arrived and was last renewed.
type Entry<'a> = (&'a str, u64, u64);

/// Runs the script at `now`, in the server's milliseconds.
pub(super) fn update(
    store: &mut Store,
    call: &Call<'_>,
    now: u64,
    published: &mut Vec<(Vec<u8>, Vec<u8>)>,
) -> Answer {
    let number = |index| number_at(call, index);
    let ([key], [id, turn_prefix, ..], Some(lease), Some(limit), waited) =
        (call.keys, call.args, number(2), number(3), number(4))
    else {
        return Err(ErrorReply::new("ERR invalid arguments"));
    };
    let id = &*String::from_utf8_lossy(id);
    let text = String::from_utf8_lossy(store.get(key)?.unwrap_or_default()).into_owned();
    let mut stored = Vec::from_iter(text.split(' ').filter_map(parse));
    let is_live = |(_, _, renewed): &Entry<'_>| now.abs_diff(*renewed) < lease;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);

    // Behind a live first in line, a waiter renews only its own entry, and leaves expired ones. If
    // there is no room for it, it writes nothing.
    let is_behind = (stored.first()).is_some_and(|first| first.0 != id && is_live(first));
    if let Some(waited) = waited.filter(|_| is_behind) {
        if let Some((_, _, renewed)) = stored.iter_mut().find(|(other, ..)| *other == id) {
            *renewed = now;
            store.set(key, format(&stored).as_bytes(), Some(lease));
            return Ok(Value::Int(1));
        }

        let is_older = |(_, arrived, _): &Entry<'_>| arrived.saturating_add(waited) <= now;
        let is_full = stored.len() >= limit && stored.iter().all(is_live);
        if is_full && stored.last().is_some_and(is_older) {
            return Ok(Value::Int(1));
        }
    }

    // Drop expired entries. A newcomer goes behind the first in line and those who have waited longer.
    let mut queue = Vec::new();
    let mut place = None;
    let mut insert_at = 0;
    let mut since = None;
    for entry @ (other, arrived, _) in stored {
        if other == id {
            place = Some(queue.len());
            since = Some(arrived);
        } else if is_live(&entry) {
            queue.push(entry);
            if queue.len() == 1
                || waited.is_some_and(|waited| arrived.saturating_add(waited) <= now)
            {
                insert_at = queue.len();
            }
        }
    }

    // Without `waited`, the caller leaves, and all that remain count as ahead of it.
    let place = waited.map_or(queue.len(), |_| place.unwrap_or(insert_at));
    if let Some(waited) = waited {
        queue.insert(
            place,
            (id, since.unwrap_or(now.saturating_sub(waited)), now),
        );
    }
    queue.truncate(limit);

    let Some((first, ..)) = queue.first() else {
        store.delete(key);
        return Ok(Value::Int(0));
    };
    store.set(key, format(&queue).as_bytes(), Some(lease));

    // Wake a new first in line. The caller adds the channel's prefix to what is published.
    let turn_prefix = turn_prefix
        .strip_prefix(&*channel(b""))
        .unwrap_or(turn_prefix);
    if *first != id && text.split(':').next() != Some(first) {
        published.push(([turn_prefix, first.as_bytes()].concat(), id.into()));
    }

    // Wake those behind it that can share the lock, which the length of their ID shows.
    let room = number(5).and_then(|room| usize::try_from(room).ok());
    let same_kind = queue
        .iter()
        .take_while(|(other, ..)| other.len() == id.len());
    for (other, ..) in same_kind.take(room.unwrap_or(0)).skip(1) {
        published.push(([turn_prefix, other.as_bytes()].concat(), ROOM.into()));
    }

    Ok(Value::Int(i64::from(place > 0)))
}

fn number_at(call: &Call<'_>, index: usize) -> Option<u64> {
    str::from_utf8(call.args.get(index)?).ok()?.parse().ok()
}

fn format(queue: &[Entry<'_>]) -> String {
    let text = |(id, arrived, renewed): &Entry<'_>| format!("{id}:{arrived}:{renewed}");
    Vec::from_iter(queue.iter().map(text)).join(" ")
}

fn parse(entry: &str) -> Option<Entry<'_>> {
    let (id, times) = entry.split_once(':')?;
    let (arrived, renewed) = times.split_once(':')?;
    Some((id, arrived.parse().ok()?, renewed.parse().ok()?))
}
