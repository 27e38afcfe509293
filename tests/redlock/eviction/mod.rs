//! Masters that evict keys when they are full.

mod ledger;
mod mixed_users;
mod reconfigured;
mod rivals;
mod services;
mod set_ups;
mod tokens;

use crate::fixture::GENEROUS;
use crate::support::connect_all;
use quorumlock::{Lock, Redlock};
use quorumlock_masters::{Fleet, Reply, Server, ServerBuilder, eventually};

const VOLATILE: [&str; 4] = [
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
const ALLKEYS: [&str; 3] = ["allkeys-lru", "allkeys-lfu", "allkeys-random"];
const LEDGER: &str = "quorumlock:ledger";
const LIMIT: &str = "8mb";

fn evicting_server(policy: &str) -> ServerBuilder {
    Server::builder().args(["--maxmemory", LIMIT, "--maxmemory-policy", policy])
}

fn evicting(count: usize, policy: &str) -> Fleet {
    Fleet::with(count, |_| evicting_server(policy)).unwrap()
}

/// Two clients that know nothing of each other.
async fn holder_and_rival(fleet: &Fleet) -> (Redlock, Redlock) {
    tokio::join!(connect_all(fleet.urls()), connect_all(fleet.urls()))
}

/// Runs a command whose arguments contain no spaces.
fn command(server: &Server, line: &str) -> Reply {
    server.command(&Vec::from_iter(line.split(' '))).unwrap()
}

/// Lets a queue's backlog reach the limit of a `volatile-*` server, until no key with an expiry is left.
fn fill_with_backlog(server: &Server) {
    let job = "x".repeat(50_000);
    let is_full = || server.command(&["RPUSH", "{locks}:backlog", &job]).is_err();
    assert!(eventually(GENEROUS, is_full));
}

/// Makes each server evict all that its policy allows, and then gives it room again.
fn overflow(servers: &[Server]) {
    for server in servers {
        command(server, "CONFIG SET maxmemory 1");

        // The server evicts before each command, for a limited time.
        let keeps_permanent_keys = command(server, "INFO memory").text().contains(":volatile-");
        let is_done = || {
            let keyspace = command(server, "INFO keyspace").text();
            !keyspace.contains("db0") || keeps_permanent_keys && keyspace.contains("expires=0,")
        };
        assert!(eventually(GENEROUS, is_done));
        command(server, &format!("CONFIG SET maxmemory {LIMIT}"));
    }
}

/// The keys of the locks that the ledger lists.
fn listed(server: &Server) -> Vec<String> {
    let Reply::Array(fields) = command(server, &format!("HKEYS {LEDGER}")) else {
        panic!("HKEYS returns a list");
    };
    let mut keys = Vec::from_iter(fields.iter().map(Reply::text));
    keys.retain(|key| !key.starts_with("quorumlock:"));
    keys.sort();
    keys
}

async fn assert_held(lock: Lock, case: &str) {
    match lock.try_acquire().await {
        Ok(guard) => panic!("{case}: a second holder: {guard:?}"),
        Err(error) => assert!(error.is_held(), "{case}: {error}"),
    }
}
