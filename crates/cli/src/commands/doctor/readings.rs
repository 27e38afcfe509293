//! The data that `doctor` collects about a deployment.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use quorumlock::__private::keyspace::{self, KeyCounts};
use quorumlock::config::Topology;
use quorumlock::quorum::quorum_of;
use quorumlock::{Diagnosis, FaultKind, Restarts};

use crate::client::direct::{QueryError, QueryResult};
use crate::sys::clock::Instant;

/// The input of all checks.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) max_ttl: Duration,
    /// The configured per-master timeout.
    pub(super) timeout: Option<Duration>,
    pub(super) restarts: Restarts,
    /// Why the library refuses these settings, if it does.
    pub(super) refusal: Option<String>,
    pub(super) masters: Vec<Master>,
}

impl Deployment {
    pub(super) fn quorum(&self) -> usize {
        quorum_of(self.masters.len())
    }

    /// Whether the only master is a replicated group, which clients never take for a new one.
    pub(super) fn is_sole_group(&self) -> bool {
        matches!(&self.masters[..], [master] if master.replicas.is_some())
    }

    /// The reachable masters and their indices.
    pub(super) fn reached(&self) -> impl Iterator<Item = (usize, &Server)> {
        let masters = self.masters.iter().enumerate();
        masters.filter_map(|(index, master)| Some((index, master.server.as_ref().ok()?)))
    }

    /// The indices of the reachable masters whose diagnosis satisfies `test`.
    pub(super) fn diagnosed(&self, test: impl Fn(&Diagnosis) -> bool) -> Vec<usize> {
        self.reached()
            .filter(|(_, server)| test(&server.diagnosis))
            .map(|(index, _)| index)
            .collect()
    }

    /// Returns a copy in which replicas, Sentinels and stray cluster nodes count as unreachable.
    pub(super) fn masters_only(&self) -> Self {
        self.without(|master| {
            let server = master.server.as_ref().ok();
            let info = server.and_then(|server| server.info.as_ref().ok());
            info.is_some_and(|info| info.is_replica() || master.wrong_mode(info).is_some())
        })
    }

    /// Returns a copy in which these masters count as unreachable, so that a check skips them.
    pub(super) fn without(&self, is_skipped: impl Fn(&Master) -> bool) -> Self {
        let mut same = self.clone();
        for master in same.masters.iter_mut().filter(|master| is_skipped(master)) {
            master.server = Err(QueryError::new(FaultKind::WrongPlace, "skipped"));
        }
        same
    }

    /// The reachable masters that answered `INFO`.
    pub(super) fn with_info(&self) -> impl Iterator<Item = (usize, &Server, &Info)> {
        self.reached()
            .filter_map(|(index, server)| Some((index, server, server.info.as_ref().ok()?)))
    }

    /// Whether this count covers every reachable master. A check must not pass on partial data.
    pub(super) fn covers_all_reached(&self, count: usize) -> bool {
        count > 0 && count == self.reached().count()
    }
}

/// One entry of the list of masters.
#[derive(Clone, Debug)]
pub(super) struct Master {
    pub(super) address: String,
    pub(super) topology: Topology,
    /// The URL's parameter `replicas`.
    pub(super) replicas: Option<usize>,
    /// The server that the Sentinels or cluster nodes have named.
    pub(super) primary: Option<String>,
    /// The resolved address; for a replicated group, that of its current primary.
    pub(super) location: Location,
    pub(super) database: i64,
    pub(super) server: QueryResult<Server>,
    /// The servers of its group. Empty unless it is one, and its primary was reached.
    pub(super) peers: Vec<Peer>,
}

/// A Sentinel or data node of a group.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) address: String,
    pub(super) role: Role,
    /// Whether the URL lists it as a Sentinel or Cluster node.
    pub(super) is_listed: bool,
    /// An error if a client could not use it.
    pub(super) reading: QueryResult<PeerReading>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Sentinel,
    Primary,
    /// A replica of the primary.
    Replica,
    /// Any other node of the Cluster.
    Node,
}

#[derive(Clone, Debug)]
pub(super) struct PeerReading {
    /// The reply to `CONFIG GET` or `SENTINEL MASTER`.
    pub(super) settings: QueryResult<BTreeMap<String, String>>,
    /// The primary that a Sentinel names.
    pub(super) primary: Option<String>,
    /// Why a Sentinel reports that it could not start a failover.
    pub(super) no_quorum: Option<String>,
}

impl Master {
    /// How many replicas must confirm a lock.
    pub(super) fn needed_replicas(&self) -> usize {
        replicas_for_majority(self.replicas.unwrap_or(0))
    }

    /// The replicas that `INFO` counts, including those that lag or are still synchronizing.
    pub(super) fn connected_replicas(&self) -> Option<usize> {
        self.server.as_ref().ok()?.info.as_ref().ok()?.replicas()
    }

    /// The replicas that have confirmed a write.
    pub(super) fn confirming_replicas(&self) -> Option<usize> {
        self.server.as_ref().ok()?.confirmations.clone()?.ok()
    }

    /// The server mode, unless it is standalone or what the URL asks for.
    ///
    /// A Cluster node has a role. Envoy claims that mode without one, even in front of a single
    /// server, so the probe for shards judges it.
    pub(super) fn wrong_mode<'a>(&self, info: &'a Info) -> Option<&'a str> {
        info.mode().filter(|mode| match *mode {
            "cluster" => self.topology != Topology::Cluster && info.get("role").is_some(),
            mode => mode != "standalone",
        })
    }
}

/// How many of these replicas make a majority of the group together with the primary.
pub(super) fn replicas_for_majority(replicas: usize) -> usize {
    quorum_of(replicas + 1) - 1
}

/// A resolved address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    /// Empty for a Unix socket or an unresolved name.
    pub(super) hosts: Vec<IpAddr>,
    pub(super) port: u16,
    pub(super) socket: bool,
    pub(super) tls: bool,
}

impl Location {
    /// Whether this is a loopback address or Unix socket.
    pub(super) fn is_local(&self) -> bool {
        self.socket || !self.hosts.is_empty() && self.hosts.iter().all(IpAddr::is_loopback)
    }

    /// Whether all addresses are local or in a private range.
    pub(super) fn is_private(&self) -> bool {
        let private = |host: &IpAddr| match host {
            IpAddr::V4(host) => host.is_loopback() || host.is_private() || host.is_link_local(),
            IpAddr::V6(host) => {
                host.is_loopback() || host.is_unique_local() || host.is_unicast_link_local()
            }
        };
        self.socket || !self.hosts.is_empty() && self.hosts.iter().all(private)
    }
}

/// Readings from one reachable server. Each can fail independently.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) info: QueryResult<Info>,
    pub(super) fsync: QueryResult<Fsync>,
    /// How a client would treat this master.
    pub(super) diagnosis: Diagnosis,
    /// Why the library failed to acquire, extend or release a lock there.
    pub(super) lock_error: Option<String>,
    /// Whether it accepts unauthenticated clients.
    pub(super) open: QueryResult<bool>,
    /// Two readings of its clock, some time apart.
    pub(super) clock: QueryResult<[ClockReading; 2]>,
    /// The reply to `WAIT` after a write; `None` if the URL needs no replica, or the write failed.
    pub(super) confirmations: Option<QueryResult<usize>>,
    /// The address of each connected replica, and how many replicas it has itself. Empty if the URL
    /// needs no replica.
    pub(super) chained: Vec<(String, QueryResult<usize>)>,
    /// Latencies of consecutive writes, with their confirmation if the URL asks for one.
    pub(super) latencies: Vec<Duration>,
    /// How long the write after those took to fail, if one did.
    pub(super) failed_write: Option<Duration>,
    /// The time from the first of these writes to the end of the last.
    pub(super) sampled_for: Duration,
    pub(super) permissions: Vec<Permission>,
    pub(super) stalls: QueryResult<Vec<Stall>>,
    pub(super) unexpiring: QueryResult<UnexpiringKeys>,
    pub(super) sample: QueryResult<KeySample>,
    /// Whether a Sentinel monitors it. False without replicas, since failover is then impossible.
    pub(super) watched: QueryResult<bool>,
    /// Indices of other entries whose scratch keys are visible here.
    pub(super) shares_keys_with: Vec<usize>,
    /// Evidence that the address leads to several shards.
    pub(super) spread_keys: Option<SpreadKeys>,
}

/// Scratch keys that were read in one script, and then one by one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpreadKeys {
    /// How many were found one by one.
    pub(super) existing: usize,
    /// How many of those the script did not find.
    pub(super) missed: usize,
}

/// The AOF fsync settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fsync {
    /// `appendfsync`.
    pub(super) policy: String,
    /// `no-appendfsync-on-rewrite`: fsync is suspended during AOF rewrites.
    pub(super) pauses: bool,
}

/// The fields of `INFO`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Info {
    fields: BTreeMap<String, String>,
    pub(super) databases: BTreeMap<i64, KeyCounts>,
}

impl Info {
    pub(super) fn read(text: &str) -> Self {
        let fields = text
            .lines()
            .filter_map(|line| line.trim_end().split_once(':'));
        Self {
            fields: fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            databases: keyspace::databases(text),
        }
    }

    pub(super) fn get(&self, field: &str) -> Option<&str> {
        let value = self.fields.get(field).filter(|value| !value.is_empty());
        value.map(String::as_str)
    }

    pub(super) fn number(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }

    /// The field's name if it has no value.
    pub(super) fn lacks(&self, field: &'static str) -> Option<&'static str> {
        self.get(field).is_none().then_some(field)
    }

    /// The field's name if its value is not a number.
    pub(super) fn lacks_number(&self, field: &'static str) -> Option<&'static str> {
        self.number(field).is_none().then_some(field)
    }

    pub(super) fn is_replica(&self) -> bool {
        self.get("role") == Some("slave")
    }

    /// The connected replicas. `connected_slaves` also counts links that are none, so it serves
    /// only for a server that lists no links and cannot be migrating a slot.
    pub(super) fn replicas(&self) -> Option<usize> {
        let links = self.number("connected_slaves")?.try_into().ok()?;
        let lists_links = self.get("slave0").is_some() || self.mode() == Some("cluster");
        Some(if lists_links {
            self.replica_lines().count()
        } else {
            links
        })
    }

    /// One line per replica. Redis does not list the links of an atomic slot migration, and Valkey
    /// marks the second link of a dual-channel synchronization.
    fn replica_lines(&self) -> impl Iterator<Item = &str> {
        let lines = (0..).map_while(|index: usize| self.get(&format!("slave{index}")));
        lines.filter(|line| !line.contains("type=rdb-channel"))
    }

    /// The host and port that each connected replica has announced.
    pub(super) fn replica_addresses(&self) -> Vec<Option<(&str, u16)>> {
        let mut lines = self.replica_lines();
        let address = |_| {
            let line = lines.next()?;
            let value = |name| line.split(',').find_map(|part| part.strip_prefix(name));
            Some((value("ip=")?, value("port=")?.parse().ok()?))
        };
        // No URL can state more than 255.
        (0..self.replicas().unwrap_or(0).min(256))
            .map(address)
            .collect()
    }

    pub(super) fn mode(&self) -> Option<&str> {
        self.get("redis_mode")
            .or(self.get("server_mode"))
            .or(self.get("redict_mode"))
    }

    /// Product and version.
    pub(super) fn version(&self) -> Option<(&'static str, &str)> {
        let valkey = self
            .get("valkey_version")
            .map(|version| ("valkey", version));
        valkey.or_else(|| Some(("redis", self.get("redis_version")?)))
    }
}

/// A `TIME` reply, with the local send and receive times.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    pub(super) sent: Instant,
    pub(super) answered: Instant,
    /// This host's wall clock when the answer came.
    pub(super) here: Duration,
    pub(super) server_time: Duration,
}

/// The feature that a command is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Locks,
    /// Fencing tokens.
    Fences,
    /// Recording that a lost fencing counter was restored.
    Notes,
    /// Restoring all counters at once.
    Repairs,
    /// Detecting restarts.
    Restarts,
    /// Showing held locks to a roll call, and counting those of others.
    RollCalls,
    /// The records of failovers and repairs, which all prefixes share.
    Records,
    /// Release notifications to waiters, over pub/sub.
    WakeUps,
    /// The queue of waiters.
    FairWaiting,
    /// The record of a holder's host, PID and label.
    Holders,
    /// Native compare-and-delete, where the server supports it.
    Releases,
}

/// Whether a command is allowed.
#[derive(Clone, Debug)]
pub(super) struct Permission {
    pub(super) command: &'static str,
    pub(super) purpose: Purpose,
    /// The probe's result; an error need not be about permissions.
    pub(super) answer: Result<(), QueryError>,
}

/// A period in which the server was blocked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stall {
    pub(super) took: Duration,
    /// The command or event that caused it.
    pub(super) by: String,
    /// `None` for a fork, which has no timestamp.
    pub(super) ago: Option<Duration>,
}

/// Keys that hold a token, and never expire.
#[derive(Clone, Debug, Default)]
pub(super) struct UnexpiringKeys {
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) scanned: usize,
    /// Whether the scan was complete.
    pub(super) all: bool,
}

/// What a random sample of the names of all keys shows.
#[derive(Clone, Debug, Default)]
pub(super) struct KeySample {
    pub(super) keys: u64,
    /// How many of them are fencing counters, or notes of their restoration.
    pub(super) counters: u64,
    /// The total length of those names.
    pub(super) counter_name_bytes: u64,
    /// A lock of another prefix that has a counter or a period's record.
    pub(super) foreign_lock: Option<Vec<u8>>,
    /// Whether the sample has all keys.
    pub(super) is_complete: bool,
}
