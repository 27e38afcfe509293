//! An address that a client knows from its own Cluster is taken by a node of another.

use super::{SOON, acquire, admitted, command};
use crate::support::{block_on, calls, eventually, secs};
use quorumlock_masters::{Cluster, Server, ServerBuilder};

/// A node that will be a Cluster of its own.
fn node() -> ServerBuilder {
    // The default bus port can lie in the ephemeral range, where any connection may have taken it.
    let bus = Server::start().port().to_string();
    Server::builder().args(["--cluster-enabled", "yes", "--cluster-port", &bus])
}

async fn serve_all_slots(node: &Server) {
    let slots = (0..16_384).map(|slot: u16| slot.to_string());
    let add = ["CLUSTER", "ADDSLOTS"].map(str::to_owned).into_iter();
    node.command(&Vec::from_iter(add.chain(slots))).unwrap();
    assert!(eventually(SOON, || command(node, "CLUSTER INFO").contains("state:ok")).await);
}

/// The other Cluster takes the address of the replica, or that of the primary.
async fn stays_in_its_own_cluster(takes_primary: bool) {
    let cluster = Cluster::start(1);
    let (primary, replica, seed) = (&cluster[0], &cluster[1], &cluster[4]);
    let url = format!("redis+cluster://{}?replicas=0", seed.address());
    // A replica is listed once it has reported some data, which it does with any message.
    command(primary, "SET {locks}:data 1");
    let is_listed = || {
        command(replica, "PUBLISH news 1");
        command(seed, "CLUSTER SLOTS").contains(&replica.port().to_string())
    };
    assert!(eventually(SOON, is_listed).await);
    let redlock = admitted(&url, secs(1)).await;
    drop(acquire(&redlock, "a").await);

    let (taken, other) = match takes_primary {
        true => (primary, replica),
        false => (replica, primary),
    };
    if !takes_primary {
        seed.kill();
    }
    other.kill();
    taken.kill();
    let foreign = node().port(taken.port()).start().unwrap();
    serve_all_slots(&foreign).await;
    // The client keeps asking, unless it has settled there.
    let asked = calls(&foreign, "cluster|slots") + calls(&foreign, "cluster");
    let has_decided = || {
        calls(&foreign, "cluster|slots") + calls(&foreign, "cluster") > asked + 6
            || !foreign.keys().is_empty()
    };
    assert!(eventually(SOON, has_decided).await);
    assert_eq!(foreign.keys(), Vec::<Vec<u8>>::new());
    let refused = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(refused.to_string().contains("another Cluster"), "{refused}");

    if !takes_primary {
        primary.restart();
        seed.restart();
        let guard = acquire(&redlock, "b").await;
        assert_eq!(primary.get("{locks}:b").unwrap(), guard.token().as_bytes());
    }
}

#[test]
fn another_cluster_at_a_replicas_address_is_ignored() {
    block_on(stays_in_its_own_cluster(false));
}

#[test]
fn another_cluster_at_the_primarys_address_is_refused() {
    block_on(stays_in_its_own_cluster(true));
}

#[test]
fn a_cluster_that_is_rebuilt_at_the_hosts_of_the_url_is_followed() {
    block_on(async {
        let cluster = Cluster::start(0);
        let url = format!("redis+cluster://{}?replicas=0", cluster[0].address());
        let redlock = admitted(&url, secs(1)).await;
        cluster.iter().for_each(Server::kill);
        let rebuilt = node().port(cluster[0].port()).start().unwrap();
        serve_all_slots(&rebuilt).await;
        let guard = acquire(&redlock, "a").await;
        assert_eq!(rebuilt.get("{locks}:a").unwrap(), guard.token().as_bytes());
    });
}
