//! The resource rejects a paused holder's stale write.

use super::{acquire_fenced, fence, ms, number};
use crate::fixture::SOON;
use quorumlock::guarded::{self, Proof, Refused};
use quorumlock::{Fence, Redlock};
use quorumlock_masters::{Fleet, Server};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Value};
use std::assert_matches;

async fn connect_store(server: &Server) -> MultiplexedConnection {
    let client = redis::Client::open(server.url()).unwrap();
    client.get_multiplexed_async_connection().await.unwrap()
}

fn proof(number: u64, token: &str) -> Proof {
    Proof::of("account", fence(number), token)
}

/// The case that fencing exists for: the lock passes to another client while its holder is paused.
#[tokio::test]
async fn a_holder_that_was_overtaken_is_refused() {
    let (masters, server) = (Fleet::start(3), Server::start());
    let redlock = Redlock::connect(masters.urls()).await.unwrap();
    let mut store = connect_store(&server).await;
    let request = redlock.lock("account").ttl(ms(150)).without_watchdog();
    let paused = request.fenced().wait(SOON).acquire().await.unwrap();
    let stale = paused.proof().unwrap();
    guarded::set(&mut store, &stale, "balance", "1")
        .await
        .unwrap();
    paused.lost().await;
    let request = redlock.lock("account").wait(SOON).fenced();
    let next = request.acquire().await.unwrap();
    assert!(number(&next) > number(&paused));
    // The stale token is accepted until the resource has seen a newer one.
    guarded::set(&mut store, &stale, "balance", "2")
        .await
        .unwrap();
    let fresh = next.proof().unwrap();
    guarded::set(&mut store, &fresh, "balance", "3")
        .await
        .unwrap();
    let refused = guarded::set(&mut store, &stale, "balance", "4").await;
    let refused = refused.unwrap_err();
    assert!(refused.is_stale(), "{refused}");
    assert_eq!(refused.seen(), next.fence());
    assert_eq!(server.get("balance").unwrap(), b"3");
    let record = guarded::record_of("balance");
    let seen = guarded::seen(&mut store, record).await.unwrap();
    assert_eq!(seen, next.fence());
    guarded::set(&mut store, &fresh, "balance", "5")
        .await
        .unwrap();
    assert_eq!(server.get("balance").unwrap(), b"5");
}

/// A paused holder resumes between its successor's read and write.
#[tokio::test]
async fn a_late_write_charges_twice_unless_the_read_is_guarded() {
    let (masters, server) = (Fleet::start(3), Server::start());
    let redlock = Redlock::connect(masters.urls()).await.unwrap();
    let mut store = connect_store(&server).await;

    for (payment, is_read_guarded, charges) in [("plain", false, b"2"), ("guarded", true, b"1")] {
        let record = guarded::record_of(payment);
        let (read, charge) = (Cmd::get(payment), Cmd::incr(payment, 1));
        let is_unpaid = async |store: &mut MultiplexedConnection, proof: &Proof| {
            let charged = if is_read_guarded {
                guarded::apply(store, proof, &record, &read).await.unwrap()
            } else {
                read.query_async(store).await.unwrap()
            };
            charged == Value::Nil
        };

        let paused = acquire_fenced(redlock.lock(payment).ttl(ms(500)).without_watchdog()).await;
        let stale = paused.proof().unwrap();
        assert!(is_unpaid(&mut store, &stale).await, "{payment}");
        paused.lost().await;

        let successor = acquire_fenced(redlock.lock(payment)).await;
        let fresh = successor.proof().unwrap();
        assert!(is_unpaid(&mut store, &fresh).await, "{payment}");

        let late = guarded::apply(&mut store, &stale, &record, &charge).await;
        let is_rejected = late.is_err_and(|refused| refused.is_stale());
        assert_eq!(is_rejected, is_read_guarded, "{payment}");

        let timely = guarded::apply(&mut store, &fresh, &record, &charge).await;
        timely.unwrap();
        assert_eq!(server.get(payment).unwrap(), charges, "{payment}");
    }
}

/// Each row has the proof of a first write, that of a second, and whether the second is accepted.
#[tokio::test]
async fn the_pair_of_number_and_token_is_compared() {
    let server = Server::start();
    let mut store = connect_store(&server).await;
    let large = Fence::LARGEST.number();
    for (round, (before, now, passes)) in [
        ((5, "a"), (6, "b"), true),
        ((5, "a"), (5, "a"), true),
        ((5, "a"), (5, "b"), false),
        ((5, "a"), (4, "a"), false),
        ((9, "a"), (10, "b"), true),
        ((10, "a"), (9, "b"), false),
        ((large - 1, "a"), (large, "b"), true),
        ((large, "a"), (large - 1, "b"), false),
    ]
    .into_iter()
    .enumerate()
    {
        let key = format!("key {round}");
        let presented = proof(before.0, before.1);
        guarded::set(&mut store, &presented, &key, "before")
            .await
            .unwrap();
        let presented = proof(now.0, now.1);
        let outcome = guarded::set(&mut store, &presented, &key, "now").await;
        assert_eq!(outcome.is_ok(), passes, "{before:?} {now:?} {outcome:?}");
        let expected: &[u8] = if passes { b"now" } else { b"before" };
        assert_eq!(server.get(&key).unwrap(), expected);
        if let Err(refused) = outcome {
            assert_eq!(refused.seen(), Some(fence(before.0)));
        }
    }
}

#[tokio::test]
async fn any_command_of_the_caller_is_guarded() {
    let server = Server::start();
    let mut store = connect_store(&server).await;
    let incr = redis::cmd("INCRBY").arg("total").arg(7).clone();
    let reply = guarded::apply(&mut store, &proof(3, "a"), "record", &incr).await;
    assert_eq!(reply.unwrap(), Value::Int(7));
    let stale = guarded::apply(&mut store, &proof(2, "b"), "record", &incr).await;
    assert_eq!(stale.unwrap_err().seen(), Some(fence(3)));
    let nothing = redis::cmd("GET").arg("missing").clone();
    let reply = guarded::apply(&mut store, &proof(3, "a"), "record", &nothing).await;
    assert_eq!(reply.unwrap(), Value::Nil);
    let bytes: &[u8] = b"\x00\xff\r\n";
    let odd = redis::cmd("SET").arg(bytes).arg(bytes).clone();
    let reply = guarded::apply(&mut store, &proof(3, "a"), "record", &odd).await;
    assert_eq!(reply.unwrap(), Value::Okay);
    assert_eq!(server.get(bytes).unwrap(), bytes);

    // A command that fails changes no data, but its token is recorded and makes older ones stale.
    let wrong = redis::cmd("LPUSH").arg("total").arg("x").clone();
    let failed = guarded::apply(&mut store, &proof(4, "c"), "record", &wrong).await;
    assert_matches!(failed, Err(Refused::Server(_)));
    let stale = guarded::apply(&mut store, &proof(3, "a"), "record", &incr).await;
    assert_eq!(stale.unwrap_err().seen(), Some(fence(4)));
    assert_eq!(server.get("total").unwrap(), b"7");

    let empty = guarded::apply(&mut store, &proof(4, "c"), "record", &Cmd::new()).await;
    assert_matches!(empty, Err(Refused::BadCommand));
}

/// A fencing token of another resource is not comparable, and is reported as misuse.
#[tokio::test]
async fn a_number_of_another_resource_is_refused() {
    let server = Server::start();
    let mut store = connect_store(&server).await;
    guarded::set(&mut store, &proof(3, "a"), "key", "1")
        .await
        .unwrap();
    let other = Proof::of("another", fence(9), "b");
    let refused = guarded::set(&mut store, &other, "key", "2")
        .await
        .unwrap_err();
    let Refused::OtherResource { resource } = &refused else {
        unreachable!("{refused}");
    };
    assert_eq!(resource, b"account");
    assert_eq!((refused.seen(), refused.is_stale()), (None, false));
    assert_eq!(server.get("key").unwrap(), b"1");
}

/// If tokens may not jump, the resource rejects new holders after a loss until `raise_fence` restores
/// the counters.
#[tokio::test]
async fn after_counters_were_lost_raising_lets_new_holders_in() {
    let (masters, server) = (Fleet::start(3), Server::start());
    let builder = Redlock::builder().masters(masters.urls());
    let redlock = builder.fence_jump(false).connect().await.unwrap();
    let mut store = connect_store(&server).await;
    let mut last = None;
    for _ in 0..3 {
        let guard = acquire_fenced(redlock.lock("account")).await;
        let presented = guard.proof().unwrap();
        guarded::set(&mut store, &presented, "key", "old")
            .await
            .unwrap();
        last = guard.fence();
        guard.release().await.unwrap();
    }
    masters.assert_no_key("account", SOON);
    for master in masters.iter() {
        drop(master.command(&["FLUSHALL"]).unwrap());
    }
    let guard = acquire_fenced(redlock.lock("account")).await;
    let presented = guard.proof().unwrap();
    let refused = guarded::set(&mut store, &presented, "key", "new")
        .await
        .unwrap_err();
    assert_eq!(refused.seen(), last);
    guard.release().await.unwrap();
    redlock
        .raise_fence("account", refused.seen().unwrap())
        .await
        .unwrap();
    let guard = acquire_fenced(redlock.lock("account")).await;
    assert!(guard.fence() > last);
    let presented = guard.proof().unwrap();
    guarded::set(&mut store, &presented, "key", "new")
        .await
        .unwrap();
    assert_eq!(server.get("key").unwrap(), b"new");
}

fn command(line: &str) -> Cmd {
    let mut cmd = Cmd::new();
    cmd.arg(Vec::from_iter(line.split_whitespace()));
    cmd
}

#[tokio::test]
async fn a_reply_is_that_of_the_plain_command_or_an_error_that_says_it_was_applied() {
    let setup = "FLUSHALL, ZADD z 0.1 a 2 b inf c, ZADD y 1 a, SADD s a, HSET h b 1 a 2, \
        HSET i a 1, XADD x 1-1 f v, XGROUP CREATE x g 0, GEOADD p 1 2 a";
    let exact = "SET k v, SET k v XX, INCRBY k 9007199254740991, INCRBYFLOAT k 0.1, TYPE z, \
        HMGET h c a c, HGETALL h, HGETALL k, HRANDFIELD i 1 WITHVALUES, SPOP s, SPOP s 2, \
        SMEMBERS s, ZADD z 1 d, ZADD z INCR 0.2 a, ZADD z NX INCR 1 a, zincrby z 1 c, \
        ZMSCORE z d a d, ZPOPMIN z, ZPOPMAX z 1, ZPOPMIN z 2, ZPOPMIN k, BZPOPMIN z 1, \
        ZMPOP 1 z MIN COUNT 2, ZRANGE z 0 -1, ZRANGE z 0 -1 withscores, ZRANK z b WITHSCORE, \
        ZRANDMEMBER y 1 WITHSCORES, ZUNION 2 y z WITHSCORES, XREADGROUP GROUP g c STREAMS x >, \
        XREAD STREAMS x 2, XRANGE x - +, LPOP k 2, GEOPOS p a b, GEODIST p a a, \
        GEORADIUS p 1 2 1 km WITHCOORD WITHDIST, LCS k k IDX";
    let others = "INCRBY k 9007199254740993, DECRBY k 9007199254740993, \
        INCRBY k 9223372036854775807, BITFIELD k INCRBY i64 0 9007199254740993, XINFO GROUPS x";
    for flavour in crate::support::flavours() {
        let server = Server::builder().flavour(flavour).start().unwrap();
        let mut reset = redis::pipe();
        for line in setup.split(',') {
            reset.add_command(command(line));
        }
        for protocol in ["resp2", "resp3"] {
            let client = redis::Client::open(format!("{}?protocol={protocol}", server.url()));
            let mut store = client
                .unwrap()
                .get_multiplexed_async_connection()
                .await
                .unwrap();
            for line in exact.split(',').chain(others.split(',')) {
                reset.exec_async(&mut store).await.unwrap();
                let plain = command(line).query_async::<Value>(&mut store).await;
                let stored = server.get("k");
                reset.exec_async(&mut store).await.unwrap();
                match guarded::apply(&mut store, &proof(1, "a"), "record", &command(line)).await {
                    Ok(reply) => assert_eq!(reply, plain.unwrap(), "{protocol}: {line}"),
                    // An older server lacks the command, or forbids it in scripts.
                    Err(Refused::Server(error)) => {
                        assert!(plain.is_err() || line.contains("BZPOP"), "{line}: {error}");
                    }
                    Err(error) => {
                        assert!(error.to_string().contains("was applied"), "{error}");
                        assert!(others.contains(line), "{protocol}: {line}");
                    }
                }
                assert_eq!(server.get("k"), stored);
            }
        }
    }
}
