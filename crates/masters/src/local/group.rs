//! The servers of a local Sentinel group: one primary, two replicas and three Sentinels.
//!
//! Together they count as one master. The state file lists the initial primary, then the replicas,
//! then the Sentinels.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use super::LocalMaster;
use super::daemon::ask;
use super::error::LocalError;
use super::state::{Record, State};
use crate::clock::eventually;
use crate::sentinel_config::{NAME, configuration};

const REPLICAS: usize = 2;
/// The data nodes.
const NODES: usize = 1 + REPLICAS;
/// The data nodes and the Sentinels.
pub(super) const SERVERS: usize = NODES + 3;
/// Sentinel's `down-after-milliseconds`. The default of 30 s would make trying a failover slow.
const DOWN_AFTER_MS: u32 = 2000;
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);
const CONFIRM_KEY: &str = "quorumlock:confirm";

/// What a server of a Sentinel group is at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Role {
    /// A data node that reports being a primary.
    Primary,
    /// A data node that reports being a replica.
    Replica,
    /// A data node that does not answer.
    Unknown,
    /// A Sentinel.
    Sentinel,
}

/// The first arguments for the server at `index`. Writes a new Sentinel's configuration.
pub(super) fn arguments(
    state: &State,
    index: usize,
    home: &Path,
) -> Result<Vec<OsString>, LocalError> {
    let ports = ports(&state.masters);
    if index >= NODES {
        let file = home.join("sentinel.conf");
        if !file.exists() {
            let text = configuration(ports[0], &ports[1..NODES], DOWN_AFTER_MS);
            fs::write(&file, text).map_err(LocalError::io(&file))?;
        }
        return Ok(vec![file.into(), "--sentinel".into()]);
    }
    let mut args = vec!["--repl-diskless-sync-delay".into(), "0".into()];
    let primary = named_primary(state).or_else(|| acting_primary(state));
    let primary = primary.unwrap_or(ports[0]);
    // Start as a replica, so that no client finds a second primary.
    if primary != ports[index] {
        args.extend(["--replicaof", "127.0.0.1", &primary.to_string()].map(Into::into));
    }
    Ok(args)
}

/// Waits until a new group can confirm writes, and declares it new.
pub(super) fn prepare(state: &State) -> Result<(), LocalError> {
    let ports = ports(&state.masters);
    let await_replicas = |is_ready: &dyn Fn(u16) -> bool| {
        let mut replicas = ports[1..NODES].iter().copied();
        let late = replicas.find(|port| !eventually(SYNC_TIMEOUT, || is_ready(*port)));
        let log = "it did not synchronize with the primary".to_owned();
        late.map_or(Ok(()), |port| Err(LocalError::NotReady { port, log }))
    };
    await_replicas(&|port| replication(port).contains("master_link_status:up"))?;
    declare_new(ports[0])?;
    // After a diskless synchronization, writes can start up to a second later.
    await_replicas(&|port| ask(port, &["GET", CONFIRM_KEY]).is_some_and(|it| it.contains("syncs")))
}

/// Tells clients that the group was never used, so that they do not quarantine it.
///
/// `masters admit` would also fix the maximum TTL, which is left to the first client here.
fn declare_new(port: u16) -> Result<(), LocalError> {
    let info = ask(port, &["INFO"]).unwrap_or_default();
    let field = |name| {
        info.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default()
    };
    let (run_id, id) = (field("run_id:"), field("master_replid:"));
    let list = ask(port, &["CLIENT", "LIST", "TYPE", "replica"]).unwrap_or_default();
    // Redis 8's RDB channel has a further flag.
    let links = list.lines().filter(|line| line.contains(" flags=S "));
    let links =
        Vec::from_iter(links.filter_map(|line| line.split(' ').next()?.strip_prefix("id=")));
    let links = format!("{run_id} {id} {}", links.join(" "));
    let (lineage, syncs) = (format!("new {id}"), format!("syncs {REPLICAS}"));
    let write = [
        "MSET",
        "quorumlock:lineage",
        &lineage,
        CONFIRM_KEY,
        &syncs,
        "quorumlock:links",
        &links,
    ];
    ask(port, &write)
        .map(drop)
        .ok_or_else(|| LocalError::NotReady {
            port,
            log: "it refused a write".to_owned(),
        })
}

/// The group as one master, with the port and process of its primary.
pub(super) fn as_master(state: &State, servers: &[LocalMaster]) -> Option<LocalMaster> {
    let named = named_primary(state);
    let primary = servers.iter().find(|server| Some(server.port) == named);
    let host = |sentinel: &LocalMaster| format!("127.0.0.1:{}", sentinel.port);
    let hosts: Vec<String> = servers.iter().skip(NODES).map(host).collect();
    let hosts = hosts.join(",");
    Some(LocalMaster {
        url: format!("redis+sentinel://{hosts}/{NAME}?replicas={REPLICAS}"),
        alive: servers.iter().any(|server| server.alive),
        answering: primary.is_some_and(|primary| primary.answering),
        ..primary.or(servers.first())?.clone()
    })
}

pub(super) fn role(index: usize, server: &LocalMaster) -> Role {
    if index >= NODES {
        return Role::Sentinel;
    }
    let info = server.answering.then(|| replication(server.port));
    match info.unwrap_or_default() {
        info if info.contains("role:master") => Role::Primary,
        info if info.contains("role:slave") => Role::Replica,
        _ => Role::Unknown,
    }
}

/// The primary's port according to the first Sentinel that answers.
fn named_primary(state: &State) -> Option<u16> {
    let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME];
    let mut sentinels = state.masters.iter().skip(NODES);
    sentinels.find_map(|sentinel| {
        ask(sentinel.port, &question)?
            .rsplit(' ')
            .next()?
            .parse()
            .ok()
    })
}

/// The port of the first data node that reports being a primary.
fn acting_primary(state: &State) -> Option<u16> {
    let mut nodes = ports(&state.masters).into_iter().take(NODES);
    nodes.find(|port| replication(*port).contains("role:master"))
}

fn replication(port: u16) -> String {
    ask(port, &["INFO", "replication"]).unwrap_or_default()
}

fn ports(records: &[Record]) -> Vec<u16> {
    records.iter().map(|record| record.port).collect()
}
