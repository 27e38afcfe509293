//! A primary with replicas, without automatic failover.

use std::ops::Deref;

use super::{
    accept_peers, base_url, data_node, follows, refuse_peers, replication, run, started, wait_until,
};
use crate::fleet::start_all;
use crate::server::Server;
use crate::start::ServerBuilder;

/// A primary and its replicas, used as a slice of [`Server`]. The first starts as the primary.
///
/// All methods panic if a server that they need does not answer, or if a wait takes a minute.
#[derive(Debug)]
pub struct Group {
    nodes: Vec<Server>,
}

impl Group {
    /// Starts a primary with this many replicas, and waits until they are in sync.
    #[must_use]
    #[track_caller]
    pub fn start(replicas: usize) -> Self {
        Self::with(replicas, &Server::builder())
    }

    /// Like [`Group::start`], with custom settings. With TLS, the replication uses it too.
    #[must_use]
    #[track_caller]
    pub fn with(replicas: usize, settings: &ServerBuilder) -> Self {
        // Sentinel promotes the replica with the lowest priority.
        let node = |index: usize| {
            data_node(settings).args(["--replica-priority", &(index + 1).to_string()])
        };
        let mut nodes = vec![started(node(0).start())];
        let port = nodes[0].peer_port().to_string();
        let replica = |index| node(index).args(["--replicaof", "127.0.0.1", &port]);
        nodes.extend(started(start_all((1..=replicas).map(replica))));
        nodes.iter().for_each(accept_peers);
        wait_until("the replicas are in sync", || {
            nodes[1..].iter().all(|node| follows(node, &nodes[0]))
        });
        Self { nodes }
    }

    /// `redis://127.0.0.1:PORT?replicas=R` for one node.
    #[must_use]
    pub fn url(&self, index: usize) -> String {
        let base = base_url("", &self[index], &self[index..=index]);
        format!("{base}?replicas={}", self.len() - 1)
    }

    /// Cuts a primary off from its replicas and Sentinels. Clients still reach it.
    #[track_caller]
    pub fn isolate(&self, index: usize) {
        refuse_peers(&self[index]);
    }

    /// Ends [`Group::isolate`].
    #[track_caller]
    pub fn heal(&self, index: usize) {
        accept_peers(&self[index]);
    }

    /// Promotes a replica, and waits until the other replicas follow it.
    ///
    /// The old primary is not reconfigured, and must not be paused.
    #[track_caller]
    pub fn promote(&self, index: usize) {
        run(&self[index], "REPLICAOF NO ONE");
        for other in 0..self.len() {
            if replication(&self[other]).contains("role:slave") {
                self.follow(other, index);
            }
        }
    }

    /// Makes one node a replica of another, and waits until it is in sync.
    #[track_caller]
    pub fn follow(&self, replica: usize, primary: usize) {
        let (replica, primary) = (&self[replica], &self[primary]);
        let port = primary.peer_port();
        run(replica, &format!("REPLICAOF 127.0.0.1 {port}"));
        wait_until("the replica is in sync", || follows(replica, primary));
    }
}

impl Deref for Group {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.nodes
    }
}
