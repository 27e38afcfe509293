//! Helpers shared by the library's integration tests.
#![allow(dead_code, reason = "each test binary uses a subset")]

#[cfg(unix)]
pub(crate) mod forks;
pub(crate) mod netns;

use quorumlock::{Builder, Membership, Redlock};
use quorumlock_masters::{Flavour, Server, ServerBuilder, Stopwatch};
use std::process::Command;
use std::time::Duration;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The timeout for a request or a connect, where it is not the test's subject. A busy host does not
/// reach it, and a call that wrongly waits for it exceeds the limit of [`completes`].
pub(crate) const PATIENCE: Duration = secs(20);

/// The default settings, but with [`PATIENCE`] for both timeouts.
pub(crate) fn patient() -> Builder {
    Redlock::builder().attempt_timeout(PATIENCE)
}

/// Runs the calling test in a child process, for tests that fork or count threads.
///
/// Returns `true` in the parent once the child has passed, and `false` in the child.
pub(crate) fn passed_in_subprocess() -> bool {
    passed_in_subprocess_with(&[])
}

/// The same, with further environment variables for the child.
pub(crate) fn passed_in_subprocess_with(variables: &[(&str, &std::path::Path)]) -> bool {
    const CHILD: &str = "QUORUMLOCK_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        return false;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--include-ignored",
            "--exact",
            std::thread::current().name().unwrap(),
            "--nocapture",
        ])
        .env(CHILD, "1")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stdout.contains("1 passed"),
        "{stdout}\n{stderr}"
    );
    true
}

/// How often a server has run this command, inside or outside scripts.
pub(crate) fn calls(server: &Server, command: &str) -> u64 {
    let info = server.command(&["INFO", "commandstats"]).unwrap().text();
    let field = format!("cmdstat_{command}:calls=");
    let line = info.lines().find_map(|line| line.strip_prefix(&field));
    line.map_or(0, |line| line.split(',').next().unwrap().parse().unwrap())
}

/// Polls a condition without blocking the runtime; `false` on timeout.
pub(crate) async fn eventually(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let watch = Stopwatch::start();
    while !condition() {
        if watch.elapsed() > within {
            return false;
        }
        between_polls().await;
    }
    true
}

/// The pause in a loop that polls, which leaves the CPU to what it waits for.
pub(crate) async fn between_polls() {
    tokio::time::sleep(ms(2)).await;
}

/// Awaits a future, and panics after 10 s: well before a lock with the default TTL of 30 s expires.
pub(crate) async fn completes<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(secs(10), future).await.unwrap()
}

/// Runs a test on a two-thread runtime.
pub(crate) fn block_on<F: Future>(test: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
        .block_on(test)
}

/// The installed kinds of server. `./check --all` reports the missing ones as skipped.
pub(crate) fn flavours() -> Vec<Flavour> {
    let found = Flavour::all_available();
    assert!(!found.is_empty(), "no Redis or Valkey server is installed");
    found
}

/// Waits until the client has heard from every master. `connect` returns at the quorum, and a lock that is
/// acquired before the other masters are admitted is not sent to them.
pub(crate) async fn await_admission(redlock: &Redlock) {
    let pending =
        |master: &Membership| matches!(master, Membership::Unknown | Membership::Undecided { .. });
    let done = eventually(secs(10), || !redlock.memberships().iter().any(pending)).await;
    assert!(done, "{:?}", redlock.memberships());
}

/// Connects with [`patient`] settings to masters that are all healthy, and waits for each of them.
pub(crate) async fn connect_all(urls: impl IntoIterator<Item = String>) -> Redlock {
    connect_all_with(patient().masters(urls)).await
}

/// As [`connect_all`], with other settings.
pub(crate) async fn connect_all_with(builder: Builder) -> Redlock {
    let redlock = builder.connect().await.unwrap();
    await_admission(&redlock).await;
    redlock
}

/// Creates the service user of the published `users.conf` without some of its permissions, and
/// returns its URL on each server. The user may lock only keys that start with `locks:`.
pub(crate) fn user_without(servers: &[Server], missing: &[&str]) -> Vec<String> {
    let mut users = include_str!("../../docker/masters/users.conf").lines();
    let rules = users.find_map(|line| line.strip_prefix("user quorumlock "));
    let (removed, kept): (Vec<_>, Vec<_>) =
        (rules.unwrap().split(' ')).partition(|rule| missing.contains(rule));
    assert_eq!(removed.len(), missing.len(), "not published: {missing:?}");

    let command = [&["ACL", "SETUSER", "quorumlock", "reset"], &kept[..]].concat();
    let create = |server: &Server| {
        server.command(&command).unwrap();
        format!("redis://quorumlock:change-me@{}", server.address())
    };
    servers.iter().map(create).collect()
}

/// Enables cluster mode with a reserved bus port. The default one can lie in the ephemeral range,
/// where any connection may have taken it.
pub(crate) fn cluster_node(settings: ServerBuilder) -> ServerBuilder {
    let bus = Server::start().port().to_string();
    settings.args(["--cluster-enabled", "yes", "--cluster-port", &bus])
}
