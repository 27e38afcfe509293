//! A Redis Cluster of two replicated shards, and a third primary that makes a majority possible.

use std::ops::{Deref, Range};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::bus::{BusProxy, Isolated};
use super::{
    accept_peers, base_url, data_node, follows, refuse_peers, replication, run, started, wait_until,
};
use crate::clock::pause;
use crate::ports::{free_listener, free_port};
use crate::resp::Reply;
use crate::server::Server;
use crate::start::{ServerBuilder, StartError};
use crate::{fail, lock};

/// The slots of the two shards and of the last node, which votes only if it has one.
const SLOTS: [Range<u16>; 3] = [0..8192, 8192..16_383, 16_383..16_384];
/// Redis's default, which a busy host does not reach.
const NODE_TIMEOUT_MS: u32 = 15_000;
/// Applies only while a failover is awaited.
const SHORT_TIMEOUT_MS: u32 = 1000;

/// The nodes of a cluster, used as a slice of [`Server`]: two shards of R + 1 nodes, then a primary
/// without replicas, which must keep running.
///
/// Methods take a key, such as `{locks}`, to select its slot or shard. All of them panic if a node
/// that they need does not answer, or if a wait takes a minute.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Server>,
    ids: Vec<String>,
    proxies: Vec<BusProxy>,
    isolated: Isolated,
}

impl Cluster {
    /// Starts a cluster with this many replicas per shard, and waits until all nodes agree on it.
    #[must_use]
    #[track_caller]
    pub fn start(replicas: usize) -> Self {
        Self::with(replicas, &Server::builder())
    }

    /// Like [`Cluster::start`], with custom settings. With TLS, no node can be isolated.
    #[must_use]
    #[track_caller]
    pub fn with(replicas: usize, settings: &ServerBuilder) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            ids: Vec::new(),
            proxies: Vec::new(),
            isolated: Isolated::default(),
        };
        thread::scope(|scope| {
            let start = |_| scope.spawn(|| start_node(settings, &cluster.isolated));
            let threads: Vec<_> = (0..2 * replicas + 3).map(start).collect();
            for thread in threads {
                let node = thread.join();
                let (node, id, proxy) =
                    started(node.unwrap_or_else(|_| fail("a node's start-up thread panicked")));
                cluster.nodes.push(node);
                cluster.ids.push(id);
                cluster.proxies.push(proxy);
            }
        });
        cluster.form();
        cluster
    }

    fn form(&self) {
        let size = self.shard_size();
        for (index, node) in self.iter().enumerate() {
            run(node, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
        }
        for (node, slots) in self.iter().step_by(size).zip(SLOTS) {
            let slots: Vec<String> = slots.map(|slot| slot.to_string()).collect();
            run(node, &format!("CLUSTER ADDSLOTS {}", slots.join(" ")));
        }
        for index in 1..self.len() {
            (0..index).for_each(|other| self.meet(index, other));
        }
        for index in (0..self.len()).filter(|index| index % size != 0) {
            let replicate = ["CLUSTER", "REPLICATE", &self.ids[index - index % size]];
            wait_until("a node knows its primary", || {
                self[index].command(&replicate).is_ok()
            });
        }
        self.await_replicas();
    }

    /// Also makes a node that is already known report its role, which gossip takes seconds to do.
    fn meet(&self, index: usize, other: usize) {
        let (port, bus) = (self[other].peer_port(), self.proxies[other].port);
        run(
            &self[index],
            &format!("CLUSTER MEET 127.0.0.1 {port} {bus}"),
        );
    }

    fn set_node_timeout(&self, index: usize, millis: u32) {
        run(
            &self[index],
            &format!("CONFIG SET cluster-node-timeout {millis}"),
        );
    }

    /// `redis+cluster://HOSTS?replicas=R` with all nodes, and the password if there is one.
    #[must_use]
    pub fn url(&self) -> String {
        let base = base_url("+cluster", &self[0], self);
        format!("{base}?replicas={}", self.shard_size() - 1)
    }

    /// The slot of a key.
    #[must_use]
    #[track_caller]
    pub fn slot(&self, key: impl AsRef<[u8]>) -> i64 {
        let command = [b"CLUSTER", b"KEYSLOT", key.as_ref()];
        let slot = self.last_node().command(&command).ok();
        slot.and_then(|slot| slot.as_int())
            .unwrap_or_else(|| fail("the last node did not answer CLUSTER KEYSLOT"))
    }

    /// The index of the node that the last node names as the key's primary.
    #[must_use]
    #[track_caller]
    pub fn primary(&self, key: &str) -> usize {
        self.primary_of_slot(self.slot(key))
    }

    /// Gossip that arrives out of order after a failover unassigns the slot until the next ping.
    #[track_caller]
    fn primary_of_slot(&self, slot: i64) -> usize {
        let mut primary = 0;
        wait_until(&format!("slot {slot} has a primary"), || {
            let owner = self.owner(self.last_node(), slot);
            owner.inspect(|index| primary = *index).is_some()
        });
        primary
    }

    /// Cuts a primary off from all other nodes. Clients still reach it, and it keeps serving them.
    #[track_caller]
    pub fn isolate(&self, index: usize) {
        self.set_node_timeout(index, 600_000);
        lock(&self.isolated).push(self.ids[index].clone());
        refuse_peers(&self[index]);
    }

    /// Ends [`Cluster::isolate`].
    #[track_caller]
    pub fn heal(&self, index: usize) {
        accept_peers(&self[index]);
        lock(&self.isolated).retain(|id| *id != self.ids[index]);
        self.set_node_timeout(index, NODE_TIMEOUT_MS);
    }

    /// Lets the first other running node of the shard replace a killed, paused or isolated primary.
    /// Returns its index.
    #[track_caller]
    pub fn await_failover(&self, key: &str) -> usize {
        let new = self.successor(key);
        let voters = [self.other_primary(new), self.len() - 1];
        let set_timeouts = |millis| {
            for index in voters.into_iter().chain([new]) {
                self.set_node_timeout(index, millis);
            }
        };
        set_timeouts(SHORT_TIMEOUT_MS);
        run(&self[new], "CONFIG SET cluster-replica-no-failover no");
        wait_until("the replica is elected", || self.primary(key) == new);
        run(&self[new], "CONFIG SET cluster-replica-no-failover yes");
        set_timeouts(NODE_TIMEOUT_MS);
        new
    }

    /// Replaces a healthy primary with `CLUSTER FAILOVER TAKEOVER`, which does not wait for the
    /// replica to catch up. Returns the new one's index.
    #[track_caller]
    pub fn force_failover(&self, key: &str) -> usize {
        let new = self.successor(key);
        run(&self[new], "CLUSTER FAILOVER TAKEOVER");
        wait_until("the replica has taken over", || self.primary(key) == new);
        new
    }

    /// Waits until all running nodes agree on the roles, and every replica is in sync.
    #[track_caller]
    pub fn await_replicas(&self) {
        let running = Vec::from_iter((0..self.len()).filter(|index| self[*index].is_running()));
        wait_until("all nodes agree on the roles", || {
            let views = Vec::from_iter(running.iter().map(|index| self.roles(*index)));
            let mut agreed = true;
            for (&subject, own) in running.iter().zip(&views) {
                for (&observer, view) in running.iter().zip(&views) {
                    if view[subject] != own[subject] {
                        self.meet(subject, observer);
                        agreed = false;
                    }
                }
            }
            if !agreed {
                // Nodes connect in a timer that runs ten times a second.
                pause(Duration::from_millis(100));
            }
            agreed
        });
        for &index in &running {
            let node = &self[index];
            wait_until("a node is in sync and serves requests", || {
                let is_primary = |other: &usize| {
                    *other != index && replication(&self[*other]).contains("role:master")
                };
                let mut primaries = self.shard(index).filter(is_primary);
                run(node, "CLUSTER INFO").text().contains("state:ok")
                    && primaries.all(|primary| follows(node, &self[primary]))
            });
        }
    }

    /// For each node that `observer` knows, the ID of its primary, or `-`.
    fn roles(&self, observer: usize) -> Vec<Option<String>> {
        let known = run(&self[observer], "CLUSTER NODES").text();
        let role = |id: &String| {
            let line = known.lines().find(|line| line.starts_with(id))?;
            Some(line.split(' ').nth(3)?.to_owned())
        };
        self.ids.iter().map(role).collect()
    }

    /// Starts moving the key's slot to the other shard.
    #[must_use]
    #[track_caller]
    pub fn migrate(&self, key: &str) -> Migration<'_> {
        let (slot, source) = (self.slot(key), self.primary(key));
        let target = self.other_primary(source);
        for (node, role, peer) in [(target, "IMPORTING", source), (source, "MIGRATING", target)] {
            let peer = &self.ids[peer];
            run(
                &self[node],
                &format!("CLUSTER SETSLOT {slot} {role} {peer}"),
            );
        }
        Migration {
            cluster: self,
            slot,
            source,
            target,
        }
    }

    /// The primary of the shard that this node is not in.
    #[track_caller]
    fn other_primary(&self, index: usize) -> usize {
        let slots = &SLOTS[usize::from(index < self.shard_size())];
        self.primary_of_slot(slots.start.into())
    }

    #[track_caller]
    fn successor(&self, key: &str) -> usize {
        let old = self.primary(key);
        self.shard(old)
            .find(|index| *index != old && self[*index].is_running())
            .unwrap_or_else(|| fail("the shard has no running replica"))
    }

    /// The primary of a slot according to `node`.
    fn owner(&self, node: &Server, slot: i64) -> Option<usize> {
        let Reply::Array(ranges) = run(node, "CLUSTER SLOTS") else {
            return None;
        };
        ranges.iter().find_map(|range| {
            let Reply::Array(range) = range else {
                return None;
            };
            let [Reply::Int(first), Reply::Int(last), primary, ..] = &range[..] else {
                return None;
            };
            let index = self.ids.iter().position(|id| primary.text().contains(id));
            index.filter(|_| (*first..=*last).contains(&slot))
        })
    }

    fn shard(&self, index: usize) -> Range<usize> {
        let first = index - index % self.shard_size();
        first..self.len().min(first + self.shard_size())
    }

    fn shard_size(&self) -> usize {
        self.len() / 2
    }

    fn last_node(&self) -> &Server {
        &self[self.len() - 1]
    }
}

impl Deref for Cluster {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.nodes
    }
}

fn start_node(
    settings: &ServerBuilder,
    isolated: &Isolated,
) -> Result<(Server, String, BusProxy), StartError> {
    let (listener, announced) = free_listener().ok_or(StartError::PortTaken(0))?;
    let mut node = data_node(settings)
        .args(["--cluster-enabled", "yes"])
        .args(["--cluster-announce-bus-port", &announced.to_string()])
        .args(["--cluster-replica-no-failover", "yes"])
        .args(["--cluster-replica-validity-factor", "0"])
        .args(["--cluster-migration-barrier", "99"]);
    if settings.tls.is_some() {
        node = node.args(["--tls-cluster", "yes"]);
    }
    let bus = free_port().ok_or(StartError::PortTaken(0))?;
    let (server, bus) = match node
        .clone()
        .args(["--cluster-port", &bus.to_string()])
        .start()
    {
        Ok(server) => (server, bus),
        // Before Redis 7 the bus port cannot be chosen.
        Err(_) => node.start().map(|server| {
            let bus = server.peer_port() + 10_000;
            (server, bus)
        })?,
    };
    let id = run(&server, "CLUSTER MYID").text();
    let proxy = BusProxy::start(listener, bus, id.clone(), Arc::clone(isolated))?;
    Ok((server, id, proxy))
}

/// A slot on its way to another shard. The methods panic if a node refuses a step.
#[derive(Debug)]
pub struct Migration<'a> {
    cluster: &'a Cluster,
    slot: i64,
    source: usize,
    target: usize,
}

impl Migration<'_> {
    /// Moves one key, if it exists.
    #[track_caller]
    pub fn move_key(&self, key: impl AsRef<[u8]>) {
        let target = &self.cluster[self.target];
        let port = target.peer_port().to_string();
        let mut command = vec![b"MIGRATE".as_slice(), b"127.0.0.1", port.as_bytes()];
        command.extend([key.as_ref(), b"0", b"5000", b"REPLACE"]);
        if let Some(password) = target.password() {
            command.extend([b"AUTH", password.as_bytes()]);
        }
        if let Err(error) = self.cluster[self.source].command(&command) {
            fail(&format!("moving {}: {error}", key.as_ref().escape_ascii()));
        }
    }

    /// Moves the remaining keys, and gives the slot to the other shard.
    #[track_caller]
    pub fn finish(self) {
        let Self { cluster, slot, .. } = self;
        let list = format!("CLUSTER GETKEYSINSLOT {slot} 100");
        while let Reply::Array(keys) = run(&cluster[self.source], &list)
            && !keys.is_empty()
        {
            let keys = keys.iter().filter_map(Reply::as_bytes);
            keys.for_each(|key| self.move_key(key));
        }
        let assign = format!("CLUSTER SETSLOT {slot} NODE {}", cluster.ids[self.target]);
        run(&cluster[self.target], &assign);
        run(&cluster[self.source], &assign);
        wait_until("all nodes know the slot's new primary", || {
            let mut running = cluster.iter().filter(|node| node.is_running());
            running.all(|node| cluster.owner(node, slot) == Some(self.target))
        });
    }

    /// Ends the migration with `SETSLOT STABLE`, which strands the keys that were moved.
    #[track_caller]
    pub fn abandon(self) {
        let stable = format!("CLUSTER SETSLOT {} STABLE", self.slot);
        run(&self.cluster[self.source], &stable);
        run(&self.cluster[self.target], &stable);
    }
}
