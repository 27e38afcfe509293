//! Writes that refuse a stale holder, on a Redis or Valkey server of the application's own (R24).
//!
//! A lock with an expiry cannot stop a holder that pauses between its last look at the lock and
//! its write. The resource can: it keeps the greatest fencing number that it was shown, and
//! refuses a smaller one. Here the resource is data on a server, and look and write are one
//! script. The masters of the lock have no part in it.
//!
//! ```no_run
//! # async fn example(
//! #     redlock: quorumlock::Redlock,
//! #     mut server: redis::aio::MultiplexedConnection,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use quorumlock::guarded;
//! let guard = redlock.lock("account:7").fenced().acquire().await?;
//! let proof = guard.proof().ok_or("not fenced")?;
//! guarded::set(&mut server, &proof, "account:7:balance", "100").await?;
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Beside the data stands a *record*: a hash with the number, token and resource shown last.
//!
//! Invariants:
//! 1. Nothing is written unless the number is greater than that of the record, or the same with
//!    the same token, so that two holders who were given one number never take turns.
//! 2. The record is written before the data: a holder that was shown fences off those before it,
//!    also if its own command then fails.
//! 3. The script declares the command's keys beside the record. While a cluster migrates their slot,
//!    it therefore answers `TRYAGAIN` or `ASK` instead of running the command where its data is not.
//!
//! What it does not do: tell apart resources of one name that handles lock under different prefixes
//! (a proof has the name without the prefix, as everything that is handed on), keep records from
//! expiring or being evicted (a record that is gone lets anybody in), and work on a Redis Cluster for commands whose keys are elsewhere.

mod keys;

use crate::quorum::{Fence, Stale, Token};
use redis::aio::ConnectionLike;
use redis::{Arg, Cmd, RedisError, Value};
use std::fmt;
use std::sync::Arc;

/// {1, reply}: done; {0, number}: stale; {-1, resource}: a number of another resource.
///
/// The words of the command follow the three arguments of the proof.
const APPLY: &str = "local s=redis.call('HMGET',KEYS[1],'fence','token','resource') \
    if s[1] then \
    if s[3]~=ARGV[3] then return {-1,s[3]} end \
    local a,b=tonumber(ARGV[1]),tonumber(s[1]) \
    if a<b or (a==b and ARGV[2]~=s[2]) then return {0,s[1]} end end \
    redis.call('HSET',KEYS[1],'fence',ARGV[1],'token',ARGV[2],'resource',ARGV[3]) \
    local w={} \
    for i=4,#ARGV do w[i-3]=ARGV[i] end \
    return {1,redis.call(unpack(w))}";

/// What a holder shows to a resource: which one, its fencing number, its token.
///
/// Plain data; it says nothing about whether the lock is still held.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    resource: Arc<[u8]>,
    fence: Fence,
    token: Token,
}

impl Proof {
    /// A proof from its parts, as they were handed to another process.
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

    /// Its fencing number.
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// The token it was given with.
    pub fn token(&self) -> &str {
        self.token.as_str()
    }
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proof")
            .field("resource", &self.resource.escape_ascii().to_string())
            .field("fence", &self.fence)
            .field("token", &self.token())
            .finish()
    }
}

/// Why a guarded write was not done, or not known to be done.
#[derive(Debug)]
#[non_exhaustive]
pub enum Refused {
    /// A newer holder has been there: it says the number seen.
    Stale(Stale),
    /// The data belongs to another resource, whose numbers this one's cannot be compared with.
    OtherResource {
        /// The resource that the record is about.
        resource: Vec<u8>,
    },
    /// The command cannot be carried: it is empty, or not made of plain words.
    BadCommand,
    /// The server refused the script or the command in it, or no answer came.
    Server(RedisError),
}

impl Refused {
    /// The number that the resource has seen, if it was that which refused.
    ///
    /// After the masters' counters were lost, [`raise_fence`](crate::Redlock::raise_fence) to it
    /// lets new holders in again.
    pub fn seen(&self) -> Option<Fence> {
        match self {
            Self::Stale(stale) => Some(stale.seen),
            Self::OtherResource { .. } | Self::BadCommand | Self::Server(_) => None,
        }
    }

    /// Whether a newer holder has been there.
    pub fn is_stale(&self) -> bool {
        self.seen().is_some()
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(stale) => write!(f, "a stale holder was refused: {stale}"),
            Self::OtherResource { resource } => write!(
                f,
                "the record is about another resource, \"{}\"",
                resource.escape_ascii()
            ),
            Self::BadCommand => f.write_str("the command is empty or not made of plain words"),
            Self::Server(error) => write!(f, "the guarded write failed: {error}"),
        }
    }
}

impl std::error::Error for Refused {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Stale(stale) => Some(stale),
            Self::OtherResource { .. } | Self::BadCommand => None,
            Self::Server(error) => Some(error),
        }
    }
}

/// The record's key where none is chosen: `{key}:fence`, in the same slot of a cluster.
///
/// A key with a hash tag has `{tag}:fence:key`. One that has none but a `}` has no name of this kind
/// in its slot: on a cluster its record is for you to choose.
pub fn record_of(key: impl AsRef<[u8]>) -> Vec<u8> {
    let key = key.as_ref();
    match hash_tag(key) {
        Some(tag) => [b"{", tag, b"}:fence:", key].concat(),
        None => [b"{", key, b"}:fence"].concat(),
    }
}

/// What a cluster hashes in place of the whole key: what stands between the first `{` and the next
/// `}`, if anything does (Redis Cluster specification, 'Hash tags').
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let rest = &key[open + 1..];
    let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}

/// Sets a key to a value, unless the holder is stale.
///
/// The record is [`record_of`] the key.
///
/// # Errors
/// [`Refused`]; after [`Refused::Server`] without an answer it may have been written.
///
/// # Cancel safety
/// A dropped future may have written, once.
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

/// Runs a command on the server, unless the holder is stale; gives its reply.
///
/// Everything that one resource protects shares one record, whose key is the caller's choice. A
/// command has at most some thousand words. The user needs the rights `eval`, `hmget`, `hset`
/// and those of the command.
///
/// The keys of common write commands are known. For any other command the server is asked first, with
/// `COMMAND GETKEYS`; on a cluster the user then needs that right too.
///
/// # Errors
/// [`Refused`]; after [`Refused::Server`] without an answer it may have run.
///
/// # Cancel safety
/// A dropped future may have run the command, once.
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
        .arg(words);
    let answer = server.req_packed_command(&cmd).await;
    read(
        answer
            .and_then(Value::extract_error)
            .map_err(Refused::Server)?,
    )
}

/// The number that a record has seen; `None` for one that nobody was shown to.
///
/// # Errors
/// What the server answered, or what became of the connection.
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

pub(crate) fn read(answer: Value) -> Result<Value, Refused> {
    let strange = || {
        let text = "the script's answer has another shape";
        Refused::Server(RedisError::from((
            redis::ErrorKind::UnexpectedReturnType,
            text,
        )))
    };
    let Value::Array(parts) = answer else {
        return Err(strange());
    };
    let mut parts = parts.into_iter();
    let told = (parts.next(), parts.next());
    match told {
        (Some(Value::Int(1)), reply) => Ok(reply.unwrap_or(Value::Nil)),
        (Some(Value::Int(0)), Some(Value::BulkString(number))) => {
            let number = str::from_utf8(&number)
                .ok()
                .and_then(|text| text.parse().ok());
            let seen = number.and_then(Fence::new).ok_or_else(strange)?;
            Err(Refused::Stale(Stale { seen }))
        }
        (Some(Value::Int(-1)), Some(Value::BulkString(resource))) => {
            Err(Refused::OtherResource { resource })
        }
        _ => Err(strange()),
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
        // Another key's record than that of `user:7`.
        check("{user:7}", "{user:7}:fence:{user:7}");
    }
}
