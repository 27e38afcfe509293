//! Collects readings from all masters concurrently.
//!
//! Writes only scratch keys, which expire if the process is killed before deleting them. In a
//! replicated group, the library also writes the key that it confirms reads with.

use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use quorumlock::config::Topology;
use quorumlock::redis::{ConnectionAddr, Value};
use quorumlock::{Diagnosis, FaultKind, Membership, quorum};

use super::readings::{
    ClockReading, Deployment, Fsync, Info, KeySample, Location, Master, Server, Stall,
    UnexpiringKeys, replicas_for_majority,
};
use super::scratch::Scratch;
use super::{client, peers, permissions, sample, shards};
use crate::client::direct::{
    self, Connection, Entry, KeyFilter, QueryError, QueryResult, ScanEnd, bytes, escape_glob,
    number, text, timeout_error, unreadable,
};
use crate::client::settings::{DEFAULT_MAX_TTL, Settings};
use crate::output::failure::Failure;
use crate::sys::clock::{self, Instant};
use crate::sys::thread;

/// Minimum reply timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Latency samples per master.
const SAMPLES: usize = 20;
/// Pause between samples. Mimics real traffic, and gives clock drift time to show.
const PAUSE: Duration = Duration::from_millis(15);
/// Time limit for sampling a distant master.
const SAMPLING_LIMIT: Duration = Duration::from_secs(2);
/// A stall of this length makes short-TTL locks time out.
const STALL: Duration = quorum::MIN_TIMEOUT;
/// Overall time limit for examining one master, without the scans of its keys.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(20);
/// After this time, a scan makes do with the keys that it has seen.
const SCAN_LIMIT: Duration = Duration::from_secs(10);
/// The longest wait for replicas, well within the lifetime of a scratch key.
const WAIT_LIMIT: Duration = Duration::from_secs(5);
/// Number of keys scanned for locks without an expiry.
const MAX_SCANNED_KEYS: usize = 10_000;

/// Examines every configured master.
pub(super) async fn collect(settings: &Settings, like: &[u8]) -> Result<Deployment, Failure> {
    let entries = direct::entries(settings)?;
    let scratch = Scratch::new(settings.prefix().unwrap_or_default(), like);
    // Wait longer than a lock would, so that a slow master is reported as slow rather than down.
    let reply_timeout = settings.timeout().unwrap_or_default().max(REPLY_TIMEOUT);
    let prefix = settings.prefix().unwrap_or_default();
    let (diagnoses, refusal) = match client::diagnose(settings).await {
        Ok(diagnoses) => (diagnoses, None),
        Err(failure) => (
            vec![Diagnosis::default(); entries.len()],
            Some(failure.message),
        ),
    };
    let located = join_all(entries.iter().map(Entry::locate)).await;
    let examined = located.iter().enumerate().map(async |(index, entry)| {
        let examining = examine(
            entry.as_ref().map_err(QueryError::clone)?,
            &diagnoses[index],
            &scratch,
            index,
            reply_timeout,
        );
        let result = tokio::time::timeout(EXAMINE_TIMEOUT.max(reply_timeout), examining).await;
        result.unwrap_or_else(|_| Err(timeout_error()))
    });
    let mut examined = join_all(examined).await;
    scan_keys(&mut examined, prefix).await;
    let all = entries.len();
    // Finish each phase on all masters first, so that sampling is undisturbed and every scratch key
    // exists before duplicates are probed.
    on_each(&mut examined, async |index, conn, server| {
        let replicas = entries[index].master.replicas().unwrap_or(0);
        measure(conn, server, &scratch, index, replicas, reply_timeout).await;
    })
    .await;
    on_each(&mut examined, async |index, conn, server| {
        server.shares_keys_with = scratch.seen_through(conn, index, all).await;
    })
    .await;
    on_each(&mut examined, async |index, conn, server| {
        scratch.remove(conn, index).await;
        if may_delete(&server.diagnosis) {
            // Indices from `all` on give keys that the earlier phases have not used.
            let key = scratch.key(all + index);
            let timeout = reply_timeout.max(settings.connect_timeout());
            let trial = client::try_lock(&entries[index].master, prefix, &key, timeout).await;
            server.lock_error = trial.err();
        }
    })
    .await;
    probe_shards(&mut examined, &scratch).await;
    let masters = entries.iter().zip(&located).zip(examined);
    let masters = masters.map(|((entry, located), result)| {
        describe(
            entry,
            located.as_ref().ok(),
            result.map(|(_, server)| server),
            reply_timeout,
        )
    });
    Ok(Deployment {
        max_ttl: settings.max_ttl().unwrap_or(DEFAULT_MAX_TTL),
        refusal,
        timeout: settings.timeout(),
        restarts: settings.restarts(),
        masters: join_all(masters).await,
    })
}

/// A scan takes a round trip for each thousand keys, so its length says nothing about a master's health.
async fn scan_keys(examined: &mut [QueryResult<(Connection, Server)>], prefix: &[u8]) {
    let deadline = || Instant::now().after(SCAN_LIMIT);
    on_each(examined, async |_, conn, server| {
        server.unexpiring = unexpiring(conn, prefix, deadline()).await;
        server.sample = sample::take(conn, prefix, deadline()).await;
    })
    .await;
}

/// This comes last, since a proxy may close the connection at a script with several keys.
async fn probe_shards(examined: &mut [QueryResult<(Connection, Server)>], scratch: &Scratch) {
    on_each(examined, async |_, conn, server| {
        // Where scratch keys are refused, the probe would only fill the ACL's log.
        if server.failed_write.is_none() {
            server.spread_keys = shards::find_spread_keys(conn, scratch).await;
        }
    })
    .await;
}

async fn describe(
    entry: &Entry,
    located: Option<&Entry>,
    server: QueryResult<Server>,
    reply_timeout: Duration,
) -> Master {
    let topology = entry.master.topology();
    let named = located.filter(|_| topology != Topology::Single);
    let peers = match located.zip(server.as_ref().ok()) {
        Some((primary, server)) => {
            peers::examine(primary, server.info.as_ref().ok(), reply_timeout).await
        }
        None => Vec::new(),
    };
    Master {
        peers,
        address: entry.address.clone(),
        topology,
        replicas: entry.master.replicas(),
        primary: named.map(|primary| primary.addr().to_string()),
        location: match located {
            Some(located) => resolve(located).await,
            None => Location::default(),
        },
        database: entry.database(),
        server,
    }
}

/// Whether `doctor` may run DEL on this server.
///
/// A server without a restart marker has either restarted empty or been flushed. If its statistics
/// show no deletion, clients conclude that it restarted, and count its uptime towards the
/// quarantine and its periods. A DEL would destroy that evidence, and so prolong the quarantine or
/// have at-most-once jobs refused.
fn may_delete(diagnosis: &Diagnosis) -> bool {
    let may_be_new_or_restarted = diagnosis.needs_repair
        || !matches!(
            diagnosis.membership,
            Membership::Member | Membership::Unwatched
        );
    let is_witness = |from| from < UNIX_EPOCH + clock::wall();
    let would_lose_periods = diagnosis.periods_from.is_some_and(is_witness);
    diagnosis.max_ttl.is_some() || !may_be_new_or_restarted && !would_lose_periods
}

/// Runs `work` concurrently on every reachable master.
async fn on_each(
    examined: &mut [QueryResult<(Connection, Server)>],
    work: impl AsyncFn(usize, &mut Connection, &mut Server),
) {
    let reached = examined.iter_mut().enumerate();
    let reached = reached.filter_map(|(index, result)| Some((index, result.as_mut().ok()?)));
    join_all(reached.map(|(index, (conn, server))| work(index, conn, server))).await;
}

/// Resolves an entry's address.
async fn resolve(entry: &Entry) -> Location {
    let (host, port, tls) = match entry.addr() {
        ConnectionAddr::Tcp(host, port) => (host, *port, false),
        ConnectionAddr::TcpTls { host, port, .. } => (host, *port, true),
        _ => {
            return Location {
                socket: true,
                ..Location::default()
            };
        }
    };
    let mut hosts = look_up(host).await.unwrap_or_default();
    hosts.sort_unstable();
    hosts.dedup();
    Location {
        hosts,
        port,
        tls,
        socket: false,
    }
}

/// Returns `None` if the lookup fails, takes too long, or gets no thread.
async fn look_up(host: &str) -> Option<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Some(vec![ip]);
    }

    let name = (host.to_owned(), 0);
    let lookup = thread::run(move || name.to_socket_addrs()).ok()?;
    let found = tokio::time::timeout(REPLY_TIMEOUT, lookup).await.ok()?;
    Some(found.ok()?.ok()?.map(|address| address.ip()).collect())
}

async fn examine(
    entry: &Entry,
    diagnosis: &Diagnosis,
    scratch: &Scratch,
    index: usize,
    reply_timeout: Duration,
) -> QueryResult<(Connection, Server)> {
    let mut connection = entry.connect(reply_timeout).await?;
    let conn = &mut connection;
    let info = conn
        .query(&[b"INFO"])
        .await
        .map(|answer| Info::read(&text(&answer).unwrap_or_default()));
    if let Err(error) = &info
        && !is_about_the_command(error)
    {
        return Err(error.clone());
    }
    let clock = read_clock(conn).await.map(|reading| [reading; 2]);
    let now = clock
        .as_ref()
        .map_or_else(|_| clock::wall(), |[reading, _]| reading.server_time);
    let server = Server {
        fsync: fsync(conn).await,
        diagnosis: diagnosis.clone(),
        lock_error: None,
        open: open(entry, reply_timeout).await,
        clock,
        confirmations: None,
        chained: chained(entry, info.as_ref().ok(), reply_timeout).await,
        latencies: Vec::new(),
        failed_write: None,
        sampled_for: Duration::ZERO,
        permissions: permissions::try_all(
            entry,
            conn,
            &scratch.key(index),
            may_delete(diagnosis),
            reply_timeout,
        )
        .await,
        stalls: stalls(conn, info.as_ref().ok(), now).await,
        unexpiring: Ok(UnexpiringKeys::default()),
        sample: Ok(KeySample::default()),
        watched: watched(conn, info.as_ref().ok()).await,
        shares_keys_with: Vec::new(),
        spread_keys: None,
        info,
    };
    Ok((connection, server))
}

/// Asks each replica of a group how many replicas it has. The primary does not list those.
async fn chained(
    entry: &Entry,
    info: Option<&Info>,
    reply_timeout: Duration,
) -> Vec<(String, QueryResult<usize>)> {
    let count = async |address: Option<(&str, u16)>| {
        let (host, port) = address.ok_or_else(unreadable)?;
        let mut conn = entry.at(host, port)?.connect(reply_timeout).await?;
        let reply = conn.query(&[b"INFO", b"replication"]).await?;
        let info = Info::read(&text(&reply).unwrap_or_default());
        if !info.is_replica() {
            let text = "no replica answers at that address".to_owned();
            return Err(QueryError::new(FaultKind::WrongPlace, text));
        }
        info.replicas().ok_or_else(unreadable)
    };
    let examine = async |address: Option<(&str, u16)>| {
        let shown = address.map(|(host, port)| format!("{}:{port}", host.escape_debug()));
        (
            shown.unwrap_or_else(|| "?".to_owned()),
            count(address).await,
        )
    };
    let info = info.filter(|_| entry.master.replicas() > Some(0));
    let addresses = info.map(Info::replica_addresses).unwrap_or_default();
    join_all(addresses.into_iter().map(examine)).await
}

/// Whether the error affects only this command, so that others are worth trying.
fn is_about_the_command(error: &QueryError) -> bool {
    matches!(error.kind, FaultKind::NoPermission | FaultKind::Server)
}

async fn fsync(conn: &mut Connection) -> QueryResult<Fsync> {
    // One pattern covers both settings: before Redis 7, CONFIG GET takes a single argument.
    let settings = conn.query(&[b"CONFIG", b"GET", b"*appendfsync*"]).await?;
    let value = |name: &str| {
        let mut pairs = settings.as_map_iter().ok_or_else(unreadable)?;
        let pair = pairs.find(|(key, _)| text(key).as_deref() == Some(name));
        pair.and_then(|(_, value)| text(value))
            .ok_or_else(unreadable)
    };
    Ok(Fsync {
        policy: value("appendfsync")?,
        pauses: value("no-appendfsync-on-rewrite")? == "yes",
    })
}

/// Detects Sentinels by their subscription to the hello channel.
async fn watched(conn: &mut Connection, info: Option<&Info>) -> QueryResult<bool> {
    if info.is_none_or(|info| info.number("connected_slaves") == Some(0)) {
        return Ok(false);
    }
    let command: [&[u8]; 3] = [b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"];
    match conn.query(&command).await? {
        Value::Array(pair) => Ok(pair.get(1).and_then(number) > Some(0)),
        _ => Err(unreadable()),
    }
}

/// Whether the server accepts unauthenticated clients.
async fn open(entry: &Entry, reply_timeout: Duration) -> QueryResult<bool> {
    if !entry.has_password() {
        return Ok(true);
    }
    let answer = match entry.connect_anonymously(reply_timeout).await {
        Ok(mut connection) => connection.query(&[b"PING"]).await.map(drop),
        Err(error) => Err(error),
    };
    match answer {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind, FaultKind::Auth | FaultKind::NoPermission) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn read_clock(conn: &mut Connection) -> QueryResult<ClockReading> {
    let sent = Instant::now();
    let answer = conn.query(&[b"TIME"]).await?;
    let (answered, here) = (Instant::now(), clock::wall());
    let Value::Array(parts) = answer else {
        return Err(unreadable());
    };
    let part = |index: usize| parts.get(index).and_then(number).ok_or_else(unreadable);

    // Envoy answers from its own clock, and counts these from the epoch. That says nothing of a shard.
    let fraction = Duration::from_micros(part(1)?);
    if fraction >= Duration::from_secs(1) {
        return Err(unreadable());
    }

    let server_time = Duration::from_secs(part(0)?).saturating_add(fraction);
    Ok(ClockReading {
        sent,
        answered,
        here,
        server_time,
    })
}

/// Collects stalls from the slow log, the latency monitor and the last fork. Command arguments are
/// omitted because they are user data. `now` is the server's time.
async fn stalls(
    conn: &mut Connection,
    info: Option<&Info>,
    now: Duration,
) -> QueryResult<Vec<Stall>> {
    let mut stalls = Vec::new();
    for entry in entries(conn, &[b"SLOWLOG", b"GET", b"128"]).await? {
        if let [_, at, took, Value::Array(words), ..] = &*entry
            && let Some(by) = words.first().and_then(text)
        {
            stalls.push(Stall {
                took: Duration::from_micros(number(took).unwrap_or(0)),
                by: by.to_uppercase(),
                ago: since(now, at),
            });
        }
    }
    for entry in entries(conn, &[b"LATENCY", b"LATEST"]).await? {
        if let [event, at, took, ..] = &*entry {
            stalls.push(Stall {
                took: Duration::from_millis(number(took).unwrap_or(0)),
                by: format!("the event {}", text(event).unwrap_or_default()),
                ago: since(now, at),
            });
        }
    }
    let fork = info.and_then(|info| info.number("latest_fork_usec"));
    stalls.extend(fork.map(|micros| Stall {
        took: Duration::from_micros(micros),
        by: "its last fork for a snapshot".to_owned(),
        ago: None,
    }));
    stalls.retain(|stall| stall.took >= STALL);
    Ok(stalls)
}

/// Runs a command that returns an array of arrays.
async fn entries(conn: &mut Connection, command: &[&[u8]]) -> QueryResult<Vec<Vec<Value>>> {
    let Value::Array(entries) = conn.query(command).await? else {
        return Err(unreadable());
    };
    let parts = entries.into_iter().filter_map(|entry| match entry {
        Value::Array(parts) => Some(parts),
        _ => None,
    });
    Ok(parts.collect())
}

fn since(now: Duration, at: &Value) -> Option<Duration> {
    Some(now.saturating_sub(Duration::from_secs(number(at)?)))
}

/// Keys that hold what looks like an owner's token, and never expire.
async fn unexpiring(
    conn: &mut Connection,
    prefix: &[u8],
    deadline: Instant,
) -> QueryResult<UnexpiringKeys> {
    let pattern = [escape_glob(prefix), b"*".to_vec()].concat();
    let (mut keys, end) = conn
        .scan(KeyFilter::All, &pattern, MAX_SCANNED_KEYS, Some(deadline))
        .await?;
    let all = end == ScanEnd::Complete;
    let scanned = keys.len();
    keys.retain(|key| !key.starts_with(quorum::RESERVED_PREFIX));
    let expiries = conn.query_each(&keys, b"PTTL", &[]).await?;
    let lasting = keys
        .into_iter()
        .zip(expiries)
        .filter(|(_, expiry)| *expiry == Ok(Value::Int(-1)));
    let keys: Vec<Vec<u8>> = lasting.map(|(key, _)| key).collect();
    // Read only enough to recognise a token: the value may be large or private.
    let value_starts = conn.query_each(&keys, b"GETRANGE", &[b"0", b"40"]).await?;
    let mut found = Vec::new();
    for (key, value_start) in keys.into_iter().zip(value_starts) {
        if bytes(&value_start?).is_some_and(is_token) {
            // The remedy is DEL, and the name without its prefix would be another key.
            found.push(key);
        }
    }
    Ok(UnexpiringKeys {
        keys: found,
        scanned,
        all,
    })
}

/// A random number in hexadecimal, as Redlock clients write: 20 bytes, or a UUID with or without its dashes.
fn is_token(value: &[u8]) -> bool {
    let digits = value.iter().filter(|byte| byte.is_ascii_hexdigit()).count();
    let rest = value.len() - digits;
    matches!((digits, rest), (32 | 40, 0)) || (digits, rest) == (32, 4) && value[8] == b'-'
}

/// Counts which of the `replicas` confirm a write, samples write latency, then reads the server's clock again.
async fn measure(
    conn: &mut Connection,
    server: &mut Server,
    scratch: &Scratch,
    index: usize,
    replicas: usize,
    reply_timeout: Duration,
) {
    let wait = (reply_timeout / 4 * 3).min(WAIT_LIMIT);
    if replicas > 0 {
        // Waiting for one that is not connected would only use up the timeout.
        let connected = server.info.as_ref().ok().and_then(Info::replicas);
        let expected = connected.unwrap_or(replicas).min(replicas);
        server.confirmations = scratch.confirm(conn, index, expected, wait).await;
    }
    let needed = replicas_for_majority(replicas);
    let began = Instant::now();
    for _ in 0..SAMPLES {
        let sent = Instant::now();
        let written = match needed {
            0 => scratch.write(conn, index).await,
            _ => matches!(
                scratch.confirm(conn, index, needed, wait).await,
                Some(Ok(count)) if count >= needed
            ),
        };

        let ended = Instant::now();
        server.sampled_for = ended.since(began);
        if !written {
            server.failed_write = Some(ended.since(sent));
            break;
        }
        server.latencies.push(ended.since(sent));
        if server.sampled_for > SAMPLING_LIMIT {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    if let Ok([_, last]) = &mut server.clock
        && let Ok(reading) = read_clock(conn).await
    {
        *last = reading;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_tokens_from_other_values() {
        let check =
            |value: &str, expected| assert_eq!(is_token(value.as_bytes()), expected, "{value}");
        check("3f1c9a2b3f1c9a2b3f1c9a2b3f1c9a2b", true);
        check("3f1c9a2b3f1c9a2b3f1c9a2b3f1c9a2b3f1c9a2b", true);
        check("3f1c9a2b-3f1c-9a2b-3f1c-9a2b3f1c9a2b", true);
        check("3f1c9a2b", false);
        check("a session of somebody, who knows", false);
        check("", false);
    }
}
