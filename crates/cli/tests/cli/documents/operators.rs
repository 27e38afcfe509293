//! Runs the examples that need more than a plain server: a restart, Sentinels or a Cluster.

use super::page::{Block, Page};
use super::session::{matches_pattern, shell};
use quorumlock_masters::{Cluster, SentinelGroup, Server};

/// The first block of a page that has these words.
fn block_with(page: &str, words: &str) -> String {
    let blocks = Page::read(format!("docs/{page}")).blocks;
    let has_words = |block: &Block| block.text.contains(words);
    blocks.into_iter().find(has_words).unwrap().text
}

/// Runs a script until a command fails, and returns its exit status and all that it printed.
fn run(script: &str) -> (Option<i32>, String) {
    let patience = "export QUORUMLOCK_TIMEOUT=10s QUORUMLOCK_CONNECT_TIMEOUT=10s";
    let script = format!("set -e\nexec 2>&1\n{patience}\n{script}");
    let output = shell(tempfile::tempdir().unwrap().path(), &script);
    let said = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), said)
}

#[test]
fn a_restart_gives_the_quoted_error() {
    let example = block_with("restarts.md", "$ quorumlock run");
    let (command, quoted) = example.split_once('\n').unwrap();
    let command = command.strip_prefix("$ ").unwrap();

    let server = Server::start();
    let on_server = |line: &str| {
        let job = "echo '#!/bin/sh' >report.sh; chmod +x report.sh";
        let url = server.url();
        run(&format!("{job}\nQUORUMLOCK_MASTERS={url} {line}"))
    };
    assert_eq!(on_server("quorumlock run first -- true").0, Some(0));
    server.command(&["SAVE"]).unwrap();
    server.restart();

    let (status, said) = on_server(command);
    assert_eq!(status, Some(69), "{said}");

    let quoted = quoted
        .replace("127.0.0.1:6379", &server.address().to_string())
        .replace("55.0s", "…");
    assert!(said.lines().count() >= quoted.lines().count(), "{said}");
    for (line, pattern) in said.lines().zip(quoted.lines()) {
        assert!(matches_pattern(line, pattern), "not `{pattern}`:\n{said}");
    }
}

/// Follows the steps for this scheme on `url`. A lock must then be granted without a quarantine.
fn assert_first_use_works(scheme: &str, url: &str) {
    let steps = block_with("replicas.md", scheme);
    let documented_url = steps.split('\'').nth(1).unwrap();
    let steps = steps.replace(documented_url, url);

    let (status, said) = run(&format!("{steps}\nquorumlock run k --no-wait -- true"));
    assert_eq!(status, Some(0), "{said}");
}

#[test]
fn the_steps_for_sentinel_give_a_lock_at_once() {
    let group = SentinelGroup::start(2);
    assert_first_use_works("redis+sentinel://", &group.url());
}

#[test]
fn the_steps_for_a_cluster_give_a_lock_at_once() {
    let cluster = Cluster::start(1);
    assert_first_use_works("redis+cluster://", &cluster.url());
}
