//! Reads and writes on your own Redis or Valkey server that reject a stale lock holder.
//!
//! An expiring lock cannot stop a holder that is paused between checking the lock and writing. The
//! resource can, by storing the highest fencing token that it has seen and rejecting lower ones.
//! This module runs that check and a command in one script. The lock's masters are not involved.
//!
//! **Guard the read that decides a write, too.** An earlier holder is accepted until the server has
//! seen your token. After a plain `GET` it could still charge, and you would then charge again.
//!
//! ```no_run
//! # async fn example(
//! #     redlock: quorumlock::Redlock,
//! #     mut server: redis::aio::MultiplexedConnection,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use quorumlock::guarded;
//! use quorumlock::redis::{Cmd, Value};
//!
//! let guard = redlock.lock("payment:4821").fenced().acquire().await?;
//! let proof = guard.proof().ok_or("not fenced")?;
//! let key = "payment:4821:charged";
//! let record = guarded::record_of(key);
//!
//! let charged = guarded::apply(&mut server, &proof, &record, &Cmd::get(key)).await?;
//! if charged == Value::Nil {
//!     guarded::apply(&mut server, &proof, &record, &Cmd::incr(key, 100)).await?;
//! }
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A *record* is stored next to the data: a hash with the last accepted fencing token, owner token
//! and resource name. The read and the write must use the same record.
//!
//! Invariants:
//! 1. A command needs a higher fencing token than the record's, or an equal one with the same owner
//!    token. Two holders that were issued the same fencing token therefore cannot interleave.
//! 2. The record is written before the command runs, so earlier holders are fenced off even if it
//!    only reads, or fails.
//! 3. The script declares the command's keys as well as the record. While a cluster migrates their
//!    slot, it therefore answers `TRYAGAIN` or `ASK` instead of running on the wrong node.
//!
//! Limits:
//! - A proof omits the handle's prefix, so equal names under different prefixes are not
//!   distinguished.
//! - If a record expires or is evicted, the next write is accepted with any token.
//! - On Redis Cluster, the command's keys must be in the record's slot.

mod keys;
mod reply;

use crate::master::Text;
use crate::quorum::{Fence, Stale, Token};
use redis::aio::ConnectionLike;
use redis::{Arg, Cmd, RedisError, Value};
use std::fmt;
use std::sync::Arc;

/// Returns `{1, reply, {}}` on success, `{0, fence}` if stale, `{-1, resource}` for another resource's
/// record. The empty map reveals the connection's protocol: RESP2 makes it an array.
///
/// ARGV: fencing token, owner token, resource, then the command.
const APPLY: &str = "local s=redis.call('HMGET',KEYS[1],'fence','token','resource') \
    if s[1] then \
    if s[3]~=ARGV[3] then return {-1,s[3]} end \
    local a,b=tonumber(ARGV[1]),tonumber(s[1]) \
    if a<b or (a==b and ARGV[2]~=s[2]) then return {0,s[1]} end end \
    redis.call('HSET',KEYS[1],'fence',ARGV[1],'token',ARGV[2],'resource',ARGV[3]) \
    local w={} \
    for i=4,#ARGV do w[i-3]=ARGV[i] end \
    return {1,redis.call(unpack(w)),{map={}}}";

/// What a holder presents to a resource: its name, the fencing token and the owner token.
///
/// Plain data; it says nothing about whether the lock is still held.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    resource: Arc<[u8]>,
    fence: Fence,
    token: Token,
}

impl Proof {
    /// Reassembles a proof from its fields, for example in another process.
    pub fn of(resource: impl AsRef<[u8]>, fence: Fence, token: &str) -> Self {
        Self::new(resource.as_ref(), fence, Token::from_text(token))
    }

    pub(crate) fn new(resource: &[u8], fence: Fence, token: Token) -> Self {
        Self {
            resource: Arc::from(resource),
            fence,
            token,
        }
    }

    /// The resource that was locked.
    pub fn resource(&self) -> &[u8] {
        &self.resource
    }

    /// Its fencing token.
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// The owner token of the acquisition.
    pub fn token(&self) -> &str {
        self.token.as_str()
    }
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proof")
            .field("resource", &Text(&self.resource))
            .field("fence", &self.fence)
            .field("token", &self.token())
            .finish()
    }
}

/// Why a guarded write was rejected, may have failed, or has no reply.
#[non_exhaustive]
pub enum Refused {
    /// The record has already accepted a newer holder.
    Stale(Stale),
    /// The record belongs to another resource, so the fencing tokens are not comparable.
    OtherResource {
        /// The resource named in the record.
        resource: Vec<u8>,
    },
    /// The command is empty or contains a cursor argument.
    BadCommand,
    /// The script or its command failed, or the server did not reply.
    Server(RedisError),
    /// The command **was applied**, but a script cannot return its reply exactly, as with an integer
    /// of 2⁵³ or more. Do not repeat it; read the value instead.
    InexactReply,
}

impl Refused {
    /// The fencing token in the record, if the holder was stale.
    ///
    /// If the masters lost their counters, pass it to [`raise_fence`](crate::Redlock::raise_fence).
    pub fn seen(&self) -> Option<Fence> {
        match self {
            Self::Stale(stale) => Some(stale.seen),
            Self::OtherResource { .. }
            | Self::BadCommand
            | Self::Server(_)
            | Self::InexactReply => None,
        }
    }

    /// Whether the record has already accepted a newer holder.
    pub fn is_stale(&self) -> bool {
        self.seen().is_some()
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(stale) => write!(f, "stale fencing token: {stale}"),
            Self::OtherResource { resource } => write!(
                f,
                "the fencing token belongs to another resource, \"{}\"",
                resource.escape_ascii()
            ),
            Self::BadCommand => f.write_str("the command is empty or has a cursor argument"),
            Self::InexactReply => f.write_str("the command was applied, but a script cannot return its reply exactly; do not repeat it"),
            Self::Server(error) => write!(f, "the guarded write failed: {error}"),
        }
    }
}

impl fmt::Debug for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(stale) => f.debug_tuple("Stale").field(stale).finish(),
            Self::OtherResource { resource } => f
                .debug_struct("OtherResource")
                .field("resource", &Text(resource))
                .finish(),
            Self::BadCommand => f.write_str("BadCommand"),
            Self::InexactReply => f.write_str("InexactReply"),
            Self::Server(error) => f.debug_tuple("Server").field(error).finish(),
        }
    }
}

impl std::error::Error for Refused {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Stale(stale) => Some(stale),
            Self::OtherResource { .. } | Self::BadCommand | Self::InexactReply => None,
            Self::Server(error) => Some(error),
        }
    }
}

/// Returns the default record key for `key`: `{key}:fence`, which is in the same cluster slot.
///
/// For a key with a hash tag it is `{tag}:fence:key`. If the key contains `}` but no hash tag, the
/// slots differ; on a cluster, choose the record yourself and use [`apply`].
pub fn record_of(key: impl AsRef<[u8]>) -> Vec<u8> {
    let key = key.as_ref();
    match hash_tag(key) {
        Some(tag) => [b"{", tag, b"}:fence:", key].concat(),
        None => [b"{", key, b"}:fence"].concat(),
    }
}

/// The key's cluster hash tag: the non-empty text between the first `{` and the next `}`.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let rest = &key[open + 1..];
    let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}

/// Sets a key to a value, unless the holder is stale.
///
/// The record is [`record_of`] the key. If the value depends on a read, make that read with
/// [`apply`] and this record.
///
/// # Errors
/// See [`Refused`]. After a timeout or connection error, the write may have happened.
///
/// # Cancel safety
/// If the future is dropped, the write happens at most once.
pub async fn set<C: ConnectionLike>(
    server: &mut C,
    proof: &Proof,
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
) -> Result<(), Refused> {
    let mut cmd = redis::cmd("SET");
    cmd.arg(key.as_ref()).arg(value.as_ref());
    apply(server, proof, record_of(key), &cmd).await.map(drop)
}

/// Runs a command and returns its reply, unless the holder is stale.
///
/// The command may be a read. Any read that decides a write should go through here, since it fences
/// off the earlier holders that could still change what was read.
///
/// Use the same `record` key for all data that one resource protects. Lua limits the command to a
/// few thousand arguments. The ACL user needs `EVAL`, `HMGET`, `HSET` and the command itself.
///
/// The reply is that of the plain command in the connection's protocol, or else the error is
/// [`Refused::InexactReply`]. A module's command replies as it does in RESP2.
///
/// The keys of common write commands are known. For any other command the server is asked first, with
/// `COMMAND GETKEYS`; on a cluster the user then needs that right too.
///
/// # Errors
/// See [`Refused`]. After a timeout or connection error, the command may have run.
///
/// # Cancel safety
/// If the future is dropped, the command runs at most once.
pub async fn apply<C: ConnectionLike>(
    server: &mut C,
    proof: &Proof,
    record: impl AsRef<[u8]>,
    command: &Cmd,
) -> Result<Value, Refused> {
    let words = command.args_iter().map(|word| match word {
        Arg::Simple(word) => Ok(word),
        _ => Err(Refused::BadCommand),
    });
    let words = words.collect::<Result<Vec<&[u8]>, _>>()?;
    let (name, arguments) = words.split_first().ok_or(Refused::BadCommand)?;
    let keys = keys::find(server, name, arguments)
        .await
        .map_err(Refused::Server)?;
    let mut cmd = redis::cmd("EVAL");
    cmd.arg(APPLY)
        .arg(1 + keys.len())
        .arg(record.as_ref())
        .arg(keys);
    cmd.arg(proof.fence.number())
        .arg(proof.token())
        .arg(proof.resource())
        .arg(&words);
    let answer = server.req_packed_command(&cmd).await;
    read(
        answer
            .and_then(Value::extract_error)
            .map_err(Refused::Server)?,
        &words,
    )
}

/// Returns the fencing token in a record, or `None` if the record does not exist.
///
/// # Errors
/// A server or connection error.
///
/// # Cancel safety
/// Cancel safe: it changes nothing.
pub async fn seen<C: ConnectionLike>(
    server: &mut C,
    record: impl AsRef<[u8]>,
) -> Result<Option<Fence>, RedisError> {
    let mut cmd = redis::cmd("HGET");
    cmd.arg(record.as_ref()).arg("fence");
    let number: Option<u64> = cmd.query_async(server).await?;
    Ok(number.and_then(Fence::new))
}

/// Parses the reply to the script `APPLY`, which ran `command`.
pub(crate) fn read(answer: Value, command: &[&[u8]]) -> Result<Value, Refused> {
    let malformed = || {
        let text = "unexpected reply from the script";
        Refused::Server(RedisError::from((
            redis::ErrorKind::UnexpectedReturnType,
            text,
        )))
    };
    let Value::Array(parts) = answer else {
        return Err(malformed());
    };
    let mut parts = parts.into_iter();
    let fields = (parts.next(), parts.next());
    match fields {
        (Some(Value::Int(1)), reply) => {
            let is_resp3 = matches!(parts.next(), Some(Value::Map(_)));
            reply::restore(reply.unwrap_or(Value::Nil), command, is_resp3)
                .ok_or(Refused::InexactReply)
        }
        (Some(Value::Int(0)), Some(Value::BulkString(number))) => {
            let number = str::from_utf8(&number)
                .ok()
                .and_then(|text| text.parse().ok());
            let seen = number.and_then(Fence::new).ok_or_else(malformed)?;
            Err(Refused::Stale(Stale { seen }))
        }
        (Some(Value::Int(-1)), Some(Value::BulkString(resource))) => {
            Err(Refused::OtherResource { resource })
        }
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_in_the_slot_of_its_key() {
        let check = |key: &str, record: &str| {
            assert_eq!(record_of(key), record.as_bytes());
            let hashed = |key: &str| hash_tag(key.as_bytes()).unwrap_or(key.as_bytes()).to_vec();
            assert_eq!(hashed(key), hashed(record), "{key}");
        };
        check("balance", "{balance}:fence");
        check("a{b", "{a{b}:fence");
        check("{user:7}:balance", "{user:7}:fence:{user:7}:balance");
        check("a{b}{c}", "{b}:fence:a{b}{c}");
        // Must differ from the record of `user:7`.
        check("{user:7}", "{user:7}:fence:{user:7}");
    }
}
