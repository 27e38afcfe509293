//! Cluster nodes and proxies: an error names them if they cannot be masters, and guarded writes
//! stay safe while a slot migrates.

use crate::support::{cluster_node, secs};
use quorumlock::guarded::{self, Proof};
use quorumlock::{ErrorKind, Fence, Redlock, Restarts};
use quorumlock_masters::{Close, Fault, Relay, ScriptedMaster, Server, eventually};
use redis::aio::MultiplexedConnection;

fn run(server: &Server, command: &str) -> String {
    server
        .command(&command.split(' ').collect::<Vec<_>>())
        .unwrap()
        .text()
}

/// Two nodes, of which the first has all slots.
fn cluster() -> [Server; 2] {
    let nodes = [(); 2].map(|()| cluster_node(Server::builder()).start().unwrap());
    let slots: Vec<String> = (0..16_384).map(|slot| slot.to_string()).collect();
    run(&nodes[0], &format!("CLUSTER ADDSLOTS {}", slots.join(" ")));
    let own = run(&nodes[1], "CLUSTER NODES");
    let bus = own.split(['@', ',', ' ']).nth(2).unwrap();
    run(
        &nodes[0],
        &format!("CLUSTER MEET 127.0.0.1 {} {bus}", nodes[1].port()),
    );
    let is_up = |node| run(node, "CLUSTER INFO").contains("cluster_state:ok");
    assert!(eventually(secs(60), || nodes.iter().all(is_up)));
    nodes
}

async fn assert_wait_ends(url: &str, restarts: Restarts, named: &str) {
    let redlock = Redlock::builder()
        .master(url)
        .restarts(restarts)
        .build()
        .unwrap();
    let error = redlock
        .lock("a")
        .wait(secs(30))
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable, "{error}");
    assert!(error.to_string().contains(named), "{error}");
}

#[tokio::test]
async fn a_redirecting_cluster_node_ends_the_wait() {
    let [owner, other] = cluster();
    // Redis allows no SELECT in a cluster. Valkey 9 does, but has only one database by default.
    let cause = "no such database";
    for restarts in [Restarts::Guarded, Restarts::Off] {
        assert_wait_ends(&other.url(), restarts, "node of a cluster").await;
        assert_wait_ends(&format!("{}/2", other.url()), restarts, cause).await;
    }
    let redlock = Redlock::connect([owner.url()]).await.unwrap();
    let guard = redlock.lock("a").wait(secs(30)).acquire().await.unwrap();
    assert!(guard.is_held(), "a node that does not redirect works");
}

#[tokio::test]
async fn a_proxy_that_closes_on_hello_ends_the_wait() {
    let proxy = ScriptedMaster::start();
    proxy.reply_to("HELLO", Fault::Cut);
    assert_wait_ends(&proxy.url(), Restarts::Guarded, "proxy").await;
}

#[tokio::test]
async fn a_link_that_breaks_during_each_handshake_is_not_taken_for_a_proxy() {
    let server = ScriptedMaster::start();
    server.reply_to("HELLO", Fault::Silence);
    let link = Relay::to(server.address());
    let redlock = Redlock::builder().master(link.url()).build().unwrap();
    let lock = redlock.lock("a").wait(secs(60));
    let breaking = async {
        for _ in 0..12 {
            let is_greeted = || !link.log_of("HELLO").is_empty();
            assert!(crate::support::eventually(secs(30), is_greeted).await);
            link.clear_log();
            link.cut(Close::Reset);
        }
    };
    tokio::select! {
        ended = lock.acquire() => panic!("the wait ended: {ended:?}"),
        () = breaking => {}
    }
}

async fn connect(server: &Server, rights: &str) -> MultiplexedConnection {
    run(
        server,
        &format!("ACL SETUSER app reset on >pw ~* &* {rights}"),
    );
    let client = redis::Client::open(format!("redis://app:pw@{}", server.address())).unwrap();
    let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
    client
        .get_multiplexed_async_connection_with_config(&config)
        .await
        .unwrap()
}

async fn apply(store: &mut MultiplexedConnection, command: &str) -> Result<redis::Value, String> {
    let proof = Proof::of("account", Fence::new(1).unwrap(), "token");
    let mut cmd = redis::Cmd::new();
    cmd.arg(command.split(' ').collect::<Vec<_>>());
    let outcome = guarded::apply(store, &proof, guarded::record_of("balance"), &cmd).await;
    outcome.map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_guarded_write_does_not_run_where_its_key_has_migrated_from() {
    let [source, target] = cluster();
    let mut store = connect(&source, "+@all").await;
    apply(&mut store, "SET balance 1000").await.unwrap();
    let slot = run(&source, "CLUSTER KEYSLOT balance");
    for (node, role, peer) in [
        (&target, "IMPORTING", &source),
        (&source, "MIGRATING", &target),
    ] {
        run(
            node,
            &format!(
                "CLUSTER SETSLOT {slot} {role} {}",
                run(peer, "CLUSTER MYID")
            ),
        );
    }
    run(
        &source,
        &format!("MIGRATE 127.0.0.1 {} balance 0 30000", target.port()),
    );
    for command in ["DECRBY balance 100", "BITOP NOT {balance}:not balance"] {
        let error = apply(&mut store, command).await.unwrap_err().to_uppercase();
        assert!(
            error.contains("TRYAGAIN") || error.contains("ASK"),
            "{error}"
        );
    }
    apply(&mut store, "PUBLISH news keyless").await.unwrap();

    let mut store = connect(&source, "+eval +hmget +hset +strlen").await;
    let error = apply(&mut store, "STRLEN balance").await.unwrap_err();
    assert!(error.contains("no permissions"), "{error}");
}

#[tokio::test]
async fn a_guarded_write_outside_a_cluster_needs_no_right_to_getkeys() {
    let server = Server::start();
    run(&server, "SET balance 1000");
    let mut store = connect(&server, "+eval +hmget +hset +strlen").await;
    assert_eq!(
        apply(&mut store, "STRLEN balance").await,
        Ok(redis::Value::Int(4))
    );
}
