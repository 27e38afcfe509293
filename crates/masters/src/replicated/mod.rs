//! Replicated deployments of real servers: a [`Group`], a [`SentinelGroup`] and a [`Cluster`].
//!
//! Invariant: no failover starts until the test asks for it, so a busy host cannot cause one.

mod bus;
mod cluster;
mod group;
mod sentinel;

use std::time::Duration;

pub use self::cluster::{Cluster, Migration};
pub use self::group::Group;
pub use self::sentinel::SentinelGroup;
use crate::clock::pause;
use crate::resp::Reply;
use crate::server::Server;
use crate::start::{ServerBuilder, StartError};
use crate::{Stopwatch, fail};

/// The ACL user and password of replicas and Sentinels. Revoking its rights cuts off only them.
const PEER: &str = "peer";
/// Generous, because Sentinel 6 polls only every 10 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Each poll opens connections to several servers, so it is slower than the crate's usual one.
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Adds what every data node needs.
fn data_node(settings: &ServerBuilder) -> ServerBuilder {
    let node = settings
        .clone()
        .args(["--repl-diskless-sync-delay", "0"])
        .args(["--user", PEER, "on", &format!(">{PEER}"), "~*", "+@all"])
        .args(["--masteruser", PEER, "--masterauth", PEER]);
    if settings.tls.is_some() {
        node.args(["--tls-replication", "yes"])
    } else {
        node
    }
}

#[track_caller]
fn started<T>(result: Result<T, StartError>) -> T {
    result.unwrap_or_else(|error| fail(&error.to_string()))
}

/// Runs a command whose arguments contain no spaces.
#[track_caller]
fn run(server: &Server, command: &str) -> Reply {
    let args: Vec<&str> = command.split(' ').collect();
    server.command(&args).unwrap_or_else(|error| {
        let start: String = command.chars().take(80).collect();
        fail(&format!("{start} at {}: {error}", server.address()))
    })
}

#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let watch = Stopwatch::start();
    while !condition() {
        if watch.elapsed() > SETTLE_TIMEOUT {
            fail(&format!("timed out waiting until {what}"));
        }
        pause(POLL_PERIOD);
    }
}

/// The replication section of INFO; empty if the server does not answer.
fn replication(server: &Server) -> String {
    let info = server.command(&["INFO", "replication"]);
    info.map(|info| info.text()).unwrap_or_default()
}

/// Whether `replica` has finished synchronizing with `primary`, and receives its writes.
fn follows(replica: &Server, primary: &Server) -> bool {
    let (ours, theirs) = (replication(replica), replication(primary));
    let is_online = ours.contains(&format!("master_port:{}\r", primary.peer_port()))
        && ours.contains("master_link_status:up")
        && theirs.contains(&format!("port={},state=online", replica.peer_port()));
    let offset = |info: &str| {
        let mut lines = info.lines();
        let text = lines.find_map(|line| line.strip_prefix("master_repl_offset:"))?;
        text.parse::<u64>().ok()
    };
    // After a diskless synchronization, writes can start up to a second later. A WAIT that blocks
    // sends the replicas a command, and changes no key. A server that refuses it cannot be probed.
    is_online
        && (primary.command(&["WAIT", "255", "1"]).is_err()
            || offset(&replication(replica)) > offset(&theirs))
}

#[track_caller]
fn refuse_peers(server: &Server) {
    run(server, &format!("ACL SETUSER {PEER} -@all"));
    run(server, &format!("CLIENT KILL USER {PEER}"));
}

#[track_caller]
fn accept_peers(server: &Server) {
    run(server, &format!("ACL SETUSER {PEER} +@all"));
    // Redis 6.0 has no channel permissions, and rejects this.
    drop(server.command(&["ACL", "SETUSER", PEER, "allchannels"]));
}

/// `SCHEME://[:PASSWORD@]HOSTS`, with the TLS setting and the password of `node`.
fn base_url(suffix: &str, node: &Server, hosts: &[Server]) -> String {
    let scheme = node.tls_url().map_or("redis", |_| "rediss");
    let password = node.password().map(|password| format!(":{password}@"));
    let host = |server: &Server| format!("127.0.0.1:{}", server.peer_port());
    let hosts: Vec<String> = hosts.iter().map(host).collect();
    format!(
        "{scheme}{suffix}://{}{}",
        password.unwrap_or_default(),
        hosts.join(",")
    )
}
