//! Collects readings from the Sentinels and data nodes of a group, with a client's login and TLS settings.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorumlock::FaultKind;
use quorumlock::config::Topology;
use quorumlock::redis::Value;

use super::readings::{Info, Peer, PeerReading, Role};
use crate::client::direct::{Connection, Entry, QueryError, QueryResult, number, text, unreadable};

/// Examines the `primary`, the replicas that clients would be sent to, and the hosts of the URL.
pub(super) async fn examine(primary: &Entry, info: Option<&Info>, timeout: Duration) -> Vec<Peer> {
    let (replicas, listed_role) = match primary.master.topology() {
        Topology::Cluster => {
            let replicas = shard_replicas(primary, timeout).await;
            (replicas.unwrap_or_default(), Role::Node)
        }
        Topology::Sentinel => {
            let addresses = info.map(Info::replica_addresses).unwrap_or_default();
            // A backup tool announces no port.
            let addresses = addresses
                .into_iter()
                .flatten()
                .filter(|(_, port)| *port > 0);
            let entries = addresses.filter_map(|(host, port)| primary.at(host, port).ok());
            (entries.collect(), Role::Sentinel)
        }
        _ if primary.master.replicas() > Some(0) => (Vec::new(), Role::Node),
        _ => return Vec::new(),
    };
    let mut servers = vec![(primary.clone(), Role::Primary, false)];
    servers.extend(replicas.into_iter().map(|it| (it, Role::Replica, false)));
    for host in primary.hosts() {
        let address = host.addr().to_string();
        match (servers.iter_mut()).find(|(known, ..)| known.addr().to_string() == address) {
            Some((.., is_listed)) => *is_listed = true,
            None => servers.push((host, listed_role, true)),
        }
    }
    let examine = async |(entry, role, is_listed): (Entry, Role, bool)| Peer {
        address: entry.addr().to_string().escape_debug().to_string(),
        role,
        is_listed,
        reading: match role {
            Role::Sentinel => read_sentinel(&entry, timeout).await,
            Role::Primary | Role::Replica | Role::Node => read_node(&entry, timeout).await,
        },
    };
    join_all(servers.into_iter().map(examine)).await
}

/// The replicas of the prefix's slot, at the addresses that the Cluster gives to clients.
async fn shard_replicas(primary: &Entry, timeout: Duration) -> Option<Vec<Entry>> {
    let mut conn = primary.connect(timeout).await.ok()?;
    let key = primary.master.marker_key();
    let slot = number(&conn.query(&[b"CLUSTER", b"KEYSLOT", &key]).await.ok()?)?;
    let ranges = conn.query(&[b"CLUSTER", b"SLOTS"]).await.ok()?;
    ranges.as_sequence()?.iter().find_map(|range| {
        let [first, last, _, replicas @ ..] = range.as_sequence()? else {
            return None;
        };
        let nodes = replicas.iter().filter_map(node);
        let entries = nodes.filter_map(|(host, port)| primary.at(&host, port).ok());
        (number(first)?..=number(last)?)
            .contains(&slot)
            .then(|| entries.collect())
    })
}

/// Reads `[host, port, ...]`.
fn node(value: &Value) -> Option<(String, u16)> {
    let [host, port, ..] = value.as_sequence()? else {
        return None;
    };
    let host = text(host).filter(|host| !host.is_empty())?;
    Some((host.to_ascii_lowercase(), number(port)?.try_into().ok()?))
}

async fn read_node(entry: &Entry, timeout: Duration) -> QueryResult<PeerReading> {
    let mut conn = entry.connect(timeout).await?;
    // Before Redis 7, CONFIG GET takes a single pattern.
    let mut settings = pairs(&mut conn, &[b"CONFIG", b"GET", b"repl-diskless-sync*"]).await?;
    if let Ok(known) = &mut settings
        && entry.master.topology() == Topology::Cluster
    {
        known.extend(
            pairs(&mut conn, &[b"CONFIG", b"GET", b"cluster-*"])
                .await?
                .unwrap_or_default(),
        );
    }
    Ok(PeerReading {
        settings,
        primary: None,
        no_quorum: None,
    })
}

async fn read_sentinel(entry: &Entry, timeout: Duration) -> QueryResult<PeerReading> {
    let mut conn = entry.connect(timeout).await?;
    let name = entry.master.group_name();
    let question = |subcommand: &'static [u8]| [b"SENTINEL", subcommand, name.as_bytes()];
    let (host, port) = match conn.query(&question(b"get-master-addr-by-name")).await? {
        Value::Nil => {
            let text = format!("it monitors no group named '{name}'");
            return Err(QueryError::new(FaultKind::WrongPlace, text));
        }
        reply => node(&reply).ok_or_else(unreadable)?,
    };
    let refusal = conn.query(&question(b"ckquorum")).await.err();
    let no_quorum = refusal.and_then(|error| {
        let (_, cause) = error.text.split_once("NOQUORUM ")?;
        Some(cause.trim_end_matches([')', '.', ' ']).to_owned())
    });
    Ok(PeerReading {
        settings: pairs(&mut conn, &question(b"master")).await?,
        primary: Some(entry.at(&host, port)?.addr().to_string()),
        no_quorum,
    })
}

/// Runs a command that returns names and values. The inner error means that only this command is
/// refused, and the outer one that the server is unusable.
async fn pairs(
    conn: &mut Connection,
    command: &[&[u8]],
) -> QueryResult<QueryResult<BTreeMap<String, String>>> {
    let reply = match conn.query(command).await {
        Err(error) if matches!(error.kind, FaultKind::NoPermission | FaultKind::Server) => {
            return Ok(Err(error));
        }
        reply => reply?,
    };
    let pair = |(name, value)| text(name).zip(text(value));
    let pairs = reply.as_map_iter().ok_or_else(unreadable);
    Ok(pairs.map(|pairs| pairs.filter_map(pair).collect()))
}
