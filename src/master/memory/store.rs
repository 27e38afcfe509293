//! The in-memory master's keyspace, with expiry.
//!
//! It reads no clock; [`Store::advance`] sets the time.

use crate::quorum::Moment;
use redis::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The reply to a command.
pub(super) type Answer = Result<Value, ErrorReply>;

/// An error reply: a code and a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ErrorReply(String);

impl ErrorReply {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub(super) fn not_a_number() -> Self {
        Self::new("ERR invalid or out-of-range integer")
    }

    fn wrong_type() -> Self {
        Self::new("WRONGTYPE the key does not hold a string")
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// This error as an element of an array. Only the parser of redis-rs can construct one.
    pub(super) fn into_value(self) -> Value {
        redis::parse_redis_value(format!("-{}\r\n", self.0).as_bytes()).unwrap_or(Value::Nil)
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Data {
    Text(Vec<u8>),
    /// A list's length. Lists exist only to provoke WRONGTYPE.
    List(i64),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
}

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    data: Data,
    /// The last moment before it expires, if it has a TTL.
    until: Option<Moment>,
}

/// The keyspace of one master.
#[derive(Clone, Debug)]
pub(super) struct Store {
    now: Moment,
    entries: BTreeMap<Vec<u8>, Entry>,
    /// No key expires earlier.
    next_expiry: Moment,
    /// Whether a deleting command has run, which `INFO commandstats` shows.
    pub(super) has_deleted: bool,
    pub(super) flushes: u64,
    pub(super) evictions: u64,
}

impl Store {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            now,
            entries: BTreeMap::new(),
            next_expiry: Moment::MAX,
            has_deleted: false,
            flushes: 0,
            evictions: 0,
        }
    }

    /// Advances the time and removes expired keys.
    pub(super) fn advance(&mut self, now: Moment) {
        self.now = self.now.max(now);
        let now = self.now;
        if now > self.next_expiry {
            self.entries
                .retain(|_, entry| entry.until.is_none_or(|until| now <= until));
            let expiries = self.entries.values().filter_map(|entry| entry.until);
            self.next_expiry = expiries.min().unwrap_or(Moment::MAX);
        }
    }

    /// `SET`, with an optional TTL.
    pub(super) fn set(&mut self, key: &[u8], value: &[u8], ttl_ms: Option<u64>) {
        let until = ttl_ms.map(|ttl| self.in_ms(ttl));
        let data = Data::Text(value.to_vec());
        self.entries.insert(key.to_vec(), Entry { data, until });
    }

    /// `SET XX KEEPTTL`.
    pub(super) fn overwrite(&mut self, key: &[u8], value: &[u8]) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.data = Data::Text(value.to_vec());
        }
    }

    pub(super) fn delete(&mut self, key: &[u8]) -> bool {
        self.has_deleted = true;
        self.entries.remove(key).is_some()
    }

    /// Sets when a key expires; `false` where there is no such key.
    pub(super) fn expire_in(&mut self, key: &[u8], ttl_ms: u64) -> bool {
        let until = self.in_ms(ttl_ms);
        let entry = self.entries.get_mut(key);
        entry.map(|entry| entry.until = Some(until)).is_some()
    }

    /// `PEXPIRE key 0`, which the statistics do not count as a deleting command.
    pub(super) fn expire_now(&mut self, key: &[u8]) {
        self.entries.remove(key);
    }

    /// `INCR`.
    pub(super) fn increment(&mut self, key: &[u8]) -> Result<i64, ErrorReply> {
        let next = self.number(key)?.unwrap_or_default().checked_add(1);
        let next = next.ok_or_else(ErrorReply::not_a_number)?;
        let until = self.entries.get(key).and_then(|entry| entry.until);
        let data = Data::Text(next.to_string().into_bytes());
        self.entries.insert(key.to_vec(), Entry { data, until });
        Ok(next)
    }

    /// `RPUSH` of `more` elements; returns the new length.
    pub(super) fn append(&mut self, key: &[u8], more: usize) -> Result<i64, ErrorReply> {
        let entry = self.entries.entry(key.to_vec()).or_insert(Entry {
            data: Data::List(0),
            until: None,
        });
        match &mut entry.data {
            Data::Text(_) | Data::Hash(_) => Err(ErrorReply::wrong_type()),
            Data::List(length) => {
                *length = length.saturating_add(i64::try_from(more).unwrap_or(i64::MAX));
                Ok(*length)
            }
        }
    }

    /// `HGET`.
    pub(super) fn field(&self, key: &[u8], field: &[u8]) -> Result<Option<&[u8]>, ErrorReply> {
        match self.entries.get(key).map(|entry| &entry.data) {
            None => Ok(None),
            Some(Data::Hash(fields)) => Ok(fields.get(field).map(Vec::as_slice)),
            Some(Data::Text(_) | Data::List(_)) => Err(ErrorReply::wrong_type()),
        }
    }

    /// The names of a hash's fields.
    pub(super) fn fields(&self, key: &[u8]) -> Vec<Vec<u8>> {
        match self.entries.get(key).map(|entry| &entry.data) {
            Some(Data::Hash(fields)) => fields.keys().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// `HSET`.
    pub(super) fn set_field(
        &mut self,
        key: &[u8],
        field: &[u8],
        value: &[u8],
    ) -> Result<(), ErrorReply> {
        let entry = self.entries.entry(key.to_vec()).or_insert(Entry {
            data: Data::Hash(BTreeMap::new()),
            until: None,
        });
        let Data::Hash(fields) = &mut entry.data else {
            return Err(ErrorReply::wrong_type());
        };
        fields.insert(field.to_vec(), value.to_vec());
        Ok(())
    }

    /// `HDEL`. A hash ends with its last field.
    pub(super) fn delete_field(&mut self, key: &[u8], field: &[u8]) -> Result<bool, ErrorReply> {
        let existed = self.field(key, field)?.is_some();
        if let Some(Data::Hash(fields)) = self.entries.get_mut(key).map(|entry| &mut entry.data) {
            fields.remove(field);
            if fields.is_empty() {
                self.entries.remove(key);
            }
        }
        Ok(existed)
    }

    pub(super) fn clear(&mut self) {
        self.has_deleted = true;
        self.flushes += 1;
        self.entries.clear();
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.entries.contains_key(key)
    }

    /// The string under a key.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, ErrorReply> {
        match self.entries.get(key).map(|entry| &entry.data) {
            None => Ok(None),
            Some(Data::Text(value)) => Ok(Some(value)),
            Some(Data::List(_) | Data::Hash(_)) => Err(ErrorReply::wrong_type()),
        }
    }

    /// The number under a key.
    pub(super) fn number(&self, key: &[u8]) -> Result<Option<i64>, ErrorReply> {
        self.get(key)?.map(number_of).transpose()
    }

    /// Milliseconds until a key expires; -1 if it does not, -2 if it is not there.
    pub(super) fn ms_left(&self, key: &[u8]) -> i64 {
        match self.entries.get(key) {
            None => -2,
            Some(Entry { until: None, .. }) => -1,
            Some(Entry {
                until: Some(until), ..
            }) => i64::try_from(self.now.until(*until).as_millis()).unwrap_or(i64::MAX),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.keys().map(Vec::as_slice)
    }

    #[cfg(test)]
    pub(super) fn keys_under(&self, prefix: &[u8]) -> impl Iterator<Item = &[u8]> {
        let keys = self.entries.range(prefix.to_vec()..).map(|(key, _)| &**key);
        keys.take_while(|key| key.starts_with(prefix))
    }

    #[cfg(test)]
    pub(super) fn has_same_data(&self, other: &Self) -> bool {
        self.entries == other.entries
    }

    /// Moves a key with its expiry, as `MIGRATE` does.
    #[cfg(test)]
    pub(super) fn move_to(&mut self, key: &[u8], other: &mut Self) {
        other.entries.extend(self.entries.remove_entry(key));
        other.next_expiry = other.next_expiry.min(self.next_expiry);
    }

    /// The end of a TTL that is about to be set.
    fn in_ms(&mut self, ttl_ms: u64) -> Moment {
        let until = self.now.plus(Duration::from_millis(ttl_ms));
        self.next_expiry = self.next_expiry.min(until);
        until
    }
}

/// Parses a decimal integer.
pub(super) fn number_of(text: &[u8]) -> Result<i64, ErrorReply> {
    let number = std::str::from_utf8(text).ok();
    let number = number.and_then(|text| text.parse().ok());
    number.ok_or_else(ErrorReply::not_a_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(ms))
    }

    #[test]
    fn a_key_is_there_until_its_time_has_passed() {
        let mut store = Store::new(at_ms(5));
        store.set(b"a", b"t", Some(10));
        store.set(b"b", b"t", None);
        for (ms, left) in [(5, 10), (14, 1), (15, 0), (16, -2)] {
            store.advance(at_ms(ms));
            assert_eq!(store.ms_left(b"a"), left, "after {ms} ms");
        }
        assert_eq!(store.ms_left(b"b"), -1);
        assert!(!store.expire_in(b"a", 5) && store.expire_in(b"b", 5));
        // Moving the clock back does not revive keys.
        store.advance(at_ms(1));
        assert_eq!((store.ms_left(b"a"), store.ms_left(b"b")), (-2, 5));
    }

    #[test]
    fn increment_keeps_the_expiry_and_rejects_invalid_numbers() {
        let mut store = Store::new(Moment::ZERO);
        assert_eq!(store.increment(b"n"), Ok(1));
        assert!(store.expire_in(b"n", 50));
        assert_eq!((store.increment(b"n"), store.ms_left(b"n")), (Ok(2), 50));
        for odd in ["x", "", "9223372036854775807"] {
            store.set(b"n", odd.as_bytes(), None);
            assert_eq!(
                store.increment(b"n"),
                Err(ErrorReply::not_a_number()),
                "{odd}"
            );
        }
        assert_eq!(store.append(b"l", 2), Ok(2));
        assert_eq!(store.increment(b"l"), Err(ErrorReply::wrong_type()));
    }
}
