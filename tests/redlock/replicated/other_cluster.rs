//! An address that a client knows from its own Cluster is taken by a node of another, or its
//! own Cluster gets other nodes.

use super::replication::{await_acknowledgements, info_has, on_redis_7_and_8};
use super::{acquire, admitted, command};
use crate::fixture::GROUP_LIMIT;
use crate::support::{block_on, calls, cluster_node, eventually, secs};
use quorumlock_masters::{Cluster, Server, ServerBuilder};

/// A node that will be a Cluster of its own.
pub(super) fn node(settings: &ServerBuilder) -> ServerBuilder {
    cluster_node(settings.clone()).args(["--repl-diskless-sync-delay", "0"])
}

async fn serve_all_slots(node: &Server) {
    let slots = (0..16_384).map(|slot: u16| slot.to_string());
    let add = ["CLUSTER", "ADDSLOTS"].map(str::to_owned).into_iter();
    node.command(&Vec::from_iter(add.chain(slots))).unwrap();
    assert!(
        eventually(GROUP_LIMIT, || command(node, "CLUSTER INFO")
            .contains("state:ok"))
        .await
    );
}

/// Makes a new node a replica of `primary`.
pub(super) async fn join(node: &Server, primary: &Server) {
    let nodes = command(primary, "CLUSTER NODES");
    let own = nodes.lines().find(|line| line.contains("myself")).unwrap();
    let bus = own.split(['@', ',', ' ']).nth(2).unwrap();
    command(
        node,
        &format!("CLUSTER MEET 127.0.0.1 {} {bus}", primary.port()),
    );
    let replicate = ["CLUSTER", "REPLICATE", &command(primary, "CLUSTER MYID")];
    assert!(eventually(GROUP_LIMIT, || node.command(&replicate).is_ok()).await);
    let knows_it = || {
        command(primary, &format!("CLUSTER REPLICAS {}", replicate[2]))
            .contains(&format!(":{}@", node.port()))
    };
    // Any message tells the other nodes of the new role.
    assert!(
        eventually(GROUP_LIMIT, || node
            .command(&["PUBLISH", "news", "1"])
            .is_ok()
            && knows_it())
        .await
    );
    assert!(
        eventually(GROUP_LIMIT, || info_has(
            node,
            "replication",
            "link_status:up"
        ))
        .await
    );
}

on_redis_7_and_8!(all_nodes_are_replaced_while_a_client_is_idle);

async fn all_nodes_are_replaced_while_a_client_is_idle(settings: ServerBuilder) {
    let [first, second, third, fourth] = [(); 4].map(|()| node(&settings).start().unwrap());
    serve_all_slots(&first).await;
    join(&second, &first).await;
    await_acknowledgements(&first, 1).await;
    let url = format!(
        "redis+cluster://{},{}?replicas=1",
        first.address(),
        fourth.address()
    );
    let redlock = admitted(&url, secs(2)).await;
    drop(acquire(&redlock, "a").await);

    second.kill();
    join(&third, &first).await;
    command(&third, "CLUSTER FAILOVER TAKEOVER");
    let has_followed = || command(&third, "CLIENT LIST").contains("name=quorumlock");
    assert!(eventually(GROUP_LIMIT, has_followed).await);
    let id = command(&first, "CLUSTER MYID");
    first.kill();
    command(&third, &format!("CLUSTER FORGET {id}"));
    join(&fourth, &third).await;
    let guard = acquire(&redlock, "b").await;
    assert_eq!(third.get("{locks}:b").unwrap(), guard.token().as_bytes());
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
    assert!(eventually(GROUP_LIMIT, is_listed).await);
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
    let outsider = node(&Server::builder()).port(taken.port()).start().unwrap();
    serve_all_slots(&outsider).await;
    // The client keeps asking, unless it has settled there.
    let asked = calls(&outsider, "cluster|slots") + calls(&outsider, "cluster");
    let has_decided = || {
        calls(&outsider, "cluster|slots") + calls(&outsider, "cluster") > asked + 6
            || !outsider.keys().is_empty()
    };
    assert!(eventually(GROUP_LIMIT, has_decided).await);
    assert_eq!(outsider.keys(), Vec::<Vec<u8>>::new());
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
        let rebuilt = node(&Server::builder())
            .port(cluster[0].port())
            .start()
            .unwrap();
        serve_all_slots(&rebuilt).await;
        let guard = acquire(&redlock, "a").await;
        assert_eq!(rebuilt.get("{locks}:a").unwrap(), guard.token().as_bytes());
    });
}
