//! A replicated group in the place of the first master: its nodes, Sentinels or second shard.
//!
//! Replication is asynchronous, and a promotion stops nobody: the old primary serves until it is
//! demoted. `server.rs` has the nodes' replies, `replication.rs` their links, and `faults.rs`
//! the failovers and migrations.
//!
//! Clients find the group through a fixed address, Sentinels or a Cluster. Replicas lag, any of them
//! is promoted, Sentinels name the wrong node, and the locks' Cluster slot or another one migrates. A
//! former primary is promoted again before its demotion, the whole group restarts empty, another
//! Cluster takes over an address, a node runs out of memory, all Sentinels stop, or the operator admits
//! the group after its first use. Replicas return from snapshots or through each other, reconnect and
//! fail to synchronize, and backups run. Some groups forbid `CLIENT LIST`.

mod faults;
mod replication;
mod server;

use super::faults::Faults;
use super::plan::{Kind, Millis, Procedure, Replicated};
use super::time::now;
use super::world::World;
use crate::config::Topology;
use crate::config::group::{self, GroupConfig};
use crate::master::{Memory, Snapshot};
use crate::sys::lock;
use replication::Link;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The server indexes that the group may use, after those of three masters. The first starts as
/// its primary.
pub(super) const NODES: Range<usize> = 3..8;
/// The same for the Sentinels, or the second shard of a Cluster.
pub(super) const OTHERS: Range<usize> = 8..13;
/// The server that plays the primary of another Cluster or group. The group leaves the first master's unused.
const OUTSIDER: usize = 0;
/// The replication ID with which the first primary starts.
const FIRST_HISTORY: u64 = 2;
/// A Cluster's prefix.
pub(super) const TAG: &str = "{l}";

pub(super) struct Group {
    plan: Replicated,
    faults: Arc<Faults>,
    pub(super) servers: Vec<Arc<Memory>>,
    state: Mutex<State>,
}

struct State {
    nodes: BTreeMap<usize, Node>,
    /// The primary that serves the locks, to which the group's address and discovery lead.
    primary: usize,
    /// The primary that the slot is being moved to.
    migrating_to: Option<usize>,
    last_id: u64,
    /// The markers that have quarantined a blameless primary.
    needless: Vec<String>,
}

#[derive(Default)]
struct Node {
    /// `None` for a primary.
    upstream: Option<usize>,
    /// Its replication ID; zero for a replica without data.
    id: u64,
    /// The ID of its link, and the replication ID that its upstream had then.
    link: Option<(u64, u64)>,
    /// The ID and the offset at its promotion.
    previous: Option<(u64, u64)>,
    /// How many writes its data has had.
    offset: u64,
    /// Oldest first.
    links: Vec<Link>,
    /// The links that clients have recorded in this lineage.
    recorded: Option<Vec<u64>>,
    /// Whether nothing has happened since its marker was written that justifies a quarantine.
    is_blameless: bool,
    /// How many replicas could not continue their history here: `sync_full`.
    full_syncs: u64,
    /// The offset of each connection's latest write.
    written: BTreeMap<u64, u64>,
    /// When the WAIT of each blocked connection ends.
    blocked: BTreeMap<u64, Millis>,
}

impl Group {
    pub(super) fn new(
        plan: Replicated,
        faults: &Arc<Faults>,
        servers: &[Arc<Memory>],
    ) -> Arc<Self> {
        let mut state = State {
            nodes: BTreeMap::new(),
            primary: NODES.start,
            migrating_to: None,
            last_id: 0,
            needless: Vec::new(),
        };
        state.begin_history(OUTSIDER, None);
        for shard in plan.shards() {
            state.begin_history(shard.start, None);
            for replica in shard.clone().skip(1) {
                state.node(replica).upstream = Some(shard.start);
            }
        }
        let group = Arc::new(Self {
            plan,
            faults: Arc::clone(faults),
            servers: servers.to_vec(),
            state: Mutex::new(state),
        });
        for index in NODES.chain(OTHERS).chain([OUTSIDER]) {
            servers[index].put_behind(server::Server::new(&group, index));
        }
        group
    }

    /// What the URL says. A server's port is its index.
    pub(super) fn config(&self) -> GroupConfig {
        let node = |index: usize| group::Node {
            host: "host".to_owned(),
            port: index.try_into().unwrap(),
        };
        GroupConfig {
            topology: self.plan.topology,
            replicas: Some(if self.plan.confirms {
                self.plan.replicas
            } else {
                0
            }),
            seeds: self.plan.seeds().into_iter().map(node).collect(),
            ..GroupConfig::default()
        }
    }

    pub(super) fn primary(&self) -> usize {
        lock(&self.state).primary
    }

    /// Whether the primary's marker is from before its latest promotion.
    pub(super) fn has_unrecorded_promotion(&self, world: &World<'_>) -> bool {
        let key = format!("quorumlock:lineage{}", world.tag());
        let reply = world.server_of(0).call(&[b"GET".into(), key.into()]);
        let lineage: Option<String> = redis::from_redis_value(reply.unwrap()).unwrap();
        let state = lock(&self.state);
        let node = &state.nodes[&state.primary];
        node.previous.is_some() && lineage != Some(node.id.to_string())
    }

    /// The server that a client reaches at the address of `index`.
    pub(super) fn server_at(&self, index: usize) -> &Arc<Memory> {
        let is_taken = self.faults.is_active(Kind::Outsider(index));
        &self.servers[if is_taken { OUTSIDER } else { index }]
    }

    /// Does what `masters start` does, unless the operator is going to admit the group.
    fn declare_new(&self, world: &World<'_>) {
        if world.plan.procedure == Some(Procedure::StateReplicas) {
            // Its first clients use it as a plain server.
            lock(&self.state).node(NODES.start).offset += 1;
            return super::world::declare_new(&self.servers[NODES.start]);
        }
        if world.plan.procedure == Some(Procedure::Admit) || !self.plan.confirms {
            return Self::record_quarantine(world);
        }
        let state = &mut *lock(&self.state);
        let node = state.node(NODES.start);
        let (run_id, ids) = (
            self.servers[NODES.start].run_id(),
            node.links.iter().map(|link| link.id),
        );
        node.recorded = Some(ids.clone().collect());
        for (key, value) in [
            (
                "links",
                ids.fold(format!("{run_id} {}", node.id), |text, id| {
                    format!("{text} {id}")
                }),
            ),
            ("lineage", format!("new {}", node.id)),
            ("confirm", format!("syncs {}", node.full_syncs)),
        ] {
            let key = format!("quorumlock:{key}{}", world.tag());
            drop(self.servers[NODES.start].call(&[b"SET".into(), key.into(), value.into()]));
        }
        node.offset += 1;
    }

    /// Records that the primary was flushed, which its replicas copy.
    pub(super) fn handle_flush(&self, world: &World<'_>) {
        let state = &mut *lock(&self.state);
        let node = state.node(state.primary);
        node.offset += 1;
        (node.recorded, node.is_blameless) = (None, false);
        Self::record_outage(world, now());
    }

    /// Records that the process of `index` has ended. It keeps its role. As after loading an AOF, a
    /// replica with data cannot continue its history.
    pub(super) fn handle_crash(&self, index: usize, data: Option<&Snapshot>) {
        let state = &mut *lock(&self.state);
        let old = std::mem::take(state.node(index));
        match old.upstream {
            None => state.begin_history(index, None),
            upstream => {
                let id = data.map_or(0, |_| state.new_id());
                (state.node(index).upstream, state.node(index).id) = (upstream, id);
            }
        }
    }
}

impl State {
    fn node(&mut self, index: usize) -> &mut Node {
        self.nodes.entry(index).or_default()
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Runs `REPLICAOF`.
    fn follow(&mut self, index: usize, upstream: usize) {
        let node = self.node(index);
        if node.upstream.replace(upstream) != Some(upstream) {
            node.link = None;
        }
    }

    /// Makes `index` a primary with a new replication ID and no replicas.
    fn begin_history(&mut self, index: usize, previous: Option<(u64, u64)>) {
        let id = self.new_id();
        let node = self.node(index);
        (node.upstream, node.id, node.previous) = (None, id, previous);
        (node.link, node.links, node.recorded, node.is_blameless) = Default::default();
    }
}

impl Replicated {
    /// The first primary and its replicas.
    pub(super) fn nodes(self) -> Range<usize> {
        NODES.start..NODES.start + 1 + usize::from(self.replicas)
    }

    /// The Sentinels, or the second shard.
    pub(super) fn others(self) -> Range<usize> {
        match self.topology {
            Topology::Cluster => OTHERS.start..OTHERS.start + self.nodes().len(),
            _ => OTHERS.start..OTHERS.start + 3,
        }
    }

    pub(super) fn shards(self) -> impl Iterator<Item = Range<usize>> {
        let second = (self.topology == Topology::Cluster).then(|| self.others());
        [self.nodes()].into_iter().chain(second)
    }

    /// How many nodes are a majority of a shard.
    pub(super) fn majority(self) -> usize {
        self.nodes().len() / 2 + 1
    }

    /// The nodes that replicate with `index`; none for a Sentinel or an independent master.
    pub(super) fn shard_of(self, index: usize) -> Range<usize> {
        self.shards()
            .find(|shard| shard.contains(&index))
            .unwrap_or(0..0)
    }

    /// The hosts in the URL, unless it names the primary.
    pub(super) fn seeds(self) -> Vec<usize> {
        match self.topology {
            Topology::Single => Vec::new(),
            Topology::Sentinel => self.others().collect(),
            Topology::Cluster => vec![NODES.start, OTHERS.start],
        }
    }
}
