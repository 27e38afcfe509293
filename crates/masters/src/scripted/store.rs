//! Direct access to the keys of the server behind a scripted master, bypassing its rules and log.

use std::time::Duration;

use crate::fail;
use crate::resp::Reply;
use crate::wire::{CommandError, Wire};

/// The error of a string command on a key of another type.
const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The keys of a scripted master. Every method panics if the server behind it has died.
#[derive(Debug)]
pub struct Store(pub(super) Wire);

impl Store {
    /// The string at a key, if the key exists.
    ///
    /// # Errors
    /// The key holds another type.
    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
        match self.call(&[b"GET", key]) {
            Reply::Error(_) => Err(WRONG_TYPE),
            reply => Ok(reply.as_bytes().map(Vec::from)),
        }
    }

    /// Whether the key exists, with any type.
    #[must_use]
    pub(super) fn exists(&mut self, key: &[u8]) -> bool {
        self.call(&[b"EXISTS", key]) == Reply::Int(1)
    }

    /// Sets a string; without a TTL it never expires.
    pub fn set(&mut self, key: &[u8], value: &[u8], ttl: Option<Duration>) {
        self.call(&[b"SET", key, value]);
        if let Some(ttl) = ttl {
            self.pexpire(key, ttl);
        }
    }

    /// Replaces the key with a list.
    pub fn set_other_type(&mut self, key: &[u8]) {
        self.del(key);
        self.call(&[b"RPUSH", key, b""]);
    }

    /// Removes the key; returns whether it existed.
    pub fn del(&mut self, key: &[u8]) -> bool {
        self.call(&[b"DEL", key]) == Reply::Int(1)
    }

    /// The milliseconds left: −1 without an expiry, −2 if the key is missing.
    #[must_use]
    pub fn pttl(&mut self, key: &[u8]) -> i64 {
        self.call(&[b"PTTL", key]).as_int().unwrap_or(-2)
    }

    /// Sets the expiry; returns whether the key existed.
    pub fn pexpire(&mut self, key: &[u8], ttl: Duration) -> bool {
        // The cap keeps the server's absolute expiry time from overflowing.
        let millis = ttl.as_millis().min(1 << 62).to_string();
        self.call(&[b"PEXPIRE", key, millis.as_bytes()]) == Reply::Int(1)
    }

    /// Adds to a number, starting from zero, and keeps its expiry.
    ///
    /// # Errors
    /// The key holds no integer, or the sum overflows.
    pub fn incr(&mut self, key: &[u8], by: i64) -> Result<i64, &'static str> {
        self.get(key)?;
        let sum = self.call(&[b"INCRBY", key, by.to_string().as_bytes()]);
        sum.as_int()
            .ok_or("ERR value is not an integer or out of range")
    }

    /// Every key, sorted.
    #[must_use]
    pub(super) fn keys(&mut self) -> Vec<Vec<u8>> {
        let Reply::Array(keys) = self.call(&[b"KEYS", b"*"]) else {
            fail("KEYS returned no array")
        };
        let mut keys = Vec::from_iter(keys.iter().filter_map(Reply::as_bytes).map(Vec::from));
        keys.sort();
        keys
    }

    pub(super) fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.0.call(args).unwrap_or_else(|error| match error {
            CommandError::Server(text) => Reply::Error(text),
            CommandError::Io(error) => {
                fail(&format!("the server behind a scripted master: {error}"))
            }
        })
    }
}
