//! A replicated group in the place of the first master: its nodes, Sentinels or second shard.
//!
//! Replication is asynchronous, and a promotion stops nobody: the old primary serves until it is
//! demoted. `server.rs` has the nodes' replies, and `faults.rs` the failovers and migrations.

mod faults;
mod server;

use super::faults::Faults;
use super::plan::{Kind, Millis, Procedure, Replicated};
use super::time::sleep;
use super::world::World;
use crate::config::Topology;
use crate::config::group::{self, GroupConfig};
use crate::master::{Memory, Snapshot};
use crate::sys::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The server indexes that the group may use, after those of three masters. The first starts as
/// its primary.
pub(super) const NODES: Range<usize> = 3..8;
/// The same for the Sentinels, or the second shard of a Cluster.
pub(super) const OTHERS: Range<usize> = 8..13;
/// The server that plays the primary of another Cluster or group. The group leaves the first master's unused.
const FOREIGN: usize = 0;
/// A Cluster's prefix.
pub(super) const TAG: &str = "{l}";
/// How often replicas catch up.
const SYNC_EVERY: Millis = 3;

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
}

#[derive(Default)]
struct Node {
    /// `None` for a primary.
    upstream: Option<usize>,
    /// Its replication ID; zero for a replica without data.
    id: u64,
    /// The primary that it has made its latest link to, and that primary's replication ID.
    linked_to: Option<(usize, u64)>,
    /// The ID and the offset at its promotion.
    previous: Option<(u64, u64)>,
    /// How many writes its data has had.
    offset: u64,
    /// Each replica and how far it has acknowledged, oldest link first. As in Redis, a dead link
    /// keeps its last offset.
    links: Vec<(usize, u64)>,
    /// The linked replicas whose full synchronization is not counted yet.
    uncounted: BTreeSet<usize>,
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
        };
        state.begin_history(FOREIGN, None);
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
        for index in NODES.chain(OTHERS).chain([FOREIGN]) {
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

    /// The server that a client reaches at the address of `index`.
    pub(super) fn server_at(&self, index: usize) -> &Arc<Memory> {
        let is_taken = self.faults.is_active(Kind::Foreign(index));
        &self.servers[if is_taken { FOREIGN } else { index }]
    }

    /// Copies the data of primaries to their replicas. Never returns.
    pub(super) async fn replicate(&self, world: &World<'_>) {
        let nodes = Vec::from_iter(self.plan.shards().flatten());
        // Each replica starts linked, and with the data.
        for &index in nodes.iter().chain(&nodes) {
            self.catch_up(&mut lock(&self.state), index);
        }
        self.declare_new(world);
        loop {
            for &index in &nodes {
                let state = &mut *lock(&self.state);
                // Unless a client sees an older link acknowledge, this looks like a failover and back.
                if self.catch_up(state, index) && self.plan.replicas > 1 {
                    Self::record_quarantine(world);
                }
                if !state.node(index).blocked.is_empty() {
                    self.servers[index].retry_blocked();
                }
            }
            sleep(SYNC_EVERY).await;
        }
    }

    /// Does what `masters start` does, unless the operator is going to admit the group.
    fn declare_new(&self, world: &World<'_>) {
        if world.plan.procedure == Some(Procedure::Admit) || !self.plan.confirms {
            return Self::record_quarantine(world);
        }
        let state = &mut *lock(&self.state);
        let node = state.node(NODES.start);
        for (key, value) in [
            ("lineage", format!("new {}", node.id)),
            ("confirm", format!("syncs {}", node.full_syncs)),
        ] {
            let key = format!("quorumlock:{key}{}", world.tag());
            drop(self.servers[NODES.start].call(&[b"SET".into(), key.into(), value.into()]));
        }
        node.offset += 1;
    }

    /// Takes one step: links a replica to its primary, or gives it the data. Returns whether a full
    /// synchronization has started or ended.
    fn catch_up(&self, state: &mut State, index: usize) -> bool {
        let replica = state.node(index);
        let (id, offset, linked_to) = (replica.id, replica.offset, replica.linked_to);
        let is_up = |node: usize| self.servers[node].is_up();
        let Some(upstream) = replica.upstream.filter(|node| is_up(*node) && is_up(index)) else {
            return false;
        };
        let primary = state.node(upstream);
        let continues = |(previous, end)| id != 0 && id == previous && offset <= end;
        let is_full = id != primary.id && !primary.previous.is_some_and(continues);
        let (position, link) = ((primary.id, primary.offset), Some((upstream, primary.id)));
        let is_stalled = self.faults.is_active(Kind::Stall(index));
        let place = primary.links.iter().position(|(node, _)| *node == index);
        let Some(place) = place.filter(|_| linked_to == link) else {
            if is_full && is_stalled {
                primary.uncounted.insert(index);
            } else {
                primary.full_syncs += u64::from(is_full);
            }
            primary.links.retain(|(node, _)| *node != index);
            primary.links.push((index, 0));
            state.node(index).linked_to = link;
            return is_full;
        };
        if primary.uncounted.contains(&index) {
            primary.full_syncs += u64::from(!is_stalled && primary.uncounted.remove(&index));
            return false;
        }
        let acknowledged = &mut primary.links[place].1;
        if (id, *acknowledged) == position || self.faults.is_active(Kind::Lag(index)) {
            return false;
        }
        *acknowledged = position.1;
        let replica = state.node(index);
        (replica.id, replica.offset) = position;
        self.servers[index].restore(self.servers[upstream].snapshot());
        is_full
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

    /// Makes `index` a primary with a new replication ID and no replicas.
    fn begin_history(&mut self, index: usize, previous: Option<(u64, u64)>) {
        let id = self.new_id();
        let node = self.node(index);
        (node.upstream, node.id, node.previous) = (None, id, previous);
        (node.linked_to, node.links) = (None, Vec::new());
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
