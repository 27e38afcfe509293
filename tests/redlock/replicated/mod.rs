//! A replicated group as one master, on real replicas, Sentinels and clusters.
//!
//! The harness blocks while it fails over, so tests use `block_on`, whose tasks run on other threads.

mod announced;
mod cluster;
mod confirmation;
mod contention;
mod counting;
mod discovery;
mod failover;
mod first_use;
mod maintenance;
mod old_links;
mod other_cluster;
mod rejections;
mod replication;
mod returning;
mod rotation;
#[cfg(feature = "tls")]
mod tls;
mod uptime;

use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{patient, secs};
use quorumlock::{Builder, Guard, Redlock, Restarts};
use quorumlock_masters::Server;
use std::time::Duration;

/// A maximum TTL short enough for a test to wait out.
const SHORT_MAX_TTL: Duration = secs(2);
const PREFIX: &str = "{locks}:";
/// The key of the resource `a`.
const KEY: &str = "{locks}:a";

fn builder(url: &str, max_ttl: Duration) -> Builder {
    patient().master(url).prefix(PREFIX).max_ttl(max_ttl)
}

/// The same handles for tests that wait for a timeout, such as that of a replica's confirmation.
mod short_timeouts {
    use crate::fixture::connect_with;
    use crate::support::secs;
    use quorumlock::{Builder, Redlock};
    use std::time::Duration;

    pub(super) fn builder(url: &str, max_ttl: Duration) -> Builder {
        let builder = super::builder(url, max_ttl);
        builder
            .attempt_timeout(max_ttl / 4)
            .connect_timeout(secs(5))
    }

    pub(super) async fn admitted(url: &str, max_ttl: Duration) -> Redlock {
        super::admit(super::builder(url, max_ttl)).await;
        connect_with(builder(url, max_ttl)).await
    }
}

/// Admits the group as `masters admit` does, so that it is not quarantined.
async fn admit(client: Builder) {
    let redlock = client.restarts(Restarts::Off).connect().await.unwrap();
    redlock.admit_masters(&[0]).await.unwrap();
}

async fn admitted(url: &str, max_ttl: Duration) -> Redlock {
    admit(builder(url, max_ttl)).await;
    connect_with(builder(url, max_ttl)).await
}

/// A quarantine would have replaced the time of a manual admission, which is in 1970.
fn assert_first_admission(primary: &Server) {
    let since = crate::restarts::marker(primary)[2].parse().unwrap();
    assert!(Duration::from_millis(since) < secs(365 * 86_400), "{since}");
}

async fn acquire(redlock: &Redlock, resource: &str) -> Guard {
    redlock
        .lock(resource)
        .wait(GROUP_LIMIT)
        .acquire()
        .await
        .unwrap()
}

/// Also works on a cluster's replicas, which redirect commands that name a key.
fn has_key(server: &Server, key: &str) -> bool {
    server.keys().iter().any(|found| found == key.as_bytes())
}

/// Runs a command whose arguments contain no spaces.
fn command(server: &Server, line: &str) -> String {
    let args: Vec<&str> = line.split(' ').collect();
    server.command(&args).unwrap().text()
}

/// Kills a server, and deletes its AOF and the snapshot that a synchronization leaves.
fn wipe(server: &Server) {
    server.kill();
    for name in ["dump.rdb", "appendonly.aof"] {
        drop(std::fs::remove_file(server.folder().join(name)));
    }
    drop(std::fs::remove_dir_all(
        server.folder().join("appendonlydir"),
    ));
}
