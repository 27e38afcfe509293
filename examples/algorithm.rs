//! Redlock by hand: redis-rs does the I/O, and `AcquireRound` makes the decisions. The numbered
//! steps are those of the manual's page "The algorithm".
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example algorithm`.
//!
//! This is for reading; use `quorumlock::Redlock` in production. This client:
//! - never extends its lock (step 5), and does not stop the work when the validity ends;
//! - does not retry or reconnect;
//! - leaves keys until their TTL if it is cancelled or a delete fails;
//! - trusts a master that has restarted or failed over, and has no fencing tokens;
//! - reads a clock that stops while the host is suspended.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, Drift, ErrorClass, Lease, MAX_TTL, Members, Moment, QuorumConfig,
    Vote, quorum_of,
};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

const KEY: &str = "job";
const TTL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(1);
const DELETE_IF_OURS: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";

/// `None` if the master was down or silent at the start. It still counts as one of the masters.
type Master = Option<MultiplexedConnection>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let urls = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let masters = connect(&urls).await?;
    let all = Members::from_iter(0..masters.len());
    let lease = Lease::new(TTL, Drift::default(), MAX_TTL)?;

    let Some((token, quorum)) = acquire("Alice", &masters, &lease).await else {
        return Ok(());
    };

    // Free the masters outside Alice's quorum, so that Bob wins some votes to roll back.
    delete(&masters, all.without(quorum), &token).await;
    acquire("Bob", &masters, &lease).await;

    println!("Press Enter to release. Until then, try `quorumlock status {KEY}`.");
    std::io::stdin().read_line(&mut String::new())?;

    // 6. Release on every master: one that answered late, or not at all, may have the key too.
    if delete(&masters, all, &token).await >= quorum_of(masters.len()) {
        println!("Alice has released the lock");
    } else {
        println!("Alice cannot confirm that she still held the lock");
    }
    Ok(())
}

/// Fails only for an invalid URL.
async fn connect(urls: &str) -> RedisResult<Vec<Master>> {
    let settings = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(TIMEOUT))
        .set_response_timeout(Some(TIMEOUT));

    let mut masters = Vec::new();
    for (number, url) in (1..).zip(urls.split(',')) {
        let client = redis::Client::open(url)?;
        let connecting = client.get_multiplexed_async_connection_with_config(&settings);
        let connection = connecting.await;
        if let Err(error) = &connection {
            println!("Master {number} cannot vote: {error}");
        }
        masters.push(connection.ok());
    }
    Ok(masters)
}

/// Makes one attempt. If it wins, returns its owner token and the quorum that granted it.
async fn acquire(name: &str, masters: &[Master], lease: &Lease) -> Option<(String, Members)> {
    let config = QuorumConfig {
        masters: masters.len(),
        timeout: Some(TIMEOUT),
    };
    let token = Uuid::new_v4().to_string();

    // 1. Fan out. The round begins first, since no key's TTL can start before that moment.
    let mut round = AcquireRound::begin(&config, lease, Duration::ZERO, None, now());
    let mut votes = FuturesUnordered::new();
    for (index, master) in masters.iter().enumerate() {
        let Some(master) = master else {
            round.handle_vote(index, Vote::Failed(ErrorClass::Transient), now());
            continue;
        };
        let vote = set_if_absent(master.clone(), &token, lease);
        votes.push(async move { (index, vote.await) });
        round.handle_sent(index);
    }

    // 2. Count votes until the result is certain, which need not take all of them.
    let outcome = loop {
        match timeout(now().until(round.deadline()), votes.next()).await {
            Ok(Some((index, vote))) => round.handle_vote(index, vote, now()),
            Ok(None) | Err(_) => round.handle_time(now()),
        }
        if let Some(outcome) = round.outcome() {
            break outcome;
        }
    };
    drop(votes);

    // 3. The validity is what remains of the TTL after the elapsed time and the drift allowance.
    if let AcquireOutcome::Granted { valid_until } = outcome {
        let validity = now().until(valid_until);
        println!("{name} holds the lock for {} ms", validity.as_millis());
        return Some((token, round.tally().granted()));
    }

    // 4. Roll back wherever the SET may have succeeded, also where its reply is missing.
    let deleted = delete(masters, round.to_roll_back(), &token).await;
    println!("{name} has no lock ({outcome:?}); keys rolled back: {deleted}");
    None
}

async fn set_if_absent(mut master: MultiplexedConnection, token: &str, lease: &Lease) -> Vote {
    let mut set = redis::cmd("SET");
    set.arg(&[KEY, token, "NX", "PX"]).arg(lease.ttl_ms());
    match set.query_async::<Option<String>>(&mut master).await {
        Ok(Some(_)) => Vote::Granted,
        Ok(None) => Vote::Denied,
        Err(_) => Vote::Failed(ErrorClass::Transient),
    }
}

/// Deletes the key on the `targets` where it holds this token, and returns how many those were.
///
/// A connection keeps its commands in order, so a delete cannot overtake an unanswered SET.
async fn delete(masters: &[Master], targets: Members, token: &str) -> usize {
    let mut eval = redis::cmd("EVAL");
    eval.arg(DELETE_IF_OURS).arg(1).arg(KEY).arg(token);

    let delete_on = async |index: usize| {
        let Some(mut master) = masters[index].clone() else {
            return false;
        };
        let reply = eval.query_async(&mut master).await;
        matches!(reply, Ok(redis::Value::Int(1)))
    };
    let replies = join_all(targets.iter().map(delete_on)).await;
    replies.into_iter().filter(|deleted| *deleted).count()
}

/// The state machines read no clock, so their driver passes the time in.
fn now() -> Moment {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    Moment::ZERO.plus(START.elapsed())
}
