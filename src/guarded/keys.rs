//! Finds the keys of a command, which `EVAL` requires a script to declare.

use redis::aio::ConnectionLike;
use redis::{RedisResult, Value};
use std::collections::BTreeMap;

/// Common commands as `(names, maximum number of keys, step from one key to the next)`. Their first
/// argument is a key. This saves a round trip, and the ACL permission for `COMMAND GETKEYS`.
const KNOWN: [(&str, usize, usize); 4] = [
    (
        "SET SETEX PSETEX SETNX SETRANGE SETBIT BITFIELD APPEND GET GETSET GETDEL GETEX INCR INCRBY \
         INCRBYFLOAT DECR DECRBY EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST RESTORE HSET HMSET HSETNX \
         HDEL HINCRBY HINCRBYFLOAT HGET HMGET HGETALL LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LSET LREM \
         LTRIM LINSERT SADD SREM SPOP ZADD ZREM ZINCRBY ZPOPMIN ZPOPMAX ZREMRANGEBYSCORE \
         ZREMRANGEBYRANK ZREMRANGEBYLEX XADD XDEL XTRIM XACK XCLAIM XAUTOCLAIM PFADD GEOADD",
        1,
        1,
    ),
    (
        "RENAME RENAMENX COPY LMOVE RPOPLPUSH SMOVE ZRANGESTORE",
        2,
        1,
    ),
    (
        "DEL UNLINK SUNIONSTORE SINTERSTORE SDIFFSTORE PFMERGE",
        usize::MAX,
        1,
    ),
    ("MSET MSETNX", usize::MAX, 2),
];

/// Returns the keys among a command's arguments.
///
/// # Cancel safety
/// Cancel safe: it changes nothing.
pub(super) async fn find<C: ConnectionLike>(
    server: &mut C,
    name: &[u8],
    arguments: &[&[u8]],
) -> RedisResult<Vec<Vec<u8>>> {
    if let Some(keys) = known(name, arguments) {
        return Ok(keys);
    }
    let mut getkeys = redis::cmd("COMMAND");
    getkeys.arg("GETKEYS").arg(name).arg(arguments);
    match getkeys.query_async(server).await {
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => {
            // Only a cluster routes by the declared keys, so elsewhere it is safe to go on.
            if error.to_string().contains("no key arguments") || !is_cluster(server).await? {
                return Ok(Vec::new());
            }
            Err(error)
        }
        keys => keys,
    }
}

fn known(name: &[u8], arguments: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
    if arguments.is_empty() {
        return Some(Vec::new());
    }
    let is_name = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
    let (_, count, step) = KNOWN
        .into_iter()
        .find(|(names, ..)| names.split(' ').any(is_name))?;
    Some(
        arguments
            .iter()
            .step_by(step)
            .take(count)
            .map(|key| key.to_vec())
            .collect(),
    )
}

/// Asks with a bare `HELLO`, which needs no ACL permission and leaves the protocol as it is.
async fn is_cluster<C: ConnectionLike>(server: &mut C) -> RedisResult<bool> {
    match redis::cmd("HELLO")
        .query_async::<BTreeMap<String, Value>>(server)
        .await
    {
        Ok(hello) => Ok(hello.get("mode") == Some(&Value::BulkString(b"cluster".to_vec()))),
        Err(error) if error.code() == Some("ERR") => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorumlock_masters::Server;

    #[test]
    fn known_keys_match_the_server() {
        let server = Server::start();
        let mut connection = redis::Client::open(server.url())
            .unwrap()
            .get_connection()
            .unwrap();
        let arguments: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"e", b"f"];
        for name in KNOWN.iter().flat_map(|(names, ..)| names.split(' ')) {
            // The longest argument list that the command accepts.
            let accepted = (1..=arguments.len()).rev().find_map(|count| {
                let mut getkeys = redis::cmd("COMMAND");
                getkeys.arg("GETKEYS").arg(name).arg(&arguments[..count]);
                Some((count, getkeys.query(&mut connection).ok()?))
            });
            let (count, keys) = accepted.expect(name);
            let ours = known(name.to_lowercase().as_bytes(), &arguments[..count]);
            assert_eq!(ours, Some(keys), "{name}");
        }
    }
}
